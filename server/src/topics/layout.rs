//! Where a client wants the copies of a topic's partitions. All is pure.
//!
//! Invariant: a layout only decides where a new log begins. Where a log is now, only the cluster knows.

use std::collections::{BTreeMap, BTreeSet};

use stonelog_cluster::Copies;

use crate::protocol::codes::{Answer, INVALID_REPLICA_ASSIGNMENT, Refusal};

/// A sole copy cannot heal, and two copies stop when one fails.
const FEWEST_COPIES: u32 = 3;

/// The default puts each partition on every node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The replication factor, as the client has named it.
    pub factor: Option<u32>,
    /// The replicas of partitions that are not ready yet.
    pub lists: BTreeMap<u32, Vec<i32>>,
}

impl Layout {
    pub fn of_factor(factor: Option<u32>) -> Layout {
        Layout { factor, lists: BTreeMap::new() }
    }

    pub fn is_everywhere(&self) -> bool {
        self.factor.is_none() && self.lists.is_empty()
    }

    fn raised(&self) -> Option<u32> {
        self.factor.map(|factor| factor.max(FEWEST_COPIES))
    }

    /// What to ask of the cluster for a partition. `None` means every node.
    pub fn copies(&self, partition: u32) -> Option<Copies> {
        self.lists.get(&partition).map(|list| on(list)).or(self.raised().map(Copies::Factor))
    }

    /// The number of copies that a partition gets in a cluster of this many nodes.
    pub fn count(&self, partition: u32, nodes: usize) -> usize {
        let by_factor = self.raised().map_or(nodes, |factor| nodes.min(factor as usize));
        self.lists.get(&partition).map_or(by_factor, Vec::len)
    }
}

/// The list must have passed [`check_lists`].
pub fn on(list: &[i32]) -> Copies {
    Copies::On(list.iter().map(|id| id.cast_unsigned().into()).collect())
}

pub fn misplaced(why: String) -> Refusal {
    Refusal::new(INVALID_REPLICA_ASSIGNMENT, why)
}

/// Checks explicit lists of replicas as Kafka does.
pub fn check_lists<'a>(lists: impl IntoIterator<Item = &'a Vec<i32>>, nodes: &[i32]) -> Answer<()> {
    let mut length = None;
    for list in lists {
        if let Some(id) = list.iter().find(|id| !nodes.contains(id)) {
            return Err(misplaced(format!("a list of replicas has node {id}, but the nodes are {nodes:?}")));
        }
        if list.is_empty() || list.iter().collect::<BTreeSet<_>>().len() < list.len() {
            return Err(misplaced("a list of replicas is empty, or has a node twice".to_string()));
        }
        if *length.get_or_insert(list.len()) != list.len() {
            return Err(misplaced("the lists of replicas differ in length".to_string()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_factor_is_raised_where_nodes_allow_but_a_list_is_not() {
        let counts = |factor| [1, 2, 3, 7].map(|nodes| Layout::of_factor(factor).count(0, nodes));
        assert_eq!([None, Some(1), Some(5)].map(counts), [[1, 2, 3, 7], [1, 2, 3, 3], [1, 2, 3, 5]]);
        let listed = Layout { factor: Some(1), lists: [(0, vec![4])].into() };
        assert_eq!([0, 1].map(|partition| listed.count(partition, 7)), [1, 3]);
    }
}
