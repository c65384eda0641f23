//! The work of the registry's leader: it takes moments, has the nodes upload, and writes the journal.
//!
//! Invariant: only the bucket's answer to a conditional write moves the head. So two coordinators cannot both
//! write a journal, and no node frees an entry that the archive lacks.

mod polls;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::member::Member;
use super::messages::{Order, UPLOAD, Upload, Uploaded};
use super::moments::{Pending, Survey};
use super::planning::{doubt_restarts, orders};
use super::pruning::prune;
use crate::archive::bucket::Folder;
use crate::archive::journal::{Bundle, Head, Journal, seal};
use crate::archive::reading::index::back_to_head;
use crate::format::messages::inquiry::{ByLog, Inquiry, Wire};
use crate::format::messages::wire::{Reply, Request};
use crate::net::peers::Lane;
use crate::replica::group::Group;
use crate::replica::retention::holds::Responder;
use crate::support::io::damaged;
use crate::support::lock;
use crate::support::runtime::random;
use crate::support::seed::small_in_tests;

const UPLOAD_PATIENCE: Duration = Duration::from_secs(15 * 60);
const PAUSE: Duration = Duration::from_secs(1);
/// An idle cluster writes a journal after this many intervals, which shows that it was alive.
const IDLE_INTERVALS: u32 = 6;

/// How a cluster is archived.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// The name of the log with the positions of readers. It is never ahead of the other logs.
    pub registry: &'static str,
    /// Its value with the number of the last commit of a transaction.
    pub commits: &'static str,
    /// The time between two journals.
    pub interval: Duration,
    /// How long a moment stays restorable.
    pub keep: Duration,
}

/// What the tasks of a coordinator share.
#[derive(Default)]
struct Known {
    pending: Pending,
    /// The logs of all moments, until their streams have ended. Each has the time at which a node last had it.
    logs: BTreeMap<String, Instant>,
    /// The end of each log in the bucket.
    archived: Option<ByLog>,
    whole_millis: Option<u64>,
    troubles: BTreeMap<Work, String>,
    /// Since when some node refuses the polls.
    refused: Option<Instant>,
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

pub(super) struct Coordinator {
    member: Arc<Member>,
    settings: Settings,
    registry: Arc<Group>,
    writer: u64,
    known: Mutex<Known>,
    /// Keeps the moments in their order.
    polling: tokio::sync::Mutex<()>,
    /// The next poll tells the nodes of a new journal, so it should not wait.
    written: Notify,
}

impl Coordinator {
    pub(super) fn new(member: Arc<Member>, settings: Settings, registry: Arc<Group>) -> Coordinator {
        Coordinator {
            member,
            settings,
            registry,
            writer: random(),
            known: Mutex::default(),
            polling: ().into(),
            written: Notify::new(),
        }
    }

    /// Never returns. `hurry` begins the next round at once.
    pub(super) async fn run(&self, hurry: &Notify) {
        let journals = async {
            loop {
                if let Err(error) = self.write_journals(hurry).await {
                    self.note(Work::Journal, Some(error.to_string()));
                }
                sleep(self.settings.interval).await;
            }
        };
        tokio::join!(self.keep_polling(), journals, self.keep_pruning());
    }

    fn now_millis(&self) -> u64 {
        self.member.host.shared.config.disk.now_millis()
    }

    fn note(&self, work: Work, trouble: Option<String>) {
        let troubles = &mut lock(&self.known).troubles;
        match trouble {
            Some(why) => troubles.insert(work, why),
            None => troubles.remove(&work),
        };
    }

    fn named(&self, raft: u64, why: &str) -> String {
        let members = self.member.host.logs.catalogue().members;
        let id = members.iter().find(|(_, member)| member.raft == raft).map(|(id, _)| id);
        id.map_or_else(|| format!("a former member: {why}"), |id| format!("node {id}: {why}"))
    }

    async fn ask<T: Wire>(&self, raft: u64, kind: u8, message: Bytes, patience: Duration) -> io::Result<T> {
        let peers = &self.member.host.shared.peers;
        if raft == peers.raft() {
            return T::decoded(self.member.clone().answer(kind, message).await?).map_err(damaged);
        }
        let request = Request::Inquire { log: String::new(), inquiry: Inquiry::Archive(kind, message) };
        let is_down = async {
            while !peers.pulses.is_down(raft) {
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = is_down => Err(io::ErrorKind::HostUnreachable.into()),
            reply = peers.links.call(raft, Lane::Control, &request, patience) => match reply? {
                Reply::Found(bytes) => T::decoded(bytes).map_err(damaged),
                _ => Err(io::ErrorKind::Unsupported.into()),
            },
        }
    }

    /// Returns when another coordinator has written a journal.
    async fn write_journals(&self, hurry: &Notify) -> io::Result<()> {
        let (mut position, mut failed) = (self.find_end().await?, BTreeSet::new());
        // This makes the next journal of an earlier coordinator fail.
        let mut journal = Some(Journal { head: Some(position.head.clone()), ..Journal::default() });
        let mut next = Instant::now();
        loop {
            if let Some(journal) = journal.take()
                && !self.write(&mut position, journal).await
            {
                return Ok(());
            }
            let _ = timeout_at(next, hurry.notified()).await;
            let Some((survey, millis)) = self.take_moment().await else {
                next = Instant::now() + PAUSE / 4;
                continue;
            };
            next = Instant::now() + self.settings.interval;
            journal = self.round(&position, &survey, &mut failed).await;
            if journal.is_none() && position.head.is_whole() {
                self.note_whole(millis);
            }
        }
    }

    async fn find_end(&self) -> io::Result<Position> {
        let objects = &self.member.objects;
        objects.announce().await?;
        let next = objects.numbers(Folder::Journal).await?.last().map_or(0, |(number, _)| number + 1);
        let mut head = Head::default();
        if let Some(last) = next.checked_sub(1) {
            match back_to_head(objects, last).await? {
                Ok(journals) => {
                    for (number, mut journal) in journals.into_iter().rev() {
                        head = journal.head.take().unwrap_or(head);
                        head.apply(number, &journal);
                    }
                }
                Err(name) => tracing::error!(
                    object = objects.path(name),
                    "an object of the archive is damaged or missing, so all logs are uploaded again"
                ),
            }
        }
        let keys = head.tails.keys().chain(head.marks.keys());
        lock(&self.known).logs.extend(keys.map(|key| (key.clone(), Instant::now())));
        Ok(Position { next, head, written: Instant::now() })
    }

    /// Has the nodes upload. Returns the next journal, unless it would say nothing.
    async fn round(
        &self,
        position: &Position,
        survey: &Survey,
        failed: &mut BTreeSet<u64>,
    ) -> Option<Journal> {
        let Position { next, head, written } = position;
        let mut journal = Journal::default();
        let mut work = {
            let mut known = lock(&self.known);
            let work = orders(&known.logs.keys().cloned().collect(), (*next, head), survey, failed);
            let idle_time = self.settings.interval * IDLE_INTERVALS;
            if work.is_empty()
                && failed.is_empty()
                && known.pending.is_idle(&head.marks)
                && written.elapsed() < idle_time
            {
                return None;
            }
            // The moments come before the uploads, which then cover them.
            journal.moments = known.pending.take(&head.marks);
            journal.ended = known.forget_deleted(survey);
            work
        };
        // An empty order shows whether the node has recovered.
        failed
            .iter()
            .filter(|raft| survey.0.contains_key(raft))
            .for_each(|raft| _ = work.entry(*raft).or_default());
        (journal.bundles, *failed) = self.upload(*next, work).await;
        journal.head = next.is_multiple_of(small_in_tests(4, 64)).then(|| head.clone());
        doubt_restarts(&mut journal, head);
        Some(journal)
    }

    /// Returns the bundles, and the nodes that have failed.
    async fn upload(&self, journal: u64, work: BTreeMap<u64, Vec<Order>>) -> (Vec<Bundle>, BTreeSet<u64>) {
        let asking = work.into_iter().map(|(raft, orders)| async move {
            let message = Upload { journal, writer: self.writer, orders }.encoded();
            (raft, self.ask(raft, UPLOAD, message, UPLOAD_PATIENCE).await)
        });
        let (mut all, mut failed, mut trouble) = (Vec::new(), BTreeSet::new(), None);
        for (raft, answer) in join_all(asking).await {
            if !matches!(answer, Ok(Uploaded { failure: None, .. })) {
                failed.insert(raft);
            }
            let Uploaded { bundles, failure } = answer.unwrap_or_default();
            trouble = trouble.or(failure.map(|why| self.named(raft, &why)));
            all.extend(bundles);
        }
        self.note(Work::Upload, trouble);
        (all, failed)
    }

    /// Repeats the same write until the bucket answers. Returns `false` if the number was taken.
    async fn write(&self, position: &mut Position, journal: Journal) -> bool {
        let (objects, name) = (&self.member.objects, Folder::Journal.name(position.next));
        let journal = Journal { writer: self.writer, ..journal };
        let content = seal(&objects.path(name), &journal);
        loop {
            match objects.create(name, content.clone()).await {
                Ok(true) => break,
                Ok(false) => return false,
                Err(error) => self.note(Work::Journal, Some(error.to_string())),
            }
            sleep(self.settings.interval).await;
        }
        self.note(Work::Journal, None);
        position.head.apply(position.next, &journal);
        (position.next, position.written) = (position.next + 1, Instant::now());
        lock(&self.known).archived =
            Some(position.head.tails.iter().map(|(key, tail)| (key.clone(), tail.end)).collect());
        position.head.whole_millis.into_iter().for_each(|millis| self.note_whole(millis));
        self.written.notify_one();
        true
    }

    fn note_whole(&self, millis: u64) {
        lock(&self.known).whole_millis = Some(millis);
        let mut heard = lock(&self.member.heard);
        heard.lag = (Instant::now(), Duration::from_millis(self.now_millis().saturating_sub(millis)));
        heard.has_moment = true;
    }

    async fn keep_pruning(&self) {
        let Settings { interval, keep, .. } = self.settings;
        let pause = (keep / 8).clamp(interval, Duration::from_secs(6 * 60 * 60));
        loop {
            sleep(interval * IDLE_INTERVALS).await;
            // While the archive is behind, an expired moment may be the only one that can be restored.
            let age = lock(&self.known).whole_millis.map(|millis| self.now_millis().saturating_sub(millis));
            if age.is_some_and(|age| Duration::from_millis(age) < keep / 2) {
                let failure = prune(&self.member.objects, keep, pause).await.err();
                self.note(Work::Pruning, failure.as_ref().map(|error| format!("old objects stay: {error}")));
                sleep(if failure.is_some() { pause / 12 } else { pause }).await;
            }
        }
    }
}

impl Known {
    /// Returns the deleted logs that no node has had for a minute. A node that restarts reports them late.
    fn forget_deleted(&mut self, survey: &Survey) -> Vec<String> {
        let mut ended = Vec::new();
        self.logs.retain(|key, seen| {
            if survey.copies(key).next().is_some() || self.pending.newest.contains_key(key) {
                *seen = Instant::now();
            }
            let stays = seen.elapsed() < Duration::from_secs(small_in_tests(10, 60));
            ended.extend((!stays).then(|| key.clone()));
            stays
        });
        ended
    }
}
