//! The background work of one log.
//!
//! Each log has six background tasks, which run on the shared [`threads`]. The `commit` task
//! commits records, and the `values` task writes named values. The `keep` task prepares, seals, and
//! removes segments. The `write` task writes buffered records to the store. The `turns` task runs
//! queued calls, and the `expire` task applies `max_age`. With a simulated disk, the program's own
//! threads run these tasks at random times.
//!
//! Invariant: a task may run at any time, even after the log was closed. In a closed log, a task
//! has nothing to do.
//!
//! `write` is separate from `commit`, so that writing can continue during a sync.

use std::sync::{Arc, Weak};

use crate::disk::Background;
use crate::engine::core::rounds::Rounds;
use crate::engine::core::{Core, Parts};
use crate::engine::pool::Tasks;
use crate::engine::pool::busy_threads::Users;
use crate::engine::pool::threads::{self, Pool, Task};
use crate::engine::wait::group::Group;
use crate::engine::write::member::Membership;
use crate::error::{Error, Result};
use crate::options::Durability;
use crate::support::sync::OnceLock;

/// Creates the tasks that run on the threads of `pool`.
fn tasks_on(pool: &Arc<Pool>, this: &Weak<Core>, rounds: Option<Arc<Rounds>>) -> Tasks {
    let users = Arc::<Users>::default();
    let task = |work: fn(&Core)| {
        let (core, users) = (this.clone(), users.clone());
        Task::new(pool.clone(), move || {
            // Keep `_using` alive until this thread has dropped its reference to `Core`.
            let Some(_using) = users.enter() else { return };
            core.upgrade().iter().for_each(|core| work(core));
        })
    };
    let (queued, using) = (this.clone(), users.clone());
    let turns = Task::new(pool.clone(), move || {
        // Run even after the last handle was dropped, because a ticket may wait for its error.
        let _using = using.enter();
        queued.upgrade().iter().for_each(|core| core.run_turns());
    });
    let sharing = this.clone();
    let writer = move || sharing.upgrade().map(|core| core.writer.clone());
    Tasks {
        turns,
        commit_together: rounds.map(|rounds| rounds.seat(writer, users.clone())),
        commit: task(|core| core.writer.commit_if_needed()),
        values: task(|core| core.changes.store_waiting_values()),
        keep: task(keep),
        expire: task(expire),
        write: task(write),
        users: users.clone(),
        jobs: OnceLock::default(),
    }
}

/// Returns the `Task` that sends jobs to the thread pool. A read-only log gets the pool lazily,
/// when it starts its first job.
fn jobs(core: &Core) -> &Task {
    core.shared.tasks.jobs.get_or_init(|| {
        let has_threads = core.shared.is_writer || core.shared.background == Background::Inline;
        let pool = if has_threads { None } else { threads::of_process().ok() };
        pool.map_or_else(|| core.shared.tasks.keep.clone(), |pool| Task::new(pool, || ()))
    })
}

/// A running job. If the job panics, the callers that wait on `group` get an error.
struct Running {
    core: Arc<Core>,
    group: Arc<Group>,
}

impl Running {
    fn settle(&self, outcome: &Result<()>) {
        self.core.shared.wakes().settle([self.group.clone()], outcome);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.group.outcome().is_none() {
            self.settle(&Err(self.core.shared.panicked()));
        }
    }
}

fn keep(core: &Core) {
    core.save_clock_news();
    if let Err(error) = core.upkeep.link_if_wanted() {
        core.shared.upkeep_failed("linking the log to its journal", &error);
    }
    // Do not propagate the error. If the disk is full, a later append will fail when it needs a new
    // segment.
    if let Err(error) = core.upkeep.keep(None) {
        core.shared.upkeep_failed("sealing and preparing segments", &error);
    }
    core.delete_expired();
}

fn expire(core: &Core) {
    // Retention sees only durable records.
    core.writer.commit_if_needed();
    core.apply_max_age();
}

fn write(core: &Core) {
    // Ignore the result. A failed write poisons the log, so the next append will report the error.
    let _ = core.writer.write_ahead();
    core.writer.make_up_for_mark();
}

impl Core {
    /// Starts an opened log. Creates its background tasks, if the log needs them.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot start a thread.
    #[inline(never)] // for the stack
    pub(crate) fn serve(
        parts: Box<Parts>,
        membership: Option<Membership>,
        rounds: Option<Arc<Rounds>>,
    ) -> Result<Arc<Core>> {
        let has_threads = parts.options.disk.background() == Background::Threads && parts.manifest.is_some();
        let failed = |error| Error::no_thread(&parts.place.directory, error);
        let pool = has_threads.then(threads::of_process).transpose().map_err(failed)?;
        let core = Arc::new_cyclic(|this| {
            let tasks = pool.map_or_else(Tasks::default, |pool| tasks_on(&pool, this, rounds));
            Core::new(*parts, tasks, membership)
        });
        let has_work = core.upkeep.has_work();
        core.upkeep.report_consumers();
        core.reads.start_sweeping();
        if has_work {
            core.shared.tasks.keep.demand();
        }
        Ok(core)
    }

    /// Runs a job on a background thread. The job is allowed to block on disk I/O. To get the job's
    /// result, wait on the returned `Group`.
    pub(crate) fn run_job(self: &Arc<Core>, job: impl FnOnce() -> Result<()> + Send + 'static) -> Arc<Group> {
        let group = Arc::<Group>::default();
        let running = Running { core: self.clone(), group: group.clone() };
        let users = self.shared.tasks.users.clone();
        jobs(self).run_beside(move || {
            let _using = users.enter();
            // Dropping `_using` signals that this thread no longer uses `Core`. But `running` holds
            // a reference to `Core`, so `running` must be dropped first. Declare `running` after
            // `_using`, because Rust drops local variables in reverse order.
            let running = running;
            running.settle(&job());
        });
        group
    }

    /// Runs the requested tasks on this thread. This function is only for disks without background
    /// threads. `Disk::random` decides whether a task runs now or in a later call.
    pub(crate) fn run_background(&self) {
        if self.shared.background != Background::Inline {
            return;
        }
        let comes = |odds: u64| self.shared.options.disk.random().is_multiple_of(odds);
        if self.shared.tasks.write.is_demanded() && comes(2) {
            self.shared.tasks.write.take();
            write(self);
        }
        if self.shared.tasks.commit.is_demanded() && comes(2) {
            self.shared.tasks.commit.take();
            let _ = self.writer.commit_now();
        }
        if let Durability::Interval(_) = self.shared.options.durability
            && comes(8)
        {
            self.writer.commit_if_needed();
        }
        if self.shared.tasks.values.is_demanded() && comes(2) {
            self.shared.tasks.values.take();
            self.changes.store_waiting_values();
        }
        if self.shared.tasks.keep.is_demanded() && comes(2) {
            self.shared.tasks.keep.take();
            keep(self);
        }
        if self.shared.take_due_age_timer() {
            expire(self);
        }
        if let Some(member) = self.writer.member() {
            member.journal().run_background();
        }
    }
}
