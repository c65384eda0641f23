//! Answers the requests of other nodes.
//!
//! Invariant: if a peer is not in the cluster yet, this node accepts only join requests from it.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::format::operation::Operation;
use crate::format::state::CATALOGUE;
use crate::format::wire::{Answer, Hello, Reply, Request, STOPPING};
use crate::host::core::{Host, Serving};
use crate::net::server::Service;

/// Answers requests of other nodes.
#[derive(Debug)]
pub(crate) struct Requests(pub(crate) Weak<Host>);

impl Service for Requests {
    fn greet(&self, peer: &Hello) -> Hello {
        match self.0.upgrade() {
            None => Hello { refusal: Some(STOPPING.to_string()), ..peer.clone() },
            Some(node) => {
                let refusal = node.shared.peers.admit(peer).err();
                Hello { refusal, ..node.shared.peers.hello() }
            }
        }
    }

    fn answer(&self, peer: &Arc<Hello>, request: Request) -> BoxFuture<'static, Reply> {
        let Some(node) = self.0.upgrade() else {
            return Box::pin(async { Reply::Failed(STOPPING.to_string()) });
        };
        // The peer is not in the cluster yet, so accept only a join request.
        if peer.cluster.is_none() {
            return Box::pin(async move {
                match request {
                    Request::Propose { proposal, .. }
                        if matches!(proposal.operation, Operation::Join { .. }) =>
                    {
                        let deadline = Instant::now() + node.timeout();
                        match node.operate(CATALOGUE, node.complete(proposal.operation), deadline).await {
                            Ok(outcome) => Reply::Answer(Answer::Outcome(outcome)),
                            Err(error) => Reply::Failed(error.to_string()),
                        }
                    }
                    _ => Reply::Failed("join the cluster first".to_string()),
                }
            });
        }
        let serving = node.state_of(request.log());
        let connected = node.shared.peers.clone();
        match serving {
            Some(Serving::Running(group)) => Box::pin(async move {
                if connected.connected().await {
                    return Reply::Failed("this node was disconnected from the network".to_string());
                }
                group.answer(request).await
            }),
            // The log is not running, and the disk is full. Reply with `NoSpace`, because the
            // leader must know about the full disk before it sends more entries.
            _ if node.shared.space.is_full() => Box::pin(async { Reply::NoSpace }),
            _ => Box::pin(async { Reply::Failed("the log is not running on this node yet".to_string()) }),
        }
    }
}
