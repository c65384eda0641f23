//! Takes moments: asks all nodes where their logs end.
//!
//! Invariant: the registry is read before the other logs, so it is never ahead of them.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use super::{Coordinator, Work};
use crate::archive::journal::{Mark, Marks};
use crate::archive::writing::messages::{POLL, Poll};
use crate::archive::writing::moments::Survey;
use crate::format::messages::inquiry::{ByLog, Wire};
use crate::format::state::CATALOGUE;
use crate::support::lock;

const POLL_PATIENCE: Duration = Duration::from_secs(2);
/// A node that starts may refuse polls for this long.
const START: Duration = Duration::from_secs(10);

impl Coordinator {
    /// Never returns.
    pub(super) async fn keep_polling(&self) {
        loop {
            self.take_moment().await;
            let logs = lock(&self.known).logs.len() as u64;
            let _ = timeout(Duration::from_millis((logs * 10).clamp(1000, 10_000)), self.written.notified())
                .await;
        }
    }

    /// The end of the registry, and the number of its last commit.
    fn read_registry(&self) -> (u64, u64) {
        let state = self.registry.applied.state();
        let commits = state.values.get(self.settings.commits).and_then(|bytes| bytes.first_chunk().copied());
        (state.end(), commits.map_or(0, u64::from_be_bytes))
    }

    async fn poll(&self, commits: u64) -> Survey {
        let message = {
            let known = lock(&self.known);
            let of_all = |ends: &ByLog| {
                known.logs.keys().map(|key| (key.clone(), ends.get(key).copied().unwrap_or(0))).collect()
            };
            let lag_millis = known.whole_millis.map(|millis| self.now_millis().saturating_sub(millis));
            let trouble = known.troubles.values().next().cloned();
            Poll { commits, archived: known.archived.as_ref().map(of_all), lag_millis, trouble }.encoded()
        };
        let peers = &self.member.host.shared.peers;
        let nodes: Vec<u64> = peers.addresses.others().into_iter().chain([peers.raft()]).collect();
        let asking: Vec<_> =
            nodes.iter().map(|raft| self.ask(*raft, POLL, message.clone(), POLL_PATIENCE)).collect();
        let (mut survey, mut trouble) = (Survey::default(), None);
        for (raft, answer) in nodes.into_iter().zip(join_all(asking).await) {
            match answer {
                Ok(reports) => _ = survey.0.insert(raft, reports),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    trouble = Some(self.named(raft, "it runs without --archive, or its start hangs"));
                }
                // The status of the cluster shows a node that is down.
                Err(_) => {}
            }
        }
        let since = lock(&self.known).refused.unwrap_or_else(Instant::now);
        lock(&self.known).refused = trouble.is_some().then_some(since);
        self.note(Work::Poll, trouble.filter(|_| since.elapsed() > START));
        survey
    }

    /// Returns `None` if the registry or the list of logs is in doubt.
    pub(super) async fn take_moment(&self) -> Option<(Survey, u64)> {
        let (_turn, host) = (self.polling.lock().await, &self.member.host);
        // The registry comes first. So each log has the records below its offsets, and those of its commits.
        let (begun, leader) = (self.now_millis(), self.registry.applied.progress().borrow().leader?);
        let (registry_end, commits) = self.read_registry();
        let (catalogue_end, logs) = {
            let catalogue = host.logs.running(CATALOGUE).ok()?;
            let state = catalogue.applied.state();
            (state.end(), state.catalogue.logs.clone())
        };
        let keys = || logs.keys().cloned().chain([CATALOGUE.to_string()]);
        lock(&self.known).logs.extend(keys().map(|key| (key, Instant::now())));
        let survey = self.poll(commits).await;
        let is_current = survey.leader(&self.registry.name)?.1.vote
            == Some((leader.term, host.shared.peers.raft()))
            && survey.leader(CATALOGUE)?.1.end == catalogue_end;
        if !is_current || !logs.contains_key(&*self.registry.name) {
            return None;
        }
        let (commits, pending) = (self.read_registry().1, &mut lock(&self.known).pending);
        let mark = |key: String| (key.clone(), survey.mark(&key, commits, pending.newest.get(&key)));
        let mut marks: Marks = keys().map(mark).collect();
        for (key, end) in [(&*self.registry.name, registry_end), (CATALOGUE, catalogue_end)] {
            marks.insert(key.to_string(), Mark { end, is_sure: true });
        }
        pending.push(begun, self.now_millis(), marks);
        Some((survey, begun))
    }
}
