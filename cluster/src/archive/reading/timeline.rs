//! Works out which moments can be restored, and chooses one.
//!
//! Invariant: a moment is *whole* only if each wanted log has a sure mark, and all entries up to it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use futures_util::TryStreamExt;

use super::coverage::{Coverage, Recipe};
use super::index::Archive;
use crate::archive::journal::{Marks, Moment, changes};
use crate::format::names::split;
use crate::format::state::CATALOGUE;

/// Two whole moments may be this far apart without a gap, for example because of an election.
const NEAR_MILLIS: u64 = 30_000;

/// What to restore. Logs go by their names.
#[derive(Clone, Copy)]
pub struct Choice<'a> {
    /// The latest time, in milliseconds since the Unix epoch.
    pub time: Option<u64>,
    /// The name of the registry, which is always wanted.
    pub registry: &'a str,
    /// Which of the other logs are wanted.
    pub wants: &'a (dyn Fn(&str) -> bool + Sync),
    /// These take what there is.
    pub lost: &'a [String],
    /// Chooses only a moment with a wanted log. If those are deleted next, takes them up to their ends.
    pub undeletes: bool,
}

/// A time without a whole moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gap {
    /// The whole moment before it.
    pub after: Option<u64>,
    /// The whole moment after it.
    pub until: Option<u64>,
    /// The logs whose entries are not in the archive.
    pub missing: BTreeSet<String>,
    /// The logs whose ends no majority has confirmed.
    pub unsure: BTreeSet<String>,
}

/// A moment that can be restored.
#[derive(Debug, Clone)]
pub struct Point {
    /// It has all that was acknowledged before this time.
    pub begun_millis: u64,
    /// It has nothing that was sent after this time.
    pub millis: u64,
    /// Those of [`Choice::lost`] that are not whole.
    pub lost: Vec<String>,
    /// By the names of the logs.
    pub(super) logs: BTreeMap<String, Recipe>,
}

impl Point {
    /// The names of its logs.
    pub fn logs(&self) -> impl Iterator<Item = &str> {
        self.logs.keys().chain(&self.lost).map(String::as_str)
    }

    /// Changes if the content of the point does.
    pub fn fingerprint(&self) -> u32 {
        crc32fast::hash(&Vec::from_iter(self.logs.values().flat_map(|recipe| recipe.end.to_le_bytes())))
    }
}

/// What an archive has of the wanted logs.
#[derive(Debug, Default)]
pub struct Timeline {
    /// The times of the first and the last whole moment.
    pub span: Option<(u64, u64)>,
    /// The time of the last moment, whole or not.
    pub newest: Option<u64>,
    /// In their order.
    pub gaps: Vec<Gap>,
    /// Each deleted log, with the time of its last moment.
    pub deleted: Vec<(u64, String)>,
    /// The last whole moment that fits the choice.
    pub point: Option<Point>,
}

/// The best moment so far.
struct Candidate {
    journal: u64,
    /// Its changes lead from the current marks back to its own.
    moment: Moment,
    lost: Vec<String>,
    /// How many logs were deleted until then.
    deletions: usize,
    /// Whether the next whole moment lacks a wanted log. `None` until there is one.
    is_last: Option<bool>,
}

/// Goes through the moments in their order.
struct Walk<'a> {
    choice: Choice<'a>,
    coverage: &'a Coverage,
    /// Only those of the wanted logs.
    marks: Marks,
    /// The keys that are not whole, each with whether entries are missing.
    lacking: BTreeMap<String, bool>,
    /// What has happened since the last whole moment.
    gap: Gap,
    is_changed: bool,
    has_lost_journal: bool,
    /// The keys of [`Timeline::deleted`].
    deleted: Vec<String>,
    first_millis: Option<u64>,
    best: Option<Candidate>,
    timeline: Timeline,
}

impl<'a> Walk<'a> {
    fn new(choice: Choice<'a>, coverage: &'a Coverage) -> Walk<'a> {
        let (marks, lacking, gap, is_changed, has_lost_journal, deleted, first_millis, best, timeline) =
            Default::default();
        Walk {
            choice,
            coverage,
            marks,
            lacking,
            gap,
            is_changed,
            has_lost_journal,
            deleted,
            first_millis,
            best,
            timeline,
        }
    }

    fn is_internal(&self, key: &str) -> bool {
        [CATALOGUE, self.choice.registry].contains(&key)
    }

    fn judge(&mut self, key: &str, journal: u64) {
        let has = |end| end == 0 || self.coverage.stream(key, journal).is_some_and(|stream| stream.has(end));
        match self.marks.get(key).map(|mark| (has(mark.end), mark.is_sure)) {
            None | Some((true, true)) => self.lacking.remove(key),
            Some((has, _)) => self.lacking.insert(key.to_string(), !has),
        };
    }

    fn change(&mut self, mut moment: Moment, journal: u64) -> Moment {
        moment.changes.retain(|key, _| self.is_internal(key) || (self.choice.wants)(split(key).0));
        for (key, new) in &moment.changes {
            let old = self.marks.get(key).copied();
            self.best.iter_mut().for_each(|best| _ = best.moment.changes.entry(key.clone()).or_insert(old));
            if let (Some(_), None, Some(millis)) = (old, new, self.timeline.newest) {
                self.timeline.deleted.push((millis, split(key).0.to_string()));
                self.deleted.push(key.clone());
            }
        }
        moment.apply_to(&mut self.marks);
        self.is_changed |= !moment.changes.is_empty();
        std::mem::take(&mut moment.changes).keys().for_each(|key| self.judge(key, journal));
        moment
    }

    /// A head differs from the marks only after a lost journal. It is empty if the coordinator has begun anew.
    fn begin_at(&mut self, marks: &Marks, journal: u64) {
        let deletions = self.deleted.len();
        self.change(Moment { changes: changes(&self.marks, marks), ..Moment::default() }, journal);
        self.deleted.truncate(deletions);
        self.timeline.deleted.truncate(deletions);
        marks.keys().for_each(|key| self.judge(key, journal));
    }

    fn visit(&mut self, moment: Moment, journal: u64) {
        let moment = self.change(moment, journal);
        let (millis, mut lost) = (moment.millis, Vec::new());
        (self.timeline.newest, self.first_millis) = (Some(millis), self.first_millis.or(Some(millis)));
        for (key, is_missing) in &self.lacking {
            let name = split(key).0.to_string();
            match is_missing {
                _ if self.choice.lost.contains(&name) && !self.is_internal(key) => lost.push(name),
                true => _ = self.gap.missing.insert(name),
                false => _ = self.gap.unsure.insert(name),
            }
        }
        if lost.len() < self.lacking.len() {
            return;
        }
        self.end_gap(Some(millis));
        self.timeline.span = Some((self.timeline.span.map_or(millis, |(first, _)| first), millis));
        let deletions = self.deleted.len();
        self.best.iter_mut().for_each(|best| _ = best.is_last.get_or_insert(best.deletions < deletions));
        let has_wanted = !self.choice.undeletes || self.marks.keys().any(|key| !self.is_internal(key));
        if has_wanted && self.choice.time.is_none_or(|time| millis <= time) {
            self.best = Some(Candidate { journal, moment, lost, deletions, is_last: None });
        }
    }

    fn end_gap(&mut self, until: Option<u64>) {
        let gap =
            Gap { after: self.timeline.span.map(|(_, last)| last), until, ..std::mem::take(&mut self.gap) };
        let times = gap.after.or(self.first_millis).zip(self.timeline.newest);
        let is_long =
            self.is_changed && times.is_some_and(|(start, end)| end.saturating_sub(start) > NEAR_MILLIS);
        if is_long
            || self.has_lost_journal
            || (gap.after.is_some() || until.is_none()) && !gap.missing.is_empty()
        {
            self.timeline.gaps.push(gap);
        }
        (self.is_changed, self.has_lost_journal) = (false, false);
    }

    fn finish(mut self) -> Timeline {
        self.end_gap(None);
        let Some(Candidate { journal, moment, lost, deletions, is_last }) = self.best else {
            return self.timeline;
        };
        moment.apply_to(&mut self.marks);
        let mut logs = BTreeMap::new();
        let mut add = |key: &str, end| {
            // In a gap, the stream before it has what is left of a lost log.
            let journals = [journal, journal.saturating_sub(1)];
            let recipe =
                journals.into_iter().find_map(|number| self.coverage.stream(key, number)?.recipe(end));
            logs.extend(recipe.map(|recipe| (split(key).0.to_string(), recipe)));
        };
        // The logs of a topic go one by one, so some may be gone already.
        let (earlier, later) = self.deleted.split_at(deletions);
        earlier.iter().filter(|_| self.choice.undeletes).for_each(|key| add(key, u64::MAX));
        let ends = self.choice.undeletes && is_last.unwrap_or(true);
        for (key, mark) in &self.marks {
            add(key, if ends && later.contains(key) { u64::MAX } else { mark.end });
        }
        let point = Point { begun_millis: moment.begun_millis, millis: moment.millis, lost, logs };
        Timeline { point: Some(point), ..self.timeline }
    }
}

impl Archive {
    pub(super) async fn coverage(&self) -> io::Result<Coverage> {
        let (mut coverage, mut bundles) = (Coverage::default(), self.bundles(u64::MAX));
        while let Some(bundle) = bundles.try_next().await? {
            for (piece, place) in bundle.places() {
                coverage.add(
                    bundle.name,
                    piece,
                    place.clone(),
                    self.is_usable(bundle.name, piece, place.end),
                );
            }
        }
        Ok(coverage)
    }

    /// Reads no bundle. It counts with the damage that earlier calls have found in them.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn timeline(&self, choice: Choice<'_>) -> io::Result<Timeline> {
        let (coverage, mut journals) = (self.coverage().await?, self.read_journals());
        let (restarts, mut walk) = (coverage.restarts(), Walk::new(choice, &coverage));
        let mut next = self.checkpoint.journal;
        while let Some((number, journal)) = journals.try_next().await? {
            walk.has_lost_journal |= number != next;
            match journal.head {
                Some(head) => walk.begin_at(&head.marks, number),
                // After a lost journal, the marks are unknown until the next head.
                None if number != next => continue,
                None => {}
            }
            next = number + 1;
            restarts.get(&number).into_iter().flatten().for_each(|key| walk.judge(key, number));
            journal.moments.into_iter().for_each(|moment| walk.visit(moment, number));
        }
        walk.has_lost_journal |= self.journals.last().is_some_and(|(last, _)| *last >= next);
        Ok(walk.finish())
    }
}
