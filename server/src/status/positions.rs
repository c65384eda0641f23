//! Where the groups are in their partitions, for a snapshot. Every node has the groups as the coordinator last
//! stored them, which it does after each rebalance.
//!
//! Invariant: a snapshot has a bounded number of offsets of groups without members. The program with the most
//! groups is left out first, so that it hides the lag of no other.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use stonelog_cluster::kafka::Values;
use tokio::time::Instant;

use crate::budgets::prefixes::{Tally, prefix_of};
use crate::groups::stored::{GROUP, group_key, load_group, offsets_prefix};
use crate::groups::{self, Committed, parse_offset_key, rebalances};
use crate::protocol::codes::Answer;
use crate::protocol::wire::Uuid;
use crate::registry::Registry;
use crate::topics::topic::Topic;

/// For the groups without members. Finding a group's offsets counts as [`SEARCH_COST`] more.
const MOST_OFFSETS: usize = 200_000;
const SEARCH_COST: usize = 20;

/// A partition that a group has committed, or has assigned to a member.
pub struct Position {
    pub partition: usize,
    pub committed: Option<u64>,
}

pub struct Group {
    pub members: usize,
    /// In Kafka's words.
    pub state: &'static str,
    /// By the index of their topic in the snapshot.
    pub positions: BTreeMap<usize, Vec<Position>>,
    /// Whether the positions are left out.
    pub is_unread: bool,
    /// Where room is short, the groups with the lowest ranks get it.
    pub rank: usize,
}

pub struct Locator<'a> {
    /// For each topic: its index in the snapshot, its id, and its number of partitions.
    by_name: HashMap<&'a str, (usize, i64, usize)>,
    names: HashMap<Uuid, &'a str>,
}

impl<'a> Locator<'a> {
    pub fn new(topics: impl Iterator<Item = (&'a str, i64, usize)>) -> Locator<'a> {
        let by_name: HashMap<_, _> =
            topics.enumerate().map(|(index, (name, id, count))| (name, (index, id, count))).collect();
        let names = by_name.iter().map(|(name, (_, id, _))| (Topic::uuid_of(*id), *name)).collect();
        Locator { by_name, names }
    }

    pub fn name_of(&self, topic: Uuid) -> Option<&'a str> {
        self.names.get(&topic).copied()
    }

    /// The indexes of the topic and of the partition, if that exists.
    fn locate(&self, topic: &str, partition: i32, id: Option<i64>) -> Option<(usize, usize)> {
        let (index, own_id, count) = *self.by_name.get(topic)?;
        let partition = usize::try_from(partition).ok().filter(|partition| *partition < count)?;
        id.is_none_or(|id| id == own_id).then_some((index, partition))
    }
}

/// The partitions that the members of a group have.
fn assigned(stored: &groups::group::Group, topics: &Locator<'_>) -> Vec<(usize, usize)> {
    let mut all = Vec::new();
    for (topic, partitions) in stored.members(|id| topics.name_of(id)).into_iter().flat_map(|it| it.assigned)
    {
        all.extend(partitions.into_iter().filter_map(|partition| topics.locate(&topic, partition, None)));
    }
    all
}

/// What is needed of a stored group.
struct Summary {
    name: String,
    members: usize,
    state: &'static str,
    used_millis: i64,
    assigned: Vec<(usize, usize)>,
}

impl Summary {
    fn of(values: &Values, name: &str, bytes: &[u8], topics: &Locator<'_>) -> Summary {
        // A group that cannot be read still has offsets.
        let stored = load_group(values, name, bytes, Instant::now()).unwrap_or_default();
        Summary {
            name: name.to_string(),
            members: stored.member_count(),
            state: stored.state_name(),
            used_millis: stored.used_millis,
            assigned: assigned(&stored, topics),
        }
    }

    /// Also returns the number of offsets that it has read.
    fn positions(&self, values: &Values, topics: &Locator<'_>) -> (BTreeMap<usize, Vec<Position>>, usize) {
        let mut offsets = BTreeMap::from_iter(self.assigned.iter().map(|place| (*place, None)));
        let mut count = 0;
        let offset = |key: &str, bytes: &[u8]| {
            let (_, topic, partition) = parse_offset_key(key)?;
            let committed = Committed::decode(bytes).ok()?;
            let place = topics.locate(topic, partition, Some(committed.topic))?;
            Some((place, Some(u64::try_from(committed.offset).ok()?)))
        };
        values.for_each(&offsets_prefix(&self.name), |key, bytes| {
            count += 1;
            offsets.extend(offset(key, bytes));
        });
        let mut positions = BTreeMap::<usize, Vec<Position>>::new();
        for ((topic, partition), committed) in offsets {
            positions.entry(topic).or_default().push(Position { partition, committed });
        }
        (positions, count)
    }
}

pub fn has_groups(registry: &Registry) -> bool {
    registry.log.with_values(|values| values.starting_with(GROUP).next().is_some()).unwrap_or(false)
}

pub fn of_all(registry: &Registry, topics: &Locator<'_>) -> Answer<BTreeMap<String, Group>> {
    let values = registry.log.all_values()?;
    let rebalancing = rebalances::current(registry);
    let mut summaries = Vec::new();
    let mut counts = Tally::default();
    values.for_each(GROUP, |key, bytes| {
        let name = key.strip_prefix(GROUP).unwrap_or(key);
        counts.add(prefix_of(name), 1);
        summaries.push(Summary::of(&values, name, bytes, topics));
    });
    summaries
        .sort_by_cached_key(|it| (it.members == 0, counts.of(prefix_of(&it.name)), Reverse(it.used_millis)));

    let mut groups = BTreeMap::new();
    let mut spent = 0;
    for (rank, summary) in summaries.into_iter().enumerate() {
        let is_unread = spent >= MOST_OFFSETS;
        let (positions, count) =
            if is_unread { Default::default() } else { summary.positions(&values, topics) };
        if summary.members == 0 {
            spent += SEARCH_COST + count;
        }
        let state = rebalancing.get(&summary.name).copied().unwrap_or(summary.state);
        groups.insert(summary.name, Group { members: summary.members, state, positions, is_unread, rank });
    }
    Ok(groups)
}

/// Reads a group that a snapshot has left out.
pub fn of_one(registry: &Registry, name: &str, topics: &Locator<'_>) -> Option<Group> {
    let values = registry.log.all_values().ok()?;
    let summary = Summary::of(&values, name, &values.get(&group_key(name))?, topics);
    let (positions, _) = summary.positions(&values, topics);
    Some(Group { members: summary.members, state: summary.state, positions, is_unread: false, rank: 0 })
}
