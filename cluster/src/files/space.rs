//! Checks whether this node's disk has space for new records.
//!
//! Even a truncation needs disk space, because the node must write a new Raft entry. Each node
//! therefore keeps two reserves of equal size. One is space that stays free, and the other is a
//! file named `reserve`. After a "disk full" error, the node deletes that file and restarts the
//! failed log. Invariant: the node accepts records only while both reserves have their full size.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stonelog::Journal;
use stonelog::disk::{Disk, OpenMode, retry_interrupted, sync_dir, sync_file};
use stonelog::internals::JournalInternals;
use tokio::time::Instant;

use crate::support::io::Io;
use crate::support::rules::{Rule, broken};

/// The pause between two checks of the disk.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause while the disk is nearly full. Within the usual one, fast producers could fill the free reserve.
const SHORT_PAUSE: Duration = Duration::from_millis(20);
/// A disk is nearly full if it has less than this many reserves free.
const NEARLY_FULL: u64 = 4;
/// The journal gives up its space at most this often, because that costs each busy log a sync.
const SHRINK_PAUSE: Duration = Duration::from_secs(5);

/// The reserved space of one node.
#[derive(Debug)]
pub(crate) struct Space {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// The size of each reserve.
    bytes: u64,
    /// Whether the file `reserve` exists and has its full size.
    held: AtomicBool,
    full: AtomicBool,
    low: AtomicBool,
    nearly_full: AtomicBool,
    /// When the journal has last given up its space.
    shrunk: tokio::sync::Mutex<Option<Instant>>,
    /// One pass of compaction at a time may count on the free space, and use the memory for its keys.
    pub(crate) passes: tokio::sync::Mutex<()>,
}

impl Space {
    /// Creates the file `reserve` if there is enough space.
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: &Path, bytes: u64) -> Space {
        let held = AtomicBool::new(false);
        let space = Space {
            disk,
            directory: directory.to_path_buf(),
            bytes,
            held,
            full: AtomicBool::new(false),
            low: AtomicBool::new(false),
            nearly_full: AtomicBool::new(false),
            shrunk: tokio::sync::Mutex::default(),
            passes: tokio::sync::Mutex::default(),
        };
        let length =
            retry_interrupted(|| space.disk.open(&space.file(), OpenMode::Read)).and_then(|f| f.length());
        space.held.store(length.is_ok_and(|length| length >= bytes), Ordering::Relaxed);
        space.look();
        space
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    fn file(&self) -> PathBuf {
        self.directory.join("reserve")
    }

    /// Whether the node rejects records because the disk is full.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Whether only half of one reserve is left.
    pub(crate) fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// How much must be freed, so that the node still takes records after writing `bytes`. Blocks.
    pub(crate) fn missing_for(&self, bytes: u64) -> u64 {
        let free = retry_interrupted(|| self.disk.free_space(&self.directory)).ok().flatten();
        let reserves = self.bytes.saturating_mul(2 - u64::from(self.held.load(Ordering::Relaxed)));
        let wanted = bytes.saturating_add(bytes / 8).saturating_add(reserves).saturating_add(self.bytes / 4);
        wanted.saturating_sub(free.unwrap_or(u64::MAX))
    }

    /// Frees the space of the journal's records, which are only copies.
    pub(crate) async fn shrink(&self, journal: Journal) {
        let mut shrunk = self.shrunk.lock().await;
        if shrunk.is_some_and(|time| time.elapsed() < SHRINK_PAUSE) {
            return;
        }
        if let Err(error) = Io::of(self.disk()).run(move || journal.shrink().map_err(io::Error::from)).await {
            tracing::debug!(%error, "the journal could not give up its space");
        }
        *shrunk = Some(Instant::now());
    }

    /// About how much the node can write, and still take records. Blocks.
    pub(crate) fn room(&self) -> u64 {
        let free = retry_interrupted(|| self.disk.free_space(&self.directory)).ok().flatten();
        free.unwrap_or(u64::MAX).saturating_sub(self.bytes.saturating_mul(2))
    }

    /// Deletes the file `reserve` after a "disk full" error. This makes room for `TruncateFront`
    /// entries, which delete old records.
    pub(crate) fn release(&self) {
        self.held.store(false, Ordering::Relaxed);
        self.set_full(true);
        match retry_interrupted(|| self.disk.remove(&self.file())) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(%error, "the reserved space could not be freed");
            }
            _ => {}
        }
    }

    /// Runs `work`. If that meets a full disk, frees the reserve, and runs it once more.
    pub(crate) fn spend<T>(&self, work: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match work() {
            Err(error) if is_full_disk(&error) && !broken(Rule::ReserveReleased) => {
                self.release();
                work()
            }
            done => done,
        }
    }

    /// Checks how much space is free. If there is enough space, recreates the `reserve` file.
    pub(crate) fn look(&self) {
        let free = match retry_interrupted(|| self.disk.free_space(&self.directory)) {
            Ok(free) => free.unwrap_or(u64::MAX),
            Err(error) => {
                tracing::debug!(%error, "the free space is unknown");
                return;
            }
        };
        let mut held = self.held.load(Ordering::Relaxed);
        let mut free = free;
        // The new `reserve` file may use at most half of the free space. The logs may need the
        // other half for `TruncateFront` entries.
        if !held && free >= self.bytes.saturating_mul(2) {
            held = self.take().is_ok();
            free = free.saturating_sub(self.bytes);
            self.held.store(held, Ordering::Relaxed);
        }
        // Once `is_full` is true, it stays true until the free space reaches 125% of `self.bytes`.
        // Without this margin, `is_full` could change with every record.
        let wanted = if self.is_full() { self.bytes.saturating_add(self.bytes / 4) } else { self.bytes };
        self.low.store(!held && free < self.bytes / 2, Ordering::Relaxed);
        self.set_full(!held || free < wanted);
        self.nearly_full.store(free < self.bytes.saturating_mul(NEARLY_FULL), Ordering::Relaxed);
    }

    fn take(&self) -> io::Result<()> {
        let path = self.file();
        let file = match retry_interrupted(|| self.disk.open(&path, OpenMode::CreateNew)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                retry_interrupted(|| self.disk.open(&path, OpenMode::ReadWrite))?
            }
            file => file?,
        };
        // Without the syncs, a power cut would give the space to other programs.
        let reserved = retry_interrupted(|| file.reserve(self.bytes))
            .and_then(|()| sync_file(&*self.disk, &*file))
            .and_then(|()| sync_dir(&*self.disk, &self.directory));
        reserved.inspect_err(|_| {
            // Remove the incomplete file, because it would only waste space.
            let _ = self.disk.remove(&path);
        })
    }

    fn set_full(&self, full: bool) {
        let directory = self.directory.display();
        match (self.full.swap(full, Ordering::Relaxed), full) {
            (false, true) => tracing::error!(
                name: "stonelog.cluster.disk_full",
                %directory,
                "the disk is full, so this node takes no more records. Free some space, or delete old records"
            ),
            (true, false) => tracing::info!(
                name: "stonelog.cluster.disk_has_space",
                %directory,
                "the disk has space again, so this node accepts records"
            ),
            _ => {}
        }
    }
}

fn is_full_disk(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Checks the disk regularly.
pub(crate) async fn watch(space: Arc<Space>, io: Io) {
    loop {
        let may_fill_soon = space.nearly_full.load(Ordering::Relaxed) && !space.is_full();
        tokio::time::sleep(if may_fill_soon { SHORT_PAUSE } else { PAUSE }).await;
        let space = space.clone();
        let looked = io.run(move || {
            space.look();
            Ok(())
        });
        if looked.await.is_err() {
            return; // The runtime is shutting down.
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use stonelog::disk::sim::SimDisk;

    #[test]
    fn records_are_rejected_while_less_than_the_reserve_is_free() {
        const KIB: u64 = 1024;
        let disk = SimDisk::new(1);
        disk.create_dir(Path::new("/data")).unwrap();
        disk.set_capacity(Some(1000 * KIB));
        let space = Space::new(Arc::new(disk.clone()), Path::new("/data"), 100 * KIB);
        assert!(!space.is_full());
        assert_eq!(disk.used_bytes(), 100 * KIB);

        // Less than 100 KiB are free.
        disk.set_capacity(Some(196 * KIB));
        space.look();
        assert!(space.is_full());

        // After a failed write, the node deletes the file `reserve`. Do the same here. Check that
        // `look` does not recreate the file, because the logs need the freed space.
        space.release();
        assert_eq!(disk.used_bytes(), 0);
        space.look();
        assert!(space.is_full());
        assert_eq!(disk.used_bytes(), 0);

        disk.set_capacity(Some(1000 * KIB));
        space.look();
        assert!(!space.is_full());
        assert_eq!(disk.used_bytes(), 100 * KIB);
    }
}
