//! Chooses the transactional ids that make room for new ones. All is pure.
//!
//! Invariant: while some programs take much of the room, only they lose ids. A quiet producer would fail for good.

use std::collections::{BTreeMap, BinaryHeap};

use crate::budgets::prefixes::{Tally, prefix_of};
use crate::support::system::{Rule, broken};

/// A prefix is large if it has more than this fraction of the limit.
const LARGE: usize = 16;

/// An id that its producer may not need any more.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Candidate {
    pub used_millis: i64,
    pub id: String,
}

/// What the registry counts for an id.
pub fn cost(id: &str) -> usize {
    id.len() + 110
}

/// `sizes` has the cost of all ids, by their prefixes. The result frees `excess` bytes, if it can.
pub fn choose(mut candidates: Vec<Candidate>, sizes: &Tally, most: usize, excess: usize) -> Vec<Candidate> {
    candidates.sort_unstable();
    let large_bytes: usize = sizes.amounts().filter(|bytes| *bytes > most / LARGE).sum();
    let mut has_culprit = large_bytes > most / 2;
    has_culprit &= !broken(Rule::QuietIdsStay);
    let order = if has_culprit { of_large_prefixes(candidates, sizes, most / LARGE) } else { candidates };
    let mut freed = 0;
    let needed = order.into_iter().take_while(|candidate| {
        let is_needed = freed < excess;
        freed += cost(&candidate.id);
        is_needed
    });
    needed.collect()
}

/// Each step takes the oldest id of the largest prefix, until none has more than `floor` bytes.
fn of_large_prefixes(oldest_first: Vec<Candidate>, sizes: &Tally, floor: usize) -> Vec<Candidate> {
    let mut stacks = BTreeMap::<String, Vec<Candidate>>::new();
    for candidate in oldest_first.into_iter().rev() {
        stacks.entry(prefix_of(&candidate.id).to_string()).or_default().push(candidate);
    }
    let mut prefixes =
        BinaryHeap::from_iter(stacks.into_iter().map(|(name, ids)| (sizes.of(&name), name, ids)));
    let mut order = Vec::new();
    while let Some((bytes, name, mut ids)) = prefixes.pop().filter(|(bytes, ..)| *bytes > floor) {
        let Some(oldest) = ids.pop() else { continue };
        prefixes.push((bytes.saturating_sub(cost(&oldest.id)), name, ids));
        order.push(oldest);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ids are in the order of their last use. The last `recent` ones must stay.
    fn evicted(ids: &[String], recent: usize, count: usize) -> Vec<String> {
        let mut sizes = Tally::default();
        ids.iter().for_each(|id| sizes.add(prefix_of(id), cost(id)));
        let old = (0..).zip(&ids[..ids.len() - recent]);
        let candidates = old.map(|(used_millis, id)| Candidate { used_millis, id: id.clone() }).collect();
        let chosen = choose(candidates, &sizes, sizes.amounts().sum(), count * 110);
        chosen.into_iter().map(|candidate| candidate.id).collect()
    }

    fn named(prefix: &str, count: usize) -> Vec<String> {
        (0..count).map(|number| format!("{prefix}{number}")).collect()
    }

    #[test]
    fn a_quiet_producer_outlasts_the_ids_of_busy_programs() {
        let ids = [named("quiet-", 1), named("small-", 30), named("large-", 60)].concat();
        assert_eq!(evicted(&ids, 0, 3), named("large-", 3));
        assert_eq!(evicted(&ids, 60, 3), named("small-", 3));
        assert_eq!(evicted(&ids, 90, 3), named("", 0));
    }

    #[test]
    fn without_a_large_prefix_the_oldest_ids_go() {
        let ids = Vec::from_iter(('a'..='z').rev().map(String::from));
        assert_eq!(evicted(&ids, 0, 2), ["z", "y"]);
    }
}
