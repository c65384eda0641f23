//! Snapshots: a program's state at an offset, saved beside the records.
//!
//! Invariant: a snapshot and the records after it belong to the same history. If the log cannot give
//! such a pair, it returns an error.

use std::io::{self, BufRead, Read, Write};

use crate::engine::Replaces;
use crate::error::{Damage, Error, Result};
use crate::log::{Log, Records};
use crate::manifest::snapshot_file::{self, File, Writer};
use crate::manifest::snapshots::{self, Entry};
use crate::support::sync::lock;

/// How often a load starts again because the log has changed.
const MOST_ATTEMPTS: u32 = 16;

impl Log {
    /// Starts a snapshot of your program's state after the records below `offset`. Write the state,
    /// and then commit it. Appends go on meanwhile.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use std::io::Write;
    ///
    /// let log = stonelog::Log::open(directory.path())?;
    /// log.append_batch(["add 2", "add 3", "add 4"])?;
    /// let mut snapshot = log.save_snapshot(2)?;
    /// write!(snapshot, "sum 5")?;
    /// snapshot.commit_and_truncate()?;
    ///
    /// // After a restart:
    /// let (snapshot, records) = log.load_snapshot()?;
    /// assert_eq!(std::io::read_to_string(snapshot.unwrap())?, "sum 5");
    /// assert_eq!(records.count(), 1);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// The log keeps the last two snapshots. `truncate_back` withdraws those above the new end, and
    /// `reset_to` withdraws all. The newest one holds the records after it against
    /// [retention](crate::Retention), but not against `truncate_front`.
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] unless `offset` lies in the log or at its end. Also returns the
    /// errors of [`Log::sync`], and [`Error::NoSpace`].
    pub fn save_snapshot(&self, offset: u64) -> Result<SnapshotWriter> {
        let core = self.core()?;
        core.await_earlier_calls();
        core.check_writable()?;
        let epoch = self.position(offset).epoch;
        // After a failed write, other records can get the offsets of those that were not durable.
        if offset > self.durable_end() {
            self.sync()?;
        }
        if !(self.offsets().start..=self.durable_end()).contains(&offset) {
            return Err(Error::out_of_range(offset, self.offsets()));
        }
        let writer = Writer::create(&core.shared.place.disk, &core.shared.place.directory, epoch, offset)?;
        Ok(SnapshotWriter { writer: Ok(writer), log: self.clone(), installs: false })
    }

    /// Starts a snapshot that replaces the whole log, as a Raft follower gets one from its leader.
    /// `offset` lies at or beyond the end of the log.
    ///
    /// The [commit](SnapshotWriter::commit) removes all records and earlier snapshots, and the next
    /// record gets `offset`. Named values stay. A crash leaves the old log or the new one.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use std::io::Write;
    /// use stonelog::Log;
    ///
    /// let log = Log::open(directory.path())?;
    /// log.append_batch(["+5", "+7", "-2"])?;
    /// let mut snapshot = log.install_snapshot(100)?;
    /// write!(snapshot, "480")?;
    /// snapshot.commit()?;
    /// assert_eq!(log.append("+1")?, 100);
    /// # Ok(log.close()?)
    /// # }
    /// ```
    ///
    /// # Errors
    /// This call and the commit return [`Error::InvalidOption`] if the log ends after `offset`. The
    /// commit returns [`Error::HeldBack`] if a consumer holds a record. For other errors, see
    /// [`Log::put_meta`].
    pub fn install_snapshot(&self, offset: u64) -> Result<SnapshotWriter> {
        let core = self.core()?;
        core.await_earlier_calls();
        core.check_writable()?;
        core.check_install(offset)?;
        // The file names the epoch that the commit will begin. So if a crash leaves only the file, no
        // repair takes it for a snapshot of the old records.
        let place = &core.shared.place;
        let writer = Writer::create(&place.disk, &place.directory, place.disk.random(), offset)?;
        Ok(SnapshotWriter { writer: Ok(writer), log: self.clone(), installs: true })
    }

    /// Returns the newest intact snapshot, and the records after it. Without a snapshot, returns all
    /// records. See [`Log::save_snapshot`].
    ///
    /// This call checks the whole snapshot first. If it is damaged, the log warns, and falls back on
    /// the previous snapshot, or on the records alone.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use std::io::Write;
    /// use stonelog::Log;
    ///
    /// let log = Log::open(directory.path())?;
    /// log.append_batch(["+5", "+7", "-2"])?;
    /// let mut snapshot = log.save_snapshot(2)?;
    /// write!(snapshot, "12")?;
    /// snapshot.commit_and_truncate()?; // `commit` would keep the records 0 and 1
    /// assert_eq!(log.snapshots()?[0].offset, 2); // lists them, oldest first
    ///
    /// let (snapshot, records) = log.load_snapshot()?;
    /// // `Snapshot::offset` is the offset of the first record that the state does not include.
    /// assert_eq!(snapshot.as_ref().map(|snapshot| snapshot.offset()), Some(2));
    /// let mut balance: i64 = match snapshot {
    ///     Some(snapshot) => std::io::read_to_string(snapshot)?.parse()?,
    ///     None => 0,
    /// };
    /// for record in records {
    ///     balance += std::str::from_utf8(&record?)?.parse::<i64>()?;
    /// }
    /// assert_eq!(balance, 10);
    /// # Ok(log.close()?)
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the records that a fallback needs are gone, returns [`Error::Damaged`]. If the log lacks
    /// its first records, and no snapshot replaces them, returns [`Error::NoSnapshot`]. The first
    /// record has the [offset](crate::Options::first_offset) with which the log was created.
    pub fn load_snapshot(&self) -> Result<(Option<Snapshot>, Records)> {
        let core = self.core()?;
        let look = || {
            core.reads
                .refresh()
                .map(|()| (self.position(self.offsets().start), core.values.get(snapshots::KEY)))
        };
        core.await_earlier_calls();
        let mut before = look()?;
        for _ in 0..MOST_ATTEMPTS {
            let entries = snapshots::valid(before.1.as_deref(), &core.shared.view().history);
            let loaded = self.load_newest(&entries);
            if loaded.is_err() {
                // A commit on another thread shows its truncation before its snapshot.
                core.await_running_change();
            }
            let after = look()?;
            let is_whole = matches!(&loaded, Ok((snapshot, _)) if snapshot.as_ref().map(|it| &it.entry) == entries.last());
            // A file that a newer snapshot has replaced looks like damage.
            if after.0.epoch == before.0.epoch && (is_whole || after == before) {
                return loaded;
            }
            before = after;
        }
        Err(Error::Busy { path: core.shared.place.directory.clone() })
    }

    /// Lists the snapshots that [`Log::load_snapshot`] can choose from, oldest first. There are at
    /// most two. This call does not read their files, so it finds no damage.
    ///
    /// # Errors
    /// The errors of [`Log::meta`].
    pub fn snapshots(&self) -> Result<Vec<SnapshotInfo>> {
        let list = self.meta(snapshots::KEY)?;
        let view = self.core()?.shared.view();
        let entries = snapshots::valid(list.as_deref(), &view.history).into_iter();
        let info = |entry: Entry| SnapshotInfo { offset: entry.offset, bytes: entry.length };
        Ok(entries.filter(|entry| entry.offset >= view.front).map(info).collect())
    }

    /// Deletes all snapshots, so that none holds records against [retention](crate::Retention) any more.
    /// Call it if your program has stopped using snapshots. The change is durable when this call returns.
    ///
    /// # Errors
    /// [`Error::UnexpectedValue`] if another thread commits a snapshot at the same time, and the errors of
    /// [`Log::put_meta`].
    pub fn remove_snapshots(&self) -> Result<()> {
        let removed = self.core()?.remove_snapshots();
        self.core()?.run_background();
        removed
    }

    fn load_newest(&self, entries: &[Entry]) -> Result<(Option<Snapshot>, Records)> {
        let shared = &self.core()?.shared;
        let (place, offsets) = (&shared.place, self.offsets());
        let mut first_damage: Option<Damage> = None;
        for entry in entries.iter().rev().filter(|entry| entry.offset >= offsets.start) {
            let file = File::open(place.disk.as_ref(), &place.directory, entry.id)?;
            let Some(damage) = snapshot_file::damage_in(&file, &place.uuid, entry)? else {
                let snapshot = Snapshot { file, entry: *entry, block: Vec::new(), used: 0, next_block: 0 };
                return Ok((Some(snapshot), self.records(entry.offset..)));
            };
            tracing::warn!(%damage, "a snapshot cannot be used");
            lock(&self.handle.damaged_snapshots).push(entry.id);
            first_damage.get_or_insert(damage);
        }
        match first_damage {
            _ if offsets.start <= shared.view().history.first().start => {
                Ok((None, self.records(offsets.start..)))
            }
            Some(damage) => {
                let advice = "The records before it are gone. To take the file from a backup, run: log-repair \
                              repair DIR --search BACKUP";
                Err(damage.advise(advice).into())
            }
            None => Err(Error::NoSnapshot { offsets }),
        }
    }
}

/// Describes a saved snapshot. See [`Log::snapshots`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotInfo {
    /// The offset of the first record that the snapshot does not include.
    pub offset: u64,
    /// The number of bytes that the program wrote.
    pub bytes: u64,
}

/// A snapshot that is being written. See [`Log::save_snapshot`].
///
/// The writer has its own buffer. If you drop it without a commit, the log stays as it was.
#[derive(Debug)]
#[must_use = "a snapshot does not exist until it is committed"]
pub struct SnapshotWriter {
    /// After an error, the file is gone, so a full disk has its space back.
    writer: Result<Writer>,
    log: Log,
    /// Whether [`Log::install_snapshot`] has started it.
    installs: bool,
}

impl SnapshotWriter {
    /// Makes the snapshot durable, and publishes it. After a crash, the log has this snapshot or the
    /// previous one.
    ///
    /// # Errors
    /// Returns the error of an earlier write. Returns [`Error::PositionMismatch`] if `truncate_back`
    /// has removed records below the snapshot, and [`Error::OutOfRange`] if the log has moved past it
    /// or has a snapshot at a higher offset. For other errors, see [`Log::put_meta`].
    pub fn commit(self) -> Result<()> {
        self.publish(Replaces::Nothing)
    }

    /// Like [`commit`](Self::commit), and removes the records below the snapshot in the same durable
    /// step. Records that a consumer holds stay.
    ///
    /// Without those records, a load cannot fall back on the previous snapshot. To keep that
    /// fallback, use `commit`, and truncate to the previous snapshot yourself.
    ///
    /// # Errors
    /// See [`commit`](Self::commit).
    pub fn commit_and_truncate(self) -> Result<()> {
        self.publish(Replaces::EarlierRecords)
    }

    fn publish(self, replaces: Replaces) -> Result<()> {
        let replaces = if self.installs { Replaces::WholeLog } else { replaces };
        let (mut writer, core) = (self.writer?, self.log.core()?);
        let entry = writer.finish(&core.shared.place.uuid)?;
        let damaged = lock(&self.log.handle.damaged_snapshots).clone();
        let published = core.publish_snapshot(entry, replaces, &damaged);
        core.run_background();
        published
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.log.core()?;
        if let Err(error) = self.writer.as_mut().map_err(|error| error.clone())?.write(bytes) {
            self.writer = Err(error.clone());
            return Err(error.into());
        }
        Ok(bytes.len())
    }

    /// Does nothing: only a commit makes a snapshot durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The bytes of a saved snapshot. See [`Log::load_snapshot`].
///
/// Each read checks its bytes again, so damage is an error, never wrong bytes.
pub struct Snapshot {
    file: File,
    entry: Entry,
    block: Vec<u8>,
    /// The number of bytes in `block` that the caller has read.
    used: usize,
    next_block: u64,
}

impl Snapshot {
    /// The offset of the first record that the snapshot does not include.
    pub fn offset(&self) -> u64 {
        self.entry.offset
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Snapshot").field(&self.entry).finish()
    }
}

impl BufRead for Snapshot {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.used >= self.block.len() {
            // If the read fails, no byte of the buffer may reach the caller.
            self.used = usize::MAX;
            snapshot_file::read_block(&self.file, &self.entry, self.next_block, &mut self.block)?;
            (self.used, self.next_block) = (0, self.next_block.saturating_add(1));
        }
        Ok(self.block.get(self.used..).unwrap_or_default())
    }

    fn consume(&mut self, count: usize) {
        self.used = self.used.saturating_add(count);
    }
}

impl Read for Snapshot {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}
