//! Provides logs that the tests can damage. Checks promise G5 on a damaged log.

use std::ops::Range;
use std::path::PathBuf;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Error, Log};

use testkit::common::{
    AtRest, DIRECTORY, StoreAt, after, append, append_batch, check_records, content, files, manual, open,
    options, path, serve, take_apart,
};

/// A log that was closed or has crashed. The tests damage copies of this log.
pub(crate) struct Subject {
    pub(crate) label: String,
    pub(crate) disk: SimDisk,
    pub(crate) rest: AtRest,
    /// The end of the undamaged log.
    pub(crate) end: u64,
}

impl Subject {
    fn new(label: String, disk: SimDisk) -> Subject {
        let rest = take_apart(&disk);
        let opened = open(&disk.fork());
        Subject { label, disk, rest, end: opened.offsets().end }
    }

    /// No unsynced write is lost, so each record has a proof outside its store.
    fn killed(label: String, disk: &SimDisk) -> Subject {
        let subject = Subject::new(label, after(disk, Loss::KeepAll));
        for store in &subject.rest.stores {
            assert_eq!(proven(&subject.rest, store, &(0..u64::MAX)), subject.end, "{}", subject.label);
        }
        subject
    }

    pub(crate) fn clean(&self) -> bool {
        self.rest.closed.is_some()
    }
}

pub(crate) fn subjects() -> Vec<Subject> {
    let mut subjects = Vec::new();
    for seed in 0..3 {
        let disk = SimDisk::new(seed);
        let log = open(&disk);
        append(&log, 50);
        append_batch(&log, 4).unwrap();
        append(&log, 9 + seed * 5);
        subjects.push(Subject::killed(format!("{seed}, all kept"), &disk));
        subjects.push(Subject::new(format!("{seed}, unsynced lost"), after(&disk, Loss::LoseAll)));
        log.close().unwrap();
        let closed = after(&disk, Loss::LoseAll);
        subjects.push(Subject::new(format!("{seed}, closed"), closed));
        // The first recovery creates a segment with copied frames. Then the log crashes again.
        let again = after(&disk, Loss::KeepAll);
        let log = open(&again);
        append(&log, 6);
        subjects.push(Subject::killed(format!("{seed}, second life"), &again));
    }
    for seed in 10..12 {
        let disk = SimDisk::new(seed);
        let log = manual(&disk).open(DIRECTORY).unwrap();
        for _ in 0..9 {
            append(&log, 5);
            append_batch(&log, 2).unwrap();
            log.sync().unwrap();
        }
        subjects.push(Subject::killed(format!("{seed}, groups, all kept"), &disk));
        subjects.push(Subject::new(format!("{seed}, groups, unsynced lost"), after(&disk, Loss::LoseAll)));
    }
    subjects
}

/// `hit` is the damaged byte range in `store`. Returns the offset before which all records are
/// still proven to be durable. The proof can be in the manifest, in `WATERMARK` or in other frames.
pub(crate) fn proven(rest: &AtRest, store: &StoreAt, hit: &Range<u64>) -> u64 {
    let mut proven = rest.closed.unwrap_or(0);
    for other in &rest.stores {
        proven = proven.max(other.seal.unwrap_or(0)).max(other.born.unwrap_or(0));
        proven = proven.max(other.proven.unwrap_or(0));
        if other.seal.is_some() {
            continue;
        }
        for frame in &other.frames {
            let survives = other.id != store.id || hit.end <= frame.position || frame.end <= hit.start;
            if survives {
                proven = proven.max(frame.watermark.unwrap_or(0));
            }
        }
    }
    proven
}

pub(crate) fn hit_records(store: &StoreAt, hit: &Range<u64>) -> Vec<u64> {
    let frames = store.frames.iter().filter(|frame| hit.start < frame.end && frame.position < hit.end);
    frames.filter_map(|frame| frame.offset).collect()
}

/// Returns the first offset of the first damaged batch. If one record of a batch is damaged, all
/// records of the batch are lost.
pub(crate) fn first_batch_hit(store: &StoreAt, hit: &Range<u64>) -> Option<u64> {
    store
        .frames
        .iter()
        .filter(|frame| hit.start < frame.end && frame.position < hit.end)
        .find_map(|frame| frame.batch)
}

/// Reads every record before `end`. Each read must return the right record, or an error with the
/// offset of the damaged record.
pub(crate) fn never_wrong(log: &Log, end: u64, hit: &[u64], what: &str) {
    for offset in log.offsets().start..end {
        match log.read(offset) {
            Ok(record) => {
                assert_eq!(&*record, content(offset), "{what}: wrong data at {offset}");
                assert!(!hit.contains(&offset), "{what}: {offset} was hit and is served");
            }
            Err(Error::Damaged(damage)) => {
                assert_eq!(damage.offsets, Some(offset..offset + 1), "{what}");
                assert!(hit.contains(&offset), "{what}: {offset} was not hit, but {damage}");
            }
            Err(error) => panic!("{what}: reading {offset}: {error}"),
        }
    }
    // The iterator must return an error for each damaged record. The iterator must not skip a
    // record.
    let mut next = log.offsets().start;
    for record in log.records(..end) {
        match record {
            Ok(record) => {
                assert_eq!((record.offset(), &*record), (next, &content(next)[..]), "{what}");
            }
            Err(Error::Damaged(damage)) => {
                assert_eq!(damage.offsets, Some(next..next + 1), "{what}");
            }
            Err(error) => panic!("{what}: listing {next}: {error}"),
        }
        next += 1;
    }
    assert_eq!(next, end, "{what}: records() ended early");
}

/// Whether the damage has hit the only place that has the first offset of the newest store.
fn has_lost_its_offset(subject: &Subject, store: &StoreAt, hit: &Range<u64>) -> bool {
    let mut used = subject.rest.stores.iter().filter(|other| !other.frames.is_empty());
    let is_newest = used.next_back().is_some_and(|newest| newest.id == store.id);
    let follows_unsealed = used.next_back().is_some_and(|previous| previous.seal.is_none());
    (512..1024).contains(&hit.start) && is_newest && follows_unsealed && store.proven.is_none()
}

/// Such a store is damaged if a frame proves one of its records, and a torn write otherwise.
fn judge_without_offset(store: &StoreAt, damaged: &SimDisk, what: &str) {
    let base = store.frames[0].offset.unwrap();
    let is_proven = store.frames.iter().any(|frame| frame.watermark > Some(base));
    match options(&damaged.fork()).open(DIRECTORY) {
        Ok(log) => assert!(!is_proven && log.offsets().end == base, "{what}: {:?}", log.offsets()),
        Err(Error::Damaged(damage)) => {
            assert!(is_proven, "{what}: refused a tear: {damage}");
            assert_eq!(
                (damage.file, damage.position),
                (PathBuf::from(path(&store.name)), Some(512)),
                "{what}"
            );
        }
        Err(error) => panic!("{what}: {error}"),
    }
    let log = serve(&damaged.fork()).unwrap_or_else(|error| panic!("{what}: Serve does not open: {error}"));
    assert!(log.offsets().end <= base, "{what}: {:?}", log.offsets());
    never_wrong(&log, log.offsets().end, &[], what);
}

/// Checks promise G5 after the bytes `hit` of one store were damaged.
pub(crate) fn judge(subject: &Subject, store: &StoreAt, damaged: &SimDisk, hit: &Range<u64>, what: &str) {
    let what = &format!("{}: {what}", subject.label);
    if has_lost_its_offset(subject, store, hit) {
        return judge_without_offset(store, damaged, what);
    }
    let records = hit_records(store, hit);
    let proven = proven(&subject.rest, store, hit);
    let scanned = store.seal.is_none() && !subject.clean();
    let missed = records.iter().any(|offset| *offset < proven);
    let head = store.seal.is_none() && hit.start < 52;
    let refused = damaged.fork();
    let bytes_before = files(&refused);
    match options(&refused).open(DIRECTORY) {
        Ok(log) => {
            assert!(!(scanned && missed), "{what}: {records:?} below the proven end {proven} went unnoticed");
            assert!(!head, "{what}: a lost head went unnoticed");
            let first_hit = first_batch_hit(store, hit).filter(|_| scanned).unwrap_or(subject.end);
            let end = log.offsets().end;
            assert!(
                end >= proven && end >= subject.end.min(first_hit),
                "{what}: ends at {end}, proven {proven}"
            );
            assert!(end <= subject.end, "{what}: strangers");
            never_wrong(&log, end, &records, what);
        }
        Err(Error::Damaged(damage)) => {
            assert!(head || (scanned && missed), "{what}: refused a tear: {damage}");
            assert_eq!(damage.file, PathBuf::from(path(&store.name)), "{what}: {damage}");
            assert!(damage.proof.is_some(), "{what}: no proof: {damage}");
            let text = damage.to_string();
            assert!(text.contains("log-repair check /log"), "{what}: {text}");
            if missed && scanned && !head {
                let named = damage.offsets.clone().unwrap_or_else(|| panic!("{what}: no offsets: {damage}"));
                assert!(named.contains(&records[0]), "{what}: {damage} does not name {records:?}");
                let position = damage.position.unwrap_or_else(|| panic!("{what}: no position: {damage}"));
                let frame = store.frames.iter().find(|frame| frame.offset == Some(records[0])).unwrap();
                assert_eq!(position, frame.position, "{what}: {damage}");
            }
            let mut now = files(&refused);
            now.insert("LOCK".to_string(), bytes_before["LOCK"].clone());
            assert_eq!(now, bytes_before, "{what}: refusing changed something");
        }
        Err(error) => panic!("{what}: {error}"),
    }
    serve_it(subject, store, damaged, (&records, hit), proven, what);
}

/// Whether the damage has destroyed the head and all frames of the last unsealed store. If so, the
/// end of the log is unknown, and the log can only be read. The end of an earlier store is always
/// known, because the next store begins at that offset.
pub(crate) fn nothing_left(subject: &Subject, store: &StoreAt, hit: &Range<u64>) -> bool {
    let headless = hit.start < 52 || (hit.end >= store.length && hit.start < 1024);
    let frameless = store.frames.iter().all(|frame| hit.start < frame.end && frame.position < hit.end);
    let is_last = subject.rest.stores.iter().all(|other| other.id <= store.id || other.frames.is_empty());
    store.seal.is_none() && !subject.clean() && headless && frameless && is_last
}

/// Opens the damaged log with `DamagePolicy::Serve`. All undamaged records must be readable, and
/// appends must work. The damaged files must not change.
pub(crate) fn serve_it(
    subject: &Subject,
    store: &StoreAt,
    damaged: &SimDisk,
    (hit, range): (&[u64], &Range<u64>),
    proven: u64,
    what: &str,
) {
    let disk = damaged.fork();
    let before = disk.read_file(path(&store.name)).unwrap();
    let log = serve(&disk).unwrap_or_else(|error| panic!("{what}: Serve does not open: {error}"));
    let end = log.offsets().end;
    assert!(end >= proven && end <= subject.end, "{what}: Serve ends at {end}, proven {proven}");
    never_wrong(&log, end, hit, what);
    let damage_stands = hit.iter().any(|offset| *offset < end);
    match log.append_batch(Vec::<Vec<u8>>::new()) {
        Ok(_) => {}
        Err(Error::ReadOnly { .. }) if nothing_left(subject, store, range) => return,
        Err(error) => panic!("{what}: Serve takes no appends: {error}"),
    }
    append(&log, 3);
    check_records(&log, end..end + 3);
    let worlds = [after(&disk, Loss::LoseAll), {
        log.close().unwrap_or_else(|error| panic!("{what}: {error}"));
        disk.fork()
    }];
    for (world, how) in worlds.iter().zip(["a power loss", "a close"]) {
        let log = serve(world).unwrap_or_else(|error| panic!("{what}: Serve after {how}: {error}"));
        assert_eq!(log.offsets().end, end + 3, "{what}: after {how}");
        never_wrong(&log, end, hit, &format!("{what}, after {how}"));
        check_records(&log, end..end + 3);
        append(&log, 2);
        log.close().unwrap_or_else(|error| panic!("{what}: {error}"));
        if damage_stands {
            let now = world.read_file(path(&store.name));
            let length = (store.end_of_frames() as usize).min(before.len());
            assert_eq!(
                now.as_deref().map(|now| &now[..length.min(now.len())]),
                Some(&before[..length]),
                "{what}: the damaged file changed"
            );
        }
    }
}
