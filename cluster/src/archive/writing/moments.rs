//! Makes moments from the reports of the nodes, and keeps them until a journal takes them. All is pure.
//!
//! Invariant: a mark is sure only if a majority still had its leader's vote after the moment began. That is
//! Raft's ReadIndex, for all logs with one message, and it wakes no parked log.

use std::collections::BTreeMap;

use super::messages::{Leading, Report, Reports};
use crate::archive::journal::{Mark, Marks, Moment, changes};
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// The reports of all nodes that have answered, by their raft ids.
#[derive(Debug, Default)]
pub(super) struct Survey(BTreeMap<u64, Reports>);

/// A leader whose majority has confirmed it.
pub(super) struct Leader<'a> {
    pub(super) raft: u64,
    pub(super) report: &'a Report,
    leading: &'a Leading,
}

impl Survey {
    pub(super) fn add(&mut self, raft: u64, reports: Reports) {
        self.0.insert(raft, reports);
    }

    pub(super) fn has_answer_of(&self, raft: u64) -> bool {
        self.0.contains_key(&raft)
    }

    pub(super) fn copies(&self, key: &str) -> impl Iterator<Item = (u64, &Report)> {
        self.0.iter().filter_map(move |(raft, reports)| Some((*raft, reports.get(key)?)))
    }

    pub(super) fn leader(&self, key: &str) -> Option<Leader<'_>> {
        for (raft, report) in self.copies(key) {
            let Some(leading) = &report.leading else { continue };
            if leading.voters.iter().all(|voters| self.has_majority(key, voters, report.vote)) {
                return Some(Leader { raft, report, leading });
            }
        }
        None
    }

    fn has_majority(&self, key: &str, voters: &[u64], vote: Option<(u64, u64)>) -> bool {
        let followers = self.copies(key).filter(|(raft, copy)| voters.contains(raft) && copy.vote == vote);
        followers.count() * 2 > voters.len()
    }

    /// `commits` is the registry's number after the poll. `before` is the log's mark in the last moment.
    pub(super) fn mark(&self, key: &str, commits: u64, before: Option<&Mark>) -> Mark {
        if let Some(end) = self.leader(key).and_then(|leader| leader.end_in_moment(commits)) {
            return Mark { end, is_sure: true };
        }
        let known_ends = self.copies(key).map(|(_, report)| report.end).chain(before.map(|mark| mark.end));
        Mark { end: known_ends.max().unwrap_or(0), is_sure: false }
    }
}

impl Leader<'_> {
    /// A log ends before the first commit that the moment's registry lacks. All records of the earlier commits
    /// precede that marker, and whatever follows it is later than the moment.
    fn end_in_moment(&self, registry_commits: u64) -> Option<u64> {
        if broken(Rule::MomentsEndBeforeLaterCommits) {
            return Some(self.report.end);
        }
        // Only a loss leaves a log with a higher number. No later registry would ever reach its commits.
        if self.leading.commits > registry_commits {
            return Some(self.report.end);
        }
        self.leading.end_before
    }
}

/// The moments that no journal has yet. While the bucket is down, they get fewer, so that memory is bounded.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// The marks before the first of `moments`.
    before: Marks,
    moments: Vec<Moment>,
    pub(super) newest: Marks,
}

impl Pending {
    pub(super) fn push(&mut self, begun_millis: u64, millis: u64, marks: Marks) {
        let moment = Moment { begun_millis, millis, changes: changes(&self.newest, &marks) };
        // Of several moments without a change, the last one says all.
        if moment.changes.is_empty() && self.moments.last().is_some_and(|last| last.changes.is_empty()) {
            self.moments.pop();
        }
        self.moments.push(moment);
        self.newest = marks;
        let size: usize = self.moments.iter().map(|moment| moment.changes.len() + 8).sum();
        if size > small_in_tests(400, 200_000) {
            self.drop_every_second();
        }
    }

    fn drop_every_second(&mut self) {
        let mut all = std::mem::take(&mut self.moments).into_iter();
        while let Some(mut moment) = all.next() {
            // The later one stays, with the changes of both.
            if let Some(later) = all.next() {
                moment.changes.extend(later.changes);
                moment.begun_millis = later.begun_millis;
                moment.millis = later.millis;
            }
            self.moments.push(moment);
        }
    }

    /// Whether the moments say only that the logs still end at `marks`.
    pub(super) fn is_idle(&self, marks: &Marks) -> bool {
        self.newest == *marks && self.moments.iter().all(|moment| moment.changes.is_empty())
    }

    /// The moments, for a journal that follows `marks`.
    pub(super) fn take(&mut self, marks: &Marks) -> Vec<Moment> {
        let mut before = std::mem::replace(&mut self.before, self.newest.clone());
        // The journal may end with other marks than `before`: those of another coordinator, or doubted ones.
        if let Some(first) = self.moments.first_mut() {
            first.apply_to(&mut before);
            first.changes = changes(marks, &before);
        }
        std::mem::take(&mut self.moments)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_each_set_of_voters_makes_a_mark_sure() {
        let mark = |voters: &[&[u64]], terms: [u64; 3], commits| {
            let voters = voters.iter().map(|set| set.to_vec()).collect();
            let mut leading = Some(Leading { voters, commits: 6, end_before: Some(8) });
            let report = |term| Report { first: 0, end: 9, vote: Some((term, 1)), leading: leading.take() };
            let all =
                (1..).zip(terms.map(report)).map(|(raft, report)| (raft, [("a".into(), report)].into()));
            let Mark { end, is_sure } = Survey(all.collect()).mark("a", commits, None);
            (end, is_sure)
        };
        assert_eq!(mark(&[&[1, 2, 3]], [4, 4, 5], 6), (8, true));
        assert_eq!(mark(&[&[1, 2, 3]], [4, 4, 5], 5), (9, true));
        assert_eq!(mark(&[&[1, 2, 3]], [4, 5, 5], 6), (9, false));
        assert_eq!(mark(&[&[1, 2, 3], &[1, 3, 4]], [4, 4, 5], 6), (9, false));
    }

    #[test]
    fn a_long_outage_keeps_few_moments_and_each_is_true() {
        let at = |time: u64| {
            Marks::from([1, 7].map(|pace| (pace.to_string(), Mark { end: time / pace, is_sure: true })))
        };
        let (mut pending, mut marks) =
            (Pending::default(), Marks::from([("deleted".into(), Mark::default())]));
        (0..5000).for_each(|time| pending.push(time, time, at(time)));
        let moments = pending.take(&marks);
        assert!((20..50).contains(&moments.len()));
        for moment in moments {
            moment.apply_to(&mut marks);
            assert_eq!(marks, at(moment.millis));
        }
        assert_eq!(marks, at(4999));
    }
}
