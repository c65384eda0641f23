//! Compares the acknowledged records with the records on the nodes.

use std::collections::{BTreeMap, HashSet};

use crate::Outcome;

/// Everything that the nodes reported.
#[derive(Default)]
pub(crate) struct Judge {
    /// Acknowledged records by offset.
    acknowledged: BTreeMap<u64, String>,
    /// The records of each node, in the order of the node's log.
    logs: BTreeMap<usize, Vec<(u64, String)>>,
}

impl Judge {
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub(crate) fn hear(&mut self, id: usize, line: &str) -> Outcome<()> {
        // If a node is killed, the last line of its output can be incomplete.
        let mut words = line.splitn(3, ' ');
        let (Some(kind), Some(offset), Some(record)) = (words.next(), words.next(), words.next()) else {
            return Ok(());
        };
        let (Ok(offset), record) = (offset.parse::<u64>(), record.to_string()) else { return Ok(()) };
        match kind {
            "ack" => {
                if let Some(other) = self.acknowledged.insert(offset, record.clone()) {
                    return Err(format!("offset {offset} was given to {other} and to {record}").into());
                }
            }
            "has" => self.logs.entry(id).or_default().push((offset, record)),
            _ => {}
        }
        Ok(())
    }

    /// Checks that each node has every acknowledged record exactly once. Also checks that the
    /// records have the same order on all nodes.
    pub(crate) fn verdict(&self) -> Outcome<String> {
        let Some(first) = self.logs.get(&1) else { return Err("node 1 showed no log".into()) };
        for id in 1..=3 {
            if self.logs.get(&id) != Some(first) {
                return Err(format!("node {id} and node 1 have different records").into());
            }
        }
        let mut seen = HashSet::new();
        for (place, (offset, record)) in first.iter().enumerate() {
            if *offset != u64::try_from(place)? {
                return Err(format!("record number {place} has offset {offset}").into());
            }
            if !seen.insert(record) {
                return Err(format!("{record} is in the log twice").into());
            }
        }
        for (offset, record) in &self.acknowledged {
            let found = first.get(usize::try_from(*offset)?);
            if found.is_none_or(|(_, found)| found != record) {
                return Err(format!("{record} was acknowledged at offset {offset}, but is missing").into());
            }
        }
        Ok(format!(
            "Checked: all {} acknowledged orders are on all three nodes, exactly once, at the same offsets.",
            self.acknowledged.len()
        ))
    }
}
