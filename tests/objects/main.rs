//! Tests backups in object storage. If any request fails, the new backup is either complete or
//! absent.
//!
//! These tests fail if a backup uploads the catalog before the stores. These tests fail if a backup
//! replaces the catalog of another process. These tests fail if a restore does not check an object.

use std::fmt;
use std::ops::Range;
use std::path::Path as FilePath;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures_core::Stream;
use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::recovery::verdict::Verdict;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::{BackupsInternals, SimInternals};
use stonelog::object_store::memory::InMemory;
use stonelog::object_store::path::Path;
use stonelog::object_store::{
    self, CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    ObjectStoreExt, PutMultipartOptions, PutOptions, PutPayload, PutResult, UploadPart,
};
use stonelog::{Backups, Error, Log, RestorePoint};
use testkit::common;

use testkit::common::{append, check, open, options};

#[path = "../invariants/backup_moments.rs"]
mod backup_moments;
#[path = "../invariants/backup_program.rs"]
mod backup_program;
#[path = "../invariants/backup_rules.rs"]
mod backup_rules;
#[path = "../invariants/backup_snapshots.rs"]
mod backup_snapshots;
#[path = "../invariants/backup_stories.rs"]
mod backup_stories;
#[path = "../invariants/queue/restores.rs"]
mod queue_restores;
mod shelf;

type Answer<T> = object_store::Result<T>;
/// `async_trait` generates this return type for async methods.
type Request<'a, T> = Pin<Box<dyn Future<Output = Answer<T>> + Send + 'a>>;
type Answers<T> = Pin<Box<dyn Stream<Item = Answer<T>> + Send>>;

/// Counts the requests, and says which request must fail. The first request has the number 1.
#[derive(Debug, Default)]
struct Faults {
    requests: AtomicU64,
    fails_at: AtomicU64,
    /// If this flag is set, the object storage executes the failing request, and only the answer is
    /// lost.
    is_done: AtomicBool,
    /// Whether the storage refuses all uploads.
    is_full: AtomicBool,
    /// This many of the next deletions fail, as a part of a batch does that gets a 503.
    busy_deletions: AtomicU64,
    /// Whether each deletion gets a 403.
    forbids_deletions: AtomicBool,
}

impl Faults {
    fn set(&self, fails_at: u64, is_done: bool) {
        self.requests.store(0, Ordering::Relaxed);
        self.fails_at.store(fails_at, Ordering::Relaxed);
        self.is_done.store(is_done, Ordering::Relaxed);
    }

    fn has_failed(&self) -> bool {
        (1..=self.requests.load(Ordering::Relaxed)).contains(&self.fails_at.load(Ordering::Relaxed))
    }

    async fn request<T>(&self, request: impl Future<Output = Answer<T>>) -> Answer<T> {
        let number = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
        if number != self.fails_at.load(Ordering::Relaxed) {
            return request.await;
        }
        if self.is_done.load(Ordering::Relaxed) {
            let _ = request.await;
        }
        Err(object_store::Error::Generic { store: "faulty", source: "the connection broke".into() })
    }
}

/// Object storage in memory. One request fails.
#[derive(Debug)]
struct Faulty {
    inner: Arc<InMemory>,
    faults: Arc<Faults>,
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("faulty")
    }
}

impl ObjectStore for Faulty {
    fn put_opts<'a, 'b, 'c>(
        &'a self,
        to: &'b Path,
        bytes: PutPayload,
        options: PutOptions,
    ) -> Request<'c, PutResult>
    where
        'a: 'c,
        'b: 'c,
        Self: 'c,
    {
        if self.faults.is_full.load(Ordering::Relaxed) {
            return Box::pin(async {
                Err(object_store::Error::Generic { store: "faulty", source: "over quota".into() })
            });
        }
        Box::pin(self.faults.request(self.inner.put_opts(to, bytes, options)))
    }

    fn put_multipart_opts<'a, 'b, 'c>(
        &'a self,
        to: &'b Path,
        options: PutMultipartOptions,
    ) -> Request<'c, Box<dyn MultipartUpload>>
    where
        'a: 'c,
        'b: 'c,
        Self: 'c,
    {
        Box::pin(async move {
            let upload = self.faults.request(self.inner.put_multipart_opts(to, options)).await?;
            let upload: Box<dyn MultipartUpload> =
                Box::new(FaultyUpload { upload, faults: self.faults.clone() });
            Ok(upload)
        })
    }

    fn get_opts<'a, 'b, 'c>(&'a self, from: &'b Path, options: GetOptions) -> Request<'c, GetResult>
    where
        'a: 'c,
        'b: 'c,
        Self: 'c,
    {
        Box::pin(self.faults.request(self.inner.get_opts(from, options)))
    }

    fn delete_stream(&self, paths: Answers<Path>) -> Answers<Path> {
        let source = || "Bulk delete failed".into();
        if self.faults.forbids_deletions.load(Ordering::Relaxed) {
            let error = object_store::Error::PermissionDenied { path: String::new(), source: source() };
            return Box::pin(Refusal(Some(error)));
        }
        let one_less = |left: u64| left.checked_sub(1);
        if self.faults.busy_deletions.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less).is_ok() {
            return Box::pin(Refusal(Some(object_store::Error::Generic {
                store: "faulty",
                source: source(),
            })));
        }
        self.inner.delete_stream(paths)
    }

    fn list(&self, prefix: Option<&Path>) -> Answers<ObjectMeta> {
        self.inner.list(prefix)
    }

    fn list_with_delimiter<'a, 'b, 'c>(&'a self, prefix: Option<&'b Path>) -> Request<'c, ListResult>
    where
        'a: 'c,
        'b: 'c,
        Self: 'c,
    {
        Box::pin(self.faults.request(self.inner.list_with_delimiter(prefix)))
    }

    fn copy_opts<'a, 'b, 'c, 'd>(
        &'a self,
        from: &'b Path,
        to: &'c Path,
        options: CopyOptions,
    ) -> Request<'d, ()>
    where
        'a: 'd,
        'b: 'd,
        'c: 'd,
        Self: 'd,
    {
        self.inner.copy_opts(from, to, options)
    }
}

/// A stream with one error.
struct Refusal(Option<object_store::Error>);

impl Stream for Refusal {
    type Item = Answer<Path>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Answer<Path>>> {
        Poll::Ready(self.0.take().map(Err))
    }
}

#[derive(Debug)]
struct FaultyUpload {
    upload: Box<dyn MultipartUpload>,
    faults: Arc<Faults>,
}

impl MultipartUpload for FaultyUpload {
    fn put_part(&mut self, bytes: PutPayload) -> UploadPart {
        let (part, faults) = (self.upload.put_part(bytes), self.faults.clone());
        Box::pin(async move { faults.request(part).await })
    }

    fn complete<'a, 'b>(&'a mut self) -> Request<'b, PutResult>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.faults.request(self.upload.complete()))
    }

    fn abort<'a, 'b>(&'a mut self) -> Request<'b, ()>
    where
        'a: 'b,
        Self: 'b,
    {
        Box::pin(self.faults.request(self.upload.abort()))
    }
}

/// Connects to the object storage. Restored logs are written to `disk`.
fn backups(store: &Arc<InMemory>, disk: &SimDisk) -> (Backups, Arc<Faults>) {
    let faults = Arc::new(Faults::default());
    let store = Faulty { inner: store.clone(), faults: faults.clone() };
    let backups = Backups::in_object_store(Arc::new(store), "backups/orders");
    (backups.options(options(disk)), faults)
}

/// Checks that the log in a restored directory is undamaged. Returns the offsets of this log.
fn restored(disk: &SimDisk, directory: &str) -> Range<u64> {
    let findings = inspect(disk, FilePath::new(directory), Depth::Everything).unwrap();
    let assessment = findings.assessment.as_ref().unwrap();
    assert_eq!((assessment.verdict, assessment.damage.len()), (Verdict::Clean, 0));
    assert!(findings.unnamed.is_empty() && findings.segments.iter().all(|s| s.index_defect.is_none()));
    let log = options(disk).open(directory).unwrap();
    let offsets = log.offsets();
    check(&log, offsets.clone());
    offsets
}

/// Returns the offsets in the newest backup.
fn newest(store: &Arc<InMemory>) -> Option<Range<u64>> {
    let disk = SimDisk::new(9);
    match backups(store, &disk).0.restore("/newest", RestorePoint::newest()) {
        Err(Error::NoLog { .. }) => None,
        outcome => {
            outcome.unwrap();
            Some(restored(&disk, "/newest"))
        }
    }
}

#[test]
fn only_new_files_are_uploaded() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let log = open(&disk);
    append(&log, 90);
    log.put_meta("vote", b"me").unwrap();
    let (backups, _) = backups(&store, &disk);
    let first = backups.save(&log).unwrap();
    assert_eq!((first.offsets, first.kept_files), (0..90, 0));
    let second = backups.save(&log).unwrap();
    assert_eq!((second.copied_files, second.offsets), (0, 0..90));
    append(&log, 10);
    log.truncate_front(30).unwrap();
    let third = backups.save(&log).unwrap();
    assert!(third.copied_files <= 2 && third.kept_files >= 2, "{third:?}");

    assert_eq!(backups.restore("/new", RestorePoint::newest()).unwrap().offsets, 30..100);
    assert_eq!(restored(&disk, "/new"), 30..100);
    assert_eq!(options(&disk).open("/new").unwrap().meta("vote").unwrap().as_deref(), Some(&b"me"[..]));
    assert!(matches!(backups.restore("/new", RestorePoint::newest()), Err(Error::BackupRefused { .. })));
    // A truncation has removed some records at the front of the log. An older backup still contains
    // these records.
    for (end, offsets) in [(100, 30..100), (31, 0..31), (30, 0..30), (29, 0..29), (0, 0..0)] {
        let directory = format!("/until/{end}");
        assert_eq!(backups.restore(&directory, RestorePoint::newest().offset(end)).unwrap().offsets, offsets);
        assert_eq!(restored(&disk, &directory), offsets);
    }
    let outcome = backups.restore("/far", RestorePoint::newest().offset(101));
    assert!(matches!(outcome, Err(Error::OutOfRange { offset: 101, .. })), "{outcome:?}");
}

#[test]
fn a_run_reads_only_the_newest_pieces_of_a_large_active_segment() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let (backups, _) = backups(&store, &disk);
    let open = || common::manual(&disk).segment_bytes(16 << 20).open("/log").unwrap();
    let save_after = |record: Vec<u8>| {
        let log = open();
        log.append(record).unwrap();
        log.sync().unwrap();
        let first = disk.steps();
        disk.record_trace(true);
        let saved = backups.save(&log);
        let reads = disk.trace().into_iter().filter(|it| it.step >= first && it.operation == Operation::Read);
        let bytes: u64 = reads.map(|read| read.length).sum();
        log.close().unwrap();
        saved.map(|_| bytes)
    };
    // Each run reads the first record, for its time.
    save_after(vec![0; 10]).unwrap();
    save_after(vec![0; 5 << 20]).unwrap();
    save_after(vec![1; 100_000]).unwrap();
    let old = common::files(&disk);
    let bytes = save_after(vec![2; 100_000]).unwrap();
    assert!((200_000..1 << 20).contains(&bytes), "{bytes}");

    backup_rules::put_back(&disk, &old);
    let refusal = save_after(vec![3; 100_000]).unwrap_err().to_string();
    assert!(refusal.contains("record 3 differs"), "{refusal}");
}

/// Repeats a backup, and makes a different request fail each time. The test tries two kinds of
/// failure: the request is not executed, or only its answer is lost.
#[test]
fn any_request_of_a_backup_may_fail() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let (mut start, mut earlier) = (Arc::new(InMemory::new()), None);
    for count in [40, 35] {
        append(&log, count);
        let new = log.offsets();
        let mut failures = 0;
        'requests: for request in 1.. {
            for is_done in [false, true] {
                let world = Arc::new(start.fork());
                let (backups, faults) = backups(&world, &disk);
                faults.set(request, is_done);
                let outcome = backups.save(&log);
                if !faults.has_failed() {
                    assert_eq!(outcome.unwrap().offsets, new);
                    start = world;
                    break 'requests;
                }
                failures += 1;
                faults.set(0, false);
                let what = format!("request {request}, done: {is_done}, {outcome:?}");
                let found = newest(&world);
                assert!(found == earlier || found == Some(new.clone()), "{what}: {found:?}");
                backups.save(&log).unwrap_or_else(|error| panic!("{what}, again: {error}"));
                assert_eq!(newest(&world), Some(new.clone()), "{what}");
            }
        }
        assert!(failures > 8, "{failures}");
        earlier = Some(new);
    }
}

/// Repeats a restore, and makes a different request fail each time. After the failure, the
/// directory cannot be opened as a log. The next restore continues the work of the failed restore.
#[test]
fn any_request_of_a_restore_may_fail() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let log = open(&disk);
    append(&log, 60);
    let (backups, faults) = backups(&store, &disk);
    let all = backups.save(&log).unwrap().copied_files;
    let mut kept = 0;
    for request in 1.. {
        let directory = format!("/restored/{request}");
        faults.set(request, false);
        let outcome = backups.restore(&directory, RestorePoint::newest());
        if !faults.has_failed() {
            assert_eq!(outcome.unwrap().offsets, 0..60);
            break;
        }
        assert!(matches!(outcome, Err(Error::Io { .. })), "{outcome:?}");
        let opened = options(&disk).open_read_only(&directory);
        assert!(matches!(opened, Err(Error::NoLog { .. } | Error::BackupUnfinished { .. })), "{opened:?}");
        faults.set(0, false);
        let again = backups.restore(&directory, RestorePoint::newest()).unwrap();
        assert_eq!(again.kept_files + again.copied_files, all);
        kept += again.kept_files;
        assert_eq!(restored(&disk, &directory), 0..60);
    }
    assert!(kept > 2, "{kept}");
}

#[test]
fn conflicting_backup_writers_are_detected() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let log = open(&disk);
    append(&log, 40);
    let (backups, _) = backups(&store, &disk);
    backups.save(&log).unwrap();
    append(&log, 10);
    let (other, other_log, is_first) = (backups.clone(), log.clone(), AtomicBool::new(true));
    let overtaken = backups.clone().on_progress(move |done, total| {
        // Another process makes a backup before this backup is finished.
        if done == total && is_first.swap(false, Ordering::Relaxed) {
            append(&other_log, 10);
            other.save(&other_log).unwrap();
        }
    });
    let outcome = overtaken.save(&log);
    assert!(matches!(outcome, Err(Error::BackupRefused { .. })), "{outcome:?}");
    assert_eq!(newest(&store), Some(0..60));

    // A restored log gets new records, and is backed up to the same location as the original log.
    // After that, this location belongs to the restored log. So a backup of the original log is
    // refused.
    backups.restore("/copy", RestorePoint::newest().offset(45)).unwrap();
    let copy = options(&disk).open("/copy").unwrap();
    append(&copy, 25);
    backups.save(&copy).unwrap();
    assert_eq!(newest(&store), Some(0..70));
    assert!(matches!(backups.save(&log), Err(Error::BackupRefused { .. })));
    let other = options(&disk).open("/other").unwrap();
    assert!(matches!(backups.save(&other), Err(Error::BackupRefused { .. })));
}

/// Flips one bit in each part of each object. The restore must notice every flipped bit.
#[test]
fn every_flipped_byte_is_noticed() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let log = open(&disk);
    append(&log, 30);
    backups(&store, &disk).0.save(&log).unwrap();
    let objects = wait(async {
        let mut objects = Vec::new();
        for folder in ["backups", "stores"] {
            let folder = Path::from(format!("backups/orders/{folder}"));
            let listed = store.list_with_delimiter(Some(&folder)).await.unwrap();
            objects.extend(listed.objects.into_iter().map(|object| object.location));
        }
        objects
    });
    assert!(objects.len() >= 3, "{objects:?}");
    for object in objects {
        let bytes = wait(async { store.get(&object).await.unwrap().bytes().await.unwrap() });
        for position in (0..bytes.len()).step_by(97) {
            let world = Arc::new(store.fork());
            let mut flipped = bytes.to_vec();
            flipped[position] ^= 4;
            wait(async { world.put(&object, flipped.into()).await.unwrap() });
            let disk = SimDisk::new(1);
            match backups(&world, &disk).0.restore("/flipped", RestorePoint::newest()) {
                Err(Error::Damaged(_)) => {}
                // Changes in the padding of a MANIFEST have no effect.
                Ok(_) if object.as_ref().contains("/backups/") => {
                    assert_eq!(restored(&disk, "/flipped"), 0..30)
                }
                other => panic!("byte {position} of {object}: {other:?}"),
            }
        }
    }
}

fn wait<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

/// S3 would refuse smaller parts.
#[test]
fn a_large_store_is_uploaded_in_parts_of_at_least_5_mib() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let log = options(&disk).segment_bytes(64 << 20).open("/log").unwrap();
    (0..11).for_each(|byte| _ = log.append(vec![byte; 1 << 20]).unwrap());
    let (backups, faults) = backups(&store, &disk);
    // The first requests are two listings, and the start of the upload.
    for request in 3..=7 {
        faults.set(request, false);
        assert!(matches!(backups.save(&log), Err(Error::Io { action: "uploading", .. })), "{request}");
    }
    faults.set(0, false);
    let (sender, steps) = std::sync::mpsc::channel();
    backups.clone().on_progress(move |done, _| sender.send(done >> 20).unwrap()).save(&log).unwrap();
    assert_eq!(Vec::from_iter(steps), [0, 5, 10, 11, 11]);
    backups.restore("/new", RestorePoint::newest()).unwrap();
    assert_eq!(*options(&disk).open("/new").unwrap().read(10).unwrap(), vec![10; 1 << 20]);
}

#[test]
fn a_forged_length_in_a_catalog_is_damage() {
    let (disk, shelf) = (SimDisk::new(1), shelf::Shelf::new());
    let (log, backups) = (open(&disk), shelf.backups(&disk));
    append(&log, 1);
    backups.save(&log).unwrap();
    let name = shelf.catalogs(&disk).remove(0);
    let bytes = shelf.read(&disk, &name);
    let end = bytes.windows(4).position(|bytes| bytes == b"end ").unwrap();
    let text = format!(
        "{}store 0000000000000001 {} 00000000 1\n",
        str::from_utf8(&bytes[..end]).unwrap(),
        1u64 << 60
    );
    let text = format!("{text}end {:08x}\n", crc32fast::hash(text.as_bytes()));
    shelf.write(&disk, &name, Some([text.as_bytes(), &bytes[end + 13..]].concat()));
    assert!(common::damage(backups.restore("/new", RestorePoint::newest())).what.contains("too large"));
}

#[test]
fn a_prune_repeats_a_deletion_that_finds_the_storage_busy_and_names_a_missing_permission() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let log = open(&disk);
    let (backups, faults) = backups(&store, &disk);
    for _ in 0..3 {
        append(&log, 40);
        backups.save(&log).unwrap();
    }
    faults.busy_deletions.store(3, Ordering::Relaxed);
    backups.prune(&[1]).unwrap();
    assert_eq!(faults.busy_deletions.load(Ordering::Relaxed), 0);
    assert_eq!(backups.list().unwrap().len(), 2);

    faults.forbids_deletions.store(true, Ordering::Relaxed);
    let message = backups.prune(&[2]).unwrap_err().to_string().replace('\n', " ");
    assert!(message.contains("their permissions") && !message.contains("network"), "{message}");
}

/// The prune sees the run's new objects, which no catalog names yet.
#[test]
fn a_prune_during_a_save_leaves_no_broken_backup() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let (log, backups) = (open(&disk), backups(&store, &disk).0);
    append(&log, 40);
    backups.save(&log).unwrap();
    append(&log, 100);
    let other = backups.clone();
    let prune_at_end = move |done, total| {
        if done == total {
            other.prune(&[]).unwrap();
        }
    };
    let outcome = backups.clone().on_progress(prune_at_end).save(&log);
    assert!(matches!(outcome, Err(Error::BackupRefused { .. })), "{outcome:?}");
    backups.save(&log).unwrap();
    assert_eq!((backups.verify(None).unwrap().damage, newest(&store)), (vec![], Some(0..140)));
}

/// Shipping joins and deletes the pieces that the restore has chosen.
#[test]
fn a_restore_starts_again_if_its_backup_is_replaced() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let (log, backups) = (open(&disk), backups(&store, &disk).0);
    let (go, wait) = std::sync::mpsc::sync_channel(0);
    let (wait, is_first) = (std::sync::Mutex::new(wait), AtomicBool::new(true));
    let paused = backups.clone().on_progress(move |_, _| {
        if is_first.swap(false, Ordering::Relaxed) {
            (0..2).for_each(|_| wait.lock().unwrap().recv().unwrap());
        }
    });
    let mut restoring = None;
    let on_round = |round: stonelog::Result<stonelog::Backup>| {
        let end = round.unwrap().offsets.end;
        if end == 10 {
            let paused = paused.clone();
            restoring = Some(std::thread::spawn(move || paused.restore("/new", RestorePoint::newest())));
            go.send(()).unwrap();
        }
        append(&log, 5);
        if end < 60 { std::ops::ControlFlow::Continue(()) } else { std::ops::ControlFlow::Break(()) }
    };
    backups.follow(&log, std::time::Duration::ZERO, on_round).unwrap();
    go.send(()).unwrap();
    assert_eq!(restoring.unwrap().join().unwrap().unwrap().offsets, 0..60);
}

#[test]
fn a_repair_does_not_take_an_outage_for_lost_records() {
    let (disk, store) = (SimDisk::new(1), Arc::new(InMemory::new()));
    let (log, (objects, faults)) = (open(&disk), backups(&store, &disk));
    append(&log, 100);
    objects.save(&log).unwrap();
    drop(log);
    disk.remove_file(common::path(&common::stores(&disk)[0])).unwrap();
    let mut places = stonelog::internals::repair::Places::default();
    objects.add_to(&mut places).unwrap();
    faults.set(1, false);
    let survey = stonelog::internals::repair::survey_with(
        &disk,
        "/log".as_ref(),
        stonelog::internals::repair::Basis::Manifest,
        &places,
    );
    assert!(matches!(survey, Err(Error::Io { action: "downloading", .. })), "{survey:?}");
}

/// The object storage is a real directory, and the log is on the real disk.
#[test]
fn a_local_directory_works_as_object_storage() {
    let home = tempfile::tempdir().unwrap();
    let log = stonelog::Options::new().file_mode(0o640).open(home.path().join("log")).unwrap();
    (0..50).for_each(|offset: u64| assert_eq!(log.append([offset as u8; 40]).unwrap(), offset));
    let root = home.path().join("a root (50%)");
    std::fs::create_dir(&root).unwrap();
    let store = Arc::new(object_store::local::LocalFileSystem::new_with_prefix(&root).unwrap());
    let backups = Backups::in_object_store(store.clone(), "my backups");
    backups.save(&log).unwrap();
    backups.save(&log).unwrap();
    // A wrapper hides the kind of the store, so this restore reads through `LocalFileSystem`.
    let wrapped = object_store::prefix::PrefixStore::new(store, "my backups");
    for (backups, name) in [(backups, "one"), (Backups::in_object_store(Arc::new(wrapped), ""), "two")] {
        backups.restore(home.path().join(name), RestorePoint::newest()).unwrap();
        assert_eq!(Log::open(home.path().join(name)).unwrap().records(..).map(Result::unwrap).count(), 50);
    }
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt;
        let mode = |path: std::path::PathBuf| std::fs::metadata(path).unwrap().permissions().mode();
        let catalog = root.join("my backups/backups/0000000000000001");
        assert_eq!(mode(catalog), mode(home.path().join("log/MANIFEST")));
    }
}

#[cfg(unix)]
#[test]
fn objects_in_a_local_directory_survive_each_power_cut() {
    use stonelog::internals::in_object_store_on;
    use testkit::cuts::{Cut, assert_settled, power_cuts};

    let on = |disk: &SimDisk| {
        let store = Arc::new(object_store::local::LocalFileSystem::new());
        in_object_store_on(Arc::new(disk.clone()), store, "objects".into()).options(options(disk))
    };
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    for Cut { disk, is_done, story } in power_cuts(&disk, || _ = on(&disk).save(&log).unwrap()) {
        match on(&disk).restore("/restored", RestorePoint::newest()) {
            Ok(_) => check(&options(&disk).open("/restored").unwrap(), 0..30),
            Err(Error::NoLog { .. }) if !is_done => {}
            Err(error) => panic!("{story}: {error}"),
        }
    }
    log.truncate_front(29).unwrap();
    on(&disk).save(&log).unwrap();
    assert!(on(&disk).prune(&[1]).unwrap() > 0);
    assert_settled(&disk, "/objects");
}

#[test]
#[ignore = "starts a process for each mutant; .ci/deep runs it"]
fn every_mutant_is_caught() {
    testkit::mutants::every_mutant_is_caught(testkit::mutants::Suite::Objects);
}
