//! raft-engine 0.4.2 (16 April 2024), the log store of TiKV.
//!
//! A `LogBatch` holds entries with consecutive indexes for each Raft group. `Engine::write(batch,
//! sync)` lets concurrent writers share one `fdatasync`. Compression is off, because the records
//! are random. An engine that has run for a while overwrites old files, so its syncs write no
//! metadata. Durable appends begin in that state.
//!
//! Threads that share a Raft group would wait for each other. So each writing thread has its own
//! group, as in TiKV. The records are numbered group by group, beginning with the first group.
//!
//! Each thread caches the last block that it read. The cache does not know which engine a block
//! belongs to, so a thread must not read two logs.

use std::cell::RefCell;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use anyhow::{Context, Result};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};
use raft_proto::eraftpb::Entry;

use crate::level::{Level, Offer};
use crate::payload::Payloads;
use crate::subject::{Kind, Logs, Subject};

pub struct RaftEngine;

/// The group for all that is no record.
const SYNC_GROUP: u64 = u64::MAX;

/// The size of the values that fill the first file.
const FILLER_BYTES: usize = 64 << 10;

/// The number of entries that a scan fetches at once.
const ENTRIES_PER_FETCH: u64 = 1_000;

/// Tells raft-engine how to get the index of an entry.
struct Entries;

impl MessageExt for Entries {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

impl Kind for RaftEngine {
    fn name(&self) -> &'static str {
        "raft-engine"
    }

    fn offers(&self) -> &'static [Offer] {
        &[(Level::PowerCut, "write with sync"), (Level::Kill, "write without sync")]
    }

    fn verifies_reads(&self) -> bool {
        true
    }

    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>> {
        static OPENED: AtomicU64 = AtomicU64::new(0);

        let engine = open_engine(directory, level)?;
        let groups = engine.raft_groups().into_iter().filter(|group| *group != SYNC_GROUP).max().unwrap_or(0);
        let lasts = (1..=groups)
            .map(|group| Arc::new(AtomicU64::new(engine.last_index(group).unwrap_or(0))))
            .collect();
        Ok(Box::new(Open {
            engine,
            sync: level == Level::PowerCut,
            instance: OPENED.fetch_add(1, Ordering::Relaxed) + 1,
            lasts: RwLock::new(lasts),
            given_out: AtomicU64::new(0),
        }))
    }

    fn open_many(&self, directory: &Path, count: usize) -> Result<Box<dyn Logs>> {
        Ok(Box::new(Groups { engine: open_engine(directory, Level::PowerCut)?, count: count as u64 }))
    }
}

fn open_engine(directory: &Path, level: Level) -> Result<Engine> {
    // The engine does not create missing parent directories.
    std::fs::create_dir_all(directory)?;
    let dir = directory.to_str().context("a path of UTF-8")?.to_owned();
    let config = Config { dir, batch_compression_threshold: ReadableSize(0), ..Config::default() };
    let is_new = directory.read_dir()?.next().is_none();
    if is_new && level == Level::PowerCut { create_recycling(config) } else { Ok(Engine::open(config)?) }
}

/// Creates an engine whose next entries go into a recycled file. Its first file is never one.
fn create_recycling(config: Config) -> Result<Engine> {
    let file_size = config.target_file_size;
    let engine =
        Engine::open(Config { prefill_for_recycle: true, prefill_limit: Some(file_size), ..config })?;
    let mut filler = Payloads::new(FILLER_BYTES);
    let mut batch = LogBatch::default();
    for number in 0..=file_size.0 / FILLER_BYTES as u64 {
        batch.put(SYNC_GROUP, b"filler".to_vec(), filler.one(number).to_vec())?;
        engine.write(&mut batch, false)?;
    }
    // The engine does not sync the zeros with which it has filled that file.
    rustix::fs::syncfs(std::fs::File::open(engine.path())?)?;
    Ok(engine)
}

/// Each log is a Raft group. Groups and indexes begin with 1.
struct Groups {
    engine: Engine,
    count: u64,
}

impl Logs for Groups {
    fn append(&self, log: usize, nth: u64, payload: &[u8]) -> Result<()> {
        WRITER.with_borrow_mut(|writer| {
            let entry = Entry { index: nth + 1, data: payload.to_vec().into(), ..Entry::default() };
            writer.batch.add_entries::<Entries>(log as u64 + 1, &[entry])?;
            self.engine.write(&mut writer.batch, true)?;
            Ok(())
        })
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let mut entries = Vec::new();
        for group in 1..=self.count {
            let last = self.engine.last_index(group).unwrap_or(0);
            self.engine.fetch_entries_to::<Entries>(group, 1, last + 1, None, &mut entries)?;
        }
        entries.iter().for_each(|entry| visit(&entry.data));
        Ok(entries.len() as u64)
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(())
    }
}

struct Open {
    engine: Engine,
    sync: bool,
    /// Identifies this log in `WRITER`.
    instance: u64,
    /// The last index of each group, starting with group 1. Only the thread that owns a group
    /// changes its index.
    lasts: RwLock<Vec<Arc<AtomicU64>>>,
    /// How many Raft groups are assigned to threads.
    given_out: AtomicU64,
}

/// What a thread needs to append: its group, and reusable buffers.
struct Writer {
    instance: u64,
    group: u64,
    last: Arc<AtomicU64>,
    entries: Vec<Entry>,
    batch: LogBatch,
}

thread_local! {
    static WRITER: RefCell<Writer> = RefCell::new(Writer {
        instance: 0,
        group: 0,
        last: Arc::default(),
        entries: Vec::new(),
        batch: LogBatch::default(),
    });
}

impl Open {
    fn write<'a>(&self, payloads: impl Iterator<Item = &'a [u8]>) -> Result<()> {
        WRITER.with_borrow_mut(|writer| {
            if writer.instance != self.instance {
                (writer.group, writer.last) = self.own_a_group();
                writer.instance = self.instance;
            }
            let mut index = writer.last.load(Ordering::Relaxed);
            writer.entries.clear();
            writer.entries.extend(payloads.map(|payload| {
                index += 1;
                Entry { index, data: payload.to_vec().into(), ..Entry::default() }
            }));
            writer.batch.add_entries::<Entries>(writer.group, &writer.entries)?;
            self.engine.write(&mut writer.batch, self.sync)?;
            writer.last.store(index, Ordering::Release);
            Ok(())
        })
    }

    /// Assigns the next free Raft group to the calling thread. Returns the group and its last
    /// index.
    fn own_a_group(&self) -> (u64, Arc<AtomicU64>) {
        let mut lasts = self.lasts.write().unwrap_or_else(PoisonError::into_inner);
        let position = self.given_out.fetch_add(1, Ordering::Relaxed);
        let at = position as usize;
        if at == lasts.len() {
            lasts.push(Arc::default());
        }
        (position + 1, Arc::clone(&lasts[at]))
    }

    /// All groups. For each group, returns its id, the number of its first record, and its last
    /// index.
    fn groups(&self) -> Vec<(u64, u64, u64)> {
        let lasts = self.lasts.read().unwrap_or_else(PoisonError::into_inner);
        let mut base = 0;
        let mut groups = Vec::with_capacity(lasts.len());
        for (group, last) in (1..).zip(lasts.iter()) {
            let last = last.load(Ordering::Acquire);
            groups.push((group, base, last));
            base += last;
        }
        groups
    }

    /// The group and index of a record.
    fn place(&self, number: u64) -> Option<(u64, u64)> {
        let lasts = self.lasts.read().unwrap_or_else(PoisonError::into_inner);
        let mut index = number + 1;
        for (group, last) in (1..).zip(lasts.iter()) {
            let last = last.load(Ordering::Acquire);
            if index <= last {
                return Some((group, index));
            }
            index -= last;
        }
        None
    }
}

impl Subject for Open {
    fn append(&self, payload: &[u8]) -> Result<()> {
        self.write(std::iter::once(payload))
    }

    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()> {
        self.write(payloads.iter().copied())
    }

    fn sync(&self) -> Result<()> {
        // Do not call `Engine::sync`. It writes an empty batch, and for an empty batch the engine
        // skips the sync.
        let mut batch = LogBatch::default();
        batch.put(SYNC_GROUP, b"sync".to_vec(), Vec::new())?;
        self.engine.write(&mut batch, true)?;
        Ok(())
    }

    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64> {
        let mut count = 0;
        let mut entries = Vec::new();
        for (group, _, last) in self.groups() {
            let Some(mut next) = self.engine.first_index(group) else { continue };
            while next <= last {
                let end = (last + 1).min(next + ENTRIES_PER_FETCH);
                self.engine.fetch_entries_to::<Entries>(group, next, end, None, &mut entries)?;
                entries.iter().for_each(|entry| visit(&entry.data));
                count += entries.len() as u64;
                entries.clear();
                next = end;
            }
        }
        Ok(count)
    }

    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let (group, index) = self.place(number).context("no such record")?;
        let entry = self.engine.get_entry::<Entries>(group, index)?.context("no such record")?;
        visit(&entry.data);
        Ok(())
    }

    fn truncate_front(&self, number: u64) -> Result<()> {
        for (group, base, last) in self.groups() {
            if number > base {
                self.engine.compact_to(group, (number - base).min(last) + 1);
            }
        }
        self.engine.purge_expired_files()?;
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        // The engine has no function for closing. The page cache may still hold unsynced data.
        drop(self);
        Ok(())
    }
}
