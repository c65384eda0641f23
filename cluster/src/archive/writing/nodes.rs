//! Sends the coordinator's requests to the workers.
//!
//! Invariant: this node's own worker gets the same bytes as any other, so both take the same path.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::sleep;

use crate::format::messages::inquiry::{Inquiry, Wire};
use crate::format::messages::wire::{Reply, Request};
use crate::host::inbox::ArchiveInbox;
use crate::net::peers::{Lane, Peers};
use crate::support::io::damaged;

/// The time between two looks at whether a node is down.
const LOOK: Duration = Duration::from_secs(1);

/// Nodes go by their raft ids.
pub(super) struct Nodes {
    pub(super) peers: Arc<Peers>,
    pub(super) own_inbox: Arc<ArchiveInbox>,
}

impl Nodes {
    pub(super) fn own(&self) -> u64 {
        self.peers.raft()
    }

    pub(super) fn all(&self) -> Vec<u64> {
        self.peers.addresses.others().into_iter().chain([self.own()]).collect()
    }

    /// An error of the kind `Unsupported` means that the node runs, but has no worker.
    pub(super) async fn ask<T: Wire>(
        &self,
        raft: u64,
        kind: u8,
        message: Bytes,
        patience: Duration,
    ) -> io::Result<T> {
        let answer = if raft == self.own() {
            self.own_inbox.ask(kind, message).await?
        } else {
            // An upload may take minutes, so its patience alone would notice a dead node far too late.
            tokio::select! {
                biased;
                () = self.until_down(raft) => return Err(io::ErrorKind::HostUnreachable.into()),
                answer = self.ask_peer(raft, Inquiry::Archive(kind, message), patience) => answer?,
            }
        };
        T::decoded(answer).map_err(damaged)
    }

    async fn ask_peer(&self, raft: u64, inquiry: Inquiry, patience: Duration) -> io::Result<Bytes> {
        let request = Request::Inquire { log: String::new(), inquiry };
        match self.peers.links.call(raft, Lane::Control, &request, patience).await? {
            Reply::Found(bytes) => Ok(bytes),
            _ => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    async fn until_down(&self, raft: u64) {
        while !self.peers.pulses.is_down(raft) {
            sleep(LOOK).await;
        }
    }
}
