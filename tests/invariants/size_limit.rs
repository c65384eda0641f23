//! With `max_bytes`, the directory stays below 1.25 times the limit plus 2 MiB, with all reserved space.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Background, Disk, DiskFile};
use stonelog::internals::wrap;
use stonelog::{Durability, Log, Options, Retention};

use testkit::common::DIRECTORY;

const MIB: u64 = 1 << 20;

/// Notes the most space that the files have ever taken.
#[derive(Debug, Clone)]
pub struct Measured {
    pub disk: SimDisk,
    background: Background,
    peak: Arc<AtomicU64>,
}

impl wrap::DiskHooks for Measured {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(MeasuredFile { file, measured: self.clone() })
    }

    fn background(&self) -> Background {
        self.background
    }
}

#[derive(Debug)]
struct MeasuredFile {
    file: Arc<dyn DiskFile>,
    measured: Measured,
}

impl wrap::FileHooks for MeasuredFile {
    fn inner(&self) -> &dyn DiskFile {
        self.file.as_ref()
    }

    fn around<T>(&self, call: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        let result = run();
        if call == wrap::Call::Write {
            self.measured.peak.fetch_max(self.measured.disk.used_bytes(), Ordering::Relaxed);
        }
        result
    }
}

impl Measured {
    fn new(background: Background) -> Measured {
        Measured::on(SimDisk::new(1), background)
    }

    pub fn on(disk: SimDisk, background: Background) -> Measured {
        Measured { disk, background, peak: Arc::default() }
    }

    pub fn peak_bytes(&self) -> u64 {
        self.peak.load(Ordering::Relaxed)
    }

    fn open(&self, limit: u64, durability: Durability) -> Log {
        let options = Options::new().disk(Arc::new(self.clone())).durability(durability);
        options.retention(Retention::new().max_bytes(limit)).open(DIRECTORY).unwrap()
    }

    #[track_caller]
    fn assert_within(&self, limit: u64) {
        let peak = self.peak_bytes();
        assert!(
            (limit..=limit + limit / 4 + 2 * MIB).contains(&peak),
            "{peak} bytes, for a limit of {limit}"
        );
    }
}

/// Appends about `bytes`, in batches of about 8 KiB.
fn fill(log: &Log, record_bytes: usize, bytes: u64) {
    let frame_bytes = record_bytes + 16;
    let batch = vec![vec![7; record_bytes]; 8192usize.div_ceil(frame_bytes)];
    for _ in 0..bytes / (batch.len() * frame_bytes) as u64 {
        log.append_batch(&batch).unwrap();
    }
}

#[test]
fn the_directory_keeps_the_bound_also_across_kills() {
    let limits = [MIB, 4 * MIB, 16 * MIB, testkit::size(6, 64) * MIB];
    for (limit, record_bytes) in limits.into_iter().zip([0, 40_000, 1000, 8]) {
        for durability in [Durability::Always, Durability::Manual] {
            let measured = Measured::new(Background::Inline);
            for _ in 0..3 {
                let log = measured.open(limit, durability);
                fill(&log, record_bytes, limit - 100_000);
                measured.disk.process_crash();
            }
            measured.assert_within(limit);
            let kept: u64 = measured.open(limit, durability).segments().iter().map(|it| it.length).sum();
            assert!(kept > limit / 2, "only {kept} of {limit} bytes are kept");
        }
    }
}

#[test]
fn appends_wait_for_retention() {
    let measured = Measured::new(Background::Threads);
    let log = measured.open(4 * MIB, Durability::Manual);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| fill(&log, 1000, 20 * MIB));
        }
    });
    measured.assert_within(4 * MIB);
}
