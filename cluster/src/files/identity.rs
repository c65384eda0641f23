//! This node's identity and its list of known peers.
//!
//! The file `node` in the data directory contains the identity. Invariants: Each new data directory
//! gets a unique raft id. At each start, the node increments and saves its start counter before it
//! contacts other nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::files::sidecar::Sidecar;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::support::io::damaged;

/// What this node knows about another node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Acquaintance {
    pub(crate) member: u64,
    pub(crate) address: String,
    /// How many times the other node has started, as far as this node knows. `run` is the random id
    /// that the other node chose at its latest start.
    pub(crate) starts: u64,
    pub(crate) run: u64,
}

/// The identity of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster: Option<u128>,
    pub(crate) member: u64,
    pub(crate) raft: u64,
    pub(crate) starts: u64,
    /// The number of initial members, or 0 if this node is not creating the cluster.
    pub(crate) founding: u32,
    pub(crate) peers: BTreeMap<u64, Acquaintance>,
}

impl Identity {
    pub(crate) fn file(disk: Arc<dyn Disk>, directory: &Path) -> Sidecar {
        Sidecar::new(disk, directory, "node".to_string()).with_copy()
    }

    /// Whether the node in `file` belongs to a cluster with other nodes.
    pub(crate) fn knows_peers(file: &Sidecar) -> io::Result<bool> {
        let identity = file.load()?.map(Identity::decode).transpose().map_err(damaged)?;
        Ok(identity.is_some_and(|identity| !identity.peers.is_empty()))
    }

    /// Loads the identity from `file`, or creates a new identity. Increments the start counter.
    pub(crate) fn start(file: &Sidecar, member: u64, disk: &dyn Disk) -> io::Result<Identity> {
        let mut identity = match file.load()? {
            Some(bytes) => Identity::decode(bytes).map_err(damaged)?,
            // The raft id must not be 0, because openraft uses id 0 in its default vote.
            None => Identity {
                cluster: None,
                member,
                raft: disk.random().max(1),
                starts: 0,
                founding: 0,
                peers: BTreeMap::new(),
            },
        };
        if identity.member != member {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("this data directory belongs to node {}, not to node {member}", identity.member),
            ));
        }
        identity.starts = identity.starts.saturating_add(1);
        file.save(&identity.encode())?;
        Ok(identity)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![1];
        bytes.put_u8(u8::from(self.cluster.is_some()));
        bytes.put_u128(self.cluster.unwrap_or_default());
        bytes.put_u64(self.member);
        bytes.put_u64(self.raft);
        bytes.put_u64(self.starts);
        bytes.put_u32(self.founding);
        bytes.put_u32(length(self.peers.len()));
        for (raft, peer) in &self.peers {
            bytes.put_u64(*raft);
            bytes.put_u64(peer.member);
            bytes.put_bytes(peer.address.as_bytes());
            bytes.put_u64(peer.starts);
            bytes.put_u64(peer.run);
        }
        bytes
    }

    pub(crate) fn decode(bytes: bytes::Bytes) -> Result<Identity, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.u8()? != 1 {
            return Err(Malformed("file `node`: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        let joined = reader.flag()?;
        let cluster = reader.u128()?;
        let mut identity = Identity {
            cluster: joined.then_some(cluster),
            member: reader.u64()?,
            raft: reader.u64()?,
            starts: reader.u64()?,
            founding: reader.u32()?,
            peers: BTreeMap::new(),
        };
        for _ in 0..reader.count(36)? {
            let raft = reader.u64()?;
            let peer = Acquaintance {
                member: reader.u64()?,
                address: reader.string()?,
                starts: reader.u64()?,
                run: reader.u64()?,
            };
            identity.peers.insert(raft, peer);
        }
        reader.end()?;
        Ok(identity)
    }
}
