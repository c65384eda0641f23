//! The life of a journal: its opening, its background tasks, a new log after a failure, and its close.
//!
//! Invariant: the journal's log is replaced only while no open member needs it. The journal first stops
//! taking writes, and then syncs all stores.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::checkpoint::Checkpoint;
use super::opening;
use super::room::{LARGEST_SEGMENT_BYTES, Room};
use super::running::{CHECKPOINT_AFTER, Health, Running, State};
use crate::disk::Background;
use crate::engine::{Backlog, Rounds, SharedJournal, Task, Users, pool_of_process};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::redo::{Join, Link, summary};
use crate::log::Log;
use crate::manifest::link::{self, Linked};
use crate::options::{Options, ReadMode};
use crate::recovery::unfinished::exists;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// The pause after a failed checkpoint doubles from this value.
const SHORTEST_PAUSE: Duration = Duration::from_millis(200);

/// See the module's documentation.
pub(super) struct JournalUpkeep {
    pub(super) running: Running,
    /// The path that the links of its logs lead to.
    pub(super) directory: PathBuf,
    /// `None` if the disk has no background threads.
    pub(super) rounds: Option<Arc<Rounds>>,
    /// The threads that run its tasks. They keep the journal's files open.
    pub(super) users: Arc<Users>,
    options: Options,
    retry_task: Arc<Task>,
    /// A thread holds this lock during a checkpoint, and takes it before those of `running`.
    checkpoints: Mutex<Checkpoints>,
}

/// What one checkpoint leaves for the next.
struct Checkpoints {
    /// See [`Checkpoint::set_aside`].
    set_aside: Option<BTreeSet<u64>>,
    /// Whether the log may have the report of a repair.
    may_have_report: bool,
    pause: Duration,
}

fn options_of_log(given: &Options) -> Options {
    Options {
        segment_bytes: given.segment_bytes.min(LARGEST_SEGMENT_BYTES),
        saves_space: true,
        is_journal: true,
        read_mode: ReadMode::Buffered,
        lock_timeout: given.lock_timeout,
        file_mode: given.file_mode,
        disk: given.disk.clone(),
        ..Options::new()
    }
}

impl JournalUpkeep {
    pub(super) fn open(given: &Options, directory: &Path) -> Result<Arc<JournalUpkeep>> {
        let options = options_of_log(given);
        let members = Mutex::default();
        let opening::Opened { log, needs_checkpoint } = opening::open(&options, directory, &members)?;
        let directory = log.core()?.shared.place.directory.clone();
        let has_threads = options.disk.background() == Background::Threads;
        let pool = has_threads.then(pool_of_process).transpose();
        let pool = pool.map_err(|error| Error::no_thread(&directory, error))?;
        let has_records = !log.offsets().is_empty() || !lock(&members).crashed().is_empty();
        let room = Room::new(options.segment_bytes, log.segments().iter().map(|it| it.length).sum());
        let state =
            State { log, room, health: Health::Working, is_allowed: true, admitted: 0, has_open_end: false };
        let checkpoints =
            Checkpoints { set_aside: None, may_have_report: needs_checkpoint, pause: SHORTEST_PAUSE };

        let upkeep = Arc::new_cyclic(|this: &Weak<JournalUpkeep>| {
            let users = Arc::<Users>::default();
            let task = |work| match &pool {
                Some(pool) => Task::new(pool.clone(), while_open(this.clone(), users.clone(), work)),
                None => Arc::default(),
            };
            let running = Running {
                state: Mutex::new(state),
                members,
                checkpoint_task: task(JournalUpkeep::checkpoint_or_warn),
                summary_task: task(JournalUpkeep::after_writes),
                last_committer: AtomicU64::new(0),
            };
            let retry_task = task(JournalUpkeep::checkpoint_or_warn);
            let rounds = pool.map(Rounds::on);
            let checkpoints = Mutex::new(checkpoints);
            JournalUpkeep { running, directory, rounds, users, options, retry_task, checkpoints }
        });
        upkeep.fit_to_disk();
        if needs_checkpoint {
            upkeep.checkpoint_or_warn();
        }
        if has_records {
            upkeep.running.checkpoint_task.demand_within(CHECKPOINT_AFTER);
        }
        Ok(upkeep)
    }

    fn fit_to_disk(&self) {
        // A disk that cannot tell keeps the last limit.
        if let Ok(Some(free_bytes)) = self.options.disk.free_space(&self.directory) {
            lock(&self.running.state).room.fit_to(free_bytes);
        }
    }

    fn after_writes(&self) {
        self.running.summarize();
        self.watch();
    }

    /// Notices files that are gone, and a disk that fills.
    pub(super) fn watch(&self) {
        // A checkpoint deletes stores, and does the same checks.
        let Ok(_checkpoints) = self.checkpoints.try_lock() else { return };
        if lock(&self.running.state).health != Health::Working {
            return;
        }
        if self.is_lost(&self.running.log()) {
            let cause = io::Error::new(io::ErrorKind::NotFound, "its files were deleted, moved or replaced");
            self.running.note_failure(&Error::io("using", &self.directory, None, cause));
        }
        self.fit_to_disk();
        let needs_checkpoint = lock(&self.running.state).room.needs_checkpoint();
        if needs_checkpoint {
            self.running.checkpoint_task.demand();
        }
    }

    /// Whether the members might not find `log` after a crash. A refused read proves nothing.
    fn is_lost(&self, log: &Log) -> bool {
        let is_unreadable =
            || matches!(link::read(self.options.disk.as_ref(), &self.directory), Ok(Linked::Unknown));
        (self.has_left_its_path(log) || is_unreadable()) && !self.has_moved_with_logs()
    }

    /// Whether files of `log` are certainly not where the members look. A failed read is no proof.
    fn has_left_its_path(&self, log: &Log) -> bool {
        let Ok(core) = log.core() else { return false };
        let disk = self.options.disk.as_ref();
        let is_missing = |name: &str| matches!(exists(disk, &self.directory.join(name)), Ok(false));
        let lacks_store = log.segments().iter().any(|it| is_missing(&names::store(it.id)));
        let is_other = match link::read(disk, &self.directory) {
            Ok(Linked::Unknown) => {
                is_missing(crate::manifest::FILE_NAME) || core.shared.place.disk.is_replaced()
            }
            Ok(linked) => linked != Linked::No(core.shared.place.uuid),
            Err(_) => false,
        };
        lacks_store || is_other
    }

    /// The links are relative, so they stay right if a directory above the journal gets another name.
    fn has_moved_with_logs(&self) -> bool {
        let disk = self.options.disk.as_ref();
        let links: Vec<Link> = lock(&self.running.members).open().map(|open| open.link.clone()).collect();
        let is_in_place = |link: &Link| {
            let found = link::read(disk, &link.target(&self.directory));
            matches!(found, Ok(Linked::To(found)) if found.member == link.member)
        };
        // Without a member in its place, nothing needs a journal at the old path.
        !links.iter().any(is_in_place)
    }

    fn checkpoint_or_warn(&self) {
        if let Err(error) = self.checkpoint() {
            tracing::warn!(directory = %self.directory.display(), %error,
                "the journal could not be shortened. Until it can, each log syncs by itself, which is slower");
        }
    }

    /// Also brings a journal that has failed back to work.
    pub(super) fn checkpoint(&self) -> Result<()> {
        let mut checkpoints = lock(&self.checkpoints);
        if lock(&self.running.state).health == Health::Closed {
            return Ok(());
        }
        let outcome = self.reopen_if_unusable(&mut checkpoints).and_then(|()| self.shorten(&mut checkpoints));
        if outcome.is_ok() {
            lock(&self.running.state).health = Health::Working;
            checkpoints.pause = SHORTEST_PAUSE;
        } else {
            self.running.stop_sharing();
            self.retry_task.demand_within(checkpoints.pause);
            checkpoints.pause = CHECKPOINT_AFTER.min(checkpoints.pause * 2);
        }
        outcome
    }

    fn with_checkpoint<T>(
        &self,
        checkpoints: &mut Checkpoints,
        step: impl FnOnce(Checkpoint<'_>) -> Result<T>,
    ) -> Result<T> {
        let state = lock(&self.running.state);
        let log = state.log.clone();
        let place = log.core()?.shared.place.clone();
        let checkpoint = Checkpoint {
            log: &log,
            place: &place,
            outside: self.options.disk.as_ref(),
            members: &self.running.members,
            set_aside: &mut checkpoints.set_aside,
            room_for_gone_logs: state.room.for_gone_logs(),
            block_bytes: state.room.block_bytes(),
        };
        drop(state);
        step(checkpoint)
    }

    fn shorten(&self, checkpoints: &mut Checkpoints) -> Result<()> {
        lock(&self.running.state).room.begin_checkpoint();
        self.fit_to_disk();
        let summary_bytes = self.with_checkpoint(checkpoints, |checkpoint| checkpoint.run())?;
        lock(&self.running.state).room.end_checkpoint(summary_bytes);
        // The report has kept each opening from trusting the repaired records, which are gone now.
        if checkpoints.may_have_report {
            self.running.log().acknowledge_repair()?;
            checkpoints.may_have_report = false;
        }
        Ok(())
    }

    fn reopen_if_unusable(&self, checkpoints: &mut Checkpoints) -> Result<()> {
        let old = self.running.log();
        let is_lost = self.is_lost(&old);
        if !is_lost && old.core()?.check_writable().is_ok() {
            return Ok(());
        }
        self.running.stop_sharing();
        self.with_checkpoint(checkpoints, |checkpoint| checkpoint.sync_members())?;
        // A crash must not find revoked Joins in a journal that has only failed a read.
        let mut has_left = self.has_left_its_path(&old);
        if mutant::on(Mutant::FailedReadRevokes) {
            has_left = true;
        }
        if is_lost
            && has_left
            && let Err(error) = self.revoke_joins(&old)
        {
            tracing::debug!(%error, "the lost journal takes no records");
        }
        if let Err(error) = old.close() {
            tracing::debug!(%error, "the failed journal was not closed cleanly");
        }
        checkpoints.set_aside = None;
        checkpoints.may_have_report = true;
        let log = opening::open(&self.options, &self.directory, &self.running.members)?.log;

        let mut state = lock(&self.running.state);
        assert!(state.health == Health::Failed, "a member may have shared a commit since its sync");
        lock(&self.running.members).restart_at(log.durable_end());
        state.log = log;
        Ok(())
    }

    /// Somebody may put a journal back that was moved away. It must not vouch for the later commits.
    fn revoke_joins(&self, moved: &Log) -> Result<()> {
        let place = moved.core()?.shared.place.clone();
        if link::read(place.disk.as_ref(), &place.directory)? != Linked::No(place.uuid) {
            return Ok(());
        }
        let since = moved.durable_end();
        let revoked = |join| Join { since, is_complete: false, progress: None, ..join };
        let joins: Vec<Join> = lock(&self.running.members).summary(since).into_iter().map(revoked).collect();
        moved.append_batch(summary::once(&joins)).map(drop)
    }

    pub(super) fn close(&self) -> Result<()> {
        let mut checkpoints = lock(&self.checkpoints);
        let health = std::mem::replace(&mut lock(&self.running.state).health, Health::Closed);
        if health == Health::Closed {
            return Ok(());
        }
        let shortened = self.shorten(&mut checkpoints);
        let closed = self.running.log().close();
        shortened.and(closed)
    }
}

impl SharedJournal for JournalUpkeep {
    fn note_commit(&self, member: u64) -> bool {
        self.running.note_commit(member)
    }

    fn invites_early(&self) -> bool {
        self.running.invites_early()
    }

    fn join(&self, link: Link, backlog: Arc<Backlog>) -> Result<()> {
        self.running.join(link, backlog)
    }

    fn release(&self, member: u64) {
        lock(&self.running.members).release(member);
    }

    fn reserve(&self, bytes: u64) -> bool {
        self.running.reserve(bytes)
    }

    fn append(&self, records: &[&[u8]]) -> bool {
        self.running.append(records)
    }

    fn run_background(&self) {
        let state = lock(&self.running.state);
        let has_work = state.room.has_new_bytes() || state.health != Health::Working;
        drop(state);
        if !has_work {
            return;
        }
        let draw = self.options.disk.random();
        let odds = if self.running.checkpoint_task.is_demanded() { 2 } else { 24 };
        if draw.is_multiple_of(odds) {
            self.running.checkpoint_task.take();
            self.checkpoint_or_warn();
        } else if draw.is_multiple_of(8) {
            self.after_writes();
        }
    }
}

fn while_open(
    upkeep: Weak<JournalUpkeep>,
    users: Arc<Users>,
    work: fn(&JournalUpkeep),
) -> impl Fn() + Send + Sync {
    move || {
        let Some(_using) = users.enter() else { return };
        if let Some(upkeep) = upkeep.upgrade() {
            work(&upkeep);
        }
    }
}
