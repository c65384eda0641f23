//! Plans the restore of one moment: for each log, a base and an end.
//!
//! Invariant: a log that falls short of its mark is named as lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::choice::{Choice, Label, MomentNumber};
use super::coverage::{Coverage, RestorePlan};
use super::index::Archive;
use super::lives::{LastSeen, Life};
use super::timeline::{NEAR_MILLIS, Timeline, lack};
use crate::archive::bucket::Folder;
use crate::archive::journal::{Head, Journal, Mark};
use crate::format::names::split;
use crate::support::io::damaged;

/// A moment that can be restored.
#[derive(Debug, Clone)]
pub struct Point {
    /// It has nothing that was sent after this time.
    pub label: Label,
    /// It has all that was acknowledged before this time.
    pub begun_millis: u64,
    /// The names of the logs that are not whole.
    pub lost: BTreeSet<String>,
    /// The names of the deleted logs whose last ends no majority has confirmed. A deletion alone can cause
    /// that.
    pub unsure: BTreeSet<String>,
    /// Whether the registry or the catalogue is older than the other logs.
    pub(super) has_older_index: bool,
    /// By the names of the logs.
    pub(super) logs: BTreeMap<String, RestorePlan>,
}

impl Point {
    /// The names of its logs.
    pub fn logs(&self) -> impl Iterator<Item = &str> {
        self.logs.keys().chain(&self.lost).map(String::as_str)
    }

    /// Takes the logs of `life` that this moment no longer has, up to their ends.
    pub fn add_deleted(&mut self, timeline: &Timeline, life: &Life) {
        for (key, seen) in &life.logs {
            let is_gone = seen.removed.is_some_and(|number| number <= self.label.number);
            if is_gone {
                self.end_log(&timeline.coverage, key, *seen);
            }
        }
    }

    /// Takes all logs of a deleted topic up to their ends. The last records can be later than any moment.
    /// `ends` has keys, each with an end that a node has known.
    pub fn run_to_end(&mut self, timeline: &Timeline, life: &Life, ends: &[(String, u64)]) {
        for (key, seen) in &life.logs {
            let end =
                ends.iter().filter(|(other, _)| other == key).map(|(_, end)| *end).fold(seen.end, u64::max);
            self.end_log(&timeline.coverage, key, LastSeen { end, ..*seen });
        }
    }

    fn end_log(&mut self, coverage: &Coverage, key: &str, seen: LastSeen) {
        let name = split(key).0.to_string();
        self.logs.remove(&name);
        self.lost.remove(&name);
        let plan = coverage.furthest(key, u64::MAX, u64::MAX);
        // Entries after a hole show that the log went on, even if no mark does.
        let known_end = seen.end.max(coverage.highest(key));
        let mut is_lost = plan.as_ref().map_or(0, |plan| plan.end) < known_end;
        if let Some(unsure) = seen.unsure {
            is_lost |= unsure.until_millis.saturating_sub(unsure.since_millis) > NEAR_MILLIS;
            self.begun_millis = self.begun_millis.min(unsure.since_millis);
            self.unsure.insert(name.clone());
        }
        if is_lost {
            self.lost.insert(name.clone());
        }
        if let Some(plan) = plan {
            self.logs.insert(name, plan);
        }
    }
}

/// The archive at one moment.
struct Snapshot {
    /// Its tails are those before the moment's journal, and its marks are the moment's.
    head: Head,
    begun_millis: u64,
    /// Whether a journal since the last head is lost.
    is_blind: bool,
}

impl Archive {
    /// Plans the restore of a whole moment of the timeline.
    ///
    /// # Errors
    /// Fails if the bucket does, or if the moment's journal has gone meanwhile.
    pub async fn point(&self, timeline: &Timeline, choice: Choice<'_>, label: Label) -> io::Result<Point> {
        let Snapshot { head, begun_millis, is_blind } = self.snapshot(label.number).await?;
        let journal = label.number.journal;
        let coverage = &timeline.coverage;
        let mut point = Point {
            label,
            begun_millis,
            lost: BTreeSet::new(),
            unsure: BTreeSet::new(),
            has_older_index: false,
            logs: BTreeMap::new(),
        };
        for (key, mark) in head.marks.iter().filter(|(key, _)| choice.needs(key)) {
            let name = split(key).0.to_string();
            let mark = Mark { is_sure: mark.is_sure && !is_blind, ..*mark };
            let plan = if lack(coverage, key, mark, journal).is_none() {
                coverage.stream(key, journal).and_then(|stream| stream.plan(mark.end))
            } else {
                point.lost.insert(name.clone());
                point.has_older_index |= choice.is_internal(key);
                // An unsure mark is only what its coordinator knew. A new one knows nothing of a dead node.
                let archived = head.tails.get(key).filter(|_| !mark.is_sure).map_or(0, |tail| tail.end);
                coverage.furthest(key, journal, mark.end.max(archived))
            };
            if let Some(plan) = plan {
                point.logs.insert(name, plan);
            }
        }
        // The lost journals can have taken every mark of the registry.
        if is_blind && !head.marks.contains_key(choice.registry) {
            point.lost.insert(choice.registry.to_string());
        }
        Ok(point)
    }

    async fn snapshot(&self, number: MomentNumber) -> io::Result<Snapshot> {
        let gone = || damaged(format!("the journal of moment {number} has gone. Run the command again"));
        let mut journals = self.back_to_head(number.journal).await?.into_iter().rev();
        let mut snapshot = Snapshot { head: Head::default(), begun_millis: 0, is_blind: true };
        let mut next = None;
        let own = loop {
            let (current, mut journal) = journals.next().ok_or_else(gone)?;
            snapshot.is_blind |= next != Some(current);
            if let Some(head) = journal.head.take() {
                snapshot.head = head;
                snapshot.is_blind = false;
            }
            if current == number.journal {
                break journal;
            }
            snapshot.head.apply(current, &journal);
            next = Some(current + 1);
        };
        for moment in own.moments.get(..=number.index as usize).ok_or_else(gone)? {
            moment.apply_to(&mut snapshot.head.marks);
            snapshot.begun_millis = moment.begun_millis;
        }
        Ok(snapshot)
    }

    /// The intact journals of the scope from `last` back to the first one with a head.
    pub(in crate::archive) async fn back_to_head(&self, last: u64) -> io::Result<Vec<(u64, Journal)>> {
        let mut journals = Vec::new();
        for number in self.scope.journals.iter().rev().filter(|number| **number <= last) {
            let Some(journal) = self.load::<Journal>(Folder::Journal.name(*number)).await? else { continue };
            let has_head = journal.head.is_some();
            journals.push((*number, journal));
            if has_head {
                break;
            }
        }
        Ok(journals)
    }
}
