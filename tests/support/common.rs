//! All tests in this folder share this module. Some functions open logs with small segments on a
//! simulated disk. Other functions list the frames in a store. The bytes of each record are
//! computed from its offset.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::frame::{Kind, Seed};
use stonelog::internals::manifest::Reading;
use stonelog::internals::names;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::scan::{Extent, scan};
use stonelog::internals::store::{FIRST_FRAME, Head};
use stonelog::{Damage, DamagePolicy, Durability, Error, Log, Options, ReadMode};

pub use crate::DIRECTORY;

pub const SEGMENT: u64 = 4096;

pub fn options(disk: &SimDisk) -> Options {
    Options::new().disk(Arc::new(disk.clone())).segment_bytes(SEGMENT).read_mode(ReadMode::Buffered)
}

pub fn manual(disk: &SimDisk) -> Options {
    options(disk).durability(Durability::Manual)
}

pub fn open(disk: &SimDisk) -> Log {
    options(disk).open(DIRECTORY).unwrap_or_else(|error| panic!("does not open: {error}"))
}

pub fn serve(disk: &SimDisk) -> stonelog::Result<Log> {
    options(disk).on_damage(DamagePolicy::Serve).open(DIRECTORY)
}

pub fn path(name: &str) -> String {
    format!("{DIRECTORY}/{name}")
}

/// Returns the bytes of the record at `offset`. Some records are empty. The length of most records
/// is not a multiple of 8.
pub fn content(offset: u64) -> Vec<u8> {
    if offset % 13 == 12 {
        return Vec::new();
    }
    let length = 9 + (offset * 37 % 180) as usize;
    let mut bytes = format!("<{offset}>").into_bytes();
    while bytes.len() < length {
        bytes.push((bytes.len() as u64 * 131 + offset * 7 + 1) as u8 | 1);
    }
    bytes
}

/// Appends the next `count` records, one by one.
pub fn append(log: &Log, count: u64) {
    for _ in 0..count {
        let next = log.offsets().end;
        assert_eq!(log.append(content(next)).unwrap(), next);
    }
}

/// Appends the next `count` records as one batch.
pub fn append_batch(log: &Log, count: u64) -> stonelog::Result<Range<u64>> {
    let next = log.offsets().end;
    log.append_batch((next..next + count).map(content))
}

/// Checks that the log contains exactly the records at `offsets`, with the right bytes. Tries every
/// read function.
pub fn check(log: &Log, offsets: Range<u64>) {
    assert_eq!(log.offsets(), offsets);
    check_records(log, offsets);
}

/// Checks that the records at `offsets` can be read, and that their bytes are right.
pub fn check_records(log: &Log, offsets: Range<u64>) {
    for offset in offsets.clone() {
        assert_eq!(&*log.read(offset).unwrap(), content(offset), "record {offset}");
    }
    let listed: Vec<_> =
        log.records(offsets.clone()).map(|r| r.map(|r| (r.offset(), r.to_vec())).unwrap()).collect();
    assert_eq!(listed, offsets.map(|offset| (offset, content(offset))).collect::<Vec<_>>());
}

/// Simulates a power cut on a copy of the disk, and returns the copy. `loss` says which data is
/// lost.
pub fn after(disk: &SimDisk, loss: Loss) -> SimDisk {
    let world = disk.fork();
    world.crash_at_mutation(0);
    world.clear_faults();
    world.power_loss(loss);
    world
}

/// Returns a copy of the disk after the process was killed. A kill does not change the page cache.
pub fn killed(disk: &SimDisk) -> SimDisk {
    let world = disk.fork();
    world.crash_at_mutation(0);
    world.clear_faults();
    world.process_crash();
    world
}

/// Returns all files of the log directory, by name.
pub fn files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut names: Vec<String> = disk.file_names(DIRECTORY);
    while let Some(name) = names.pop() {
        match disk.read_file(path(&name)) {
            Some(bytes) => {
                files.insert(name, bytes);
            }
            None => names.extend(disk.file_names(path(&name)).iter().map(|inner| format!("{name}/{inner}"))),
        }
    }
    files
}

/// Returns the names of all stores.
pub fn stores(disk: &SimDisk) -> Vec<String> {
    let names = disk.file_names(DIRECTORY);
    names.into_iter().filter(|name| names::id_of_store(name).is_some()).collect()
}

/// Returns the damage that an operation has reported. If the operation has any other result, the
/// test fails.
#[track_caller]
pub fn damage<T: std::fmt::Debug>(outcome: stonelog::Result<T>) -> Damage {
    match outcome {
        Err(Error::Damaged(damage)) => *damage,
        other => panic!("expected Error::Damaged, got {other:?}"),
    }
}

#[track_caller]
pub fn poisoned<T: std::fmt::Debug>(outcome: stonelog::Result<T>) {
    assert!(matches!(outcome, Err(Error::Poisoned { .. })), "expected Error::Poisoned, got {outcome:?}");
}

#[track_caller]
pub fn no_space<T: std::fmt::Debug>(outcome: stonelog::Result<T>) {
    assert!(matches!(outcome, Err(Error::NoSpace { .. })), "expected Error::NoSpace, got {outcome:?}");
}

/// A frame in a store.
#[derive(Debug, Clone)]
pub struct FrameAt {
    pub position: u64,
    /// The position after the payload. The padding begins at this position.
    pub end: u64,
    /// The position after the padding.
    pub padded_end: u64,
    /// The offset of the record. `None` if the frame contains no record.
    pub offset: Option<u64>,
    /// The offset of the first record of the batch.
    pub batch: Option<u64>,
    /// The frame says that all records before this offset are durable.
    pub watermark: Option<u64>,
}

/// A store that the manifest lists.
#[derive(Debug, Clone)]
pub struct StoreAt {
    pub id: u64,
    pub name: String,
    pub seal: Option<u64>,
    pub born: Option<u64>,
    /// The end that the file `WATERMARK` proves in this store.
    pub proven: Option<u64>,
    pub length: u64,
    pub frames: Vec<FrameAt>,
}

impl StoreAt {
    pub fn end_of_frames(&self) -> u64 {
        self.frames.last().map_or(FIRST_FRAME, |frame| frame.padded_end)
    }
}

/// All frames of a log.
#[derive(Debug, Clone)]
pub struct AtRest {
    pub stores: Vec<StoreAt>,
    pub closed: Option<u64>,
}

/// Reads all frames of an undamaged log.
pub fn take_apart(disk: &SimDisk) -> AtRest {
    let findings = inspect(disk, Path::new(DIRECTORY), Depth::Everything).unwrap();
    let Reading::Whole { state, .. } = &findings.manifest else { panic!("no manifest") };
    let mut stores = Vec::new();
    for segment in &findings.segments {
        let name = names::store(segment.id);
        let bytes = disk.read_file(path(&name)).unwrap();
        let head = Head::parse(&bytes).unwrap();
        let seed = Seed::of_segment(&head.uuid, head.id);
        let end = segment.state.seal.map_or(bytes.len() as u64, |seal| seal.length);
        let extent = Extent { seed, start: FIRST_FRAME, end, base: None, ordinal_end: None };
        let mut frames = Vec::new();
        let mut batch = None;
        scan(&bytes[..], &extent, |frame| {
            let at = segment.base.map(|base| base + u64::from(frame.header.ordinal));
            let of_batch = batch.or(at);
            batch = if frame.header.kind == Kind::RecordMore { of_batch } else { None };
            frames.push(FrameAt {
                position: frame.position,
                end: frame.position + 16 + u64::from(frame.header.length),
                padded_end: frame.position + frame.header.frame_bytes(),
                offset: at.filter(|_| frame.header.kind.is_record()),
                batch: of_batch.filter(|_| frame.header.kind.is_record()),
                watermark: at.zip(frame.header.lag.records()).map(|(at, lag)| at - u64::from(lag)),
            });
        });
        stores.push(StoreAt {
            id: segment.id,
            name,
            seal: segment.state.seal.map(|seal| seal.next_offset),
            born: segment.state.born.map(|born| born.durable_end),
            proven: segment.proven.as_ref().map(|proven| proven.end),
            length: bytes.len() as u64,
            frames,
        });
    }
    AtRest { stores, closed: state.closed.map(|close| close.next_offset) }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Polls a future until it is ready, even if nothing wakes its task. Tests need this function if
/// the log has no background threads. The second returned value says whether the future would
/// finish on a real runtime. A real runtime polls a task only after something has woken it.
pub fn poll_to_end<F: Future>(future: F) -> (F::Output, bool) {
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(woken.clone());
    let mut future = pin!(future);
    let mut honest = true;
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return (output, honest);
        }
        honest &= woken.0.swap(false, Ordering::SeqCst);
    }
}

/// The bytes of the snapshot at `offset`.
pub fn state(offset: u64) -> Vec<u8> {
    format!("the state at {offset}. ").repeat(20).into_bytes()
}

/// Saves a snapshot with the bytes of [`state`].
pub fn save(log: &Log, offset: u64, truncates: bool) -> stonelog::Result<()> {
    let mut snapshot = log.save_snapshot(offset)?;
    // A commit reports the error of a write.
    let _ = std::io::Write::write_all(&mut snapshot, &state(offset));
    if truncates { snapshot.commit_and_truncate() } else { snapshot.commit() }
}

/// Loads the snapshot, and checks its bytes and the records after it. Returns the offsets of both.
pub fn load(log: &Log) -> stonelog::Result<(Option<u64>, Range<u64>)> {
    let (snapshot, records) = log.load_snapshot()?;
    let offset = snapshot.as_ref().map(stonelog::Snapshot::offset);
    let bytes = snapshot.map(|snapshot| std::io::read_to_string(snapshot).unwrap().into_bytes());
    assert_eq!(bytes, offset.map(state));
    let (start, mut end) = (offset.unwrap_or(0), offset.unwrap_or(0));
    for record in records {
        assert_eq!(record?[..], content(end));
        end += 1;
    }
    Ok((offset, start..end))
}

/// Installs a snapshot with the bytes of [`state`].
pub fn install(log: &Log, offset: u64) -> stonelog::Result<()> {
    let mut snapshot = log.install_snapshot(offset)?;
    let _ = std::io::Write::write_all(&mut snapshot, &state(offset));
    snapshot.commit()
}

/// Runs a world, given as text. Tries every crash from the operation `from` on, which counts from 1.
pub fn crash_everywhere(world: &str, from: usize) {
    let world: crate::world::World = world.parse().unwrap();
    let search = crate::explore::Search::new(crate::explore::Reach::deep(0));
    search.run(&world.setup, &world.ops, from).unwrap_or_else(|why| panic!("{why}"));
}
