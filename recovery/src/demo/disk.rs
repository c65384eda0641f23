//! A simulated disk for practice logs. If the seed is the same, `demo` always writes the same
//! bytes.
//!
//! Random numbers come from the seed. Each call of `now_millis` advances the clock by
//! `STEP_MILLIS`. Background jobs run in the calling thread. `cut_power` simulates a crash: every
//! write after that call fails.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use stonelog::disk::{Background, Disk, DiskFile, Map, OsDisk};
use stonelog::internals::wrap;

/// The creation time of every practice log: 9:00 on 1 January 2026.
const BEGUN_MILLIS: u64 = 1_767_258_000_000;
/// Each call to `now_millis` advances the clock by this step.
const STEP_MILLIS: u64 = 250;

/// Reads and writes real files. The clock, the random numbers, and power cuts are simulated.
#[derive(Debug, Clone)]
pub(super) struct DemoDisk {
    dice: Arc<AtomicU64>,
    clock: Arc<AtomicU64>,
    dead: Arc<AtomicBool>,
}

impl DemoDisk {
    /// Creates a disk whose random numbers come from `seed`.
    pub(super) fn new(seed: u64) -> DemoDisk {
        DemoDisk {
            dice: Arc::new(AtomicU64::new(seed)),
            clock: Arc::new(AtomicU64::new(BEGUN_MILLIS)),
            dead: Arc::new(AtomicBool::new(false)),
        }
    }

    /// Cuts the power. All later writes fail.
    pub(super) fn cut_power(&self) {
        self.dead.store(true, Ordering::Relaxed);
    }

    /// Returns a copy of this disk. In the copy, the power is on again.
    pub(super) fn powered_again(&self) -> DemoDisk {
        DemoDisk { dead: Arc::new(AtomicBool::new(false)), ..self.clone() }
    }

    fn powered(&self) -> io::Result<()> {
        if self.dead.load(Ordering::Relaxed) { Err(io::Error::other("the power is cut")) } else { Ok(()) }
    }
}

impl wrap::DiskHooks for DemoDisk {
    fn inner(&self) -> &dyn Disk {
        &OsDisk
    }

    fn around<T>(&self, call: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if call != wrap::Call::Read {
            self.powered()?;
        }
        run()
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(DemoFile { file, disk: self.clone() })
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        self.powered()
    }

    fn now_millis(&self) -> u64 {
        self.clock.fetch_add(STEP_MILLIS, Ordering::Relaxed)
    }

    /// Uses the algorithm SplitMix64 (Steele, Lea and Flood, 2014).
    fn random(&self) -> u64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut word = self.dice.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }

    fn background(&self) -> Background {
        Background::Inline
    }

    fn now_nanos(&self) -> u64 {
        Disk::now_millis(self) * 1_000_000
    }

    /// The free space would change the size of segments.
    fn free_space(&self, _directory: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }
}

#[derive(Debug)]
struct DemoFile {
    file: Arc<dyn DiskFile>,
    disk: DemoDisk,
}

impl wrap::FileHooks for DemoFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn around<T>(&self, call: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if call != wrap::Call::Read {
            self.disk.powered()?;
        }
        run()
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.powered()
    }

    fn map(&self, _length: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}
