//! The work of the registry's leader: it takes moments, has the nodes upload, and writes the journal.
//!
//! Invariant: a round takes its moments before its uploads, which then cover them.

mod journals;
mod polls;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use stonelog::disk::Disk;
use tokio::time::{Instant, sleep, timeout_at};

use super::messages::{UPLOAD, Upload, UploadTask, Uploaded};
use super::moments::{Pending, Survey};
use super::nodes::Nodes;
use super::notes::{NodeSettings, Notebook};
use super::planning::{Planner, UploadPlan, doubt_restarts};
use super::status::ArchiveStatus;
use super::uploader::ROUND;
use super::worker::Hurry;
use crate::archive::bucket::Objects;
use crate::archive::journal::{Bundle, Head, Journal};
use crate::archive::upkeep::losses::{Handled, Loss};
use crate::format::messages::inquiry::{ByLog, Wire};
use crate::host::logs::Logs;
use crate::replica::group::Group;
use crate::support::lock;
use crate::support::seed::small_in_tests;
use journals::Position;

/// The least time that a node gets for its uploads of one round.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(15 * 60);
/// After a moment has failed, the next one is tried this much later.
const RETRY: Duration = Duration::from_millis(250);
/// An idle cluster writes a journal after this many intervals, which shows that it was alive.
const IDLE_INTERVALS: u32 = 6;

/// Finds the number of the last commit of a transaction. Its argument gives a value of the registry.
pub type LastCommit = fn(&dyn Fn(&str) -> Option<Vec<u8>>) -> u64;

/// How a cluster is archived.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The name of the log with the positions of readers. It is never ahead of the other logs.
    pub registry: &'static str,
    /// Only the program knows how it stores that number.
    pub last_commit: LastCommit,
    /// The time between two journals.
    pub interval: Duration,
    /// How long a moment stays restorable.
    pub keep: Duration,
    /// A checksum of the bucket's URL. An empty bucket is a loss only if that has not changed.
    pub place: u32,
}

/// All that a coordinator needs of its node.
pub(super) struct Surroundings {
    pub(super) settings: Settings,
    pub(super) objects: Objects,
    pub(super) nodes: Nodes,
    /// For the catalogue.
    pub(super) logs: Arc<Logs>,
    pub(super) clock: Arc<dyn Disk>,
    pub(super) status: Arc<Mutex<ArchiveStatus>>,
    pub(super) notebook: Notebook,
    pub(super) hurry: Arc<Hurry>,
}

impl Surroundings {
    /// Those of each member, by its id.
    pub(super) fn all_settings(&self) -> BTreeMap<u64, Option<NodeSettings>> {
        self.notebook.settings(self.logs.catalogue().members.keys().copied())
    }
}

/// What the tasks of a coordinator share.
#[derive(Default)]
struct Known {
    pending: Pending,
    /// The logs of all moments, until their streams have ended. Each has the time at which a node last had it.
    logs: BTreeMap<String, Instant>,
    /// The end of each log in the bucket.
    archived: Option<ByLog>,
    /// When the newest moment began that can be restored. No jump of the wall clock changes its age.
    restorable: Option<Instant>,
    written: Arc<Written>,
    /// What the upkeep has found, until the next round.
    losses: Vec<Loss>,
    troubles: BTreeMap<Work, String>,
    /// When a member has last failed to answer a poll.
    last_silence: Option<Instant>,
    /// Since when some node refuses the polls.
    refused_since: Option<Instant>,
}

/// The end of the journal, for the upkeep.
#[derive(Default)]
struct Written {
    next: u64,
    head: Head,
    handled: Handled,
}

/// The trouble of the first one is shown, because it can cause the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Journal,
    Poll,
    Upload,
    Audit,
    Scrub,
    Pruning,
}

/// What one round leaves for the next.
struct Rounds {
    /// The nodes whose last upload has failed.
    failed: BTreeSet<u64>,
    /// See [`Planner::unchecked`]. A disk may have returned to a snapshot before this coordinator began.
    unchecked: BTreeSet<String>,
    upload_patience: Duration,
}

pub(super) struct Coordinator<'a> {
    around: &'a Surroundings,
    registry: Arc<Group>,
    known: Mutex<Known>,
    /// Keeps the moments in their order.
    polling: tokio::sync::Mutex<()>,
}

impl<'a> Coordinator<'a> {
    pub(super) fn new(around: &'a Surroundings, registry: Arc<Group>) -> Coordinator<'a> {
        Coordinator { around, registry, known: Mutex::default(), polling: tokio::sync::Mutex::default() }
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        tokio::join!(self.keep_polling(), self.keep_writing());
    }

    fn now_millis(&self) -> u64 {
        self.around.clock.now_millis()
    }

    fn set_trouble(&self, work: Work, trouble: Option<String>) {
        let troubles = &mut lock(&self.known).troubles;
        match trouble {
            Some(why) => troubles.insert(work, why),
            None => troubles.remove(&work),
        };
    }

    /// Puts the name of a node before `why`.
    fn blame(&self, raft: u64, why: &str) -> String {
        let members = self.around.logs.catalogue().members;
        match members.iter().find(|(_, member)| member.raft == raft) {
            Some((id, _)) => format!("node {id}: {why}"),
            None => format!("a former member: {why}"),
        }
    }

    async fn keep_writing(&self) {
        loop {
            match self.take_over().await {
                Ok(position) => {
                    // Only the writer of the journal may judge the bucket, or delete anything in it.
                    let audit = position.audit.clone();
                    tokio::select! {
                        biased;
                        ended = self.write_journals(position) => {
                            // The next attempt shows whether this is a trouble, or just a new leader.
                            tracing::debug!(why = ?ended, "the coordinator of the archive begins again");
                        }
                        () = self.keep_up(&audit) => {}
                    }
                }
                Err(error) => self.set_trouble(Work::Journal, Some(error.to_string())),
            }
            sleep(self.around.settings.interval).await;
        }
    }

    /// Ends only if another coordinator has come in between, or the registry fails.
    async fn write_journals(&self, mut position: Position) -> io::Result<()> {
        let unchecked = position.head.tails.keys().cloned().collect();
        let mut rounds = Rounds { failed: BTreeSet::new(), unchecked, upload_patience: UPLOAD_PATIENCE };
        let mut next_round = Instant::now();
        loop {
            let is_hurried = timeout_at(next_round, self.around.hurry.round.notified()).await.is_ok();
            self.handle_losses(&mut position).await?;
            self.update_alarm(&mut position).await?;
            let Some((survey, begun)) = self.take_moment().await else {
                next_round = Instant::now() + RETRY;
                continue;
            };
            next_round = Instant::now() + self.around.settings.interval;
            let planned = self.plan_round(&position, &survey, &rounds);
            let has_news = planned.is_some() || is_hurried;
            if let Some((mut journal, plan)) = planned {
                journal.bundles = self.upload(&position, plan, &mut rounds).await;
                doubt_restarts(&mut journal, &position.head, &position.dropped);
                self.write(&mut position, journal).await?;
            }
            // Without a journal, nothing has changed. Then the last moment in the bucket stands for this one.
            if position.head.is_whole() {
                self.note_restorable(begun);
            }
            // The next poll tells the nodes how far the archive has come, so it should not wait.
            if has_news {
                self.around.hurry.moment.notify_one();
            }
        }
    }

    /// Returns the next journal without its bundles, and who uploads them. `None` if it would say nothing.
    fn plan_round(
        &self,
        position: &Position,
        survey: &Survey,
        Rounds { failed, unchecked, .. }: &Rounds,
    ) -> Option<(Journal, UploadPlan)> {
        let Position { next, head, last_moment_written, .. } = position;
        let mut known = lock(&self.known);
        let plan = Planner { journal: *next, head, survey, failed, unchecked }.plan(known.logs.keys());
        let is_idle = plan.is_empty() && failed.is_empty() && known.pending.is_idle(&head.marks);
        let idle_time = self.around.settings.interval * IDLE_INTERVALS;
        if is_idle && last_moment_written.is_some_and(|written| written.elapsed() < idle_time) {
            return None;
        }
        // The moments are taken before the uploads, which then cover them.
        let mut journal = Journal { moments: known.pending.take(&head.marks), ..Journal::default() };
        journal.ended = known.forget_deleted(survey, self.around.settings.keep);
        Some((journal, plan))
    }

    async fn upload(&self, position: &Position, plan: UploadPlan, rounds: &mut Rounds) -> Vec<Bundle> {
        let patience = rounds.upload_patience;
        let ask = |(raft, tasks): (u64, Vec<UploadTask>)| async move {
            let keys = Vec::from_iter(tasks.iter().map(|task| task.key.clone()));
            let message = Upload { journal: position.next, writer: position.writer, tasks }.encoded();
            (raft, keys, self.around.nodes.ask::<Uploaded>(raft, UPLOAD, message, patience).await)
        };
        let begun = Instant::now();
        let answers = join_all(plan.into_iter().map(ask)).await;
        // On a slow link, the next round may need as long as this one, or longer if this has timed out.
        rounds.upload_patience = UPLOAD_PATIENCE.max(begun.elapsed() * 4);

        rounds.failed.clear();
        let mut bundles = Vec::new();
        let mut trouble = None;
        for (raft, keys, answer) in answers {
            let Ok(uploaded) = answer else {
                // The polls and the status of the cluster say why a node does not answer.
                rounds.failed.insert(raft);
                continue;
            };
            bundles.extend(uploaded.bundles);
            if let Some(why) = uploaded.failure {
                rounds.failed.insert(raft);
                trouble.get_or_insert_with(|| self.blame(raft, &why));
            } else if begun.elapsed() < ROUND {
                // In a longer round, the node may have left some tasks out.
                for key in keys {
                    rounds.unchecked.remove(&key);
                }
            }
        }
        self.set_trouble(Work::Upload, trouble);
        bundles
    }

    fn note_restorable(&self, begun: Instant) {
        lock(&self.known).restorable = Some(begun);
        // The other nodes learn this with the next poll. This one may be waiting for it in order to stop.
        lock(&self.around.status).note_moment(begun.elapsed());
    }

    /// The age of the newest moment that can be restored.
    fn lag(&self) -> Option<Duration> {
        lock(&self.known).restorable.map(|begun| begun.elapsed())
    }
}

impl Known {
    fn note_logs(&mut self, keys: impl Iterator<Item = String>) {
        for key in keys {
            self.logs.insert(key, Instant::now());
        }
    }

    /// Returns the deleted logs that no node has had for a minute. A node that restarts reports them late.
    /// One that is down may have their last records, so then they wait until those would have expired.
    fn forget_deleted(&mut self, survey: &Survey, keep: Duration) -> Vec<String> {
        for (key, last_seen) in &mut self.logs {
            if survey.copies(key).next().is_some() || self.pending.newest.contains_key(key) {
                *last_seen = Instant::now();
            }
        }
        let minute = Duration::from_secs(small_in_tests(10, 60));
        let have_all_answered = self.last_silence.is_none_or(|silence| silence.elapsed() >= minute);
        let patience = if have_all_answered { minute } else { keep.max(minute) };
        let gone = self.logs.iter().filter(|(_, last_seen)| last_seen.elapsed() >= patience);
        let gone: Vec<String> = gone.map(|(key, _)| key.clone()).collect();
        for key in &gone {
            debug_assert!(survey.copies(key).next().is_none(), "a node still has entries of {key}");
            self.logs.remove(key);
        }
        gone
    }
}
