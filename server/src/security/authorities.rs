//! Keeps the authorities of clients apart from those of nodes, because a node can read everything.
//!
//! An authority is its public key: the same key can have many certificates. Invariant: no chain that
//! reaches `--peer-ca` only by way of `--client-ca` counts as that of a node.

use std::sync::Arc;

use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use x509_cert::Certificate;
use x509_cert::der::{Decode, Encode};

use super::tls::{Pem, provider};

pub const MUST_DIFFER: &str = "--client-ca and --peer-ca must differ, or each client could join the cluster";

pub struct Authorities {
    clients: Arc<RootCertStore>,
    peers: Arc<dyn ClientCertVerifier>,
}

impl Authorities {
    /// Refuses each overlap that the files show. `own` is the chain of this node.
    pub fn new(clients: &Pem, peers: &Pem, own: &Pem) -> Result<Authorities, String> {
        let authorities = Authorities { clients: clients.roots()?, peers: peers.client_verifier()? };
        let (of_clients, of_peers, chain) =
            (clients.certificates()?, peers.certificates()?, own.certificates()?);
        let signs_clients = |issuer| of_clients.iter().any(|signed| has_signed(issuer, signed) == Some(true));
        let why = if of_peers.iter().any(|authority| authorities.is_for_clients(authority)) {
            format!("{} and {} share an authority", clients.name(), peers.name())
        } else if of_peers.iter().any(signs_clients) {
            format!("An authority in {} has signed one in {}", peers.name(), clients.name())
        } else if authorities.reaches_peer_ca(&chain) && !authorities.is_node(&chain) {
            format!("The chain in {} has an authority of {}", own.name(), clients.name())
        } else {
            return Ok(authorities);
        };
        Err(format!("{MUST_DIFFER}.\n{why}. Give the nodes an authority that signs nothing else"))
    }

    /// A client can bring certificates that link its authority to that of the nodes, and that neither
    /// file has. So each connection between nodes needs this check.
    pub fn is_node(&self, chain: &[CertificateDer<'_>]) -> bool {
        let issuers = chain.iter().skip(1).filter(|issuer| !self.is_for_clients(issuer));
        self.reaches_peer_ca(&chain.iter().take(1).chain(issuers).cloned().collect::<Vec<_>>())
    }

    fn reaches_peer_ca(&self, chain: &[CertificateDer<'_>]) -> bool {
        let Some((own, issuers)) = chain.split_first() else { return false };
        self.peers.verify_client_cert(own, issuers, UnixTime::now()).is_ok()
    }

    /// This uses the parser of the handshake, so a certificate that it cannot read is in no valid chain.
    fn is_for_clients(&self, certificate: &CertificateDer<'_>) -> bool {
        let mut parsed = RootCertStore::empty();
        parsed.add_parsable_certificates([certificate.clone()]);
        let key = parsed.roots.first().map(|authority| &authority.subject_public_key_info);
        self.clients.roots.iter().any(|authority| Some(&authority.subject_public_key_info) == key)
    }
}

/// Names alone prove nothing: unrelated authorities often have the default name of their tool.
fn has_signed(issuer: &CertificateDer<'_>, signed: &CertificateDer<'_>) -> Option<bool> {
    let (issuer, signed) = (Certificate::from_der(issuer).ok()?, Certificate::from_der(signed).ok()?);
    let (issuer, content) = (issuer.tbs_certificate(), signed.tbs_certificate());
    if issuer.subject() != content.issuer() {
        return Some(false);
    }
    let key = issuer.subject_public_key_info().subject_public_key.raw_bytes();
    let (content, signature) = (content.to_der().ok()?, signed.signature().raw_bytes());
    let algorithms = provider().signature_verification_algorithms.all;
    Some(algorithms.iter().any(|algorithm| algorithm.verify_signature(key, &content, signature).is_ok()))
}
