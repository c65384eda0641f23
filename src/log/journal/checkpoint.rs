//! Shortens a journal: syncs the stores of its members, and then removes the records that they no longer
//! need.
//!
//! Invariant: a write leaves the journal only after its store is synced, or after it was appended again.
//! The one exception is a log that has vanished. It counts as damaged if it ever comes back.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{self, Disk};
use crate::engine::Backlog;
use crate::error::Result;
use crate::format::redo::{Join, Link, Write};
use crate::log::Log;
use crate::manifest::link::{self, Linked};
use crate::recovery::redo::{Part, read_parts};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// Commits wait behind a batch, so it stays small.
const BATCH_BYTES: usize = 256 << 10;

/// One member of a journal.
#[derive(Clone)]
pub(super) struct Entry {
    /// Leads from the journal to the log.
    pub(super) link: Link,
    pub(super) status: Status,
}

#[derive(Clone)]
pub(super) enum Status {
    /// The log has joined since the journal was opened.
    Joined(Arc<Backlog>),
    /// The log was open in an earlier run. Its part no longer changes.
    Crashed(Arc<Part>),
}

/// Whether a log that is not open still needs its part.
enum Need {
    Yes,
    No,
    /// It was deleted, or moved away.
    Unknown,
}

/// What a checkpoint uses.
pub(super) struct Journal<'a> {
    pub(super) log: &'a Log,
    pub(super) disk: &'a dyn Disk,
    pub(super) directory: &'a Path,
    pub(super) members: &'a Mutex<BTreeMap<u64, Entry>>,
    pub(super) most_bytes: u64,
}

impl Journal<'_> {
    /// Returns the bytes that it has appended again.
    pub(super) fn checkpoint(&self) -> Result<u64> {
        // With the cut between two segments, the truncation has nothing to copy.
        self.log.seal()?;
        let sealed_end =
            self.log.segments().iter().rfind(|segment| segment.sealed).map(|segment| segment.end);
        let Some(cut) = sealed_end.filter(|end| *end > self.log.offsets().start) else { return Ok(0) };

        // The cut comes first. A store is in its backlog before the journal has its bytes, so these syncs
        // cover all writes below the cut. One at a time, they leave the disk to the commits.
        let members: Vec<Entry> = lock(self.members).values().cloned().collect();
        let mut joins = Vec::new();
        let mut unsynced = Vec::new();
        for entry in members {
            match &entry.status {
                Status::Joined(_) if mutant::on(Mutant::JournalCutUnsynced) => {}
                Status::Joined(backlog) if backlog.sync().is_ok() => {}
                _ => {
                    unsynced.push(entry);
                    continue;
                }
            }
            joins.push(Join { link: entry.link, since: cut, is_complete: true });
        }

        let mut carried_bytes = 0;
        for (link, part) in self.parts_to_carry(unsynced)? {
            if !mutant::on(Mutant::PartNotCarried) {
                carried_bytes += self.append_all(writes_of(link.member, &part))?;
            }
            joins.push(Join { link, since: cut, is_complete: part.is_complete });
        }
        // A Join says that the records below the cut are not needed. So it follows the carried ones.
        carried_bytes += self.append_all(joins.iter().map(Join::encode))?;
        self.log.truncate_front(cut)?;
        Ok(carried_bytes)
    }

    /// Finds the parts of the members whose stores the journal cannot sync. Forgets those that nobody needs.
    fn parts_to_carry(&self, unsynced: Vec<Entry>) -> Result<Vec<(Link, Arc<Part>)>> {
        // A failed log can still have a commit under way. So its part is read again each time.
        let failed = unsynced.iter().filter(|entry| matches!(entry.status, Status::Joined(_)));
        let failed: Vec<u64> = failed.map(|entry| entry.link.member).collect();
        let mut read = BTreeMap::new();
        if !failed.is_empty() {
            read = read_parts(self.disk, self.directory, &failed)?;
        }

        let mut carried = Vec::new();
        let mut room_for_vanished = self.most_bytes / 16;
        for Entry { link, status } in unsynced {
            let part = match status {
                Status::Crashed(part) => part,
                Status::Joined(_) => Arc::new(read.remove(&link.member).unwrap_or_default()),
            };
            let is_kept = match self.need_of(&link) {
                Need::Yes => true,
                Need::No => false,
                Need::Unknown => keeps_vanished(&link, &part, &mut room_for_vanished),
            };
            if is_kept {
                carried.push((link, part));
            } else {
                lock(self.members).remove(&link.member);
            }
        }
        Ok(carried)
    }

    fn need_of(&self, link: &Link) -> Need {
        let directory = link.target(self.directory);
        let is_recovered = match link::read(self.disk, &directory) {
            Ok(Linked::To(now)) if now.member == link.member => return Need::Yes,
            Ok(Linked::To(Link { uuid, .. }) | Linked::No(uuid)) => uuid == link.uuid,
            Ok(Linked::Unknown) => false,
            // The system refuses to read it now.
            Err(_) => return Need::Yes,
        };
        if !is_recovered {
            return Need::Unknown;
        }
        // Until its directory is synced, a power cut can bring back the MANIFEST with the link.
        if disk::sync_dir(self.disk, &directory).is_ok() { Need::No } else { Need::Yes }
    }

    /// Returns the bytes of the records.
    fn append_all(&self, records: impl Iterator<Item = Vec<u8>>) -> Result<u64> {
        let mut all_bytes = 0;
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        for record in records {
            all_bytes += record.len() as u64;
            batch_bytes += record.len();
            batch.push(record);
            if batch_bytes >= BATCH_BYTES {
                self.log.append_batch(std::mem::take(&mut batch))?;
                batch_bytes = 0;
            }
        }
        self.log.append_batch(batch)?;
        Ok(all_bytes)
    }
}

/// A log that was moved away may come back. But deleted logs must not fill the journal.
fn keeps_vanished(link: &Link, part: &Part, room: &mut u64) -> bool {
    let bytes = part.bytes() + link.encode().len() as u64;
    let Some(left) = room.checked_sub(bytes) else {
        tracing::warn!(
            log = link.path,
            bytes,
            "the journal forgets a log that is gone since a crash. If the log comes back, it needs a repair"
        );
        return false;
    };
    *room = left;
    true
}

fn writes_of(member: u64, part: &Part) -> impl Iterator<Item = Vec<u8>> {
    part.stores.iter().flat_map(move |(store, writes)| {
        let base = part.bases.get(store).copied();
        writes.iter().map(move |(position, bytes)| {
            Write { member, store: *store, base, position: *position, bytes }.encode()
        })
    })
}
