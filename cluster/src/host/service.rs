//! Answers the requests of other nodes.
//!
//! Invariant: if a peer is not in the cluster yet, this node accepts only join requests from it.

use std::io;
use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::format::messages::health::{Question, Report, Told};
use crate::format::messages::inquiry::{Inquiry, Wire};
use crate::format::messages::wire::{Answer, Hello, Reply, Request, STOPPING};
use crate::format::operation::Operation;
use crate::format::state::CATALOGUE;
use crate::heal::answers::answer;
use crate::host::core::{Host, Serving};
use crate::host::parking;
use crate::net::server::Service;

/// Answers requests of other nodes.
#[derive(Debug)]
pub(crate) struct Requests(pub(crate) Weak<Host>);

impl Service for Requests {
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
        if let Request::Ask { log, question } = request {
            let peer = peer.clone();
            return Box::pin(async move {
                let told = tell(&node, &peer, &log, question).await;
                told.map_or_else(|error| Reply::Failed(error.to_string()), Reply::Told)
            });
        }
        if let Request::Ping { since } = request {
            return Box::pin(async move {
                let peers = &node.shared.peers;
                peers.connected().await;
                Reply::Pulse(peers.pulses.answer(peers.run(), since, node.shared.space.is_full()))
            });
        }
        if let Request::InSync { logs } = request {
            return Box::pin(async move {
                node.shared.peers.connected().await;
                Reply::InSync(node.in_sync_here(&logs))
            });
        }
        if let Request::Inquire { inquiry, .. } = request {
            return Box::pin(async move { inform(&node, inquiry).await });
        }
        let serving = node.state_of(request.log());
        // A leader repeats its entries anyway. The other requests have somebody waiting.
        if matches!(serving, Some(Serving::Starting)) && !matches!(request, Request::Append { .. }) {
            node.want(request.log());
        }
        let connected = node.shared.peers.clone();
        match serving {
            Some(Serving::Running(group)) => Box::pin(async move {
                if connected.connected().await {
                    return Reply::Failed("this node was disconnected from the network".to_string());
                }
                match request {
                    Request::Park { at, mark, .. } => parking::obey(&group, at, mark),
                    request => group.answer(request).await,
                }
            }),
            // The log is not running, and the disk is full. Reply with `NoSpace`, because the
            // leader must know about the full disk before it sends more entries.
            _ if node.shared.space.is_full() => Box::pin(async { Reply::NoSpace }),
            _ => Box::pin(async { Reply::Failed("the log is not running on this node yet".to_string()) }),
        }
    }
}

async fn inform(node: &Host, inquiry: Inquiry) -> Reply {
    node.shared.peers.connected().await;
    match inquiry {
        Inquiry::Leads => Reply::Found(node.shared.map.led_by(node.shared.peers.raft()).encoded()),
        Inquiry::Usage => match node.usage().await {
            Ok(usage) => Reply::Found(usage.encoded()),
            Err(error) => Reply::Failed(error.to_string()),
        },
        Inquiry::Read { .. } => Reply::Failed(STOPPING.to_string()),
    }
}

/// Answers a question that healing needs.
async fn tell(node: &Host, peer: &Hello, log: &str, question: Question) -> io::Result<Told> {
    let peers = &node.shared.peers;
    if peers.connected().await {
        return Err(io::Error::other("this node was disconnected from the network"));
    }
    let found = node.ward(log).and_then(|ward| ward.chart().found.clone());
    match (found, question) {
        (_, Question::Announce(generation)) => {
            if peers.others().contains(&peer.raft) && peers.ledger.remember(peer.raft, generation) {
                peers.save_ledger().await?;
            }
            Ok(Told::Noted)
        }
        (Some(found), question) => answer(&node.shared, found, peer.member, question).await,
        // A node that has never started the log has never voted in it. Only the running catalogue
        // shows that: a ledger that was just created lists no log yet. A catalogue that heals may
        // not list a log yet that this node has dropped.
        (None, Question::Report)
            if node.ward(log).is_none()
                && !peers.ledger.lists(log)
                && !node.is_deleted(log)
                && !peers.ledger.is_healing(CATALOGUE)
                && matches!(node.state_of(CATALOGUE), Some(Serving::Running(_)))
                && !node.catalogue().logs.contains_key(log) =>
        {
            let blind = peers.ledger.standing(log).fence.is_some_and(|fence| fence.blind);
            Ok(Told::Report(Box::new(Report { run: peers.run(), blind, ..Report::default() })))
        }
        _ => Err(io::Error::other("the log is not open there")),
    }
}
