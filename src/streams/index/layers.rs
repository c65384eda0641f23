//! Answers questions from all layers together.
//!
//! Invariant: the layers are adjacent, in the order runs, frozen tables, active table.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use super::layer::{Attempt, Entry, Layer, below};
use super::run::Run;
use super::table::Table;
use crate::format::fields::stable_hash;

pub(in crate::streams) struct Layers {
    pub(super) runs: Vec<Arc<Run>>,
    /// Full tables that wait to become a run.
    pub(super) frozen: Vec<Arc<Table>>,
    pub(super) active: Table,
}

impl Layers {
    fn newest_first(&self) -> impl Iterator<Item = &dyn Layer> {
        let runs = self.runs.iter().map(|run| &**run as &dyn Layer);
        let tables = self.frozen.iter().map(Arc::as_ref).chain([&self.active]);
        runs.chain(tables.map(|table| table as &dyn Layer)).rev()
    }

    fn that_may_have(&self, name: &[u8]) -> impl Iterator<Item = &dyn Layer> {
        let hash = stable_hash(name);
        self.newest_first().filter(move |layer| layer.may_have(hash))
    }

    /// The last record that could not be indexed. It may belong to any stream.
    pub(in crate::streams) fn unreadable(&self) -> Option<u64> {
        self.newest_first().find_map(|layer| layer.span().unreadable)
    }

    /// The newest event of a stream.
    pub(in crate::streams) fn last(&self, name: &[u8]) -> Attempt<Option<Entry>> {
        for layer in self.that_may_have(name) {
            if let Some(last) = layer.seek(name, u64::MAX)?.entries_of(name).last() {
                return Ok(Some(*last));
            }
        }
        Ok(None)
    }

    /// The events of a stream that have these versions, in their order.
    pub(in crate::streams) fn entries(&self, name: &[u8], mut versions: Range<u64>) -> Attempt<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut layers = self.that_may_have(name);
        while !versions.is_empty()
            && let Some(layer) = layers.next()
        {
            let (lowest_version, found) = entries_in(layer, name, &versions)?;
            entries.splice(..0, found);
            versions.end = versions.end.min(lowest_version);
        }
        Ok(entries)
    }

    /// The first names from `start` on that begin with `prefix`.
    pub(in crate::streams) fn names(
        &self,
        prefix: &[u8],
        start: &[u8],
        most: usize,
    ) -> Attempt<Vec<Vec<u8>>> {
        let mut names = BTreeSet::new();
        for layer in self.newest_first() {
            let mut cursor = layer.seek(start.max(prefix), u64::MAX)?;
            for _ in 0..most {
                let Some(name) = cursor.name().filter(|name| name.starts_with(prefix)) else { break };
                let name = name.to_vec();
                cursor.advance()?;
                // A long stream has many groups.
                if cursor.name() == Some(&name) {
                    cursor = layer.seek(&name, u64::MAX)?;
                    cursor.advance()?;
                }
                names.insert(name);
            }
        }
        Ok(names.into_iter().take(most).collect())
    }
}

/// Also returns the lowest version that the layer has of this stream.
fn entries_in(layer: &dyn Layer, name: &[u8], versions: &Range<u64>) -> Attempt<(u64, Vec<Entry>)> {
    let mut cursor = layer.seek(name, 1)?;
    let [first, ..] = *cursor.entries_of(name) else { return Ok((u64::MAX, Vec::new())) };
    if cursor.entries().last().is_some_and(|last| last.version < versions.start) {
        cursor = layer.seek(name, versions.start)?;
    }
    let mut found = Vec::new();
    while let group @ [.., last] = cursor.entries_of(name) {
        let early = below(group, versions.end);
        found.extend_from_slice(early.split_at(below(early, versions.start).len()).1);
        if last.version.saturating_add(1) >= versions.end {
            break;
        }
        cursor.advance()?;
    }
    Ok((first.version, found))
}
