//! Builds the TLS settings of the server, and of the subcommands that call it.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{CertificateError, ClientConfig, Error, RootCertStore, ServerConfig};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The files of a certificate chain and of its private key.
pub type Identity<'a> = (&'a Path, &'a Path);

/// Reads a text file that an editor may have begun with a byte order mark.
pub fn read(path: &Path) -> Result<String, String> {
    let text =
        std::fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(text.trim_start_matches('\u{feff}').to_string())
}

fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "the alternative builds a C library")]
    Arc::new(tokio_rustls::rustls::crypto::ring::default_provider())
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_slice_iter(read(path)?.as_bytes()).collect::<Result<Vec<_>, _>>();
    all.ok()
        .filter(|all| !all.is_empty())
        .ok_or(format!("{} has no certificate in PEM format", path.display()))
}

fn key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(read(path)?.as_bytes())
        .map_err(|_| format!("{} has no unencrypted private key in PEM format", path.display()))
}

fn roots(path: &Path) -> Result<Arc<RootCertStore>, String> {
    let mut roots = RootCertStore::empty();
    for root in certificates(path)? {
        roots.add(root).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(Arc::new(roots))
}

/// With `clients`, each client needs a certificate from that authority.
pub fn acceptor((chain, private): Identity<'_>, clients: Option<&Path>) -> Result<TlsAcceptor, String> {
    let wrong =
        |error: &dyn std::fmt::Display| format!("{} and {}: {error}", chain.display(), private.display());
    let verifier = match clients {
        Some(authority) => WebPkiClientVerifier::builder_with_provider(roots(authority)?, provider())
            .build()
            .map_err(|it| wrong(&it))?,
        None => WebPkiClientVerifier::no_client_auth(),
    };
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.map_err(|error| wrong(&error))?.with_client_cert_verifier(verifier);
    Ok(Arc::new(config.with_single_cert(certificates(chain)?, key(private)?).map_err(|it| wrong(&it))?)
        .into())
}

pub fn check_authorities(clients: Option<&Path>, peers: Option<&Path>) -> Result<(), String> {
    match clients.zip(peers) {
        Some((clients, peers)) if read(clients)?.trim() == read(peers)?.trim() => {
            Err("--client-ca and --peer-ca must differ, or each client could join the cluster".into())
        }
        _ => Ok(()),
    }
}

pub fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_string());
    name.map_err(|_| format!("no certificate can have the name {host:?}"))
}

/// Checks `chain` as a client does that trusts `authority`. The outer error is about the files.
fn verify(chain: &Path, authority: &Path, host: &str) -> Result<Result<(), Error>, String> {
    let verifier = WebPkiServerVerifier::builder_with_provider(roots(authority)?, provider()).build();
    let (verifier, all) = (verifier.map_err(|error| error.to_string())?, certificates(chain)?);
    let (own, rest) = all.split_first().ok_or("there is no certificate")?;
    Ok(verifier.verify_server_cert(own, rest, &server_name(host)?, &[], UnixTime::now()).map(drop))
}

/// Finds the faults that do not depend on the authority, which only the clients know.
pub fn check_for_clients(chain: &Path, host: &str) -> Result<(), String> {
    use CertificateError::{ExpiredContext, InvalidPurposeContext, NotValidYetContext};
    let wrong = |error: Error| format!("clients will refuse {}: {error}", chain.display());
    if let Err(
        error @ Error::InvalidCertificate(
            ExpiredContext { .. } | NotValidYetContext { .. } | InvalidPurposeContext { .. },
        ),
    ) = verify(chain, chain, host)?
    {
        return Err(wrong(error));
    }
    let (all, name) = (certificates(chain)?, server_name(host)?);
    let own = all.first().ok_or("there is no certificate")?;
    own.try_into().and_then(|own| verify_server_name(&own, &name)).map_err(wrong)
}

/// Between nodes, a certificate serves both ends of a connection.
pub fn check_for_peers(chain: &Path, authority: &Path, host: &str) -> Result<(), String> {
    let wrong = |error: &dyn std::fmt::Display| format!("peers will refuse {}: {error}", chain.display());
    verify(chain, authority, host)?.map_err(|error| wrong(&error))?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots(authority)?, provider()).build();
    let (verifier, all) = (verifier.map_err(|error| wrong(&error))?, certificates(chain)?);
    let (own, rest) = all.split_first().ok_or("there is no certificate")?;
    verifier.verify_client_cert(own, rest, UnixTime::now()).map(drop).map_err(|error| wrong(&error))
}

pub fn connector(authority: &Path, own: Option<Identity<'_>>) -> Result<TlsConnector, String> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?.with_root_certificates(roots(authority)?);
    let config = match own {
        Some((chain, private)) => config.with_client_auth_cert(certificates(chain)?, key(private)?),
        None => Ok(config.with_no_client_auth()),
    };
    Ok(Arc::new(config.map_err(|error| format!("the client's certificate: {error}"))?).into())
}
