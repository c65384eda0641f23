//! Reads committed entries from this node's disk, and packs them into bundles. All calls block.
//!
//! Invariant: a stream goes on only with the same history. After a purge that could not wait, a repair, or a
//! return to older files, the log begins a new stream.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use super::messages::Order;
use crate::archive::journal::{Piece, Tail, bundle_bytes};
use crate::format::codec::length;
use crate::format::entry::Entry;
use crate::format::operation::Operation;
use crate::heal::inspect::directory;
use crate::host::core::Host;
use crate::offline::share::open_entries;
use crate::replica::group::Group;
use crate::replica::storage::machine::{Files, load};
use crate::replica::storage::store::read;
use crate::support::io::is_damage;
use crate::support::rules::{Rule, broken};

/// One read takes about this much.
const READ_BYTES: usize = 256 << 10;

enum Source {
    Running(Arc<Group>),
    /// The files of a deleted log, and the index after its committed entries.
    Deleted(stonelog::Log, u64),
}

impl Source {
    fn open(host: &Host, key: &str) -> io::Result<Source> {
        let config = &host.shared.config;
        Ok(match host.shared.holds.deleted().get(key) {
            Some(kept) => Source::Deleted(open_entries(&config.disk, &directory(config, key))?, kept.end),
            None => Source::Running(host.logs.running(key).map_err(io::Error::other)?),
        })
    }

    fn indexes(&self) -> Range<u64> {
        match self {
            Source::Running(group) => group.store.indexes(),
            Source::Deleted(log, _) => log.offsets(),
        }
    }

    /// The index after the committed entries, and whether the copy still lacks compacted records.
    fn end(&self) -> (u64, bool) {
        match self {
            Source::Running(group) => {
                let progress = *group.applied.progress().borrow();
                (progress.end, progress.is_partial)
            }
            Source::Deleted(_, end) => (*end, false),
        }
    }

    /// The first entries of `indexes`.
    fn read(&self, indexes: Range<u64>) -> io::Result<Vec<Entry>> {
        let entries = match self {
            Source::Running(group) => group.store.entries(indexes.clone(), READ_BYTES)?,
            Source::Deleted(log, _) => vec![read(log, indexes.start)?],
        };
        let is_there = entries.first().is_some_and(|first| first.log_id.index() == indexes.start);
        is_there
            .then_some(entries)
            .ok_or_else(|| io::Error::other(format!("entry {} is gone", indexes.start)))
    }

    /// `None` if this copy is only behind.
    fn continues(&self, tail: &Tail, is_newest: bool) -> io::Result<Option<bool>> {
        let held = self.indexes();
        Ok(match tail.last_checksum {
            _ if held.start > tail.end || is_newest && held.end < tail.end => Some(false),
            _ if self.end().0 < tail.end => None,
            Some(checksum) if held.start < tail.end && !broken(Rule::StreamsKeepOneHistory) => {
                match self.read(tail.end - 1..tail.end) {
                    Err(error) if is_damage(&error) => Some(true),
                    last => Some(last?.iter().all(|entry| crc32fast::hash(&entry.encoded()) == checksum)),
                }
            }
            _ => Some(true),
        })
    }
}

/// The state after a repair fits only the repaired entries, and not the originals in the archive.
fn is_repair(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    let restates =
        |all: Vec<Operation>| all.iter().any(|operation| matches!(operation, Operation::Restate { .. }));
    payload.records == 0 && payload.operations().is_ok_and(restates)
}

/// A log that is being packed.
struct Job {
    key: String,
    source: Source,
    stream: u64,
    /// The stream knows each repair below this index.
    checked: u64,
    left: Range<u64>,
}

impl Job {
    /// Whether a repair has written this entry since the stream began. A placeholder comes before the entry
    /// that shows when that was.
    fn is_repaired_at(&mut self, entry: &Entry) -> io::Result<bool> {
        while entry.is_lost() && self.checked.max(self.left.start) < self.left.end {
            for later in self.source.read(self.checked.max(self.left.start)..self.left.end)? {
                if is_repair(&later) {
                    return Ok(true);
                }
                self.checked = later.log_id.index() + 1;
            }
        }
        Ok(self.left.start >= self.checked && is_repair(entry))
    }
}

pub(super) struct Packer {
    host: Arc<Host>,
    journal: u64,
    orders: Vec<Order>,
    job: Option<Job>,
    /// The last log of which entries were packed.
    packed: String,
    pieces: Vec<Piece>,
    content: Vec<u8>,
}

/// The pieces of a bundle, their bytes, and why a log was skipped.
pub(super) type Packed = (Vec<Piece>, Bytes, Option<String>);

impl Packer {
    pub(super) fn new(host: Arc<Host>, journal: u64, orders: Vec<Order>) -> Packer {
        Packer {
            host,
            journal,
            orders,
            job: None,
            packed: String::new(),
            pieces: Vec::new(),
            content: Vec::new(),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.job.is_none() && self.orders.is_empty()
    }

    pub(super) fn next_bundle(&mut self) -> Packed {
        let mut failure = None;
        while self.content.len() < bundle_bytes() {
            let (key, next) = match self.job.take() {
                Some(job) => (job.key.clone(), self.add_entries(job)),
                None => {
                    let Some(order) = self.orders.pop() else { break };
                    (order.key.clone(), self.begin(order))
                }
            };
            let is_stuck = next.as_ref().map_or_else(is_damage, Option::is_none);
            match next {
                // Nothing heals a deleted log. Another copy may have the rest.
                _ if is_stuck && self.packed != key && self.host.shared.holds.give_up(&key) => {}
                Ok(job) => self.job = job.filter(|job| !job.left.is_empty()),
                // A log can stop at any time. The next poll shows where it is then.
                Err(_) if self.host.logs.running(&key).is_err() => {}
                Err(error) => failure = Some(format!("log {key}: {error}")),
            }
        }
        (std::mem::take(&mut self.pieces), std::mem::take(&mut self.content).into(), failure)
    }

    fn begin(&mut self, Order { key, tail, wants_base, is_newest }: Order) -> io::Result<Option<Job>> {
        let source = Source::open(&self.host, &key)?;
        let Some(continues) = tail.map_or(Ok(Some(false)), |tail| source.continues(&tail, is_newest))? else {
            return Ok(None);
        };
        let Some(tail) = tail.filter(|_| continues) else { return self.begin_stream(key, source) };
        if wants_base {
            self.add_base(&key, &source, tail.stream, tail.base.0.saturating_add(1)..tail.end)?;
        }
        Ok(Some(Job {
            key,
            stream: tail.stream,
            checked: tail.begun,
            left: tail.end..source.end().0,
            source,
        }))
    }

    fn begin_stream(&mut self, key: String, source: Source) -> io::Result<Option<Job>> {
        let left = self.add_base(&key, &source, self.journal, source.indexes().start..u64::MAX)?;
        Ok(left.map(|left| Job { key, source, stream: self.journal, checked: left.end, left }))
    }

    /// Adds the snapshot if its index is `useful`. Returns the committed entries after it.
    fn add_base(
        &mut self,
        key: &str,
        source: &Source,
        stream: u64,
        useful: Range<u64>,
    ) -> io::Result<Option<Range<u64>>> {
        let config = &self.host.shared.config;
        let state = load(&Files::new(&config.disk, &config.directory.join("state"), key).snapshot)?;
        // The end comes second, so that it covers each truncation that the snapshot knows.
        let (first, (end, is_partial)) = (state.end(), source.end());
        if is_partial || first > end || !useful.contains(&first) {
            return Ok(None);
        }
        let encoded = state.encode();
        let (key, bytes, checksum) = (key.to_string(), length(encoded.len()), crc32fast::hash(&encoded));
        self.pieces.push(Piece { key, stream, is_base: true, first, end, bytes, checksum, last_checksum: 0 });
        self.content.extend(encoded);
        Ok(Some(first..end))
    }

    fn add_entries(&mut self, mut job: Job) -> io::Result<Option<Job>> {
        let (start, first, mut last) = (self.content.len(), job.left.start, None);
        let copied = self.copy(&mut job, &mut last);
        if let (Some(last), Some(added)) = (last, self.content.get(start..)) {
            self.packed.clone_from(&job.key);
            self.pieces.push(Piece {
                key: job.key.clone(),
                stream: job.stream,
                is_base: false,
                first,
                end: job.left.start,
                bytes: length(added.len()),
                checksum: crc32fast::hash(added),
                last_checksum: crc32fast::hash(&last.encoded()),
            });
        }
        if copied? { Ok(Some(job)) } else { self.begin_stream(job.key, job.source) }
    }

    /// Copies entries until the bundle is full. Returns `false` at a repair.
    fn copy(&mut self, job: &mut Job, last: &mut Option<Entry>) -> io::Result<bool> {
        while !job.left.is_empty() && self.content.len() < bundle_bytes() {
            if self.content.len() > READ_BYTES {
                self.content.reserve_exact(bundle_bytes() + bundle_bytes() / 4 - self.content.len());
            }
            for entry in job.source.read(job.left.clone())? {
                if job.is_repaired_at(&entry)? && !broken(Rule::StreamsKeepOneHistory) {
                    return Ok(false);
                }
                entry.put(&mut self.content);
                (job.left.start, *last) = (job.left.start + 1, Some(entry));
            }
        }
        Ok(true)
    }
}
