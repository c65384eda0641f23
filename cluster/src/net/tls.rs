//! Mutual TLS: both nodes must present a certificate signed by the cluster's CA.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};

use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig, crypto::CryptoProvider, crypto::ring};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::net::socket::Socket;

/// The certificates of one node. Clones share them.
#[derive(Clone)]
pub(crate) struct Tls {
    ends: Arc<RwLock<Ends>>,
    /// It stays when the certificates are replaced.
    check: Option<Arc<dyn ChainCheck>>,
}

/// Gets the address and the valid chain of a peer, and says whether that peer may be a node.
pub trait ChainCheck: Fn(SocketAddr, &[CertificateDer<'_>]) -> bool + Send + Sync + 'static {}
impl<F: Fn(SocketAddr, &[CertificateDer<'_>]) -> bool + Send + Sync + 'static> ChainCheck for F {}

#[derive(Clone)]
struct Ends {
    acceptor: TlsAcceptor,
    connector: TlsConnector,
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "the alternative builds a C library")]
    Arc::new(ring::default_provider())
}

/// Removes what editors and copying add around the lines of a PEM file: blanks and byte order marks.
/// Also separates files that were joined without a line break.
pub fn trim_pem(pem: &[u8]) -> Vec<u8> {
    let text =
        String::from_utf8_lossy(pem).replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN");
    text.split(['\r', '\n']).flat_map(|line| [line.trim(), "\n"]).collect::<String>().into_bytes()
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}

impl Tls {
    /// All arguments are in PEM format. `authority` is the CA certificate of the cluster.
    /// `certificate` is this node's certificate chain, and `key` is its private key.
    pub(crate) fn new(authority: &[u8], certificate: &[u8], key: &[u8]) -> Result<Tls, String> {
        let [authority, certificate, key] = &[authority, certificate, key].map(trim_pem);
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(authority) {
            let root = root.map_err(|error| format!("the authority's certificate: {error}"))?;
            roots.add(root).map_err(|error| format!("the authority's certificate: {error}"))?;
        }
        let roots = Arc::new(roots);
        let chain = CertificateDer::pem_slice_iter(certificate)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| format!("this node's certificate: {error}"))?;
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| format!("this node's key: {error}"))?;
        let provider = provider();
        let wrong = |error: &dyn fmt::Display| format!("certificates: {error}");

        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|error| wrong(&error))?;
        let server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(|error| wrong(&error))?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(|error| wrong(&error))?;
        let client = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| wrong(&error))?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(|error| wrong(&error))?;
        let ends = Ends { acceptor: Arc::new(server).into(), connector: Arc::new(client).into() };
        Ok(Tls { ends: Arc::new(RwLock::new(ends)), check: None })
    }

    pub(crate) fn with_check(self, check: impl ChainCheck) -> Tls {
        Tls { check: Some(Arc::new(check)), ..self }
    }

    fn checked(&self, stream: TlsStream<TcpStream>) -> io::Result<Socket> {
        let (socket, session) = stream.get_ref();
        match &self.check {
            Some(check) if !check(socket.peer_addr()?, session.peer_certificates().unwrap_or_default()) => {
                Err(io::Error::new(io::ErrorKind::InvalidData, "its certificate is that of a client"))
            }
            _ => Ok(Box::new(stream)),
        }
    }

    fn ends(&self) -> Ends {
        self.ends.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// A copy that [`Tls::replace`] changes separately.
    pub(crate) fn detached(&self) -> Tls {
        Tls { ends: Arc::new(RwLock::new(self.ends())), check: self.check.clone() }
    }

    /// Makes new connections use the certificates of `new`.
    pub(crate) fn replace(&self, new: &Tls) {
        *self.ends.write().unwrap_or_else(PoisonError::into_inner) = new.ends();
    }

    pub(crate) async fn accept(&self, stream: TcpStream) -> io::Result<Socket> {
        self.checked(self.ends().acceptor.accept(stream).await?.into())
    }

    /// Connects as a client. The certificate of the other node must be valid for the host in
    /// `address`.
    pub(crate) async fn connect(&self, address: &str, stream: TcpStream) -> io::Result<Socket> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']').to_string();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        self.checked(self.ends().connector.connect(name, stream).await?.into())
    }
}
