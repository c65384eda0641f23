//! Decides, from the reports of the voters, how a fenced node may rejoin a log. All is pure.
//!
//! Invariant: every voter has a say. A majority is not enough, because a candidate may already hold
//! the vote that the fenced node has forgotten, and one voter may have the only copy of an entry
//! that the fenced node acknowledged. The one exception is a voter that was removed from the
//! cluster: see [`decide`].

use std::collections::{BTreeMap, BTreeSet};

use crate::format::ids::{LogId, Vote, higher};
use crate::format::messages::health::Report;
use crate::support::rules::{Rule, broken};

/// The reports of one round, by raft id. They include the fenced node's own.
pub(crate) type Reports = BTreeMap<u64, Report>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The node saves this vote, and catches up to this floor.
    Rejoin { vote: Option<Vote>, floor: Option<LogId> },
    /// These voters have not answered.
    Wait(BTreeSet<u64>),
    /// Only these removed voters have not answered, and only they know what is missing.
    Stranded(BTreeSet<u64>),
    /// Acknowledged entries may be gone everywhere. The voters have the entries up to this one.
    Gone(Option<LogId>),
}

/// What the fenced node knows about itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Own {
    pub(crate) id: u64,
    /// Whether its files must be cut before it can rejoin.
    pub(crate) is_cut: bool,
    /// Whether its witness still names its last vote and all that it acknowledged.
    pub(crate) remembers: bool,
    /// The index after the last entry in its files, intact or not.
    pub(crate) end: u64,
}

/// The sets of voters that may be in force, according to the most advanced node. A node that lags
/// could name a member that was removed long ago. `fallback` applies if no node knows the voters.
pub(crate) fn voters(reports: &Reports, fallback: &BTreeSet<u64>) -> Vec<BTreeSet<u64>> {
    let informed = reports.values().filter(|report| !report.voters.is_empty());
    // A log that was cut can name older voters than its commit position suggests.
    let best =
        informed.max_by_key(|report| (report.held.max(report.committed), report.held, report.committed));
    best.map_or_else(|| vec![fallback.clone()], |report| report.voters.clone())
}

/// Decides for the node `own`.
///
/// A removed voter may never answer again, and the log may need this node to vote it out. This node
/// can do without that answer only if it has forgotten nothing: it remembers its vote, and the
/// floor covers all that it acknowledged. It then refuses every leader and candidate that it would
/// have refused before its loss. Otherwise, it may have committed entries together with the removed
/// voter, and no other node could tell.
pub(crate) fn decide(own: Own, reports: &Reports, sets: &[BTreeSet<u64>]) -> Verdict {
    let all: BTreeSet<u64> = sets.iter().flatten().copied().chain([own.id]).collect();
    let silent = all.iter().filter(|id| !reports.contains_key(id));
    let is_removed = |id: &&u64| reports.values().any(|report| report.removed.contains(id));
    let (removed, mut members): (BTreeSet<u64>, BTreeSet<u64>) = silent.partition(is_removed);
    if broken(Rule::AskAllVoters) && members.len() * 2 < all.len() {
        members.clear();
    }
    if !members.is_empty() {
        return Verdict::Wait(members);
    }

    let held = all.iter().filter_map(|id| reports.get(id)?.held);
    let floor = held.filter(is_replicated).max();
    if !removed.is_empty() && has_forgotten(own, reports, floor) {
        return Verdict::Stranded(removed);
    }
    if may_be_gone(own, reports, sets, floor) {
        return Verdict::Gone(floor);
    }
    if broken(Rule::VoteAdopted) {
        return Verdict::Rejoin { vote: None, floor };
    }
    let vote = reports.values().map(|report| report.vote).fold(None, higher);
    Verdict::Rejoin { vote, floor }
}

/// Each initial member writes entry 0 by itself, with an id of its own. It holds no records.
fn is_replicated(id: &LogId) -> bool {
    id.index() > 0
}

fn is_beyond(id: Option<LogId>, floor: Option<LogId>) -> bool {
    id.filter(is_replicated) > floor
}

/// Whether the node may have acknowledged an entry that no voter has now.
fn may_have_had_more(report: &Report, floor: Option<LogId>) -> bool {
    report.blind || is_beyond(report.claimed, floor)
}

fn has_forgotten(own: Own, reports: &Reports, floor: Option<LogId>) -> bool {
    if broken(Rule::AskRemovedVoters) {
        return false;
    }
    !own.remembers || reports.get(&own.id).is_none_or(|report| may_have_had_more(report, floor))
}

/// Whether an entry beyond the floor may have been committed.
fn may_be_gone(own: Own, reports: &Reports, sets: &[BTreeSet<u64>], floor: Option<LogId>) -> bool {
    if broken(Rule::MajorityLossStops) {
        return false;
    }
    let had_more = |id: &&u64| reports.get(id).is_some_and(|report| may_have_had_more(report, floor));
    let majority_had_more = sets.iter().any(|set| set.iter().filter(had_more).count() * 2 > set.len());
    let lacks_committed =
        |report: &Report| is_beyond(report.committed, floor) && report.held < report.committed;
    let is_sole_voter = sets.iter().flatten().all(|id| *id == own.id);
    majority_had_more || reports.values().any(lacks_committed) || (own.is_cut && is_sole_voter)
}

/// Finds a node outside the voters whose entries would let `own` rejoin. Returns it with its last
/// entry.
pub(crate) fn donor(own: Own, reports: &Reports, sets: &[BTreeSet<u64>]) -> Option<(u64, LogId)> {
    let is_voter = |id: &u64| *id == own.id || sets.iter().any(|set| set.contains(id));
    let (donor, report) = reports.iter().max_by_key(|(id, report)| (report.held, is_voter(id)))?;
    let last = report.held?;
    if is_voter(donor) || last.index().saturating_add(1) < own.end {
        return None;
    }
    let mut refilled = reports.clone();
    refilled.get_mut(&own.id)?.held = Some(last);
    let verdict = decide(Own { is_cut: false, ..own }, &refilled, sets);
    matches!(verdict, Verdict::Rejoin { .. }).then_some((*donor, last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::ids::LeaderId;

    const OWN: Own = Own { id: 1, is_cut: true, remembers: true, end: 6 };

    fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId { term, node_id: 1 }, index))
    }

    fn report(held: Option<LogId>, claimed: Option<LogId>) -> Report {
        Report { held, claimed, ..Report::default() }
    }

    /// The verdict for node 1 of three.
    fn verdict<const N: usize>(reports: [Report; N]) -> Verdict {
        decide(OWN, &(1..).zip(reports).collect(), &[BTreeSet::from([1, 2, 3])])
    }

    #[test]
    fn the_floor_is_the_highest_id_and_the_vote_is_the_highest_vote() {
        let vote = Some(Vote::new(7, 3));
        let long = Report { vote, ..report(id(1, 90), id(1, 90)) };
        let new = Report { vote: Some(Vote::new_committed(2, 1)), ..report(id(2, 50), id(2, 50)) };
        let lost = report(None, id(2, 51));
        assert_eq!(verdict([lost.clone(), new.clone(), long]), Verdict::Rejoin { vote, floor: id(2, 50) });
        assert_eq!(verdict([lost, new]), Verdict::Wait(BTreeSet::from([3])));
    }

    #[test]
    fn entries_that_may_be_committed_and_that_nobody_has_stop_the_log() {
        let (lost, behind) = (report(id(1, 5), id(1, 9)), report(id(1, 7), id(1, 7)));
        let blind = Report { blind: true, ..Report::default() };
        let knowing = Report { committed: id(1, 8), ..lost.clone() };
        let gone = Verdict::Gone(id(1, 7));
        assert_eq!(verdict([lost.clone(), lost.clone(), behind.clone()]), gone);
        assert_eq!(verdict([lost, blind, behind.clone()]), gone);
        assert_eq!(verdict([knowing, behind.clone(), behind.clone()]), gone);
        let alone = |is_cut| {
            decide(Own { is_cut, ..OWN }, &Reports::from([(1, behind.clone())]), &[BTreeSet::from([1])])
        };
        assert_eq!((alone(true), alone(false)), (gone, Verdict::Rejoin { vote: None, floor: id(1, 7) }));
    }

    #[test]
    fn only_a_node_that_forgot_nothing_does_without_a_removed_voter() {
        let other = Report { removed: BTreeSet::from([3]), ..report(id(1, 9), id(1, 9)) };
        let lost = |claimed| report(id(1, 5), id(1, claimed));
        let stranded = Verdict::Stranded(BTreeSet::from([3]));
        assert_eq!(verdict([lost(9), other.clone()]), Verdict::Rejoin { vote: None, floor: id(1, 9) });
        assert_eq!(verdict([lost(10), other.clone()]), stranded);
        assert_eq!(verdict([Report { blind: true, ..lost(9) }, other.clone()]), stranded);
        let (reports, sets) = (Reports::from([(1, lost(9)), (2, other)]), [BTreeSet::from([1, 2, 3])]);
        assert_eq!(decide(Own { remembers: false, ..OWN }, &reports, &sets), stranded);
    }

    #[test]
    fn a_learner_helps_only_if_it_has_all_that_was_lost() {
        let donor = |own, ours, theirs| {
            donor(own, &Reports::from([(1, ours), (2, report(theirs, theirs))]), &[BTreeSet::from([1])])
        };
        let lost = report(id(1, 5), id(1, 9));
        assert_eq!(donor(OWN, lost.clone(), id(1, 9)), id(1, 9).map(|last| (2, last)));
        assert_eq!(donor(OWN, lost.clone(), id(1, 8)), None);
        assert_eq!(donor(Own { end: 11, ..OWN }, lost.clone(), id(1, 9)), None);
        assert_eq!(donor(OWN, Report { blind: true, ..lost }, id(1, 9)), None);
    }

    #[test]
    fn a_lagging_node_does_not_bring_a_removed_voter_back() {
        let naming = |held, last| Report { voters: vec![BTreeSet::from([1, 2, last])], ..report(held, held) };
        let reports = Reports::from([(1, naming(id(1, 5), 3)), (2, naming(id(1, 9), 4))]);
        assert_eq!(voters(&reports, &BTreeSet::new()), [BTreeSet::from([1, 2, 4])]);
        let cut = Report { committed: id(1, 9), ..naming(id(1, 5), 3) };
        let reports = Reports::from([(1, naming(id(1, 9), 4)), (2, cut)]);
        assert_eq!(voters(&reports, &BTreeSet::new()), [BTreeSet::from([1, 2, 4])]);
    }
}
