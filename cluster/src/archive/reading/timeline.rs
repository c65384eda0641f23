//! Works out which moments can be restored.
//!
//! Invariant: a moment is *whole* only if each wanted log has a sure mark, and all entries up to it. Only a
//! log that the choice may lose needs neither.

use std::collections::BTreeMap;
use std::io;

use futures_util::TryStreamExt;

use super::choice::{Choice, Chosen, Gap, Interval, Label, MomentNumber, Objection, When, choose};
use super::coverage::Coverage;
use super::index::Archive;
use super::lives::{Life, Lives};
use crate::archive::bucket::Folder;
use crate::archive::journal::{Journal, Mark, Marks, Moment, changes};
use crate::format::names::split;
use crate::support::rules::{Rule, broken};

/// Two whole moments may be this far apart without a gap, for example because of an election.
pub(super) const NEAR_MILLIS: u64 = 30_000;

/// A part of the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Period {
    /// From the first whole moment to the second. The times never go back within it.
    Restorable(Label, Label),
    /// Its times can go back.
    Gap(Gap),
    /// The second moment follows the first, but has an earlier time.
    ClockBack(Label, Label),
}

/// What an archive has of the wanted logs.
#[derive(Debug)]
pub struct Timeline {
    /// In their order.
    pub periods: Vec<Period>,
    /// Each deleted log, with its last moment.
    pub deleted: Vec<(Label, String)>,
    /// They make sense only if the wanted logs are one topic.
    pub lives: Vec<Life>,
    /// The moment of [`Choice::when`].
    pub chosen: Result<Chosen, Objection>,
    /// Whether the archive has later journals, which were not read.
    pub is_cut: bool,
    pub(super) coverage: Coverage,
}

/// Why a log is not whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lack {
    Entries,
    Majority,
    /// A new stream begins in this journal, so its coordinator has doubted the mark.
    Continuity,
}

/// `journal` is that of the moment with this mark.
pub(super) fn lack(coverage: &Coverage, key: &str, mark: Mark, journal: u64) -> Option<Lack> {
    if mark.end > 0 && !coverage.stream(key, journal).is_some_and(|stream| stream.has(mark.end)) {
        return Some(Lack::Entries);
    }
    let cause = || if coverage.begins_stream(key, journal) { Lack::Continuity } else { Lack::Majority };
    (!mark.is_sure).then(cause)
}

/// What has happened since the last whole moment.
#[derive(Default)]
struct Since {
    gap: Gap,
    is_changed: bool,
    has_lost_journal: bool,
}

#[derive(Default)]
struct Walk {
    /// Only those of the wanted logs.
    marks: Marks,
    /// The keys that have changed since the last moment, each with its mark there.
    touched: BTreeMap<String, Option<Mark>>,
    lacking: BTreeMap<String, Lack>,
    /// After a lost journal, any mark may be outdated until the next head.
    is_blind: bool,
    since: Since,
    first: Option<Label>,
    last: Option<Label>,
    last_whole: Option<Label>,
    has_wanted_number: bool,
    claims: Vec<Interval>,
    periods: Vec<Period>,
    deleted: Vec<(Label, String)>,
    lives: Lives,
}

/// Goes through the moments in their order.
struct Walker<'a> {
    choice: Choice<'a>,
    coverage: &'a Coverage,
    walk: Walk,
}

impl Walker<'_> {
    fn judge(&mut self, key: &str, journal: u64) {
        match self.walk.marks.get(key).and_then(|mark| lack(self.coverage, key, *mark, journal)) {
            Some(lack) => self.walk.lacking.insert(key.to_string(), lack),
            None => self.walk.lacking.remove(key),
        };
    }

    fn change(&mut self, changes: BTreeMap<String, Option<Mark>>, journal: u64) {
        for (key, mark) in changes {
            if !self.choice.needs(&key) {
                continue;
            }
            let old = match mark {
                Some(mark) => self.walk.marks.insert(key.clone(), mark),
                None => self.walk.marks.remove(&key),
            };
            self.walk.since.is_changed = true;
            self.judge(&key, journal);
            self.walk.touched.entry(key).or_insert(old);
        }
    }

    /// `restarted` has the keys of the logs that mean another stream from this journal on.
    fn read(&mut self, number: u64, journal: Journal, restarted: &[&String]) {
        // A head differs from the marks only after a lost journal. It is empty if the coordinator has begun
        // anew.
        if let Some(head) = journal.head {
            self.change(changes(&self.walk.marks, &head.marks), number);
            self.walk.is_blind = false;
        }
        // A mark that stays unsure after the journal of its new stream has another cause.
        let doubted = self.walk.lacking.iter().filter(|(_, lack)| **lack == Lack::Continuity);
        let doubted: Vec<String> = doubted.map(|(key, _)| key.clone()).collect();
        for key in restarted.iter().copied().chain(&doubted) {
            self.judge(key, number);
        }
        for (index, moment) in (0..).zip(journal.moments) {
            self.visit(MomentNumber { journal: number, index }, moment);
        }
    }

    fn visit(&mut self, number: MomentNumber, mut moment: Moment) {
        let label = Label { number, millis: moment.millis };
        self.change(std::mem::take(&mut moment.changes), number.journal);
        self.follow_topics(number, &moment);
        self.walk.first.get_or_insert(label);
        self.walk.last = Some(label);
        self.walk.has_wanted_number |= self.choice.when == When::Number(number);
        if self.examine_moment() {
            self.walk.lives.note_whole(label);
            self.end_interval(Some(label));
        }
    }

    fn follow_topics(&mut self, number: MomentNumber, moment: &Moment) {
        let Walk { touched, marks, last, deleted, lives, .. } = &mut self.walk;
        let touched = std::mem::take(touched);
        let mut changes = Vec::new();
        for (key, old) in touched.iter().filter(|(key, _)| !self.choice.is_internal(key)) {
            let new = marks.get(key).copied();
            if let (Some(_), None, Some(last)) = (old, new, *last) {
                deleted.push((last, split(key).0.to_string()));
            }
            if new != *old {
                changes.push((key, new));
            }
        }
        lives.follow(number, moment, &changes);
    }

    /// Returns whether the marks are whole, and notes why not.
    fn examine_moment(&mut self) -> bool {
        let may_lose = |key: &String| (self.choice.may_lose)(split(key).0);
        let Walk { marks, lacking, is_blind, since, .. } = &mut self.walk;
        if *is_blind {
            return !marks.is_empty() && marks.keys().all(may_lose);
        }
        let mut is_whole = true;
        for (key, lack) in lacking.iter().filter(|(key, _)| !may_lose(key)) {
            let name = split(key).0.to_string();
            match lack {
                Lack::Entries => since.gap.missing.insert(name),
                Lack::Majority => since.gap.unsure.insert(name),
                // That is the end of a gap, and not its cause.
                Lack::Continuity => false,
            };
            is_whole = false;
        }
        is_whole
    }

    /// `end` is the next whole moment, or `None` after the last journal.
    fn end_interval(&mut self, end: Option<Label>) {
        let walk = &mut self.walk;
        let start = walk.last_whole;
        let Since { gap, is_changed, has_lost_journal } = std::mem::take(&mut walk.since);
        let span =
            start.or(walk.first).zip(walk.last).map(|(from, to)| to.millis.saturating_sub(from.millis));
        let is_long = is_changed && span.is_some_and(|span| span > NEAR_MILLIS);
        // The first upload comes after the first moments, and that is no gap.
        let lacks_entries = !gap.missing.is_empty() && (start.is_some() || end.is_none());
        let is_gap = is_long || has_lost_journal || lacks_entries;
        let interval =
            Interval { start, end, gap: is_gap.then_some(Gap { after: start, until: end, ..gap }) };

        extend(&mut walk.periods, &interval);
        if interval.claims(self.choice.when) {
            walk.claims.push(interval);
        }
        walk.last_whole = end.or(start);
    }

    /// `is_cut` says that later journals exist.
    fn choose(&self, is_cut: bool) -> Result<Chosen, Objection> {
        let Walk { claims, has_wanted_number, last_whole, .. } = &self.walk;
        match (self.choice.when, last_whole) {
            (When::Number(number), _) if !has_wanted_number => Err(Objection::NoSuchNumber(number)),
            (_, Some(last)) if is_cut && claims.iter().any(|claim| claim.end.is_none()) => {
                Err(Objection::TooLate(*last))
            }
            (when, _) => choose(claims, when),
        }
    }
}

fn extend(periods: &mut Vec<Period>, Interval { start, end, gap }: &Interval) {
    match (gap, start, end) {
        (Some(gap), ..) => periods.push(Period::Gap(gap.clone())),
        (None, Some(start), Some(end)) if end.millis < start.millis => {
            periods.push(Period::ClockBack(*start, *end))
        }
        _ => {}
    }
    match (periods.last_mut(), end) {
        (Some(Period::Restorable(_, last)), Some(end)) => *last = *end,
        (_, Some(end)) => periods.push(Period::Restorable(*end, *end)),
        (_, None) => {}
    }
}

impl Archive {
    pub(super) async fn coverage(&self) -> io::Result<Coverage> {
        let mut coverage = Coverage::default();
        let mut bundles = self.bundles(u64::MAX);
        while let Some(bundle) = bundles.try_next().await? {
            for (piece, place) in bundle.places() {
                let is_usable = self.is_usable(bundle.name, piece, place.end);
                coverage.add(bundle.name, piece, place, is_usable);
            }
        }
        // A log can have had a stream before the window. A later one must not stand in for that.
        if !self.is_entire()
            && let Some((_, head)) = self.head_up_to(self.scope.first).await?
        {
            let without_tail = head.marks.keys().filter(|key| !head.tails.contains_key(*key));
            without_tail.for_each(|key| coverage.add_unknown(key));
        }
        Ok(coverage)
    }

    /// Reads no bundle. It counts with the damage that earlier calls have found in them.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn timeline(&self, choice: Choice<'_>) -> io::Result<Timeline> {
        let coverage = self.coverage().await?;
        let restarts = coverage.restarts();
        let mut walker = Walker { choice, coverage: &coverage, walk: Walk::default() };
        let mut journals = self.read_journals();
        let mut next = self.scope.first;
        while let Some((name, journal)) = journals.try_next().await? {
            if name.number != next {
                walker.walk.since.has_lost_journal = true;
                walker.walk.is_blind = true;
            }
            // A lost journal may have begun a stream too.
            let restarted = restarts.range(next..=name.number).flat_map(|(_, keys)| keys).copied();
            walker.read(name.number, journal, &Vec::from_iter(restarted));
            next = name.number + 1;
        }
        walker.walk.since.has_lost_journal |= self.scope.journals.last().is_some_and(|last| *last >= next);
        walker.end_interval(None);

        let is_cut = self.scope.is_cut;
        let mut chosen = walker.choose(is_cut);
        if let Ok(Chosen { moment, .. }) = chosen
            && self.may_be_after(&walker.walk.claims, choice.when).await?
        {
            chosen = Err(Objection::Ambiguous(vec![moment]));
        }
        let Walk { periods, deleted, lives, .. } = walker.walk;
        Ok(Timeline { periods, deleted, lives: lives.all, chosen, is_cut, coverage })
    }

    /// Whether the only moment that claims a time may really be a later one.
    ///
    /// A clock that was behind leaps over the time when it is corrected, and that looks like an outage. Once the
    /// moments before its jump back have expired, only the marker of that jump tells the two apart.
    async fn may_be_after(&self, claims: &[Interval], when: When) -> io::Result<bool> {
        let (When::Time(time), [only]) = (when, claims) else { return Ok(false) };
        if only.has_seen(time) || self.checkpoint.journal == 0 || broken(Rule::ExpiredJumpsCount) {
            return Ok(false);
        }
        // These times are the bucket's.
        let jumps = self.objects.numbers(Folder::Jumps, 0).await?;
        Ok(jumps.iter().any(|(journal, uploaded)| *journal <= self.checkpoint.journal && time <= *uploaded))
    }

    /// Whether the oldest moment is within this life. Then the archive has no earlier one of its name.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn begins_within(&self, life: &Life) -> io::Result<bool> {
        let oldest = self.head_up_to(self.checkpoint.journal).await?;
        Ok(oldest.is_some_and(|(_, head)| life.keys().any(|key| head.marks.contains_key(key))))
    }
}
