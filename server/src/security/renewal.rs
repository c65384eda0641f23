//! Keeps the certificates and the users current while the node runs.
//!
//! Invariant: files that cannot be used never replace those that work. Each fault is reported once.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};

use stonelog_cluster::Node;
use tokio_rustls::TlsAcceptor;

use super::tls::{self, read};

/// Certificates expire without a change of their files. They are checked once in this many rounds.
const CHECK_ROUNDS: u64 = 60;

/// The TLS settings of a node.
pub struct Files {
    pub chain: PathBuf,
    pub key: PathBuf,
    pub client_ca: Option<PathBuf>,
    pub peer_ca: Option<PathBuf>,
    /// The hosts that clients and peers are told to use.
    pub client_hosts: Vec<String>,
    pub peer_host: String,
}

/// The content of each file, or why it cannot be read.
type Texts = Vec<Result<String, String>>;

impl Files {
    fn texts(&self) -> Texts {
        let all = [&self.chain, &self.key].into_iter().chain(&self.client_ca).chain(&self.peer_ca);
        all.map(|path| read(path)).collect()
    }

    fn acceptor(&self) -> Result<TlsAcceptor, String> {
        tls::check_authorities(self.client_ca.as_deref(), self.peer_ca.as_deref())?;
        tls::acceptor((&self.chain, &self.key), self.client_ca.as_deref())
    }

    /// Why clients or peers will refuse the certificate.
    fn fault(&self) -> Option<String> {
        let for_peers = |authority| tls::check_for_peers(&self.chain, authority, &self.peer_host).err();
        let fault = self.client_hosts.iter().find_map(|host| tls::check_for_clients(&self.chain, host).err());
        fault.or_else(|| self.peer_ca.as_deref().and_then(for_peers))
    }
}

pub struct Certificates {
    files: Files,
    /// What the files had before the first acceptor was made.
    first: Texts,
    acceptor: RwLock<TlsAcceptor>,
}

impl Certificates {
    pub fn load(files: Files) -> Result<Certificates, String> {
        let first = files.texts();
        Ok(Certificates { first, acceptor: RwLock::new(files.acceptor()?), files })
    }

    pub fn acceptor(&self) -> TlsAcceptor {
        self.acceptor.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn reload(&self, node: Option<&Node>) -> Result<(), String> {
        let (files, acceptor) = (&self.files, self.files.acceptor()?);
        if let (Some(node), Some(authority)) = (node, &files.peer_ca) {
            let reloaded = node.reload_tls(read(authority)?, read(&files.chain)?, read(&files.key)?);
            reloaded.map_err(|error| format!("--peer-ca: {error}"))?;
        }
        *self.acceptor.write().unwrap_or_else(PoisonError::into_inner) = acceptor;
        Ok(())
    }
}

/// Watches the files of the certificates.
pub struct Renewal {
    certificates: Arc<Certificates>,
    rounds: u64,
    /// What the files had in the last round, and at the last attempt to load them.
    seen: Texts,
    tried: Texts,
    /// Whether the files were loaded while the node was still starting.
    is_node_behind: bool,
    is_unfit: bool,
}

impl Renewal {
    pub fn new(certificates: Arc<Certificates>) -> Renewal {
        let (seen, tried) = (certificates.first.clone(), certificates.first.clone());
        Renewal { certificates, rounds: 0, seen, tried, is_node_behind: false, is_unfit: false }
    }

    /// Loads the files if `is_forced`, or if they have changed and then rested for a round. A renewal
    /// writes the certificate and the key one after the other. This call blocks.
    pub fn round(&mut self, node: Option<&Node>, is_forced: bool) {
        let texts = self.certificates.files.texts();
        let has_rested = std::mem::replace(&mut self.seen, texts) == self.seen;
        if is_forced || (has_rested && (self.seen != self.tried || (self.is_node_behind && node.is_some()))) {
            (self.tried, self.is_node_behind) = (self.seen.clone(), node.is_none());
            match self.certificates.reload(node) {
                Ok(()) => {
                    tracing::info!("the certificates are loaded again");
                    (self.rounds, self.is_unfit) = (0, false);
                }
                Err(why) => tracing::warn!(why, "the new certificates cannot be used, so the old ones stay"),
            }
        }
        if self.rounds.is_multiple_of(CHECK_ROUNDS) && !self.is_unfit && self.seen == self.tried {
            // A renewal may have begun during the check.
            let files = &self.certificates.files;
            let fault = files.fault().filter(|_| files.texts() == self.tried);
            self.is_unfit = fault.is_some();
            fault.inspect(|why| {
                tracing::warn!(why, "this node's certificate is expired or unfit. Replace it")
            });
        }
        self.rounds += 1;
    }
}
