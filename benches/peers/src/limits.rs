//! Measures the limits of the machine: the speed of the basic operations that every log uses.
//!
//! The table shows these limits next to the results of the measured libraries. All numbers are in
//! records per second, so that you can compare them.

use std::fs::{File, OpenOptions};
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use memmap2::{Mmap, MmapMut};
use rustix::fs::{AtFlags, FallocateFlags, StatxFlags, fallocate, fremovexattr, statx};

use crate::payload::next_random;
use crate::subject::Kind;
use crate::subjects::stonelog::Stonelog;
use crate::task::{MIB, Outcome, Task, burst_bytes, fill_and_close, latencies, long_bytes, read_bytes};

/// One basic operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// Writes buffers of 1 MiB into a new file with write(2), without a sync.
    Write,
    /// The same with as many bytes as a long run of appends, while a second thread calls fdatasync
    /// again and again. Ends when all bytes are on the disk.
    Disk,
    /// Copies records into a shared map of a new file, without a checksum or a lock.
    CopyIntoMap,
    /// Writes 4 KiB and calls fdatasync. The blocks already contain data, so the write does not
    /// change any metadata.
    SyncWrittenBefore,
    /// The same, followed by the three system calls with which Stonelog checks and marks a sync.
    SyncChecked,
    /// Writes 4 KiB and calls fdatasync. The blocks were reserved with fallocate.
    SyncFallocated,
    /// Writes 4 KiB at the end of a growing file, and calls fdatasync.
    SyncGrowing,
    /// Computes checksums with crc32fast. Each piece of data has the size of one record.
    Crc,
    /// Reads the frames in memory-mapped Stonelog files, and computes their checksums.
    Frames,
    /// Copies records from random positions of a mapped file.
    Mapped,
    /// Reads records from random positions with pread.
    Pread,
    /// Copies 16 MiB into a new file and syncs it. Recovery copies at most this much.
    CopyAndSync,
}

const ALL: [Limit; 12] = [
    Limit::Write,
    Limit::Disk,
    Limit::CopyIntoMap,
    Limit::SyncWrittenBefore,
    Limit::SyncChecked,
    Limit::SyncFallocated,
    Limit::SyncGrowing,
    Limit::Crc,
    Limit::Frames,
    Limit::Mapped,
    Limit::Pread,
    Limit::CopyAndSync,
];

const BLOCK: u64 = 4096;
const FRAME_HEADER: usize = 16;
const STORE_HEAD: usize = 1024;

impl Limit {
    pub fn name(self) -> &'static str {
        match self {
            Limit::Write => "write(2), 1 MiB each",
            Limit::Disk => "write(2) + fdatasync, long run",
            Limit::CopyIntoMap => "copy into a map",
            Limit::SyncWrittenBefore => "write + fdatasync 4 KiB, written before",
            Limit::SyncChecked => "write + fdatasync 4 KiB, with Stonelog's checks",
            Limit::SyncFallocated => "write + fdatasync 4 KiB, fallocated",
            Limit::SyncGrowing => "write + fdatasync 4 KiB, growing",
            Limit::Crc => "crc32fast",
            Limit::Frames => "bare loop over frames",
            Limit::Mapped => "mapped read",
            Limit::Pread => "pread",
            Limit::CopyAndSync => "copy + fsync of 16 MiB",
        }
    }

    pub fn by_name(name: &str) -> Option<Limit> {
        ALL.into_iter().find(|limit| limit.name() == name)
    }

    /// Prepares the files that this measurement reads. This happens in another process, before the
    /// measurement.
    pub fn prepare(self, task: &Task<'_>, size: usize) -> Result<Outcome> {
        match self {
            Limit::Frames => {
                fill_and_close(task, size, read_bytes(task.quick))?;
            }
            Limit::Mapped | Limit::Pread => {
                write_whole(&task.directory.join("file"), read_bytes(task.quick))?
            }
            _ => {}
        }
        Ok(Outcome::default())
    }

    /// Measures the speed of the operation. Most results are in records per second. Each record has
    /// `size` bytes.
    pub fn measure(self, task: &Task<'_>, size: usize) -> Result<Outcome> {
        let path = task.directory.join("file");
        let per_record =
            |bytes_per_second: f64| Outcome::new(None, [("rate", bytes_per_second / size as f64)]);
        Ok(match self {
            Limit::Write => per_record(write(&path, burst_bytes(task.quick))?),
            Limit::Disk => per_record(write_and_sync(&path, long_bytes(task.quick))?),
            Limit::CopyIntoMap => per_record(copy_into_map(&path, size, burst_bytes(task.quick))?),
            Limit::SyncWrittenBefore | Limit::SyncChecked | Limit::SyncFallocated | Limit::SyncGrowing => {
                self.sync(&path, task)?
            }
            Limit::Crc => per_record(crc(size)),
            Limit::Frames => Outcome::new(None, [("rate", frames(task)?)]),
            Limit::Mapped | Limit::Pread => Outcome::new(None, [("rate", self.random(&path, size, task)?)]),
            Limit::CopyAndSync => Outcome::new(None, [("seconds", copy_and_sync(&path)?)]),
        })
    }

    fn sync(self, path: &Path, task: &Task<'_>) -> Result<Outcome> {
        let file = File::create(path)?;
        let lock = File::create(path.with_extension("lock"))?;
        let length = 16 * MIB;
        match self {
            // Larger writes would fill the page cache with large pages, which are slower to sync.
            Limit::SyncWrittenBefore | Limit::SyncChecked => (0..length / BLOCK)
                .try_for_each(|step| file.write_all_at(&[0; BLOCK as usize], step * BLOCK))?,
            Limit::SyncFallocated => fallocate(&file, FallocateFlags::empty(), 0, length)?,
            _ => {}
        }
        file.sync_all()?;
        let block = vec![0x5a; BLOCK as usize];
        let mut latencies = latencies()?;
        let start = Instant::now();
        let mut before = start;
        // Write to each block only once. This measurement needs blocks that are reserved but
        // contain no data.
        for step in 0..length / BLOCK {
            file.write_all_at(&block, step * BLOCK)?;
            file.sync_data()?;
            if self == Limit::SyncChecked {
                // There is no such attribute, so this call fails, as it does in Stonelog.
                let _ = fremovexattr(&lock, c"user.none");
                statx(&file, c"", AtFlags::EMPTY_PATH, StatxFlags::NLINK)?;
                file.write_all_at(&block[..FRAME_HEADER], (step + 1) * BLOCK)?;
            }
            let after = Instant::now();
            latencies.saturating_record((after - before).as_nanos() as u64);
            before = after;
            if before - start > task.time_box() {
                break;
            }
        }
        let metrics = [
            ("rate", latencies.len() as f64 / (before - start).as_secs_f64()),
            ("p50", latencies.value_at_quantile(0.5) as f64 / 1e9),
            ("p99", latencies.value_at_quantile(0.99) as f64 / 1e9),
        ];
        Ok(Outcome::new(None, metrics))
    }

    fn random(self, path: &Path, size: usize, task: &Task<'_>) -> Result<f64> {
        let file = File::open(path)?;
        let map = map(&file)?;
        let count = map.len() as u64 / size as u64;
        let mut record = vec![0; size];
        let mut state = 1;
        let (mut done, mut sum) = (0_u64, 0_u64);
        let mut start = Instant::now();
        let mut warm = false;
        while start.elapsed() < task.time_box() {
            for _ in 0..64 {
                let position = next_random(&mut state) % count * size as u64;
                if self == Limit::Mapped {
                    record.copy_from_slice(&map[position as usize..position as usize + size]);
                } else {
                    file.read_exact_at(&mut record, position)?;
                }
                sum += u64::from(black_box(&record)[0]);
            }
            done += 64;
            if !warm && start.elapsed() > task.time_box() / 3 {
                (warm, done, start) = (true, 0, Instant::now());
            }
        }
        black_box(sum);
        Ok(done as f64 / start.elapsed().as_secs_f64())
    }
}

#[expect(unsafe_code, reason = "a map's bytes may change under us; nobody else has this file")]
fn map(file: &File) -> Result<Mmap> {
    // SAFETY: the file is in a new directory of this measurement, and nothing writes to it any
    // more.
    Ok(unsafe { Mmap::map(file) }?)
}

fn write_whole(path: &Path, length: u64) -> Result<()> {
    use std::io::Write;
    let mut file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    let buffer = vec![0x5a; MIB as usize];
    for _ in 0..length / MIB {
        file.write_all(&buffer)?;
    }
    Ok(())
}

fn write(path: &Path, total: u64) -> Result<f64> {
    use std::io::Write;
    let buffer = vec![0x5a; MIB as usize];
    let mut file = File::create(path)?;
    let start = Instant::now();
    for _ in 0..total / MIB {
        file.write_all(black_box(&buffer))?;
    }
    Ok(total as f64 / start.elapsed().as_secs_f64())
}

fn write_and_sync(path: &Path, total: u64) -> Result<f64> {
    let file = File::create(path)?;
    let start = Instant::now();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| write_whole(path, total));
        while !writer.is_finished() {
            file.sync_data()?;
        }
        writer.join().ok().context("the writer panicked")?
    })?;
    file.sync_data()?;
    Ok(total as f64 / start.elapsed().as_secs_f64())
}

#[expect(unsafe_code, reason = "a map's bytes may change under us; nobody else has this file")]
fn copy_into_map(path: &Path, size: usize, total: u64) -> Result<f64> {
    let file = File::create_new(path)?;
    fallocate(&file, FallocateFlags::empty(), 0, total)?;
    // SAFETY: the file is in a new directory of this measurement.
    let mut map = unsafe { MmapMut::map_mut(&file) }?;
    let record = vec![0x5a; size];
    let start = Instant::now();
    for place in map.chunks_exact_mut(size) {
        place.copy_from_slice(black_box(&record));
    }
    Ok(total as f64 / start.elapsed().as_secs_f64())
}

fn crc(size: usize) -> f64 {
    let bytes = vec![0x5a; 64 * MIB as usize];
    let mut best = 0.0;
    for _ in 0..3 {
        let start = Instant::now();
        for piece in bytes.chunks_exact(size) {
            black_box(crc32fast::hash(black_box(piece)));
        }
        best = f64::max(best, bytes.len() as f64 / start.elapsed().as_secs_f64());
    }
    best
}

/// Reads all frames once, as the first pass of the workload `scan` does. Returns the records per second.
fn frames(task: &Task<'_>) -> Result<f64> {
    let mut stores: Vec<PathBuf> = std::fs::read_dir(task.directory)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?
        .into_iter()
        .filter(|path| path.extension().is_some_and(|extension| extension == "store"))
        .collect();
    stores.sort();
    let maps = stores.iter().map(|path| map(&File::open(path)?)).collect::<Result<Vec<_>>>()?;
    let start = Instant::now();
    let count: u64 = maps.iter().map(|map| walk(map)).sum();
    ensure!(count > 0, "no frame was found");
    Ok(count as f64 / start.elapsed().as_secs_f64())
}

/// Reads the frames of a store file until the first invalid frame. Returns the number of valid
/// frames. The loop computes each checksum as a reader does, but does not compare it with the
/// stored checksum.
fn walk(store: &[u8]) -> u64 {
    let mut rest = store.get(STORE_HEAD..).unwrap_or_default();
    let fresh = crc32fast::Hasher::new();
    let mut count = 0;
    while let Some((header, behind)) = rest.split_first_chunk::<FRAME_HEADER>() {
        let word = u32::from_le_bytes([header[4], header[5], header[6], header[7]]);
        let (kind, length) = (word >> 28, (word & 0x0FFF_FFFF) as usize);
        let Some(payload) = behind.get(..length) else { break };
        if !matches!(kind, 1 | 2 | 4 | 5) {
            break;
        }
        let mut hasher = fresh.clone();
        hasher.update(payload);
        let mut rest_of_header = [0; FRAME_HEADER];
        rest_of_header[..FRAME_HEADER - 4].copy_from_slice(&header[4..]);
        hasher.update(&rest_of_header);
        black_box(hasher.finalize());
        rest = behind.get(length.next_multiple_of(8)..).unwrap_or_default();
        count += 1;
    }
    count
}

fn copy_and_sync(path: &Path) -> Result<f64> {
    write_whole(path, 16 * MIB)?;
    let from = std::fs::read(path)?;
    let start = Instant::now();
    let to = File::create(path.with_extension("copy"))?;
    to.write_all_at(&from, 0)?;
    to.sync_all().context("fsync")?;
    Ok(start.elapsed().as_secs_f64())
}

/// The kind of log that `Limit::Frames` reads.
pub const KIND: &dyn Kind = &Stonelog { variant: None };
