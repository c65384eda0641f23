//! Builds the TLS settings of the server, and of the subcommands that call it.
//!
//! Invariant: a handshake refuses a wrong client certificate, but not a missing one, because health
//! probes have none. Whoever accepts a connection must look for the certificate.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog_cluster::kafka::trim_pem;
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::text;

pub fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "the alternative builds a C library")]
    Arc::new(tokio_rustls::rustls::crypto::ring::default_provider())
}

/// What a PEM file had at one moment. So the content that was checked is the one that is used.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    path: PathBuf,
    pub bytes: Vec<u8>,
}

impl Pem {
    pub fn read(path: &Path) -> Result<Pem, String> {
        Ok(Pem { path: path.to_path_buf(), bytes: trim_pem(text::read(path)?.as_bytes()) })
    }

    pub fn name(&self) -> impl Display {
        self.path.display()
    }

    /// Never empty.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match CertificateDer::pem_slice_iter(&self.bytes).collect::<Result<Vec<_>, _>>() {
            Ok(all) if all.is_empty() => Err(format!("{} has no certificate in PEM format", self.name())),
            all => all.map_err(|_| format!("{} is damaged or cut short. Copy it again", self.name())),
        }
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>, String> {
        PrivateKeyDer::from_pem_slice(&self.bytes)
            .map_err(|_| format!("{} has no unencrypted private key in PEM format", self.name()))
    }

    pub fn roots(&self) -> Result<Arc<RootCertStore>, String> {
        let mut roots = RootCertStore::empty();
        for root in self.certificates()? {
            roots.add(root).map_err(|error| format!("{}: {error}", self.name()))?;
        }
        Ok(Arc::new(roots))
    }

    /// Checks the certificates of callers against the authorities in this file.
    pub fn client_verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let builder = WebPkiClientVerifier::builder_with_provider(self.roots()?, provider());
        builder.allow_unauthenticated().build().map_err(|error| format!("{}: {error}", self.name()))
    }
}

/// With `clients`, the certificate of a client must be from that authority.
pub fn acceptor(chain: &Pem, key: &Pem, clients: Option<&Pem>) -> Result<TlsAcceptor, String> {
    let wrong = |error: Error| format!("{} and {}: {}", chain.name(), key.name(), explain(&error));
    let verifier = clients.map_or(Ok(WebPkiClientVerifier::no_client_auth()), Pem::client_verifier)?;
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.map_err(wrong)?.with_client_cert_verifier(verifier);
    Ok(Arc::new(config.with_single_cert(chain.certificates()?, key.key()?).map_err(wrong)?).into())
}

/// Why a handshake has refused the client's certificate. `None` if it has failed for another reason.
pub fn refusal(error: &std::io::Error) -> Option<String> {
    let error: &Error = error.get_ref()?.downcast_ref()?;
    matches!(error, Error::InvalidCertificate(_)).then(|| explain(error))
}

/// The text has no time in it, so the log can tell that it repeats.
fn explain(error: &Error) -> String {
    use CertificateError as Fault;
    let Error::InvalidCertificate(fault) = error else { return error.to_string() };
    // rustls has no variant of its own for these errors of webpki.
    let is = |name: &str| format!("{fault:?}").contains(name);
    let why = match fault {
        Fault::UnknownIssuer | Fault::BadSignature => "is not from --client-ca, or lacks a part of its chain",
        Fault::Expired | Fault::ExpiredContext { .. } => "has expired. Renew it",
        Fault::NotValidYet | Fault::NotValidYetContext { .. } => "is not valid yet. Check the clocks",
        Fault::InvalidPurpose | Fault::InvalidPurposeContext { .. } => {
            "is not for clients. Sign it again with extendedKeyUsage=clientAuth"
        }
        _ if is("UnsupportedCertVersion") => {
            "has X.509 version 1, but needs version 3. Sign it again with an extension: \
             openssl x509 -req -extfile <(echo basicConstraints=CA:FALSE) ..."
        }
        _ if is("CaUsedAsEndEntity") => {
            "is that of an authority. Sign it again with basicConstraints=CA:FALSE"
        }
        _ => return error.to_string(),
    };
    format!("the certificate {why}")
}

pub fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_string());
    name.map_err(|_| format!("no certificate can have the name {host:?}"))
}

/// Checks `chain` as a client does that trusts `authority`. The outer error is about the files.
fn verify(chain: &Pem, authority: &Pem, host: &str) -> Result<Result<(), Error>, String> {
    let verifier = WebPkiServerVerifier::builder_with_provider(authority.roots()?, provider()).build();
    let (verifier, all) = (verifier.map_err(|error| error.to_string())?, chain.certificates()?);
    let (own, rest) = all.split_first().ok_or("there is no certificate")?;
    Ok(verifier.verify_server_cert(own, rest, &server_name(host)?, &[], UnixTime::now()).map(drop))
}

/// Finds the faults that do not depend on the authority, which only the clients know.
pub fn check_for_clients(chain: &Pem, host: &str) -> Result<(), String> {
    use CertificateError::{ExpiredContext, InvalidPurposeContext, NotValidYetContext};
    let wrong = |error: Error| format!("clients will refuse {}: {error}", chain.name());
    if let Err(
        error @ Error::InvalidCertificate(
            ExpiredContext { .. } | NotValidYetContext { .. } | InvalidPurposeContext { .. },
        ),
    ) = verify(chain, chain, host)?
    {
        return Err(wrong(error));
    }
    let (all, name) = (chain.certificates()?, server_name(host)?);
    let own = all.first().ok_or("there is no certificate")?;
    own.try_into().and_then(|own| verify_server_name(&own, &name)).map_err(wrong)
}

/// Between nodes, a certificate serves both ends of a connection.
pub fn check_for_peers(chain: &Pem, authority: &Pem, host: &str) -> Result<(), String> {
    let wrong = |error: Error| format!("peers will refuse {}: {error}", chain.name());
    verify(chain, authority, host)?.map_err(wrong)?;
    let all = chain.certificates()?;
    let (own, rest) = all.split_first().ok_or("there is no certificate")?;
    authority.client_verifier()?.verify_client_cert(own, rest, UnixTime::now()).map(drop).map_err(wrong)
}

/// `own` has the files of a certificate chain and of its private key.
pub fn connector(authority: &Path, own: Option<(&Path, &Path)>) -> Result<TlsConnector, String> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config =
        config.map_err(|error| error.to_string())?.with_root_certificates(Pem::read(authority)?.roots()?);
    let config = match own {
        Some((chain, key)) => config
            .with_client_auth_cert(Pem::read(chain)?.certificates()?, Pem::read(key)?.key()?)
            .map_err(|error| format!("{}: {}", chain.display(), explain(&error)))?,
        None => config.with_no_client_auth(),
    };
    Ok(Arc::new(config).into())
}
