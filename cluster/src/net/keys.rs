//! TLS between nodes that have no certificates.
//!
//! Each node has an Ed25519 key, and shows it as a raw public key (RFC 7250) in TLS 1.3. Then the
//! nodes prove shared secrets with an HMAC that is bound to the connection (RFC 9266). Invariant: a
//! handshake accepts every key. It only says who the peer is, and `gate` decides.

use std::io;
use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption};
use tokio_rustls::rustls::crypto::tls13::OkmBlock;
use tokio_rustls::rustls::crypto::{WebPkiSupportedAlgorithms, ring, verify_tls13_signature_with_raw_key};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::AlwaysResolvesServerRawPublicKeys;
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme, version::TLS13,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::net::frame;
use crate::net::socket::Socket;
use crate::net::tls::provider;
use crate::support::io::damaged;

/// An Ed25519 private key.
pub(crate) type Seed = [u8; 32];
/// An Ed25519 public key.
pub(crate) type Key = [u8; 32];

/// What comes before a private key in PKCS #8, and before a public key in its DER form (RFC 8410).
const PRIVATE: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const PUBLIC: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

const PROOF_BYTES: usize = 32;
/// A dialling node proves at most this many secrets.
const MOST_PROOFS: usize = 1024;
/// The two directions have different proofs, so that no proof can be sent back.
const DIALLER: &[u8] = b"stonelog dialler";
const LISTENER: &[u8] = b"stonelog listener";

/// What the other end of a connection has proved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Credential {
    pub(crate) key: Option<Key>,
    pub(crate) knows_secret: bool,
}

/// The key of this node.
pub(crate) struct Keys {
    pub(crate) public: Key,
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

pub(crate) fn new_seed() -> io::Result<Seed> {
    let mut seed = Seed::default();
    provider().secure_random.fill(&mut seed).map_err(|_| io::Error::other("there are no random numbers"))?;
    Ok(seed)
}

/// Whether a connection that begins with these bytes speaks TLS. No `Hello` is that long.
pub(crate) fn is_tls(start: [u8; 4]) -> bool {
    matches!(start, [0x16, 3, 1..=4, _])
}

impl Keys {
    pub(crate) fn new(seed: &Seed) -> Result<Keys, Error> {
        let provider = provider();
        let private = PrivateKeyDer::Pkcs8([PRIVATE, seed].concat().into());
        let private = provider.key_provider.load_private_key(private)?;
        let public = private.public_key().and_then(|der| key_in(&der));
        let public = public.ok_or(Error::General("the key has no public part".to_string()))?;
        let own = Arc::new(CertifiedKey::new(vec![[PUBLIC, &public].concat().into()], private));
        let any = Arc::new(AnyKey(provider.signature_verification_algorithms));
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(any.clone())
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(own.clone())));
        server.send_tls13_tickets = 0;
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(any)
            .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(own)));
        client.resumption = Resumption::disabled();
        Ok(Keys { public, acceptor: Arc::new(server).into(), connector: Arc::new(client).into() })
    }

    pub(crate) async fn connect(
        &self,
        socket: Socket,
        secrets: &[Vec<u8>],
    ) -> io::Result<(Socket, Credential)> {
        let name = ServerName::try_from("stonelog").map_err(io::Error::other)?;
        let mut socket = self.connector.connect(name, socket).await?;
        let session = Session::of(socket.get_ref().1)?;
        let proofs = secrets.iter().take(MOST_PROOFS).flat_map(|secret| session.proof(DIALLER, secret));
        frame::write(&mut socket, 0, &proofs.collect::<Vec<u8>>()).await?;
        socket.flush().await?;
        let (_, answer) = frame::read(&mut socket, PROOF_BYTES).await?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let knows_secret = session.proved(LISTENER, secrets, &answer).is_some();
        Ok((Box::new(socket), Credential { key: Some(session.key), knows_secret }))
    }

    /// Proves only a secret that the peer has proved. So a stranger gets nothing to test guesses on.
    pub(crate) async fn accept(
        &self,
        socket: Socket,
        secrets: &[Vec<u8>],
    ) -> io::Result<(Socket, Credential)> {
        let mut socket = self.acceptor.accept(socket).await?;
        let session = Session::of(socket.get_ref().1)?;
        let proofs = frame::read(&mut socket, MOST_PROOFS * PROOF_BYTES).await?;
        let shared = session.proved(DIALLER, secrets, &proofs.ok_or(io::ErrorKind::UnexpectedEof)?.1);
        let answer = shared.map(|secret| session.proof(LISTENER, secret)).unwrap_or_default();
        frame::write(&mut socket, 0, &answer).await?;
        socket.flush().await?;
        Ok((Box::new(socket), Credential { key: Some(session.key), knows_secret: shared.is_some() }))
    }
}

fn key_in(der: &[u8]) -> Option<Key> {
    der.strip_prefix(PUBLIC)?.try_into().ok()
}

/// A finished handshake.
struct Session {
    /// The peer's key.
    key: Key,
    /// A value that only the two ends of this connection know.
    binding: OkmBlock,
}

impl Session {
    fn of<Side>(connection: &ConnectionCommon<Side>) -> io::Result<Session> {
        let key = connection.peer_certificates().and_then(|all| key_in(all.first()?));
        let binding = connection.export_keying_material([0; 32], b"EXPORTER-Channel-Binding", None);
        Ok(Session {
            key: key.ok_or_else(|| damaged("the peer has no Ed25519 key"))?,
            binding: OkmBlock::new(&binding.map_err(damaged)?),
        })
    }

    /// HMAC-SHA-256, which `rustls` offers as a part of this cipher suite.
    fn proof(&self, role: &[u8], secret: &[u8]) -> Vec<u8> {
        let suite = ring::cipher_suite::TLS13_AES_128_GCM_SHA256.tls13();
        let tag = suite.map(|suite| suite.hkdf_provider.hmac_sign(&self.binding, &[role, secret].concat()));
        tag.map(|tag| tag.as_ref().to_vec()).unwrap_or_default()
    }

    /// The first secret that has its proof in `proofs`. The time of the comparison helps nobody,
    /// because a connection has one try, and the next one has other proofs.
    fn proved<'a>(&self, role: &[u8], secrets: &'a [Vec<u8>], proofs: &[u8]) -> Option<&'a Vec<u8>> {
        secrets.iter().find(|secret| {
            let wanted = self.proof(role, secret);
            proofs.chunks(PROOF_BYTES).any(|proof| proof == wanted)
        })
    }
}

/// Accepts each peer that has the private key for the public key that it shows.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

/// The methods that both verifiers have.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("nodes use only TLS 1.3".to_string()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            key: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature_with_raw_key(message, &key.as_ref().into(), signature, &self.0)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }

        fn requires_raw_public_keys(&self) -> bool {
            true
        }
    };
}

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for AnyKey {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_ends_learn_the_other_key_and_whether_they_share_a_secret() {
        let (one, other) = (Keys::new(&[1; 32]).unwrap(), Keys::new(&[2; 32]).unwrap());
        let cases: [(&[&str], &[&str], bool); 4] = [
            (&["a", "b"], &["c", "b"], true),
            (&["a"], &["b"], false),
            (&[], &["a"], false),
            (&[], &[], false),
        ];
        for (ours, theirs, knows_secret) in cases {
            let [ours, theirs] =
                [ours, theirs].map(|all| all.iter().map(|it| it.as_bytes().to_vec()).collect::<Vec<_>>());
            let (near, far) = tokio::io::duplex(1 << 16);
            let (dialled, accepted) =
                tokio::join!(one.connect(Box::new(near), &ours), other.accept(Box::new(far), &theirs));
            assert_eq!(dialled.unwrap().1, Credential { key: Some(other.public), knows_secret });
            assert_eq!(accepted.unwrap().1, Credential { key: Some(one.public), knows_secret });
        }
    }

    #[test]
    fn a_proof_holds_for_one_connection_and_one_direction() {
        let [session, next] =
            [1, 2].map(|byte| Session { key: [0; 32], binding: OkmBlock::new(&[byte; 32]) });
        let (secrets, proof) = ([b"secret".to_vec()], session.proof(DIALLER, b"secret"));
        let holds = |session: &Session, role| session.proved(role, &secrets, &proof).is_some();
        assert_eq!(
            [holds(&session, DIALLER), holds(&session, LISTENER), holds(&next, DIALLER)],
            [true, false, false]
        );
    }
}
