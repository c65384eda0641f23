//! Tests the inspection of whole logs. The result does not depend on the number of threads. The
//! inspection checks each entry of an index. Inspecting a large segment needs no more memory than
//! inspecting a small segment.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::ThreadId;

use stonelog::disk::{Background, Disk, DiskFile, LockAttempt, OpenMode, OsDisk};
use stonelog::internals::names;
use stonelog::internals::recovery::{Depth, Findings, inspect};
use stonelog::internals::wrap;
use stonelog::{Durability, Options};

/// Uses the disk of the operating system. A test can choose how background work runs. A test can
/// also see which threads have opened files.
#[derive(Debug)]
struct Watched {
    background: Background,
    threads: Mutex<BTreeSet<String>>,
}

impl Watched {
    fn new(background: Background) -> Watched {
        Watched { background, threads: Mutex::default() }
    }

    fn note(&self, thread: ThreadId) {
        self.threads.lock().unwrap().insert(format!("{thread:?}"));
    }
}

impl wrap::DiskHooks for Watched {
    fn inner(&self) -> &dyn Disk {
        &OsDisk
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        assert_eq!(mode, OpenMode::Read, "a look only reads: {}", path.display());
        self.note(std::thread::current().id());
        OsDisk.open(path, mode)
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        panic!("a look takes no lock: {}", path.display());
    }

    fn background(&self) -> Background {
        self.background
    }
}

/// Creates a closed log of `count` records. Each segment has `segment_bytes` bytes. `length`
/// returns the length of each record.
fn log(home: &Path, segment_bytes: u64, count: u64, length: impl Fn(u64) -> u64) -> PathBuf {
    log_with(home, segment_bytes, count, length, Durability::Manual)
}

fn log_with(
    home: &Path,
    segment_bytes: u64,
    count: u64,
    length: impl Fn(u64) -> u64,
    durability: Durability,
) -> PathBuf {
    let directory = home.join("log");
    let options = Options::new().segment_bytes(segment_bytes).durability(durability);
    let log = options.open(&directory).unwrap();
    for offset in 0..count {
        log.append(vec![offset as u8; length(offset) as usize]).unwrap();
    }
    log.close().unwrap();
    directory
}

fn everything(directory: &Path) -> Findings {
    inspect(&OsDisk, directory, Depth::Everything).unwrap()
}

#[test]
fn findings_are_the_same_on_one_thread_and_on_many() {
    let home = tempfile::tempdir().unwrap();
    let directory = log(home.path(), 64 << 10, 8000, |offset| 40 + offset % 80);
    let whole = everything(&directory);
    assert!(whole.segments.len() > 8, "many segments");
    // Damage every segment at a different position.
    for segment in &whole.segments {
        let path = directory.join(names::store(segment.id));
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[2000 + segment.id as usize * 8] ^= 1;
        std::fs::write(&path, bytes).unwrap();
    }
    std::fs::remove_file(directory.join(names::store(4))).unwrap();
    std::fs::write(directory.join(names::index(5)), b"no index").unwrap();

    let (one, many) = (Watched::new(Background::Inline), Watched::new(Background::Threads));
    for depth in [Depth::Everything, Depth::Opening] {
        let in_order = format!("{:#?}", inspect(&one, &directory, depth).unwrap());
        for _ in 0..8 {
            assert_eq!(format!("{:#?}", inspect(&many, &directory, depth).unwrap()), in_order);
        }
    }
    assert_eq!(one.threads.lock().unwrap().len(), 1, "an inline disk has no threads");
}

/// The test uses one index of each form. The test writes a wrong entry into the index, and corrects
/// the checksum.
#[test]
fn an_index_is_compared_record_by_record() {
    type Length = fn(u64) -> u64;
    let forms: [(&str, u64, Length); 3] = [
        ("fixed", 300, |_| 136),
        ("blocked", 40_000, |offset| 40 + offset % 80),
        ("wide", 1_000, |offset| if offset.is_multiple_of(8) { 70_000 } else { 40 }),
    ];
    for (form, count, length) in forms {
        let home = tempfile::tempdir().unwrap();
        // The first frame of each write is longer, because it contains a timestamp. To get frames
        // of equal length, write each frame separately.
        let durability = if form == "fixed" { Durability::Always } else { Durability::Manual };
        let segment_bytes = if form == "fixed" { 32 << 10 } else { 3 << 20 };
        let directory = log_with(home.path(), segment_bytes, count, length, durability);
        let id = everything(&directory).segments[0].id;
        let path = directory.join(names::index(id));
        let good = std::fs::read(&path).unwrap();
        let number = ["fixed", "blocked", "wide"].iter().position(|name| *name == form).unwrap() + 1;
        assert_eq!(usize::from(good[12]), number, "{form}: the form that was meant");
        let defect = |bytes: &[u8]| {
            std::fs::write(&path, bytes).unwrap();
            everything(&directory).segments[0].index_defect.clone()
        };
        assert_eq!(defect(&good), None, "{form}: whole");
        // Change the first entry, the last entry, or an entry in the middle. If the index has a
        // fixed stride, change the stride.
        let body = good.len() - 64;
        let places: Vec<usize> = match form {
            "fixed" => vec![44],
            "blocked" => vec![64 + body / 4, 64 + body / 2, 64 + body - 8],
            _ => vec![64, 64 + body / 2 / 4 * 4, 64 + body - 4],
        };
        for place in places {
            let mut bytes = good.clone();
            bytes[place] ^= 4;
            let crc = crc32fast::hash(&bytes[64..]);
            bytes[48..52].copy_from_slice(&crc.to_le_bytes());
            let crc = crc32fast::hash(&bytes[..60]);
            bytes[60..64].copy_from_slice(&crc.to_le_bytes());
            let told = defect(&bytes).unwrap_or_else(|| panic!("{form}: byte {place} was not missed"));
            assert!(told.contains("its entry for record"), "{form}: {told}");
        }
    }
}

/// Inspecting a segment with half a million records needs no more memory than inspecting a segment
/// with a few records.
#[test]
fn memory_does_not_grow_with_the_records() {
    let weigh = |count: u64| {
        let home = tempfile::tempdir().unwrap();
        // The test measures the memory of only one thread. So the whole inspection must run on one
        // thread.
        let directory = home.path().join("log");
        let options = Options::new().segment_bytes(64 << 20).durability(Durability::Manual);
        let log = options.open(&directory).unwrap();
        for offset in 0..count {
            log.append(vec![7; (offset % 90) as usize]).unwrap();
        }
        log.close().unwrap();
        let disk = Watched::new(Background::Inline);
        let mut found = None;
        let taken = allocation_counter::measure(|| {
            found = Some(inspect(&disk, &directory, Depth::Everything).unwrap());
        });
        let found = found.unwrap();
        let records: u64 = found
            .segments
            .iter()
            .map(|s| u64::from(s.scan.as_ref().unwrap().chain().unwrap().ordinals.end))
            .sum();
        assert_eq!(records, count);
        taken.bytes_max
    };
    let (few, many) = (weigh(1_000), weigh(2_000_000));
    let bound = 3 << 19;
    assert!(few <= bound && many <= bound, "{few} bytes for few records, {many} for many");
}
