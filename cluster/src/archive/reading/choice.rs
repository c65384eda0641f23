//! What the operator asks for, and which moment that is. All is pure.
//!
//! Invariant: the numbers give the order of the moments. A time is only a label, which several can claim.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::format::names::split;
use crate::format::state::CATALOGUE;
use crate::support::rules::{Rule, broken};

/// `--time now` works while the cluster runs, even if it is idle.
const RECENT_MILLIS: u64 = 90_000;
/// The moments of a running cluster are never further apart, even if it is idle and has the longest interval.
const RUNNING_MILLIS: u64 = 7 * 60_000;

/// The place of a moment in the archive. It never changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct MomentNumber {
    /// The number of its journal.
    pub journal: u64,
    /// How many moments precede it there.
    pub index: u32,
}

impl fmt::Display for MomentNumber {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}", self.journal, self.index)
    }
}

impl FromStr for MomentNumber {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<MomentNumber, &'static str> {
        let parse = |(journal, index): (&str, &str)| {
            Some(MomentNumber { journal: journal.parse().ok()?, index: index.parse().ok()? })
        };
        text.split_once('.').and_then(parse).ok_or("the number of a moment has two parts, as in 117.3")
    }
}

/// Names a moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Label {
    /// It is unique.
    pub number: MomentNumber,
    /// By the clock of its coordinator, in milliseconds since the Unix epoch.
    pub millis: u64,
}

/// Which moment is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    /// The last one that is whole.
    Newest,
    /// The last one up to this time, in milliseconds since the Unix epoch.
    Time(u64),
    /// This one. If it is not whole, one that is just before it.
    Number(MomentNumber),
}

/// What to restore. Logs go by their names.
#[derive(Clone, Copy)]
pub struct Choice<'a> {
    /// The moment.
    pub when: When,
    /// The name of the registry, which is always wanted.
    pub registry: &'a str,
    /// Which of the other logs are wanted.
    pub wants: &'a (dyn Fn(&str) -> bool + Sync),
    /// These take what there is.
    pub may_lose: &'a (dyn Fn(&str) -> bool + Sync),
}

impl Choice<'_> {
    pub(super) fn is_internal(&self, key: &str) -> bool {
        [CATALOGUE, self.registry].contains(&key)
    }

    pub(super) fn needs(&self, key: &str) -> bool {
        self.is_internal(key) || (self.wants)(split(key).0)
    }
}

/// A time without a whole moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Gap {
    /// The whole moment before it.
    pub after: Option<Label>,
    /// The whole moment after it.
    pub until: Option<Label>,
    /// The logs whose entries are not in the archive.
    pub missing: BTreeSet<String>,
    /// The logs whose ends no majority has confirmed.
    pub unsure: BTreeSet<String>,
}

/// The moment that was asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chosen {
    /// It is whole.
    pub moment: Label,
    /// The gap that follows it.
    pub gap: Option<Gap>,
    /// After a jump of the clock, these come before the same time. None of them is as near to it.
    pub others: Vec<Label>,
}

/// Why no moment is chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Objection {
    /// It is in this gap.
    InGap(Gap),
    /// No moment is whole.
    NoMoment,
    /// This is the first one.
    TooEarly(Label),
    /// This is the last one.
    TooLate(Label),
    /// The clock has jumped, and each of these may be the right one.
    Ambiguous(Vec<Label>),
    /// The archive has no moment with this number.
    NoSuchNumber(MomentNumber),
}

/// The way from one whole moment to the next. The first has no start, and the last no end.
#[derive(Debug, Clone)]
pub(super) struct Interval {
    pub(super) start: Option<Label>,
    pub(super) end: Option<Label>,
    pub(super) gap: Option<Gap>,
}

impl Interval {
    /// Whether the wanted moment may be here.
    pub(super) fn claims(&self, when: When) -> bool {
        match (when, self.start, self.end) {
            (When::Newest, _, end) => end.is_none(),
            (When::Number(number), start, end) => {
                start.is_none_or(|start| start.number <= number) && end.is_none_or(|end| number < end.number)
            }
            // The clock has gone back, so this is an end, like that of the archive.
            (When::Time(time), Some(start), Some(end)) if end.millis < start.millis => {
                (start.millis..=start.millis.saturating_add(RECENT_MILLIS)).contains(&time)
            }
            (When::Time(time), start, end) => {
                start.is_none_or(|start| start.millis <= time) && end.is_none_or(|end| time < end.millis)
            }
        }
    }

    /// Whether a clock has really passed the time here, instead of jumping over it.
    pub(super) fn has_seen(&self, time: u64) -> bool {
        let Some(start) = self.start else { return false };
        match self.end {
            _ if start.millis == time => true,
            Some(end) => end.millis.checked_sub(start.millis).is_some_and(|span| span <= RUNNING_MILLIS),
            None => time.saturating_sub(start.millis) <= RECENT_MILLIS,
        }
    }

    fn choose(&self, when: When, others: Vec<Label>) -> Result<Chosen, Objection> {
        let is_at_start = match when {
            When::Newest => self.start.is_some(),
            When::Time(time) => self.start.is_some_and(|start| start.millis == time),
            When::Number(number) => self.start.is_some_and(|start| start.number == number),
        };
        if let Some(gap) = self.gap.as_ref().filter(|_| !is_at_start) {
            return Err(Objection::InGap(gap.clone()));
        }
        match (self.start, self.end, when) {
            (None, None, _) => Err(Objection::NoMoment),
            (None, Some(first), _) => Err(Objection::TooEarly(first)),
            (Some(last), None, When::Time(time)) if !self.has_seen(time) => Err(Objection::TooLate(last)),
            (Some(moment), ..) => Ok(Chosen { moment, gap: self.gap.clone(), others }),
        }
    }
}

/// `claims` are all intervals that claim `when`.
pub(super) fn choose(claims: &[Interval], when: When) -> Result<Chosen, Objection> {
    let starts = || claims.iter().filter_map(|claim| claim.start);
    let has_seen = |claim: &&Interval| matches!(when, When::Time(time) if claim.has_seen(time));
    let witnesses: Vec<&Interval> = claims.iter().filter(has_seen).collect();
    match (claims, &witnesses[..]) {
        ([], _) => Err(Objection::NoMoment),
        ([.., last], _) if broken(Rule::MomentsGoByNumber) => {
            Interval { gap: None, ..last.clone() }.choose(when, Vec::new())
        }
        ([only], _) => only.choose(when, Vec::new()),
        (_, [witness]) => {
            witness.choose(when, starts().filter(|start| Some(*start) != witness.start).collect())
        }
        _ => Err(Objection::Ambiguous(starts().collect())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;

    /// The moments have these times, in seconds. Returns the index of the chosen one, or those on offer.
    fn at(times: &[u64], time: u64) -> Result<u64, Vec<u64>> {
        let label = |(journal, time): (u64, &u64)| {
            Some(Label { number: MomentNumber { journal, index: 0 }, millis: time * 1000 })
        };
        let bounds: Vec<_> = [None].into_iter().chain((0..).zip(times).map(label)).chain([None]).collect();
        let intervals = bounds.windows(2).map(|pair| Interval { start: pair[0], end: pair[1], gap: None });
        let when = When::Time(time * 1000);
        match choose(&Vec::from_iter(intervals.filter(|interval| interval.claims(when))), when) {
            Ok(chosen) => Ok(chosen.moment.number.journal),
            Err(Objection::Ambiguous(all)) => Err(all.iter().map(|label| label.number.journal).collect()),
            Err(_) => Err(Vec::new()),
        }
    }

    #[test]
    fn a_clock_that_was_behind_takes_no_earlier_time() {
        let times = [5 * HOUR, 5 * HOUR + 10, 5 * HOUR + 20, 4 * HOUR + 21, 4 * HOUR + 27, 5 * HOUR + 28];
        assert_eq!(at(&times, 5 * HOUR + 15), Ok(1));
        assert_eq!(at(&times, 5 * HOUR + 30), Ok(5));
        assert_eq!(at(&times, 4 * HOUR + 25), Ok(3));
        // No moment has this label, and nothing shows which clock was right.
        assert_eq!(at(&times, 5 * HOUR + 24), Err(vec![2, 4]));
        assert_eq!(at(&times, 4 * HOUR + 1800), Err(vec![4]));
    }

    #[test]
    fn a_clock_that_was_ahead_spoils_no_later_time() {
        for times in
            [&[3 * HOUR, 3 * HOUR + 5, HOUR + 10, HOUR + 20][..], &[HOUR, 3 * HOUR, HOUR + 10, HOUR + 20]]
        {
            assert_eq!([at(times, HOUR + 15), at(times, HOUR + 25)], [Ok(2), Ok(3)]);
        }
        assert_eq!(at(&[HOUR, 3 * HOUR, HOUR + 10], 2 * HOUR), Err(vec![0, 2]));
    }

    #[test]
    fn a_time_that_has_passed_twice_is_refused() {
        assert_eq!(at(&[100, 110, 120, 105, 115, 125], 112), Err(vec![1, 3]));
    }

    #[test]
    fn with_a_true_clock_only_the_ends_are_refused() {
        let times = [HOUR, 9 * HOUR];
        let found =
            [HOUR - 1, HOUR, 5 * HOUR, 9 * HOUR + 90, 9 * HOUR + 91].map(|time| at(&times, time).ok());
        assert_eq!(found, [None, Some(0), Some(0), Some(1), None]);
    }
}
