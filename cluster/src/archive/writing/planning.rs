//! Decides which node uploads which log. All is pure.
//!
//! Invariant: a log gets at most one order in a round, so replicas add nothing to the bucket.

use std::collections::{BTreeMap, BTreeSet};

use super::messages::{Order, Report};
use super::moments::Survey;
use crate::archive::journal::{Head, Journal, Mark, Tail};
use crate::support::seed::small_in_tests;

/// A new base lets a restore skip deleted entries, and a pruning remove them. It can be large, so it is rare.
fn wants_base(tail: &Tail, copy: &Report, journal: u64) -> bool {
    let is_due =
        tail.bytes >= 256 << 20 || journal.saturating_sub(tail.base_journal) >= small_in_tests(3, 360);
    is_due && copy.first > tail.base.0 && copy.end >= tail.base.1 && tail.needed == tail.base.0
}

/// The orders for each node. A node that has `failed` gets only what no other can do.
pub(super) fn orders(
    keys: &BTreeSet<String>,
    (journal, head): (u64, &Head),
    survey: &Survey,
    failed: &BTreeSet<u64>,
) -> BTreeMap<u64, Vec<Order>> {
    let mut orders = BTreeMap::<u64, Vec<Order>>::new();
    for key in keys {
        let (tail, leader) = (head.tails.get(key).copied(), survey.leader(key).map(|(raft, ..)| raft));
        let end = tail.map_or(0, |tail| tail.end);
        let wants_base = |copy: &Report| tail.is_some_and(|tail| wants_base(&tail, copy, journal));
        let has_news = |(raft, copy): &(u64, &Report)| {
            copy.end > end || Some(*raft) == leader && (copy.end < end || wants_base(copy))
        };
        let rank = |(raft, copy): &(u64, &Report)| {
            (!failed.contains(raft), copy.first <= end, Some(*raft) == leader, copy.end)
        };
        if let Some((raft, copy)) = survey.copies(key).filter(has_news).max_by_key(rank) {
            let order = Order {
                key: key.clone(),
                tail,
                wants_base: wants_base(copy),
                is_newest: Some(raft) == leader,
            };
            orders.entry(raft).or_default().push(order);
        }
    }
    orders
}

/// Where a log begins a new stream, nothing shows which of the two the journal's moments mean.
pub(super) fn doubt_restarts(journal: &mut Journal, head: &Head) {
    let pieces = journal.bundles.iter().flat_map(|bundle| &bundle.pieces);
    for piece in pieces.filter(|piece| piece.is_base && head.is_restart(piece)) {
        if let (Some(first), Some(mark)) = (journal.moments.first_mut(), head.marks.get(&piece.key)) {
            first.changes.entry(piece.key.clone()).or_insert(Some(*mark));
        }
        let marks =
            journal.moments.iter_mut().filter_map(|moment| moment.changes.get_mut(&piece.key)?.as_mut());
        marks.for_each(|Mark { is_sure, .. }| *is_sure = false);
    }
}
