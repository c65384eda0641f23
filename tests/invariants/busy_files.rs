//! A file that is busy for a moment is neither damaged nor lost. A call that needs the file fails with an
//! error that says so, and the same call works afterwards.

use std::path::PathBuf;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::LogInternals;
use stonelog::internals::{Closing, Pool};
use stonelog::{Backups, DamagePolicy, Follower, Log, Options, RestorePoint, Result};

use testkit::BACKUP;
use testkit::common::{
    DIRECTORY, after, append, check, content, install, load, open, options, path, save, stores,
};
use testkit::sharing::{KeepsOpenFiles, Scanned, is_busy};

/// A writer, and a reader in another process.
struct Programs {
    scanned: Scanned,
    /// Whether the logs close each file after its use, as they do when handles are scarce.
    closes_files: bool,
    writer: Option<Log>,
    reader: Option<(Log, Follower)>,
}

impl Programs {
    fn new(closes_files: bool) -> Programs {
        Programs { scanned: Scanned::new(&SimDisk::new(1)), closes_files, writer: None, reader: None }
    }

    /// With `Serve`, a log that takes a busy file for damage would go on without its records.
    fn options(&self) -> Options {
        let mut disk: Arc<dyn Disk> = Arc::new(self.scanned.clone());
        if self.closes_files {
            disk = Arc::new(Closing::new(disk, Pool::new(0)));
        }
        options(&self.scanned.disk).disk(disk).on_damage(DamagePolicy::Serve)
    }

    fn log(&self) -> &Log {
        self.writer.as_ref().unwrap()
    }

    fn backups(&self) -> Backups {
        Backups::new(BACKUP).options(self.options())
    }

    fn open(&mut self) -> Result<()> {
        let log = self.options().open(DIRECTORY)?;
        assert_eq!(log.recovery().damaged, []);
        self.writer = Some(log);
        Ok(())
    }

    fn append_to(&self, end: u64) -> Result<()> {
        for offset in self.log().offsets().end..end {
            assert_eq!(self.log().append(content(offset))?, offset);
        }
        Ok(())
    }

    fn close(&mut self) -> Result<()> {
        self.writer.take().map_or(Ok(()), |log| log.close())
    }

    fn kill(&mut self) {
        self.scanned.disk.process_crash();
        (self.writer, self.reader) = (None, None);
    }

    fn open_reader(&mut self) -> Result<()> {
        let log = self.options().open_read_only(DIRECTORY)?;
        assert_eq!(log.recovery().damaged, []);
        let follower = log.follow(log.offsets().start);
        self.reader = Some((log, follower));
        Ok(())
    }

    fn follow(&mut self) -> Result<()> {
        let (log, follower) = self.reader.as_mut().unwrap();
        loop {
            let next = follower.offset();
            match follower.try_next() {
                Ok(Some(record)) => assert_eq!((record.offset(), record.to_vec()), (next, content(next))),
                Ok(None) => break,
                Err(error) => {
                    assert_eq!(follower.offset(), next, "a follower has skipped a record: {error}");
                    return Err(error);
                }
            }
        }
        assert_eq!(follower.offset(), log.offsets().end);
        Ok(())
    }
}

fn read_all(log: &Log) -> Result<()> {
    for offset in log.offsets() {
        assert_eq!(*log.read(offset)?, content(offset));
        log.written_at(offset)?.unwrap();
    }
    let found = log.scrub().collect::<Result<Vec<_>>>()?;
    assert!(found.is_empty(), "{found:?}");
    Ok(())
}

/// Writes enough edits for several new MANIFESTs.
fn put_values(log: &Log) -> Result<()> {
    for round in 0..40 {
        let before = log.meta("key")?;
        let put = log.put_meta("key", [round; 4000]);
        assert!(put.is_ok() || log.meta("key")? == before);
        put?;
    }
    Ok(())
}

fn verify(programs: &Programs) -> Result<()> {
    let verified = programs.backups().verify(Some(programs.log()))?;
    assert!(verified.damage.is_empty() && verified.healed.is_empty(), "{verified:?}");
    Ok(())
}

fn restore(programs: &Programs) -> Result<()> {
    programs.backups().restore("/restored", RestorePoint::newest())?;
    check(&options(&programs.scanned.disk).open("/restored")?, 30..150);
    Ok(())
}

type Step = (&'static str, fn(&mut Programs) -> Result<()>);

/// Each step can be repeated after an error.
const STEPS: &[Step] = &[
    ("create", Programs::open),
    ("append", |it| it.append_to(100)),
    ("open read-only", Programs::open_reader),
    ("follow", Programs::follow),
    ("append more", |it| it.append_to(140)),
    ("put values", |it| put_values(it.log())),
    ("follow again", Programs::follow),
    ("read in another process", |it| read_all(&it.reader.as_ref().unwrap().0)),
    ("save a snapshot", |it| save(it.log(), 20, false)),
    ("back up", |it| it.backups().save(it.log()).map(drop)),
    ("replace the snapshot", |it| save(it.log(), 30, true)),
    ("truncate the back", |it| it.log().truncate_back(110)),
    ("seal", |it| it.log().seal()),
    ("append after a truncation", |it| it.append_to(150)),
    ("back up again", |it| it.backups().save(it.log()).map(drop)),
    ("verify", |it| verify(it)),
    ("restore", |it| restore(it)),
    ("close", Programs::close),
    ("open", Programs::open),
    ("read", |it| read_all(it.log())),
    ("append after a restart", |it| it.append_to(160)),
    ("kill", |it| {
        it.kill();
        Ok(())
    }),
    ("recover", Programs::open),
    ("read after a recovery", |it| read_all(it.log())),
    ("load", |it| load(it.log()).map(|loaded| assert_eq!(loaded, (Some(30), 30..160)))),
    ("install", |it| install(it.log(), 200)),
    ("append after an install", |it| it.append_to(210)),
];

/// Runs all steps, while `file` is busy during step `at`. Returns whether that step has failed.
fn run_with_busy(closes_files: bool, at: usize, file: &PathBuf) -> bool {
    let mut programs = Programs::new(closes_files);
    let what = format!("{} is busy in the step {:?}", file.display(), STEPS[at].0);
    let mut has_failed = false;
    for (index, (name, step)) in STEPS.iter().enumerate() {
        if index == at {
            programs.scanned.hold(file);
            let outcome = step(&mut programs);
            programs.scanned.release();
            let Err(error) = outcome else { continue };
            assert!(is_busy(&error), "{what}: {error}");
            has_failed = true;
        }
        step(&mut programs).unwrap_or_else(|error| panic!("{what}: {name} fails afterwards: {error}"));
    }
    let log = open(&after(&programs.scanned.disk, Loss::KeepAll));
    assert_eq!(load(&log).unwrap(), (Some(200), 200..210), "{what}");
    assert_eq!(log.meta("key").unwrap(), Some(vec![39; 4000]), "{what}");
    has_failed
}

#[test]
fn each_call_gets_past_each_busy_file() {
    if testkit::skips_slow_test() {
        return;
    }
    let mut failures = 0;
    for closes_files in [false, true] {
        let mut undisturbed = Programs::new(closes_files);
        for (at, (name, step)) in STEPS.iter().enumerate() {
            step(&mut undisturbed).unwrap_or_else(|error| panic!("{name}: {error}"));
            for file in undisturbed.scanned.take_used() {
                failures += usize::from(run_with_busy(closes_files, at, &file));
            }
        }
    }
    assert!(failures > 100, "{failures}");
}

#[test]
fn a_busy_store_is_deleted_later() {
    let scanned = Scanned::new(&SimDisk::new(1));
    let log = options(&scanned.disk).disk(Arc::new(scanned.clone())).open(DIRECTORY).unwrap();
    append(&log, 100);
    let first = stores(&scanned.disk).remove(0);
    scanned.hold(path(&first));
    log.truncate_front(50).unwrap();
    assert!(stores(&scanned.disk).contains(&first));
    scanned.release();
    log.truncate_front(90).unwrap();
    assert!(!stores(&scanned.disk).contains(&first));
}

#[test]
fn a_lone_writer_needs_no_rename_over_an_open_file() {
    let disk = SimDisk::new(1);
    let options = || options(&disk).disk(Arc::new(KeepsOpenFiles::new(&disk)));
    for round in 1..=3 {
        let log = options().open(DIRECTORY).unwrap();
        append(&log, 100);
        put_values(&log).unwrap();
        save(&log, round * 50, true).unwrap();
        log.truncate_back(round * 100 - 5).unwrap();
        append(&log, 5);
        Backups::new(BACKUP).save(&log).unwrap();
        check(&log, round * 50..round * 100);
        disk.process_crash();
    }
}
