//! Builds the TLS settings of the server, and of the subcommands that call it.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};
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

pub fn connector(authority: &Path, own: Option<Identity<'_>>) -> Result<TlsConnector, String> {
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?.with_root_certificates(roots(authority)?);
    let config = match own {
        Some((chain, private)) => config.with_client_auth_cert(certificates(chain)?, key(private)?),
        None => Ok(config.with_no_client_auth()),
    };
    Ok(Arc::new(config.map_err(|error| format!("the client's certificate: {error}"))?).into())
}
