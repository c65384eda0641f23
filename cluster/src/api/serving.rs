//! Answers the reads of nodes that have no copy of a log, and surveys. `host::service` answers all
//! other requests.
//!
//! Invariant: such a read is never passed on again.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use tokio::time::timeout;

use crate::api::log::ReplicatedLog;
use crate::api::reads::remote::{ATTEMPT, is_about_records};
use crate::api::reports::survey::report;
use crate::format::messages::inquiry::{Inquiry, Query, Wire};
use crate::format::messages::wire::{Answer, Hello, Reply, Request};
use crate::host::core::Host;
use crate::net::server::Service;
use crate::support::error::Result;

/// An answer must fit into one message, together with a first record of any size.
const MOST_BYTES: u64 = 8 << 20;

#[derive(Debug)]
pub(crate) struct Reads(pub(crate) Weak<Host>);

impl Service for Reads {
    fn answer(&self, peer: &Arc<Hello>, request: Request) -> BoxFuture<'static, Reply> {
        let Some(host) = self.0.upgrade() else {
            return Box::pin(async { Reply::Failed("this node is stopping".to_string()) });
        };
        let (log, seen, query) = match request {
            Request::Survey if peer.cluster.is_some() => {
                return Box::pin(async move {
                    host.shared.peers.links.connected().await;
                    Reply::Found(report(&host).await.encoded())
                });
            }
            Request::Inquire { log, inquiry: Inquiry::Read { seen, query } } if peer.cluster.is_some() => {
                (ReplicatedLog::new(host, &log), seen, query)
            }
            request => return Box::pin(host.requests.clone().answer(peer.clone(), request)),
        };
        log.saw(seen);
        Box::pin(async move {
            let (host, key) = (log.host(), log.key());
            if host.shared.peers.links.connected().await
                || !host.logs.serves(key)
                || host.logs.running(key).is_err()
            {
                return Reply::Failed("the log does not run there".to_string());
            }
            timeout(ATTEMPT, log.answer(query)).await.unwrap_or(Reply::Answer(Answer::Busy))
        })
    }
}

impl ReplicatedLog {
    async fn answer(&self, query: Query) -> Reply {
        match query {
            Query::Reach(wanted) => self.reply(self.reach_here(wanted.and(self.seen())).await),
            Query::Latest => self.reply(self.latest_here().await),
            Query::Record(offset) => self.reply(self.read_here(offset).await),
            Query::Records { offset, bytes } => {
                let bytes = usize::try_from(bytes.min(MOST_BYTES)).unwrap_or_default();
                self.reply(self.read_many_here(offset, bytes).await)
            }
            Query::Consumer(name) => self.reply(self.consumer(name).position_here().await),
            Query::Limits => self.reply(self.limits_here().await),
            Query::TermAt(offset) => self.reply(self.term_at_here(offset).await),
            Query::EndOfTerm(term) => self.reply(self.end_of_term_here(term).await),
            Query::ByTime(time) => self.reply(self.find_by_time_here(time).await),
            Query::Newest => self.reply(self.find_newest_here().await),
            Query::Outcomes(offsets) => self.reply(self.outcomes_here(offsets).await),
        }
    }

    fn reply<T: Wire>(&self, read: Result<T>) -> Reply {
        match read {
            Err(error) if !is_about_records(&error) => Reply::Failed(error.to_string()),
            read => Reply::Found((self.seen(), read).encoded()),
        }
    }
}
