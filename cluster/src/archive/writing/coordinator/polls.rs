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
use crate::support::compaction::millis;
use crate::support::lock;

const POLL_PATIENCE: Duration = Duration::from_secs(2);
/// A node that starts may refuse polls for this long.
const START: Duration = Duration::from_secs(10);

/// The registry at one time.
struct RegistryEnd {
    end: u64,
    last_commit: u64,
}

/// The catalogue at one time.
struct CatalogueEnd {
    end: u64,
    /// Those of all logs, with its own.
    keys: Vec<String>,
}

impl Coordinator<'_> {
    /// Never returns.
    pub(super) async fn keep_polling(&self) {
        loop {
            // A moment that fails only leaves a longer time between two others.
            self.take_moment().await;
            let logs = lock(&self.known).logs.len() as u64;
            let pause = Duration::from_millis((logs * 10).clamp(1000, 10_000));
            // The pause ends at its time, or when someone is in a hurry.
            let _ = timeout(pause, self.around.hurry.moment.notified()).await;
        }
    }

    /// Returns the answers of the nodes, and when the moment began. `None` if the registry or the list of logs
    /// is in doubt.
    pub(super) async fn take_moment(&self) -> Option<(Survey, Instant)> {
        let _turn = self.polling.lock().await;
        let begun = Instant::now();
        let begun_millis = self.now_millis();
        let term = self.registry.applied.progress().borrow().leader?.term;
        // The registry comes first. So each log has the records below its offsets, and those of its commits.
        let registry = self.read_registry();
        let catalogue = self.read_catalogue()?;
        lock(&self.known).note_logs(catalogue.keys.iter().cloned());
        let survey = self.poll(registry.last_commit).await;

        // Both were read from this node's copies. Only the answers show that those were current.
        let registry_key = self.registry.name.to_string();
        let has_led_registry =
            survey.leader(&registry_key)?.report.vote == Some((term, self.around.nodes.own()));
        let is_catalogue_current = survey.leader(CATALOGUE)?.report.end == catalogue.end;
        if !has_led_registry || !is_catalogue_current || !catalogue.keys.contains(&registry_key) {
            return None;
        }

        // The clock has gone back, so the two times of this moment would contradict each other.
        let millis = self.now_millis();
        if millis < begun_millis {
            return None;
        }

        let last_commit_now = self.read_registry().last_commit;
        let pending = &mut lock(&self.known).pending;
        let mut marks = Marks::new();
        for key in catalogue.keys {
            let mark = survey.mark(&key, last_commit_now, pending.newest.get(&key));
            marks.insert(key, mark);
        }
        marks.insert(registry_key, Mark { end: registry.end, is_sure: true });
        marks.insert(CATALOGUE.to_string(), Mark { end: catalogue.end, is_sure: true });
        pending.push(begun_millis, millis, marks);
        Some((survey, begun))
    }

    fn read_registry(&self) -> RegistryEnd {
        let state = self.registry.applied.state();
        let last_commit = (self.around.settings.last_commit)(&|name| state.values.get(name));
        RegistryEnd { end: state.end(), last_commit }
    }

    fn read_catalogue(&self) -> Option<CatalogueEnd> {
        let group = self.around.logs.running(CATALOGUE).ok()?;
        let state = group.applied.state();
        let keys = state.catalogue.logs.keys().cloned().chain([CATALOGUE.to_string()]);
        Some(CatalogueEnd { end: state.end(), keys: keys.collect() })
    }

    async fn poll(&self, commits: u64) -> Survey {
        let message = self.poll_message(commits).encoded();
        let nodes = self.around.nodes.all();
        let asking: Vec<_> = nodes
            .iter()
            .map(|raft| self.around.nodes.ask(*raft, POLL, message.clone(), POLL_PATIENCE))
            .collect();
        let mut survey = Survey::default();
        let mut refusing = None;
        for (raft, answer) in nodes.into_iter().zip(join_all(asking).await) {
            match answer {
                Ok(reports) => survey.add(raft, reports),
                Err(error) if error.kind() == io::ErrorKind::Unsupported => refusing = Some(raft),
                // The status of the cluster shows a node that is down.
                Err(_) => lock(&self.known).last_silence = Some(Instant::now()),
            }
        }
        self.note_refusal(refusing);
        survey
    }

    fn poll_message(&self, commits: u64) -> Poll {
        // Rounding down would let a node take a moment for later than it is.
        let lag_millis = self.lag().map(|lag| millis(lag) + 1);
        let known = lock(&self.known);
        // A log that the bucket lacks gets the end 0, so that its nodes keep all its entries.
        let for_all_logs = |ends: &ByLog| {
            known.logs.keys().map(|key| (key.clone(), ends.get(key).copied().unwrap_or(0))).collect()
        };
        let trouble = known.troubles.values().next().cloned();
        Poll { commits, archived: known.archived.as_ref().map(for_all_logs), lag_millis, trouble }
    }

    fn note_refusal(&self, refusing: Option<u64>) {
        let Some(raft) = refusing else {
            lock(&self.known).refused_since = None;
            return self.set_trouble(Work::Poll, None);
        };
        let since = *lock(&self.known).refused_since.get_or_insert_with(Instant::now);
        if since.elapsed() > START {
            let why = self.blame(raft, "it runs without --archive, or its start hangs");
            self.set_trouble(Work::Poll, Some(why));
        }
    }
}
