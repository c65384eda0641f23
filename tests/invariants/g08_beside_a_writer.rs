//! Tests promises G5 and G8. A log is opened read-only while another process writes to it. The
//! writer can change the log between any two reads. The reader must still get the right records.
//!
//! These tests fail if:
//!
//! - the writer changes the log while the reader opens it, and the reader computes wrong offsets
//!   for a store;
//! - the reader uses an index that no longer fits its store;
//! - the reader reports intact records as damaged;
//! - the reader waits for the writer to pause.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use stonelog::disk::sim::{Fault, SimDisk};
use stonelog::disk::{Disk, DiskFile};
use stonelog::internals::LogInternals;
use stonelog::internals::wrap;
use stonelog::{Backups, Error, Log};

use testkit::common::{self, DIRECTORY, options};

/// An action of another process, and the number of disk calls before this action.
type Deed = Arc<Mutex<Option<(u64, Box<dyn FnOnce() + Send>)>>>;

#[derive(Clone)]
struct Shared {
    inner: SimDisk,
    deed: Deed,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

impl Shared {
    fn call(&self) {
        let mut deed = self.deed.lock().unwrap();
        let due = match &mut *deed {
            Some((left, _)) if *left > 0 => {
                *left -= 1;
                return;
            }
            due => due.take(),
        };
        drop(deed);
        if let Some((_, deed)) = due {
            deed();
        }
    }
}

impl wrap::DiskHooks for Shared {
    fn inner(&self) -> &dyn Disk {
        &self.inner
    }

    fn around<T>(&self, _: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        self.call();
        run()
    }

    fn wrap_file(&self, inner: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(SharedFile { inner, disk: self.clone() })
    }
}

#[derive(Debug)]
struct SharedFile {
    inner: Arc<dyn DiskFile>,
    disk: Shared,
}

impl wrap::FileHooks for SharedFile {
    fn inner(&self) -> &dyn DiskFile {
        &*self.inner
    }

    fn around<T>(&self, _: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        self.disk.call();
        run()
    }
}

/// The payload of a record. Three records almost fill a segment.
fn payload(offset: u64) -> Vec<u8> {
    let mut bytes = vec![offset as u8 | 1; 50_000 + (offset as usize % 7) * 8];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes
}

fn append(log: &Log, count: u64) {
    for _ in 0..count {
        log.append(payload(log.offsets().end)).unwrap();
    }
}

/// One process opens and reads the log. At the same time, another process appends and truncates.
/// The other process also starts new segments, seals them, and shortens their stores.
#[test]
fn a_reader_tolerates_writes_between_any_two_reads() {
    if testkit::skips_slow_test() {
        return;
    }
    for (before, more, front) in
        (2..9).flat_map(|before| [(before, 1, 0), (before, 3, 0), (before, 9, 0), (before, 5, 3)])
    {
        for call in 0..70 {
            let disk = SimDisk::new(before * 100 + more);
            let roomy = |disk: Arc<dyn Disk>| options(&SimDisk::new(0)).segment_bytes(160 << 10).disk(disk);
            let log = roomy(Arc::new(disk.clone())).open(DIRECTORY).unwrap();
            append(&log, before);
            let writer = log.clone();
            let goes_on = move || {
                append(&writer, more);
                writer.truncate_front(front).unwrap();
            };
            let deed: Deed = Arc::new(Mutex::new(Some((call, Box::new(goes_on)))));
            let what = format!("{more} more than {before}, from {front} on, at call {call}");
            let looking = roomy(Arc::new(Shared { inner: disk, deed })).open_read_only(DIRECTORY);
            let looking = looking.unwrap_or_else(|error| panic!("{what}: {error}"));
            let offsets = looking.offsets();
            assert!((before..=before + more).contains(&offsets.end), "{what}: {offsets:?}");
            for offset in offsets {
                match looking.read(offset) {
                    Ok(record) => assert_eq!(*record, payload(offset), "{what}: {offset}"),
                    Err(Error::OutOfRange { .. }) if offset < front => {}
                    Err(error) => panic!("{what}: {offset}: {error}"),
                }
            }
        }
    }
}

/// A writer with 40 synced records. No segment is sealed, and no frame in the full ones proves a sync.
fn with_unsealed_segments(disk: &SimDisk) -> Log {
    #[derive(Debug)]
    struct WithoutBackgroundWork(SimDisk);
    impl wrap::DiskHooks for WithoutBackgroundWork {
        fn inner(&self) -> &dyn Disk {
            &self.0
        }

        fn random(&self) -> u64 {
            self.0.random() | 1
        }
    }
    let options = common::manual(disk).write_through(true).segment_bytes(16 << 10);
    let log = options.disk(Arc::new(WithoutBackgroundWork(disk.clone()))).open(DIRECTORY).unwrap();
    (0..40).for_each(|offset| _ = log.append([offset; 1000]).unwrap());
    log.sync().unwrap();
    log
}

/// Makes one backup for each of its disk calls. `disturb` runs before that call. Returns how many backups
/// have failed. The others must be complete.
fn failed_backups(disturb: impl Fn(&Log, &SimDisk) + Clone + Send + 'static) -> u64 {
    let mut failures = 0;
    for call in 0.. {
        let disk = SimDisk::new(1);
        let writer = with_unsealed_segments(&disk);
        let deed = Deed::default();
        let shared = Arc::new(Shared { inner: disk.clone(), deed: deed.clone() });
        let reader = options(&disk).disk(shared).open_read_only(DIRECTORY).unwrap();
        let (disturb, log, inner) = (disturb.clone(), writer.clone(), disk.clone());
        *deed.lock().unwrap() = Some((call, Box::new(move || disturb(&log, &inner))));
        match Backups::new(testkit::BACKUP).save(&reader) {
            Ok(backup) => assert_eq!(backup.offsets, 0..40, "at call {call}"),
            Err(_) => failures += 1,
        }
        if deed.lock().unwrap().is_some() {
            break;
        }
    }
    failures
}

/// Sealing cuts off the reserved space of a store, after the backup has measured it.
#[test]
fn a_backup_is_complete_although_the_writer_seals_its_stores() {
    assert_eq!(failed_backups(|writer, _| writer.seal().unwrap()), 0);
}

/// Sealing also cuts off the mark, without which the last records have no proof in their store.
#[test]
fn a_refresh_shows_all_synced_records_although_the_writer_seals_their_store() {
    for call in 0..60 {
        let disk = SimDisk::new(1);
        let writer = common::manual(&disk).open(DIRECTORY).unwrap();
        let deed = Deed::default();
        let shared = Arc::new(Shared { inner: disk.clone(), deed: deed.clone() });
        let reader = options(&disk).disk(shared).open_read_only(DIRECTORY).unwrap();
        common::append(&writer, 5);
        writer.sync().unwrap();
        let sealing = writer.clone();
        *deed.lock().unwrap() = Some((call, Box::new(move || sealing.seal().unwrap())));
        reader.refresh().unwrap();
        assert_eq!(reader.offsets(), 0..5, "at call {call}");
    }
}

/// A reset gives the unused segment another base, after the reader has read the MANIFEST.
#[test]
fn a_refresh_gives_no_record_the_offset_of_an_earlier_reset() {
    for call in 0..40 {
        let disk = SimDisk::new(1);
        let writer = common::open(&disk);
        common::append(&writer, 3);
        writer.reset_to(35).unwrap();
        let deed = Deed::default();
        let shared = Arc::new(Shared { inner: disk.clone(), deed: deed.clone() });
        let reader = options(&disk).disk(shared).open_read_only(DIRECTORY).unwrap();
        let resetting = writer.clone();
        let reset = move || {
            resetting.reset_to(37).unwrap();
            common::append(&resetting, 2);
        };
        *deed.lock().unwrap() = Some((call, Box::new(reset)));
        reader.refresh().unwrap();
        let offsets = reader.offsets();
        assert!(offsets.is_empty() || offsets.start == 37, "at call {call}: {offsets:?}");
    }
}

/// The scanner repeats a failed read once, and then takes it for the end of the frames.
#[test]
fn a_backup_is_complete_or_fails_after_read_errors() {
    let fail_twice = |_: &Log, disk: &SimDisk| (1..=2).for_each(|nth| disk.inject(Fault::read_error(nth)));
    assert!(failed_backups(fail_twice) > 0);
}

/// A disk on which the writer acts before every call of the reader.
struct Restless<F> {
    inner: SimDisk,
    act: Arc<F>,
}

impl<F> std::fmt::Debug for Restless<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.inner.fmt(f)
    }
}

impl<F: Fn() + Send + Sync + 'static> wrap::DiskHooks for Restless<F> {
    fn inner(&self) -> &dyn Disk {
        &self.inner
    }

    fn around<T>(&self, _: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        (self.act)();
        run()
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(RestlessFile { file, disk: Restless { inner: self.inner.clone(), act: self.act.clone() } })
    }
}

struct RestlessFile<F> {
    file: Arc<dyn DiskFile>,
    disk: Restless<F>,
}

impl<F> std::fmt::Debug for RestlessFile<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.file.fmt(f)
    }
}

impl<F: Fn() + Send + Sync + 'static> wrap::FileHooks for RestlessFile<F> {
    fn inner(&self) -> &dyn DiskFile {
        &*self.file
    }

    fn around<T>(&self, _: wrap::Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        (self.disk.act)();
        run()
    }
}

/// What the writer does again and again. The number counts its turns.
type Habit = (&'static str, fn(&Log, u64));

const HABITS: [Habit; 5] = [
    ("commits", |log, turn| log.put_meta("position", turn.to_le_bytes()).unwrap()),
    ("writes new MANIFESTs", |log, turn| log.put_meta("large", [turn as u8; 30_000]).unwrap()),
    ("seals", |log, _| {
        common::append(log, 1);
        log.seal().unwrap();
    }),
    ("truncates the front", |log, _| {
        common::append(log, 3);
        log.truncate_front(log.offsets().start + 3).unwrap();
    }),
    ("truncates the back", |log, _| {
        common::append(log, 2);
        log.truncate_back(log.offsets().end - 1).unwrap();
    }),
];

/// Returns a writer with `RECORDS` records, and the options of a reader beside its `habit`.
fn beside(habit: fn(&Log, u64), every: u64) -> (Log, stonelog::Options) {
    const RECORDS: u64 = 600;
    let disk = SimDisk::new(every);
    let log = common::open(&disk);
    common::append(&log, RECORDS);
    let (writer, calls) = (log.clone(), AtomicU64::new(0));
    let act = move || {
        let call = calls.fetch_add(1, Ordering::Relaxed);
        assert!(call < 100_000, "the reader does not come to an end");
        if call % every == 0 {
            habit(&writer, call);
        }
    };
    let options = options(&disk).disk(Arc::new(Restless { inner: disk.clone(), act: Arc::new(act) }));
    (log, options)
}

#[test]
fn a_log_opens_beside_a_writer_that_never_pauses() {
    for (name, habit) in HABITS {
        for every in [1, 2, 3, 5, 11] {
            let what = format!("the writer {name} at one call in {every}");
            let (writer, options) = beside(habit, every);
            let durable = writer.durable_end();
            let log = options.open_read_only(DIRECTORY).unwrap_or_else(|error| panic!("{what}: {error}"));
            assert_eq!(log.recovery().damaged, [], "{what}");
            assert!(log.offsets().end >= durable, "{what}: {:?}", log.offsets());
            for offset in [durable - 1, durable - 50] {
                match log.read(offset) {
                    Ok(record) => assert_eq!(*record, common::content(offset), "{what}"),
                    Err(Error::OutOfRange { .. }) if offset < writer.offsets().start => {}
                    Err(error) => panic!("{what}: {offset}: {error}"),
                }
            }
        }
    }
}
