//! An open journal: its log, its members, and its size.
//!
//! Invariants: a member is in the table before the journal has its Join, so that a checkpoint never
//! drops a Join without writing a new one. A failure of the journal costs no record: the commit then
//! syncs its own store, which has the same bytes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::checkpoint::{self, Entry, Status};
use crate::disk::Background;
use crate::engine::{Backlog, Handles, Membership, Rounds, SharedJournal, Task, Users, pool_of_process};
use crate::error::{Error, Result};
use crate::format::redo::{Join, Link, Record};
use crate::log::Log;
use crate::options::{AutoRepair, DamagePolicy, Options, ReadMode};
use crate::recovery::redo::{Part, read_parts};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

const LARGEST_SEGMENT_BYTES: u64 = 8 << 20;
/// The journal has room for this many segments. The bound keeps a restart short.
const MOST_SEGMENTS: u64 = 8;
/// A checkpoint follows this long after a record, or when a quarter of the room is used. It costs each busy
/// log one sync.
const CHECKPOINT_AFTER: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub(super) struct Running {
    /// The path that the links of its logs lead to.
    pub(super) directory: PathBuf,
    /// `None` if the disk has no background threads.
    pub(super) rounds: Option<Arc<Rounds>>,
    options: Options,
    log: Mutex<Log>,
    members: Mutex<BTreeMap<u64, Entry>>,
    /// A thread holds this lock during a checkpoint. The value says whether the journal is closed.
    checkpointing: Mutex<bool>,
    checkpoint_task: Arc<Task>,
    /// The thread that runs that task. It keeps the journal's files open.
    pub(super) users: Arc<Users>,
    /// The bytes from before the last checkpoint began that are still there, and those that came since.
    old_bytes: AtomicU64,
    new_bytes: AtomicU64,
    most_bytes: AtomicU64,
    /// `false` from a failed append until a checkpoint has succeeded, and after the close.
    is_working: AtomicBool,
    is_allowed: AtomicBool,
    is_eager: AtomicBool,
    last_committer: AtomicU64,
    handles: Arc<Handles>,
}

impl Running {
    pub(super) fn open(given: &Options, directory: &Path) -> Result<Arc<Running>> {
        let options = Options {
            segment_bytes: given.segment_bytes.min(LARGEST_SEGMENT_BYTES),
            saves_space: true,
            read_mode: ReadMode::Buffered,
            // The repair leaves a gap, which tells each reader whose writes may be missing.
            auto_repair: AutoRepair::AcceptLoss,
            lock_timeout: given.lock_timeout,
            file_mode: given.file_mode,
            disk: given.disk.clone(),
            ..Options::new()
        };
        refuse_other_log(&options, directory)?;
        let log = open_log(&options, directory)?;
        let directory = log.core()?.shared.place.directory.clone();
        let members = read_members(&options, &directory)?;
        let has_threads = options.disk.background() == Background::Threads;
        let pool = has_threads.then(pool_of_process).transpose();
        let pool = pool.map_err(|error| Error::io("starting a thread for", &directory, None, error))?;
        let stored_bytes = log.segments().iter().map(|segment| segment.length).sum();

        let running = Arc::new_cyclic(|this: &Weak<Running>| {
            let users = Arc::<Users>::default();
            let work = checkpoint_work(this.clone(), users.clone());
            Running {
                directory,
                rounds: pool.clone().map(Rounds::on),
                options,
                log: Mutex::new(log),
                members: Mutex::new(members),
                checkpointing: Mutex::new(false),
                checkpoint_task: pool.map_or_else(Arc::default, |pool| Task::new(pool, work)),
                users,
                old_bytes: AtomicU64::new(0),
                new_bytes: AtomicU64::new(stored_bytes),
                most_bytes: AtomicU64::new(0),
                is_working: AtomicBool::new(true),
                is_allowed: AtomicBool::new(true),
                is_eager: AtomicBool::new(false),
                last_committer: AtomicU64::new(0),
                handles: Handles::of_process(),
            }
        });
        running.fit_to_disk();
        if !running.log().offsets().is_empty() {
            running.checkpoint_task.demand_within(CHECKPOINT_AFTER);
        }
        Ok(running)
    }

    fn log(&self) -> Log {
        lock(&self.log).clone()
    }

    pub(super) fn allow(&self, is_allowed: bool) {
        self.is_allowed.store(is_allowed, Ordering::Relaxed);
    }

    pub(super) fn share_always(&self) {
        self.is_eager.store(true, Ordering::Relaxed);
    }

    pub(super) fn membership(self: &Arc<Running>, link: Link, path_back: String) -> Membership {
        let is_eager = self.is_eager.load(Ordering::Relaxed);
        Membership { journal: self.clone(), link, path_back, handles: self.handles.clone(), is_eager }
    }

    pub(super) fn part_of(&self, member: u64) -> Option<Arc<Part>> {
        match &lock(&self.members).get(&member)?.status {
            Status::Crashed(part) => Some(part.clone()),
            Status::Joined(_) => None,
        }
    }

    /// A journal must not fill a small disk.
    fn fit_to_disk(&self) {
        let free = self.options.disk.free_space(&self.directory).ok().flatten();
        let by_disk = free.map_or(u64::MAX, |free| free / 16);
        self.most_bytes.store(by_disk.min(self.options.segment_bytes * MOST_SEGMENTS), Ordering::Relaxed);
    }

    fn checkpoint_in_background(&self) {
        let is_closed = lock(&self.checkpointing);
        if *is_closed {
            return;
        }
        let outcome = self.reopen_if_poisoned().and_then(|()| self.checkpoint());
        self.is_working.store(outcome.is_ok(), Ordering::Relaxed);
        if let Err(error) = outcome {
            tracing::warn!(directory = %self.directory.display(), %error,
                "the journal could not be shortened. Until it can, each log syncs by itself, which is slower");
            self.checkpoint_task.demand_within(CHECKPOINT_AFTER);
        }
    }

    fn reopen_if_poisoned(&self) -> Result<()> {
        let log = self.log();
        if log.core()?.check_writable().is_ok() {
            return Ok(());
        }
        // The append that met the failure has reported it.
        let _ = log.close();
        let reopened = open_log(&self.options, &self.directory)?;
        *lock(&self.log) = reopened;
        Ok(())
    }

    /// The caller must hold `checkpointing`.
    fn checkpoint(&self) -> Result<()> {
        let log = self.log();
        self.old_bytes.fetch_add(self.new_bytes.swap(0, Ordering::Relaxed), Ordering::Relaxed);
        self.fit_to_disk();
        let journal = checkpoint::Journal {
            log: &log,
            disk: self.options.disk.as_ref(),
            directory: &self.directory,
            members: &self.members,
            most_bytes: self.most_bytes.load(Ordering::Relaxed),
        };
        let carried_bytes = journal.checkpoint()?;
        self.old_bytes.store(carried_bytes, Ordering::Relaxed);
        if carried_bytes > journal.most_bytes / 2 {
            tracing::warn!(directory = %self.directory.display(), carried_bytes,
                "the journal keeps the records of logs that were not opened since a crash. Open each log once");
        }
        Ok(())
    }

    pub(super) fn close(&self) -> Result<()> {
        let mut is_closed = lock(&self.checkpointing);
        if std::mem::replace(&mut *is_closed, true) {
            return Ok(());
        }
        self.is_working.store(false, Ordering::Relaxed);
        let shortened = self.checkpoint();
        let closed = self.log().close();
        shortened.and(closed)
    }

    fn note_failure(&self, error: &Error) {
        if self.is_working.swap(false, Ordering::Relaxed) {
            tracing::warn!(directory = %self.directory.display(), %error,
                "the journal takes no records. Until it does again, each log syncs by itself, which is slower");
            self.checkpoint_task.demand();
        }
    }
}

impl SharedJournal for Running {
    fn note_commit(&self, member: u64) -> bool {
        if !self.is_allowed.load(Ordering::Relaxed) {
            return false;
        }
        let last = self.last_committer.swap(member, Ordering::Relaxed);
        last != member && last != 0
    }

    fn join(&self, link: Link, backlog: Arc<Backlog>) -> Result<()> {
        let member = link.member;
        lock(&self.members).insert(member, Entry { link: link.clone(), status: Status::Joined(backlog) });
        let log = self.log();
        let join = Join { link, since: log.durable_end(), is_complete: true };
        log.append(join.encode()).map(drop).inspect_err(|error| {
            self.release(member);
            self.note_failure(error);
        })
    }

    fn release(&self, member: u64) {
        lock(&self.members).remove(&member);
    }

    fn reserve(&self, bytes: u64) -> bool {
        if !self.is_working.load(Ordering::Relaxed) || !self.is_allowed.load(Ordering::Relaxed) {
            return false;
        }
        let most_bytes = self.most_bytes.load(Ordering::Relaxed);
        let new_bytes = self.new_bytes.load(Ordering::Relaxed);
        // What a record adds to the bytes of its commit.
        const OVERHEAD: u64 = 56;
        let wanted = new_bytes + bytes + OVERHEAD;
        if new_bytes > 0 && wanted >= most_bytes / 4 {
            self.checkpoint_task.demand();
        }
        self.checkpoint_task.demand_within(CHECKPOINT_AFTER);
        let has_room = self.old_bytes.load(Ordering::Relaxed) + wanted <= most_bytes;
        if has_room {
            self.new_bytes.fetch_add(bytes + OVERHEAD, Ordering::Relaxed);
        }
        has_room
    }

    fn append(&self, records: &[&[u8]]) -> bool {
        if mutant::on(Mutant::JournalUnsynced) {
            return self.log().submit_batch(records).wait().is_ok();
        }
        let appended = self.log().append_batch(records);
        appended.inspect_err(|error| self.note_failure(error)).is_ok()
    }

    fn run_background(&self) {
        let disk = &self.options.disk;
        let odds = if self.checkpoint_task.is_demanded() { 2 } else { 24 };
        let has_work = self.new_bytes.load(Ordering::Relaxed) > 0 || !self.is_working.load(Ordering::Relaxed);
        if has_work && disk.random().is_multiple_of(odds) {
            self.checkpoint_task.take();
            self.checkpoint_in_background();
        }
    }
}

fn checkpoint_work(running: Weak<Running>, users: Arc<Users>) -> impl Fn() + Send + Sync {
    move || {
        let Some(_using) = users.enter() else { return };
        if let Some(running) = running.upgrade() {
            running.checkpoint_in_background();
        }
    }
}

fn open_log(options: &Options, directory: &Path) -> Result<Log> {
    let log = options.clone().open(directory)?;
    // The repair has logged its report, and the logs that it concerns say so when they are opened.
    if log.repaired()?.is_some() {
        log.acknowledge_repair()?;
    }
    Ok(log)
}

/// A journal deletes its records. So it must never take over a log with those of a program.
fn refuse_other_log(options: &Options, directory: &Path) -> Result<()> {
    // Whatever keeps the log from being read is for the opening to report, or to repair.
    let reading = options.clone().on_damage(DamagePolicy::Serve).open_read_only(directory);
    let Ok(log) = reading else { return Ok(()) };
    let first = log.read(log.readable_from(log.offsets().start));
    let has_other_records = first.is_ok_and(|record| Record::decode(&record).is_none());
    if has_other_records || !log.meta_keys("")?.iter().all(|key| key == "retention/clock") {
        let why =
            format!("{} contains a log that is no journal. Choose another directory", directory.display());
        return Err(Error::InvalidOption { option: "journal", why });
    }
    Ok(())
}

/// The members of an earlier run. Each stays until its log is recovered.
fn read_members(options: &Options, directory: &Path) -> Result<BTreeMap<u64, Entry>> {
    let mut members = BTreeMap::new();
    for (member, part) in read_parts(options.disk.as_ref(), directory, &[])? {
        // Damage may have taken its Join. Its writes can still help a repair.
        let unknown = || Link { member, uuid: [0; 16], path: String::new() };
        let link = part.link.clone().unwrap_or_else(unknown);
        members.insert(member, Entry { link, status: Status::Crashed(Arc::new(part)) });
    }
    Ok(members)
}
