//! What the archive keeps in the registry, because it must not depend on the bucket.
//!
//! Invariant: a writer's id is in the registry before its first journal is in the bucket. Older releases never
//! read these values, so they need no format level.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;

use crate::api::log::ReplicatedLog;
use crate::api::values::Change;
use crate::archive::journal::encoded;
use crate::archive::reading::index::Damage;
use crate::archive::upkeep::losses::Handled;
use crate::format::codec::{Malformed, Reader};
use crate::format::messages::inquiry::Wire;
use crate::support::compaction::millis;
use crate::support::error::Error;
use crate::support::io::damaged;
use crate::support::runtime::random;

/// The name of the registry's value with the writers and the losses.
pub const STATE_VALUE: &str = "archive/state";
/// The id of a node follows this, in the name of the value with its settings.
pub const SETTINGS_VALUES: &str = "archive/settings/";
const VERSION: u8 = 1;
/// The id of a writer that the registry lists begins with these bits. Up to release 0.1.4, all bits were
/// random.
const LISTED: u64 = 0x5354_4c00_0000_0000;
const RANDOM_BITS: u64 = (1 << 40) - 1;
const MOST_WRITERS: usize = 256;

/// What one node was started with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeSettings {
    /// The time between two journals.
    pub interval: Duration,
    /// How long a moment stays restorable.
    pub keep: Duration,
}

/// The last loss that the cluster has found in its archive.
#[derive(Debug, Clone)]
pub struct Alarm {
    /// When it was found, in milliseconds since the Unix epoch.
    pub millis: u64,
    /// The first of the objects. Its logs are some of those that are uploaded again.
    pub damage: Damage,
    /// How many more objects it has found then.
    pub others: u64,
    /// Whether the loss is new, or no later moment is whole yet.
    pub is_open: bool,
}

encoded! {
    struct StoredAlarm {
        millis: u64,
        object: String,
        why: String,
        logs: Vec<String>,
        others: u64,
        is_open: bool,
    }

    #[derive(Default)]
    struct Notes {
        /// Its id. A restored cluster finds the value of another one.
        cluster: String,
        /// No writer has used this number of a journal, or a higher one.
        ceiling: u64,
        /// The newest comes last.
        writers: Vec<u64>,
        /// The checksum of the place that has the journals, once it has any.
        place: Option<u32>,
        handled: Handled,
        alarm: Option<StoredAlarm>,
    }
}

/// The id for a writer that the registry will list.
pub(super) fn listed_writer() -> u64 {
    LISTED | random() & RANDOM_BITS
}

/// The id for a writer that it cannot list, because it is full.
pub(super) fn unlisted_writer() -> u64 {
    random() & RANDOM_BITS
}

impl Notes {
    /// Whether another registry has listed this writer. Without any writers, this one knows nothing.
    pub(super) fn is_foreign(&self, writer: u64) -> bool {
        writer & !RANDOM_BITS == LISTED && !self.writers.is_empty() && !self.writers.contains(&writer)
    }

    /// `last` has written the newest journal. It stays, even if many later writers never write one.
    pub(super) fn add_writer(&mut self, writer: u64, last: Option<u64>) {
        self.writers.retain(|other| Some(*other) != last);
        self.writers.extend(last.into_iter().chain([writer]));
        self.writers.drain(..self.writers.len().saturating_sub(MOST_WRITERS));
    }
}

fn encode(value: &impl Wire) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    value.put(&mut bytes);
    bytes
}

fn decode<T: Wire>(name: &str, bytes: &[u8]) -> io::Result<T> {
    let unreadable = || damaged(format!("the registry's value {name} cannot be read. Upgrade this node"));
    let content = bytes.strip_prefix(&[VERSION]).ok_or_else(unreadable)?;
    T::decoded(Bytes::copy_from_slice(content)).map_err(|_| unreadable())
}

/// What has become of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Saved {
    Yes,
    /// A full registry must not stop the archive.
    NoRoom,
}

/// The registry, as the archive uses it.
pub(super) struct Notebook {
    pub(super) registry: ReplicatedLog,
    pub(super) cluster: u128,
}

impl Notebook {
    /// Returns the notes as this node has them, and their bytes.
    fn read(&self) -> io::Result<(Notes, Option<Vec<u8>>)> {
        let cluster = format!("{:032x}", self.cluster);
        let bytes = self.registry.value(STATE_VALUE).map_err(io::Error::other)?;
        let stored = bytes.as_ref().map(|bytes| decode::<Notes>(STATE_VALUE, bytes)).transpose()?;
        let own = stored.filter(|notes| notes.cluster == cluster);
        Ok((own.unwrap_or(Notes { cluster, ..Notes::default() }), bytes))
    }

    /// Returns the newest notes, and their bytes.
    pub(super) async fn load(&self) -> io::Result<(Notes, Option<Vec<u8>>)> {
        self.registry.latest().await.map_err(io::Error::other)?;
        self.read()
    }

    /// Fails unless this node leads the registry, and the value is still `stored`. Updates that.
    pub(super) async fn save(&self, stored: &mut Option<Vec<u8>>, notes: &Notes) -> io::Result<Saved> {
        let overtaken = || io::Error::other("another node has coordinated the archive meanwhile");
        let (_, term) = self.registry.leader().ok_or_else(overtaken)?;
        let bytes = Some(encode(notes));
        let change = Change::default().only_if(STATE_VALUE, stored.clone()).set(STATE_VALUE, bytes.clone());
        match self.registry.change(change.as_leader(term)).await {
            Ok(true) => *stored = bytes,
            Ok(false) => return Err(overtaken()),
            Err(Error::Refused(_)) => return Ok(Saved::NoRoom),
            Err(error) => return Err(io::Error::other(error)),
        }
        Ok(Saved::Yes)
    }

    pub(super) fn alarm(&self) -> Option<Alarm> {
        // A registry that does not run has its own failure in the status.
        let StoredAlarm { millis, object, why, logs, others, is_open } = self.read().ok()?.0.alarm?;
        let damage = Damage { object, why, logs: BTreeSet::from_iter(logs) };
        Some(Alarm { millis, damage, others, is_open })
    }

    pub(super) async fn announce(&self, node: u64, settings: NodeSettings) -> io::Result<()> {
        self.registry.latest().await.map_err(io::Error::other)?;
        let name = format!("{SETTINGS_VALUES}{node}");
        let old = self.registry.value(&name).map_err(io::Error::other)?;
        let new = Some(encode(&(millis(settings.interval), millis(settings.keep))));
        if old != new {
            let change = Change::default().only_if(&name, old).set(&name, new);
            self.registry.change(change).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// `None` for a node that has not announced any.
    pub(super) fn settings(&self, nodes: impl Iterator<Item = u64>) -> BTreeMap<u64, Option<NodeSettings>> {
        let of_node = |node: u64| {
            let name = format!("{SETTINGS_VALUES}{node}");
            let (interval, keep): (u64, u64) = decode(&name, &self.registry.value(&name).ok()??).ok()?;
            Some(NodeSettings {
                interval: Duration::from_millis(interval),
                keep: Duration::from_millis(keep),
            })
        };
        nodes.map(|node| (node, of_node(node))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writer_of_another_registry_is_foreign() {
        let [first, copy] = [listed_writer(), listed_writer()];
        let mut notes = Notes::default();
        assert!(!notes.is_foreign(copy));
        for _ in 0..2 * MOST_WRITERS {
            notes.add_writer(listed_writer(), Some(first));
        }
        assert_eq!(notes.writers.len(), MOST_WRITERS);
        let of_older_release = 0x1234_5678_9abc_def0;
        let foreign = [first, copy, unlisted_writer(), of_older_release].map(|it| notes.is_foreign(it));
        assert_eq!(foreign, [false, true, false, false]);
    }
}
