//! Keeps the certificates current while the node runs.
//!
//! Invariant: files that cannot be used never replace those that work. Each fault is reported once.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};

use stonelog_cluster::kafka::check_peer_chains;
use stonelog_cluster::{Config, Node};
use tokio_rustls::TlsAcceptor;

use super::authorities::Authorities;
use super::log_limit::LogLimit;
use super::tls::{self, Pem};
use super::validity::Validity;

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

#[derive(Clone, PartialEq, Eq)]
struct Contents {
    chain: Pem,
    key: Pem,
    client_ca: Option<Pem>,
    peer_ca: Option<Pem>,
}

impl Files {
    fn read(&self) -> Result<Contents, String> {
        Ok(Contents {
            chain: Pem::read(&self.chain)?,
            key: Pem::read(&self.key)?,
            client_ca: self.client_ca.as_deref().map(Pem::read).transpose()?,
            peer_ca: self.peer_ca.as_deref().map(Pem::read).transpose()?,
        })
    }
}

/// Contents that have passed the checks.
struct Loaded {
    contents: Contents,
    acceptor: TlsAcceptor,
    /// Only if both clients and peers have one.
    authorities: Option<Authorities>,
    validities: Vec<Validity>,
}

impl Loaded {
    fn new(contents: Contents) -> Result<Arc<Loaded>, String> {
        let Contents { chain, key, client_ca, peer_ca } = &contents;
        // The errors of the cluster do not name the file.
        peer_ca.as_ref().map(Pem::roots).transpose()?;
        let both = client_ca.as_ref().zip(peer_ca.as_ref());
        let authorities = both.map(|(clients, peers)| Authorities::new(clients, peers, chain)).transpose()?;
        Ok(Arc::new(Loaded {
            acceptor: tls::acceptor(chain, key, client_ca.as_ref())?,
            authorities,
            validities: Validity::deciding(chain, client_ca.iter().chain(peer_ca)),
            contents,
        }))
    }
}

pub struct Certificates {
    files: Files,
    loaded: RwLock<Arc<Loaded>>,
}

impl Certificates {
    pub fn load(files: Files) -> Result<Certificates, String> {
        Ok(Certificates { loaded: RwLock::new(Loaded::new(files.read()?)?), files })
    }

    fn loaded(&self) -> Arc<Loaded> {
        self.loaded.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn acceptor(&self) -> TlsAcceptor {
        self.loaded().acceptor.clone()
    }

    /// Those of the certificates that are in use.
    pub fn validities(&self) -> Vec<Validity> {
        self.loaded().validities.clone()
    }

    pub fn has_client_ca(&self) -> bool {
        self.files.client_ca.is_some()
    }

    /// Turns TLS between the nodes on, if there is a `--peer-ca`.
    pub fn secure_peers(self: &Arc<Self>, node: Config) -> Result<Config, String> {
        let (loaded, certificates, limit) = (self.loaded(), self.clone(), LogLimit::default());
        let Contents { chain, key, peer_ca: Some(authority), .. } = &loaded.contents else { return Ok(node) };
        let node = node.tls(&authority.bytes, &chain.bytes, &key.bytes);
        Ok(check_peer_chains(node.map_err(|error| format!("--peer-ca: {error}"))?, move |from, chain| {
            let is_node = certificates.loaded().authorities.as_ref().is_none_or(|both| both.is_node(chain));
            if !is_node && limit.admit(from.ip().to_string()).is_some() {
                tracing::warn!(%from, "a node is refused, because its certificate is from --client-ca");
            }
            is_node
        }))
    }

    fn replace(&self, contents: Contents, node: Option<&Node>) -> Result<(), String> {
        let loaded = Loaded::new(contents)?;
        if let (Some(node), Contents { chain, key, peer_ca: Some(authority), .. }) = (node, &loaded.contents)
        {
            let reloaded = node.reload_tls(&authority.bytes, &chain.bytes, &key.bytes);
            reloaded.map_err(|error| format!("--peer-ca: {error}"))?;
        }
        *self.loaded.write().unwrap_or_else(PoisonError::into_inner) = loaded;
        Ok(())
    }

    /// Says why clients or peers will refuse the certificate that is in use.
    fn check(&self) -> Result<(), String> {
        let (files, loaded) = (&self.files, self.loaded());
        let Contents { chain, peer_ca, .. } = &loaded.contents;
        files.client_hosts.iter().try_for_each(|host| tls::check_for_clients(chain, host))?;
        peer_ca.iter().try_for_each(|authority| tls::check_for_peers(chain, authority, &files.peer_host))
    }
}

/// Watches the files of the certificates.
pub struct Renewal {
    certificates: Arc<Certificates>,
    rounds: u64,
    /// What the files had in the last round, and at the last attempt to load them.
    seen: Result<Contents, String>,
    tried: Result<Contents, String>,
    /// Whether the files were loaded while the node was still starting.
    is_node_behind: bool,
    is_unfit: bool,
}

impl Renewal {
    pub fn new(certificates: Arc<Certificates>) -> Renewal {
        let seen = Ok(certificates.loaded().contents.clone());
        Renewal { certificates, rounds: 0, tried: seen.clone(), seen, is_node_behind: false, is_unfit: false }
    }

    /// Loads the files if `is_forced`, or if they have changed and then rested for a round. A renewal
    /// writes the certificate and the key one after the other. This call blocks.
    pub fn round(&mut self, node: Option<&Node>, is_forced: bool) {
        let has_rested = std::mem::replace(&mut self.seen, self.certificates.files.read()) == self.seen;
        if is_forced || (has_rested && (self.seen != self.tried || (self.is_node_behind && node.is_some()))) {
            (self.tried, self.is_node_behind) = (self.seen.clone(), node.is_none());
            match self.seen.clone().and_then(|contents| self.certificates.replace(contents, node)) {
                Ok(()) => {
                    tracing::info!("the certificates are loaded again");
                    (self.rounds, self.is_unfit) = (0, false);
                }
                Err(why) => tracing::warn!(why, "the new certificates cannot be used, so the old ones stay"),
            }
        }
        if self.rounds.is_multiple_of(CHECK_ROUNDS)
            && !self.is_unfit
            && let Err(why) = self.certificates.check()
        {
            self.is_unfit = true;
            tracing::warn!(why, "this node's certificate is expired or unfit. Replace it");
        }
        self.rounds += 1;
    }
}
