//! Sends a [`Comparison`] to another node.
//!
//! Invariant: a refusal is only an error, so a node that is not upgraded yet delays a comparison, and ends none.

use std::io;
use std::time::Duration;

use bytes::Bytes;

use crate::format::messages::comparison::Comparison;
use crate::format::messages::wire::{Reply, Request};
use crate::net::peers::{Lane, Peers};

/// The time limit for an answer.
const ASKING: Duration = Duration::from_secs(10);

pub(super) async fn send(peers: &Peers, raft: u64, log: &str, comparison: Comparison) -> io::Result<Bytes> {
    let request = Request::Compare { log: log.to_string(), comparison };
    let why = match peers.links.call(raft, Lane::Data, &request, ASKING).await? {
        Reply::Found(bytes) => return Ok(bytes),
        Reply::Failed(why) => why,
        _ => "it answered a different request".to_string(),
    };
    Err(io::Error::other(format!("{}: {why}", peers.addresses.name(raft))))
}
