//! Answers the requests of other nodes.
//!
//! Invariant: if a peer is not in the cluster yet, this node accepts only join requests from it.

use std::io;
use std::sync::Arc;

use bytes::Bytes;

use crate::format::messages::comparison::Comparison;
use crate::format::messages::health::{Question, Report, Told};
use crate::format::messages::inquiry::{Inquiry, Wire};
use crate::format::messages::wire::{Hello, Reply, Request};
use crate::format::state::CATALOGUE;
use crate::heal::answers::answer;
use crate::heal::comparison::checksums::{checksums, extent};
use crate::heal::comparison::dispute::stop_disputed;
use crate::host::inbox::ArchiveInbox;
use crate::host::logs::{Logs, Serving};
use crate::host::members::in_sync::InSync;
use crate::host::members::joining::Joining;
use crate::host::parking::obey;
use crate::host::placement::placing::Placer;
use crate::replica::group::Shared;

#[derive(Debug)]
pub(crate) struct Requests {
    shared: Shared,
    logs: Arc<Logs>,
    joining: Arc<Joining>,
    in_sync: Arc<InSync>,
    placer: Arc<Placer>,
    archive_inbox: Arc<ArchiveInbox>,
}

impl Requests {
    pub(crate) fn new(
        shared: Shared,
        logs: Arc<Logs>,
        joining: Arc<Joining>,
        in_sync: Arc<InSync>,
        placer: Arc<Placer>,
        archive_inbox: Arc<ArchiveInbox>,
    ) -> Arc<Requests> {
        Arc::new(Requests { shared, logs, joining, in_sync, placer, archive_inbox })
    }

    /// A request for a log reaches it in the first poll, so that the log gets its requests in order.
    pub(crate) async fn answer(self: Arc<Self>, peer: Arc<Hello>, request: Request) -> Reply {
        let Shared { peers, space, map, .. } = &self.shared;
        if peer.cluster.is_none() {
            return Box::pin(self.joining.answer(request)).await;
        }
        let was_cut_off = peers.links.connected().await;
        let failed = |error: io::Error| Reply::Failed(error.to_string());
        match request {
            Request::Ping { since } => {
                let millis = space.disk().now_millis();
                Reply::Pulse(peers.pulses.answer(peers.identity.run(), since, space.is_full(), millis))
            }
            Request::InSync { logs } => Reply::InSync(self.in_sync.in_sync_here(&logs)),
            Request::Inquire { inquiry: Inquiry::Leads, .. } => {
                Reply::Found(map.led_by(peers.raft()).encoded())
            }
            Request::Inquire { inquiry: Inquiry::Usage, .. } => {
                self.placer.usage_holding(()).await.map_or_else(failed, |it| Reply::Found(it.encoded()))
            }
            _ if was_cut_off => Reply::Failed("this node was disconnected from the network".to_string()),
            Request::Inquire { inquiry: Inquiry::Archive(kind, message), .. } => {
                self.archive_inbox.ask(kind, message).await.map_or_else(failed, Reply::Found)
            }
            Request::Ask { log, question } => {
                Box::pin(self.tell(&peer, &log, question)).await.map_or_else(failed, Reply::Told)
            }
            Request::Compare { log, comparison } => {
                Box::pin(self.compare(&log, comparison)).await.map_or_else(failed, Reply::Found)
            }
            request => self.pass_to_log(request).await,
        }
    }

    async fn compare(&self, log: &str, comparison: Comparison) -> io::Result<Bytes> {
        match comparison {
            Comparison::Checksums(indexes) => {
                let group = self.logs.running(log).map_err(io::Error::other)?;
                Ok(checksums(&group, indexes).await?.encoded())
            }
            Comparison::Extent => {
                let group = self.logs.running(log).map_err(io::Error::other)?;
                Ok(extent(&group).encoded())
            }
            Comparison::Stop(dispute) => {
                stop_disputed(&self.shared.peers, log, dispute).await?;
                Ok(Bytes::new())
            }
        }
    }

    async fn pass_to_log(&self, request: Request) -> Reply {
        let serving = self.logs.state_of(request.log());
        // A leader repeats its entries anyway. The other requests have somebody waiting.
        if matches!(serving, Some(Serving::Starting)) && !matches!(request, Request::Append { .. }) {
            self.logs.want(request.log());
        }
        match (serving, request) {
            (Some(Serving::Running(group)), Request::Park { at, mark, .. }) => obey(&group, at, mark),
            (Some(Serving::Running(group)), request) => group.answer(request).await,
            // The leader must know about the full disk before it sends more entries.
            _ if self.shared.space.is_full() => Reply::NoSpace,
            _ => Reply::Failed("the log is not running on this node yet".to_string()),
        }
    }

    /// Answers a question that healing needs.
    async fn tell(&self, peer: &Hello, log: &str, question: Question) -> io::Result<Told> {
        let peers = &self.shared.peers;
        let found = self.logs.health(log).and_then(|health| health.repairs().found.clone());
        match (found, question) {
            (_, Question::Announce(generation)) => {
                if peers.addresses.others().contains(&peer.raft)
                    && peers.ledger.remember(peer.raft, generation)
                {
                    peers.identity.save_ledger().await?;
                }
                Ok(Told::Noted)
            }
            (Some(found), question) => answer(&self.shared, found, peer.member, question).await,
            // A node that has never started the log has never voted in it. Only the running catalogue
            // shows that: a ledger that was just created lists no log yet. A catalogue that heals may
            // not list a log yet that this node has dropped.
            (None, Question::Report)
                if self.logs.health(log).is_none()
                    && !peers.ledger.lists(log)
                    && !self.logs.is_deleted(log)
                    && !peers.ledger.is_healing(CATALOGUE)
                    && matches!(self.logs.state_of(CATALOGUE), Some(Serving::Running(_)))
                    && !self.logs.catalogue().logs.contains_key(log) =>
            {
                let blind = peers.ledger.standing(log).fence.is_some_and(|fence| fence.blind);
                Ok(Told::Report(Box::new(Report { run: peers.identity.run(), blind, ..Report::default() })))
            }
            _ => Err(io::Error::other("the log is not open there")),
        }
    }
}
