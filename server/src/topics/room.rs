//! How many more partitions the cluster and each node can take. All is pure.
//!
//! The cluster has the last word. This check refuses a request before any of its logs exists.
//! Invariant: a refusal takes no room, and its cost does not grow with the number of partitions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use super::layout::Layout;
use crate::protocol::codes::{Answer, INVALID_PARTITIONS, Refusal};
use crate::support::limits::{NODE_PARTITIONS, PARTITIONS};

pub struct Room {
    /// The number of further copies, for each node.
    free: BTreeMap<i32, u32>,
    /// The lowest limit of a node.
    lowest: u32,
    partitions: u32,
}

impl Room {
    /// `limits` has the number of partitions that each node can hold.
    pub fn new(limits: BTreeMap<i32, u32>) -> Room {
        Room { lowest: limits.values().copied().min().unwrap_or(0), free: limits, partitions: 0 }
    }

    /// Counts a partition that has a copy on each of these nodes.
    pub fn occupy(&mut self, nodes: &[i32]) {
        self.partitions = self.partitions.saturating_add(1);
        for id in nodes {
            self.free.entry(*id).and_modify(|free| *free = free.saturating_sub(1));
        }
    }

    /// Counts a partition where its layout would put it.
    pub fn expect(&mut self, layout: &Layout, partition: u32) {
        if let Some(list) = layout.lists.get(&partition) {
            return self.occupy(list);
        }
        let mut emptiest: Vec<i32> = self.free.keys().copied().collect();
        emptiest.sort_by_key(|id| Reverse(self.free.get(id).copied()));
        emptiest.truncate(layout.count(partition, self.free.len()));
        self.occupy(&emptiest);
    }

    /// Takes the room for new partitions. Either all of them have a list, or none.
    pub fn reserve(&mut self, layout: &Layout, new: Range<u32>) -> Answer<()> {
        let (count, others) = (new.end.saturating_sub(new.start), self.partitions);
        if count.saturating_add(others) > PARTITIONS {
            let why = format!("a cluster can have {PARTITIONS} partitions, and this one has {others}");
            return Err(Refusal::new(INVALID_PARTITIONS, why));
        }
        if !self.fits(layout, new.start, count) {
            return Err(self.full(count));
        }
        new.for_each(|partition| self.expect(layout, partition));
        Ok(())
    }

    fn fits(&self, layout: &Layout, first: u32, count: u32) -> bool {
        if layout.lists.contains_key(&first) {
            let needed = |id| layout.lists.range(first..).filter(|(_, list)| list.contains(id)).count();
            return self.free.iter().all(|(id, free)| needed(id) <= *free as usize);
        }
        // A node takes at most one copy of each partition.
        let usable: usize = self.free.values().map(|free| count.min(*free) as usize).sum();
        usable >= layout.count(first, self.free.len()) * count as usize
    }

    fn full(&self, count: u32) -> Refusal {
        let (most, left) = (self.lowest, self.free.values().min().unwrap_or(&0));
        let advice = match most < NODE_PARTITIONS {
            true => "Raise `ulimit -n` on every node, and upgrade them all",
            false => "Add nodes, and give topics a replication factor below their number",
        };
        let why = format!(
            "the nodes have no room for {count} more partitions. A node can hold {most}, and the fullest \
             has room for {left}. {advice}"
        );
        Refusal::new(INVALID_PARTITIONS, why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(nodes: i32) -> Room {
        Room::new((1..=nodes).map(|id| (id, 1023)).collect())
    }

    #[test]
    fn the_limit_holds_for_each_node() {
        let (all, three) = (Layout::default(), Layout::of_factor(Some(3)));
        let fits = |nodes, layout, count| room(nodes).reserve(layout, 0..count).is_ok();
        assert_eq!([fits(9, &all, 1023), fits(9, &all, 1024)], [true, false]);
        assert_eq!([fits(9, &three, 3069), fits(9, &three, 3070)], [true, false]);
        assert_eq!([fits(99, &three, PARTITIONS), fits(99, &three, PARTITIONS + 1)], [true, false]);
    }

    #[test]
    fn a_full_node_stops_only_the_partitions_that_need_it() {
        let on = |id, count| Layout { factor: None, lists: (0..count).map(|it| (it, vec![id])).collect() };
        let mut room = room(4);
        let mut takes = |layout, count| room.reserve(&layout, 0..count).is_ok();
        assert_eq!([takes(on(1, 1024), 1024), takes(on(1, 1023), 1023)], [false, true]);
        assert_eq!([takes(on(1, 1), 1), takes(Layout::default(), 1)], [false, false]);
        assert_eq!([4, 3].map(|factor| takes(Layout::of_factor(Some(factor)), 1023)), [false, true]);
    }
}
