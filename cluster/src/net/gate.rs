//! Keeps strangers out of a cluster that has secrets, but no certificates.
//!
//! A new node must prove a secret. Members remember each other's keys, so their secrets may differ
//! and change. A node that has never had secrets has no key. So the gate is open until every member
//! has shown one.
//! Invariant: a closed gate stays closed, also after a restart, as long as the node has secrets.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Cursor};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use stonelog::disk::Disk;
use tokio::io::AsyncReadExt;

use crate::files::identity::Identity;
use crate::files::sidecar::Sidecar;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::messages::wire::Hello;
use crate::net::keys::{Credential, Key, Keys, Seed, is_tls, new_seed};
use crate::net::socket::Socket;
use crate::net::transport::Transport;
use crate::support::io::{Io, damaged, is_damage};

/// The folder in the data directory, and the name of the file in it.
pub(crate) const KEYS: &str = "keys";

/// Returns the current secrets. It may block.
#[derive(Clone)]
pub(crate) struct Secrets(pub(crate) Arc<dyn Fn() -> Vec<Vec<u8>> + Send + Sync>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets")
    }
}

/// Which end of a connection this node is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Dialler,
    Listener,
}

/// What the file stores, and the decisions that follow from it.
#[derive(Clone, Default, PartialEq, Eq)]
struct Book {
    seed: Seed,
    is_closed: bool,
    /// The keys by raft id. `None` for a node without a key that this node has dialled.
    keys: BTreeMap<u64, Option<Key>>,
}

impl Book {
    fn has_key(&self, raft: u64) -> bool {
        matches!(self.keys.get(&raft), Some(Some(_)))
    }

    fn allows(&self, own: &Identity, peer: &Hello, shown: &Credential, end: End) -> bool {
        let is_known = self.keys.get(&peer.raft) == Some(&shown.key);
        if shown.knows_secret || self.is_closed {
            return shown.knows_secret || (is_known && shown.key.is_some());
        }
        // An open gate lets a new node join only while a member lacks a key, not while a cluster is founded.
        let is_joining = end == End::Listener && peer.cluster.is_none() && own.cluster.is_some();
        !is_joining || is_known || own.peers.keys().any(|raft| !self.has_key(*raft))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![1];
        bytes.put_bytes(&self.seed);
        bytes.put_u8(u8::from(self.is_closed));
        let keys: Vec<_> = self.keys.iter().filter_map(|(raft, key)| Some((*raft, (*key)?))).collect();
        bytes.put_u32(length(keys.len()));
        for (raft, key) in keys {
            bytes.put_u64(raft);
            bytes.put_bytes(&key);
        }
        bytes
    }

    fn decode(bytes: Bytes) -> Result<Book, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.u8()? != 1 {
            return Err(Malformed("file `keys`: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        let key = |reader: &mut Reader| Key::try_from(&*reader.bytes()?).map_err(|_| Malformed("key"));
        let mut book = Book { seed: key(&mut reader)?, is_closed: reader.flag()?, keys: BTreeMap::new() };
        for _ in 0..reader.count(44)? {
            book.keys.insert(reader.u64()?, Some(key(&mut reader)?));
        }
        reader.end()?;
        Ok(book)
    }
}

pub(crate) struct Gate {
    keys: Keys,
    /// Without secrets, the gate never closes. The node still shows its key to the other members.
    secrets: Option<Secrets>,
    book: Mutex<Book>,
    /// What the file has. Its lock is never held during a write.
    saved: Mutex<Book>,
    file: Sidecar,
    io: Io,
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Gate")
    }
}

fn lock(book: &Mutex<Book>) -> MutexGuard<'_, Book> {
    book.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Gate {
    /// Loads this node's key from `folder`, or makes one.
    pub(crate) fn open(disk: &Arc<dyn Disk>, folder: &Path, secrets: Option<Secrets>) -> io::Result<Gate> {
        let file = Sidecar::new(disk.clone(), folder, KEYS.to_string()).with_copy();
        let mut book = match file.load() {
            Ok(Some(bytes)) => Book::decode(bytes).map_err(damaged)?,
            Ok(None) => Book { seed: new_seed()?, ..Book::default() },
            Err(error) if is_damage(&error) => {
                tracing::warn!(name: "stonelog.cluster.damage", %error,
                    "this node has lost its keys. It now needs a secret in common with each member");
                Book { seed: new_seed()?, is_closed: true, ..Book::default() }
            }
            Err(error) => return Err(error),
        };
        book.is_closed &= secrets.is_some();
        file.save(&book.encode())?;
        let keys = Keys::new(&book.seed).map_err(io::Error::other)?;
        let (saved, io) = (Mutex::new(book.clone()), Io::of(&**disk));
        Ok(Gate { keys, secrets, book: Mutex::new(book), saved, file, io })
    }

    async fn secrets(&self) -> io::Result<Vec<Vec<u8>>> {
        let Some(Secrets(current)) = self.secrets.clone() else { return Ok(Vec::new()) };
        self.io.run(move || Ok(current())).await
    }

    /// Connects with this node's key. While the gate is open, it also connects to a node without one.
    pub(crate) async fn connect(
        &self,
        through: &dyn Transport,
        address: &str,
    ) -> io::Result<(Socket, Credential)> {
        let socket = through.connect(address).await?;
        match self.keys.connect(socket, &self.secrets().await?).await {
            Err(error) if lock(&self.book).is_closed => {
                Err(io::Error::new(error.kind(), format!("it shows no key of a node ({error})")))
            }
            Err(_) => Ok((through.connect(address).await?, Credential::default())),
            connected => connected,
        }
    }

    /// Takes a connection with or without a key. A stranger is told why it is refused.
    pub(crate) async fn accept(&self, mut socket: Socket) -> io::Result<(Socket, Credential)> {
        let mut start = [0; 4];
        socket.read_exact(&mut start).await?;
        let (reading, writing) = tokio::io::split(socket);
        let socket = Box::new(tokio::io::join(Cursor::new(start).chain(reading), writing));
        match is_tls(start) {
            true => self.keys.accept(socket, &self.secrets().await?).await,
            false => Ok((socket, Credential::default())),
        }
    }

    pub(crate) fn allows(&self, own: &Identity, peer: &Hello, shown: &Credential, end: End) -> bool {
        // A node that is alone must not wait for its catalogue, or a stranger could be faster.
        if own.cluster.is_some() && own.founding <= 1 && own.peers.is_empty() {
            self.close_if_complete(own);
        }
        self.secrets.is_none()
            || shown.key == Some(self.keys.public)
            || lock(&self.book).allows(own, peer, shown, end)
    }

    /// Remembers the key of a node that was let in.
    pub(crate) fn remember(&self, peer: &Hello, shown: &Credential) {
        let mut book = lock(&self.book);
        // If a member has shown a key before, a missing key was only a failed handshake.
        if shown.key.is_some() || !book.has_key(peer.raft) {
            book.keys.insert(peer.raft, shown.key);
        }
    }

    pub(crate) fn forget(&self, raft: u64) {
        lock(&self.book).keys.remove(&raft);
    }

    /// Closes the gate if each peer has shown a key. `own` must list all members.
    pub(crate) fn close_if_complete(&self, own: &Identity) {
        let mut book = lock(&self.book);
        if self.secrets.is_some() && !book.is_closed && own.peers.keys().all(|raft| book.has_key(*raft)) {
            book.is_closed = true;
            book.keys.retain(|raft, _| own.peers.contains_key(raft));
        }
    }

    /// The ids of the members that keep the gate open.
    pub(crate) fn waits_for(&self, own: &Identity) -> Vec<u64> {
        let book = lock(&self.book);
        let is_open = self.secrets.is_some() && !book.is_closed;
        own.peers
            .iter()
            .filter(|(raft, _)| is_open && !book.has_key(**raft))
            .map(|(_, it)| it.member)
            .collect()
    }

    pub(crate) fn is_unsaved(&self) -> bool {
        let book = lock(&self.book).clone();
        book != *lock(&self.saved)
    }

    /// Writes the file. Only one call may run at a time.
    pub(crate) fn save(&self) -> io::Result<()> {
        let book = lock(&self.book).clone();
        self.file.save(&book.encode())?;
        let is_closed = book.is_closed;
        if !std::mem::replace(&mut *lock(&self.saved), book).is_closed && is_closed {
            tracing::info!(name: "stonelog.cluster.port_closed", "the port for peers is closed to strangers");
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::files::identity::Acquaintance;
    use crate::format::messages::refusal::Refusal;

    /// Whether the node with this raft id gets in at node 1, whose peer is node 2.
    fn allows(book: &Book, raft: u64, is_member: bool, key: Option<Key>, knows_secret: bool) -> bool {
        let peers = BTreeMap::from([(2, Acquaintance::default())]);
        let own = Identity { cluster: Some(7), member: 1, raft: 1, starts: 1, founding: 0, peers };
        let peer = Hello {
            cluster: own.cluster.filter(|_| is_member),
            ..Hello::refusing(raft, Refusal::no_credential())
        };
        book.allows(&own, &peer, &Credential { key, knows_secret }, End::Listener)
    }

    #[test]
    fn a_closed_gate_wants_a_secret_or_the_key_of_that_member() {
        let (known, other) = (Some([2; 32]), Some([3; 32]));
        let book = Book { seed: [1; 32], is_closed: true, keys: BTreeMap::from([(2, known)]) };
        let book = Book::decode(book.encode().into()).unwrap();
        assert!(allows(&book, 2, true, known, false) && allows(&book, 3, false, other, true));
        for (raft, key) in [(2, other), (2, None), (3, known), (3, other), (3, None)] {
            assert!(!allows(&book, raft, true, key, false) && !allows(&book, raft, false, key, false));
        }
    }

    #[test]
    fn an_open_gate_lets_a_new_node_in_only_while_a_member_has_no_key() {
        let mut book = Book::default();
        assert!(allows(&book, 2, true, None, false) && allows(&book, 3, false, None, false));
        book.keys.insert(2, Some([2; 32]));
        assert!(!allows(&book, 3, false, None, false));
    }
}
