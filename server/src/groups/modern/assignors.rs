//! The assignors `uniform` and `range`. Each gives every partition to one member that reads its topic.
//!
//! Invariant: an assignor leaves its own result as it is. So a new coordinator, which runs it again, moves
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::metadata::{Partition, Partitions, TopicMetadata};
use crate::protocol::wire::Uuid;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Assignor {
    /// Gives all members about as many partitions, and moves as few as it can.
    #[default]
    Uniform,
    /// Splits each topic alike. So a member gets the same indexes of topics with the same size.
    Range,
}

/// A member, as an assignor sees it.
pub trait Subscriber {
    fn reads(&self, topic: &str) -> bool;
    /// What the assignor gave it last.
    fn target(&self) -> &Partitions;
}

/// The topics that any member reads, by name.
pub type Topics<'a> = BTreeMap<&'a str, TopicMetadata>;

impl Assignor {
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    pub fn named(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Returns the partitions of each member, in the order of `members`.
    pub fn assign(self, members: &[&impl Subscriber], topics: &Topics<'_>) -> Vec<Partitions> {
        match self {
            Assignor::Uniform => uniform(members, topics),
            Assignor::Range => range(members, topics),
        }
    }
}

/// The places of the members that read a topic.
fn readers(members: &[&impl Subscriber], topic: &str) -> Vec<usize> {
    members.iter().enumerate().filter(|(_, member)| member.reads(topic)).map(|(place, _)| place).collect()
}

fn range(members: &[&impl Subscriber], topics: &Topics<'_>) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); members.len()];
    for (name, topic) in topics {
        let mut partitions = topic.all_partitions();
        let mut left = topic.partitions as usize;
        let mut sharers = readers(members, name).len();
        for (_, target) in members.iter().zip(&mut targets).filter(|(member, _)| member.reads(name)) {
            let count = left.div_ceil(sharers);
            target.extend(partitions.by_ref().take(count));
            left -= count;
            sharers -= 1;
        }
    }
    targets
}

fn uniform(members: &[&impl Subscriber], topics: &Topics<'_>) -> Vec<Partitions> {
    let names = topics.iter().map(|(name, topic)| (topic.id, *name)).collect();
    let shares = members.iter().map(|_| Share::default()).collect();
    let mut plan = Uniform { members, names, shares };
    let kept = plan.keep_targets(topics);
    plan.assign_the_rest(topics, &kept);
    // Each move makes the loads more even, so this ends.
    while plan.balance() {}
    plan.shares.into_iter().map(|share| share.partitions).collect()
}

#[derive(Default)]
struct Share {
    partitions: Partitions,
    /// The topic that it has last given a partition of. The topics take turns, so that each spreads out.
    last_given: Option<Uuid>,
}

impl Share {
    /// The last partition of the next topic that is wanted.
    fn next_to_give(&self, is_wanted: impl Fn(Uuid) -> bool) -> Option<Partition> {
        let end_of = |topic| Partition { topic, index: i32::MAX };
        let topic_after = |topic: Option<Uuid>| {
            let start = topic.map_or(Bound::Unbounded, |topic| Bound::Excluded(end_of(topic)));
            let next = self.partitions.range((start, Bound::Unbounded)).next();
            next.or(self.partitions.first()).map(|partition| partition.topic)
        };
        let first = topic_after(self.last_given)?;
        let mut topic = first;
        while !is_wanted(topic) {
            topic = topic_after(Some(topic)).filter(|next| *next != first)?;
        }
        self.partitions.range(..=end_of(topic)).next_back().copied()
    }
}

/// The number of a member's partitions, and its place. The member with the fewest sorts first.
type Loads = BTreeSet<(usize, usize)>;

struct Uniform<'a, S> {
    members: &'a [&'a S],
    names: BTreeMap<Uuid, &'a str>,
    shares: Vec<Share>,
}

impl<S: Subscriber> Uniform<'_, S> {
    fn reads(&self, place: usize, topic: Uuid) -> bool {
        self.members.get(place).zip(self.names.get(&topic)).is_some_and(|(member, name)| member.reads(name))
    }

    fn load(&self, place: usize) -> (usize, usize) {
        (self.shares.get(place).map_or(0, |share| share.partitions.len()), place)
    }

    fn give(&mut self, place: usize, partition: Partition) {
        if let Some(share) = self.shares.get_mut(place) {
            share.partitions.insert(partition);
        }
    }

    /// Lets each member keep what exists, and what it still reads. Returns those partitions.
    fn keep_targets(&mut self, topics: &Topics<'_>) -> Partitions {
        let mut kept = Partitions::new();
        for (place, member) in self.members.iter().enumerate() {
            for partition in member.target() {
                let topic = self.names.get(&partition.topic).and_then(|name| topics.get(name));
                let exists = topic.is_some_and(|topic| topic.has(partition.index));
                if exists && self.reads(place, partition.topic) && !kept.contains(partition) {
                    kept.insert(*partition);
                    self.give(place, *partition);
                }
            }
        }
        kept
    }

    fn assign_the_rest(&mut self, topics: &Topics<'_>, kept: &Partitions) {
        let mut open = Vec::new();
        for (name, topic) in topics {
            let free: Vec<Partition> = topic.all_partitions().filter(|it| !kept.contains(it)).collect();
            if !free.is_empty() {
                open.push((readers(self.members, name).len(), *name, free));
            }
        }
        // The topics with the least choice come first.
        open.sort();
        for (_, name, free) in open {
            let mut loads: Loads = readers(self.members, name).into_iter().map(|it| self.load(it)).collect();
            for partition in free {
                let Some((_, place)) = loads.pop_first() else { break };
                self.give(place, partition);
                loads.insert(self.load(place));
            }
        }
    }

    /// Moves partitions from the members with the most, while they can give any. Returns whether one has moved.
    fn balance(&mut self) -> bool {
        let mut loads: Loads = (0..self.members.len()).map(|place| self.load(place)).collect();
        let mut has_moved = false;
        // A member that can give nothing leaves this pass. It has the most, so it could take nothing either.
        while let Some((most, giver)) = loads.pop_last() {
            let takers = loads.iter().take_while(|(load, _)| load + 1 < most);
            let Some((taker, partition)) = self.first_move(giver, takers.map(|(_, place)| *place)) else {
                continue;
            };
            if let Some(share) = self.shares.get_mut(giver) {
                share.partitions.remove(&partition);
                share.last_given = Some(partition.topic);
            }
            loads.remove(&self.load(taker));
            self.give(taker, partition);
            loads.extend([self.load(giver), self.load(taker)]);
            has_moved = true;
        }
        has_moved
    }

    /// The first of the `takers` that reads a partition of the `giver`, and that partition.
    fn first_move(
        &self,
        giver: usize,
        mut takers: impl Iterator<Item = usize>,
    ) -> Option<(usize, Partition)> {
        let share = self.shares.get(giver)?;
        takers.find_map(|taker| Some((taker, share.next_to_give(|topic| self.reads(taker, topic))?)))
    }
}
