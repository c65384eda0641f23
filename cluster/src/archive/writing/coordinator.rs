//! The work of the registry's leader: it takes moments, has the nodes upload, and writes the journal.
//!
//! Invariant: only the bucket's answer to a conditional write moves the head. So two coordinators cannot both
//! write a journal, and no node frees an entry that the archive lacks.

mod polls;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use stonelog::disk::Disk;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::messages::{UPLOAD, Upload, Uploaded};
use super::moments::{Pending, Survey};
use super::nodes::Nodes;
use super::planning::{Planner, UploadPlan, doubt_restarts};
use super::pruning::prune;
use super::status::ArchiveStatus;
use crate::archive::bucket::{Folder, Objects};
use crate::archive::journal::{Bundle, Head, Journal, seal};
use crate::archive::reading::index::back_to_head;
use crate::format::messages::inquiry::{ByLog, Wire};
use crate::host::logs::Logs;
use crate::replica::group::Group;
use crate::support::lock;
use crate::support::runtime::random;
use crate::support::seed::small_in_tests;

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
}

/// What the tasks of a coordinator share.
#[derive(Default)]
struct Known {
    pending: Pending,
    /// The logs of all moments, until their streams have ended. Each has the time at which a node last had it.
    logs: BTreeMap<String, Instant>,
    /// The end of each log in the bucket.
    archived: Option<ByLog>,
    /// The time of the newest moment that can be restored.
    restorable_millis: Option<u64>,
    troubles: BTreeMap<Work, String>,
    /// Since when some node refuses the polls.
    refused_since: Option<Instant>,
}

/// The trouble of the first one is shown, because it can cause the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Journal,
    Poll,
    Upload,
    Pruning,
}

/// The end of the journal.
struct Position {
    next: u64,
    head: Head,
    written: Instant,
}

/// Another coordinator has written the journal with this number.
struct Overtaken;

pub(super) struct Coordinator<'a> {
    around: &'a Surroundings,
    registry: Arc<Group>,
    /// Names this coordinator in its journals.
    writer: u64,
    known: Mutex<Known>,
    /// Keeps the moments in their order.
    polling: tokio::sync::Mutex<()>,
    /// The next poll tells the nodes of a new journal, so it should not wait.
    journal_written: Notify,
}

impl<'a> Coordinator<'a> {
    pub(super) fn new(around: &'a Surroundings, registry: Arc<Group>) -> Coordinator<'a> {
        Coordinator {
            around,
            registry,
            writer: random(),
            known: Mutex::default(),
            polling: tokio::sync::Mutex::default(),
            journal_written: Notify::new(),
        }
    }

    /// Never returns. `hurry` begins the next round at once.
    pub(super) async fn run(&self, hurry: &Notify) {
        tokio::join!(self.keep_polling(), self.keep_writing(hurry), self.keep_pruning());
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

    async fn keep_writing(&self, hurry: &Notify) {
        loop {
            match self.find_end().await {
                Ok(position) => {
                    let Overtaken = self.write_journals(position, hurry).await;
                }
                Err(error) => self.set_trouble(Work::Journal, Some(error.to_string())),
            }
            sleep(self.around.settings.interval).await;
        }
    }

    async fn find_end(&self) -> io::Result<Position> {
        let objects = &self.around.objects;
        objects.announce().await?;
        let last = objects.numbers(Folder::Journal).await?.last().map(|(number, _)| *number);
        let head = match last {
            Some(last) => self.read_head(last).await?,
            None => Head::default(),
        };
        // A log that was deleted meanwhile still needs the end of its stream.
        let keys = head.tails.keys().chain(head.marks.keys());
        lock(&self.known).note_logs(keys.cloned());
        Ok(Position { next: last.map_or(0, |last| last + 1), head, written: Instant::now() })
    }

    /// The head after the journal `last`.
    async fn read_head(&self, last: u64) -> io::Result<Head> {
        let objects = &self.around.objects;
        let mut head = Head::default();
        match back_to_head(objects, last).await? {
            Ok(newest_first) => {
                for (number, mut journal) in newest_first.into_iter().rev() {
                    head = journal.head.take().unwrap_or(head);
                    head.apply(number, &journal);
                }
            }
            Err(name) => tracing::error!(
                object = objects.path(name),
                "an object of the archive is damaged or missing, so all logs are uploaded again"
            ),
        }
        Ok(head)
    }

    async fn write_journals(&self, mut position: Position, hurry: &Notify) -> Overtaken {
        // This makes the next journal of an earlier coordinator fail.
        let first = Journal { head: Some(position.head.clone()), ..Journal::default() };
        if let Err(overtaken) = self.write(&mut position, first).await {
            return overtaken;
        }
        let mut failed_nodes = BTreeSet::new();
        let mut next_round = Instant::now();
        loop {
            // The round begins at its time, or when someone is in a hurry.
            let _ = timeout_at(next_round, hurry.notified()).await;
            let Some((survey, begun_millis)) = self.take_moment().await else {
                next_round = Instant::now() + RETRY;
                continue;
            };
            next_round = Instant::now() + self.around.settings.interval;
            let Some((mut journal, plan)) = self.plan_round(&position, &survey, &failed_nodes) else {
                // Nothing has changed, so the last moment in the bucket stands for this one.
                if position.head.is_whole() {
                    self.note_restorable(begun_millis);
                }
                continue;
            };
            (journal.bundles, failed_nodes) = self.upload(position.next, plan).await;
            doubt_restarts(&mut journal, &position.head);
            if let Err(overtaken) = self.write(&mut position, journal).await {
                return overtaken;
            }
        }
    }

    /// Returns the next journal without its bundles, and who uploads them. `None` if it would say nothing.
    fn plan_round(
        &self,
        position: &Position,
        survey: &Survey,
        failed: &BTreeSet<u64>,
    ) -> Option<(Journal, UploadPlan)> {
        let Position { next, head, written } = position;
        let mut known = lock(&self.known);
        let plan = Planner { journal: *next, head, survey, failed }.plan(known.logs.keys());
        let is_idle = plan.is_empty() && failed.is_empty() && known.pending.is_idle(&head.marks);
        if is_idle && written.elapsed() < self.around.settings.interval * IDLE_INTERVALS {
            return None;
        }
        // The moments are taken before the uploads, which then cover them.
        let mut journal = Journal { moments: known.pending.take(&head.marks), ..Journal::default() };
        journal.ended = known.forget_deleted(survey);
        // A reader goes back to the last journal with a head, so some must have one.
        if next.is_multiple_of(small_in_tests(4, 64)) {
            journal.head = Some(head.clone());
        }
        Some((journal, plan))
    }

    /// Returns the bundles, and the nodes that have failed.
    async fn upload(&self, journal: u64, plan: UploadPlan) -> (Vec<Bundle>, BTreeSet<u64>) {
        let ask = |(raft, tasks)| async move {
            let message = Upload { journal, writer: self.writer, tasks }.encoded();
            (raft, self.around.nodes.ask::<Uploaded>(raft, UPLOAD, message, UPLOAD_PATIENCE).await)
        };
        let mut bundles = Vec::new();
        let mut failed = BTreeSet::new();
        let mut trouble = None;
        for (raft, answer) in join_all(plan.into_iter().map(ask)).await {
            let Ok(uploaded) = answer else {
                // The polls and the status of the cluster say why a node does not answer.
                failed.insert(raft);
                continue;
            };
            bundles.extend(uploaded.bundles);
            if let Some(why) = uploaded.failure {
                failed.insert(raft);
                trouble.get_or_insert_with(|| self.blame(raft, &why));
            }
        }
        self.set_trouble(Work::Upload, trouble);
        (bundles, failed)
    }

    async fn write(&self, position: &mut Position, journal: Journal) -> Result<(), Overtaken> {
        let objects = &self.around.objects;
        let name = Folder::Journal.name(position.next);
        let journal = Journal { writer: self.writer, ..journal };
        let content = seal(&objects.path(name), &journal);
        // A failed write may have taken effect, so only the very same one may follow it.
        loop {
            match objects.create(name, content.clone()).await {
                Ok(true) => break,
                Ok(false) => return Err(Overtaken),
                Err(error) => self.set_trouble(Work::Journal, Some(error.to_string())),
            }
            sleep(self.around.settings.interval).await;
        }
        self.set_trouble(Work::Journal, None);

        // Only now may the nodes learn that the archive has these entries.
        position.head.apply(position.next, &journal);
        position.next += 1;
        position.written = Instant::now();
        let ends = position.head.tails.iter().map(|(key, tail)| (key.clone(), tail.end));
        lock(&self.known).archived = Some(ends.collect());
        if let Some(millis) = position.head.whole_millis {
            self.note_restorable(millis);
        }
        self.journal_written.notify_one();
        Ok(())
    }

    fn note_restorable(&self, millis: u64) {
        lock(&self.known).restorable_millis = Some(millis);
        // The other nodes learn this with the next poll. This one may be waiting for it in order to stop.
        lock(&self.around.status).note_moment(self.now_millis().saturating_sub(millis));
    }

    /// The age of the newest moment that can be restored.
    fn lag_millis(&self) -> Option<u64> {
        let restorable_millis = lock(&self.known).restorable_millis?;
        Some(self.now_millis().saturating_sub(restorable_millis))
    }

    async fn keep_pruning(&self) {
        let Settings { interval, keep, .. } = self.around.settings;
        let pause = (keep / 8).clamp(interval, Duration::from_secs(6 * 60 * 60));
        loop {
            sleep(interval * IDLE_INTERVALS).await;
            // While the archive is behind, an expired moment may be the only one that can be restored.
            let is_current = self.lag_millis().is_some_and(|lag| Duration::from_millis(lag) < keep / 2);
            if !is_current {
                continue;
            }
            match prune(&self.around.objects, keep, pause).await {
                Ok(()) => {
                    self.set_trouble(Work::Pruning, None);
                    sleep(pause).await;
                }
                Err(error) => {
                    self.set_trouble(Work::Pruning, Some(format!("old objects stay: {error}")));
                    sleep(pause / 12).await;
                }
            }
        }
    }
}

impl Known {
    fn note_logs(&mut self, keys: impl Iterator<Item = String>) {
        for key in keys {
            self.logs.insert(key, Instant::now());
        }
    }

    /// Returns the deleted logs that no node has had for a minute. A node that restarts reports them late.
    fn forget_deleted(&mut self, survey: &Survey) -> Vec<String> {
        for (key, last_seen) in &mut self.logs {
            if survey.copies(key).next().is_some() || self.pending.newest.contains_key(key) {
                *last_seen = Instant::now();
            }
        }
        let patience = Duration::from_secs(small_in_tests(10, 60));
        let gone = self.logs.iter().filter(|(_, last_seen)| last_seen.elapsed() >= patience);
        let gone: Vec<String> = gone.map(|(key, _)| key.clone()).collect();
        for key in &gone {
            self.logs.remove(key);
        }
        gone
    }
}
