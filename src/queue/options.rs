//! The options of a queue, and those of its log that follow from them.
//!
//! Invariant: an omitted option differs from its default, because a shared queue then keeps its stored value.

use std::sync::Arc;
use std::time::Duration;

use super::settings::{Backoff, Given, LARGEST_JOB, Settings, WhenFull};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::queue::most_segment_bytes;
use crate::options::{AutoRepair, DamagePolicy, Durability, Options};

/// The header and the label of a job, or the header of a checkpoint, fit into this.
const HEADER_ROOM: u32 = 320;

/// The options for opening a [`Queue`](crate::Queue). You can choose different options each time
/// you open the queue.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("readings");
/// use stonelog::{QueueOptions, WhenFull};
///
/// let queue = QueueOptions::new().max_bytes(8 << 20, WhenFull::DropOldest).open(&directory)?;
/// queue.push("21.5 degrees")?;
/// # queue.close()
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct QueueOptions {
    pub(super) settings: Settings,
    pub(super) resets_attempts: bool,
    pub(super) durability: Durability,
    pub(super) auto_repair: AutoRepair,
    pub(super) is_shared: bool,
    pub(super) user: User,
    pub(super) log: Options,
}

/// Who opens the queue. See the module `operator`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum User {
    Program,
    Operator,
    Forwarder,
}

impl Default for QueueOptions {
    fn default() -> QueueOptions {
        QueueOptions::new()
    }
}

impl QueueOptions {
    /// Returns the default options: only the disk limits the queue's size, and each job gets 5
    /// attempts.
    pub fn new() -> QueueOptions {
        QueueOptions {
            settings: Settings::default(),
            resets_attempts: false,
            durability: Durability::Always,
            auto_repair: AutoRepair::Lossless,
            is_shared: false,
            user: User::Program,
            log: Options::new(),
        }
    }

    /// Limits the size of the queue's directory, and sets [`when_full`](Self::when_full) unless that
    /// argument is `None`. The limit must be at least 1 MiB, and covers everything except the
    /// subdirectory `repair/`. By default there is no limit. To remove the limit that a shared queue
    /// has stored, pass `u64::MAX`.
    ///
    /// Jobs can fill about half of a 1 MiB queue, and four fifths of a large one, because the queue
    /// keeps the rest for acknowledgements and for crash recovery. A single job or batch can be at
    /// most a 16th of the limit. Each job takes its own length plus about 50 bytes, but at least
    /// 120 bytes, and each push to a shared queue takes 48 bytes more.
    ///
    /// `quarantine/` and the stored failure reasons each take at most a 32nd of the limit. If you
    /// lower the limit, and the jobs fit only without the reasons beyond that share, opening the
    /// queue removes those reasons and logs a warning.
    ///
    /// [`WhenFull::DropOldest`] drops nothing while the jobs fit. When they no longer do, a push
    /// drops jobs that add up to about a 32nd of the limit. A large push can drop six times its own
    /// size on top of that, because the reserve has to grow with it.
    ///
    /// Opening a queue never drops jobs to fit a lower limit, and fails instead. If you prefer to
    /// lose the oldest jobs, cancel them yourself:
    ///
    /// ```
    /// use stonelog::{Error, Queue, QueueOptions, Result, WhenFull};
    ///
    /// fn open_with_size(options: QueueOptions, directory: &std::path::Path) -> Result<Queue> {
    ///     loop {
    ///         match options.clone().max_bytes(1 << 20, WhenFull::DropOldest).open(directory) {
    ///             Err(Error::InvalidOption { option: "max_bytes", .. }) => {}
    ///             opened => return opened,
    ///         }
    ///         let queue = options.clone().open(directory)?;
    ///         let stats = queue.stats()?;
    ///         let tenth = (stats.waiting + stats.failed) as usize / 10 + 1;
    ///         let oldest = queue.jobs(None).take(tenth).map(|job| Ok(job?.id));
    ///         queue.cancel(oldest.collect::<Result<Vec<u64>>>()?)?;
    ///         queue.close()?;
    ///     }
    /// }
    /// ```
    pub fn max_bytes(mut self, bytes: u64, when_full: impl Into<Option<WhenFull>>) -> QueueOptions {
        self.settings.max_bytes = Some(bytes);
        self.settings.when_full = when_full.into().or(self.settings.when_full);
        self
    }

    /// Sets what a push does when the queue is at [`max_bytes`](Self::max_bytes) or at
    /// [`max_tracked_jobs`](Self::max_tracked_jobs). The default is `WhenFull::Wait(Duration::MAX)`.
    pub fn when_full(mut self, when_full: WhenFull) -> QueueOptions {
        self.settings.when_full = Some(when_full);
        self
    }

    /// Sets how many times a job is handed out before it is [set aside](crate::Queue::failed) as
    /// failed (dead-lettered). With `u32::MAX`, a job is retried for ever. The default is 5, unless
    /// the queue has a [backoff](Self::backoff). See also
    /// [`default_max_attempts`](Self::default_max_attempts).
    pub fn max_attempts(mut self, attempts: u32) -> QueueOptions {
        self.settings.max_attempts = Some(attempts);
        self.resets_attempts = false;
        self
    }

    /// Removes the [`max_attempts`](Self::max_attempts) that a shared queue has stored, so that the
    /// default applies again.
    pub fn default_max_attempts(mut self) -> QueueOptions {
        self.settings.max_attempts = None;
        self.resets_attempts = true;
        self
    }

    /// Turns on exponential backoff: after each failed attempt, a job pauses while other jobs run.
    /// The pause starts at `first` and doubles up to `longest`. Random jitter shortens each pause
    /// by up to a quarter. One second and ten minutes suit most programs. By default there is no
    /// backoff, and two zero durations turn it off again.
    ///
    /// A backoff also changes three other things:
    ///
    /// - Unless you set [`max_attempts`](Self::max_attempts), a job is retried until its pauses add
    ///   up to a day, or until its process has crashed during five attempts in a row.
    /// - A retry waits behind the jobs that were pushed before its pause ended.
    /// - After a crash, each interrupted job runs alone, so that a job which kills its process does
    ///   not get other jobs set aside with it. See [`Queue::take`](crate::Queue::take).
    pub fn backoff(mut self, first: Duration, longest: Duration) -> QueueOptions {
        self.settings.backoff = Some(Backoff { first, longest });
        self
    }

    /// Sets how long a worker may keep a job (the visibility timeout). When the time is up, the
    /// attempt counts as failed, the queue logs a warning, and another worker can take the job. The
    /// first worker is not interrupted, but its calls for that job return [`Error::JobExpired`].
    ///
    /// [`Job::extend`](crate::Job::extend) restarts the timer. By default there is no limit, and
    /// `Duration::MAX` turns it off again. Setting the system clock does not affect the timer.
    pub fn time_limit(mut self, limit: Duration) -> QueueOptions {
        self.settings.time_limit = Some(limit);
        self
    }

    /// Sets how many jobs the queue can *track* in memory, from 100 to 10,000,000. The default is
    /// 100,000.
    ///
    /// The queue tracks each job that is running, delayed or failed, is waiting for a retry, or has
    /// a priority or a key. A tracked job takes about 160 bytes of memory, however long its key is.
    /// Other jobs take no memory, and this option does not limit them.
    ///
    /// At the limit, the queue hands out only jobs that are already tracked, and a push with a
    /// priority or a key does what [`WhenFull`] says. Delayed pushes can use only 95 % of the
    /// limit, which leaves room for jobs to run. If you lower the limit below the number of jobs
    /// that the queue already tracks, opening fails.
    pub fn max_tracked_jobs(mut self, jobs: u64) -> QueueOptions {
        self.settings.max_tracked_jobs = Some(jobs);
        self
    }

    /// Sets whether pushes and acknowledgements wait for the disk.
    ///
    /// - With [`Durability::Always`], the default, a call is durable when it returns.
    /// - With [`Durability::Interval`], a call survives the kill of any process when it returns,
    ///   and the queue syncs it after the interval. [`Queue::sync`](crate::Queue::sync) syncs at
    ///   once.
    /// - A queue does not accept [`Durability::Manual`].
    ///
    /// ```
    /// # fn main() -> stonelog::Result<()> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let directory = directory.path().join("readings");
    /// use std::time::Duration;
    /// use stonelog::{Durability, QueueOptions};
    ///
    /// let each_minute = Durability::Interval(Duration::from_secs(60));
    /// let queue = QueueOptions::new().durability(each_minute).open(&directory)?;
    /// queue.push("21.5 degrees")?; // survives a kill now, and a power cut in a minute
    /// # queue.close()
    /// # }
    /// ```
    ///
    /// With an interval, a power cut undoes the calls that were not synced yet: pushed jobs
    /// disappear, and acknowledged jobs are handed out again. A worker with an interval can take a
    /// job that is not durable yet. So that no other job gets the same id, the queue reserves ids
    /// in blocks, and skips the rest of the block after a crash. That is usually up to 65,536 ids,
    /// and up to 17 million after a long run.
    ///
    /// The option belongs to this handle, and is not stored. A handle with the default keeps all
    /// its promises beside handles with an interval, and never gets a job that is not durable.
    ///
    /// Even with an interval, the queue waits for a sync when you change jobs by their ids, when
    /// you call [`clear`](crate::Queue::clear), when you take a retry from a shared queue, and when
    /// it frees a segment. A small queue frees segments often, so it syncs more often than its
    /// interval. A busy shared queue also polls for up to 80 µs after a call, which costs processor
    /// time.
    ///
    /// # A failed write or sync
    ///
    /// A failed write or sync can undo the same calls as a power cut. An unshared queue then
    /// returns [`Error::Poisoned`] until you open it again.
    ///
    /// A shared queue keeps running, and reports [`Error::Io`] to each handle with an interval that
    /// has made a call since its last `sync`. The handle gets the error once from a push or a take,
    /// which then has had no effect, and once from `sync` or `close`.
    ///
    /// Use [`Error::may_have_lost_calls`] to tell these errors from all others.
    pub fn durability(mut self, durability: Durability) -> QueueOptions {
        self.durability = durability;
        self
    }

    /// Sets whether opening creates the queue if the directory has none. The default is `true`.
    /// With `false`, opening creates nothing and returns [`Error::NoLog`], so a worker with a wrong
    /// path fails instead of waiting at an empty queue.
    pub fn create_if_missing(mut self, create: bool) -> QueueOptions {
        self.log = self.log.create_if_missing(create);
        self
    }

    /// Sets what happens if the queue is too damaged to open, for example because its MANIFEST or
    /// one of its stores is missing.
    ///
    /// | value | what `open` does with the queue |
    /// |---|---|
    /// | [`AutoRepair::Lossless`], the default | repairs it only if that loses nothing, and otherwise fails |
    /// | [`AutoRepair::AcceptLoss`] | opens it, and gives up what its files cannot restore |
    /// | [`AutoRepair::Never`] | fails |
    ///
    /// The error is [`Error::Damaged`], or [`Error::RepairUnfinished`] if an earlier repair was
    /// interrupted. In both cases, run `log-repair`, which can also use a backup. A failed opening
    /// changes nothing, so all jobs run once a missing file is back. A queue in which only jobs are
    /// damaged opens with any of these values.
    ///
    /// Choose `AcceptLoss` for an unattended device, which must keep working at any price.
    ///
    /// The option is not stored. Every process of a shared queue must set it, because any of them
    /// may become the owner, and then opens the files with its own value.
    pub fn auto_repair(mut self, repair: AutoRepair) -> QueueOptions {
        self.auto_repair = repair;
        self
    }

    /// Lets any number of processes on this machine open the queue, provided that all of them set
    /// this option. One process, the *owner*, serves the others. When the owner exits or dies,
    /// another process takes over, and no call fails. A forked child can keep using the queue, but
    /// not the jobs that its parent has taken.
    ///
    /// A shared queue stores `max_bytes`, `when_full`, `max_attempts`, `backoff`, `time_limit` and
    /// `max_tracked_jobs`. If you omit one of these options, it keeps its stored value. If you set
    /// it, it changes for all processes. Only the timeout of [`WhenFull::Wait`] belongs to each
    /// process, and a process that omits `when_full` waits without a timeout.
    ///
    /// If the owner is frozen, for example by SIGSTOP, calls return [`Error::Unanswered`] after 10
    /// seconds, or after [`lock_timeout`](Self::lock_timeout) if that is longer. A call that was
    /// already waiting for a job or for room first waits until its own timeout ends.
    ///
    /// Sharing does not work on Windows or with your own [`Disk`]. There, a second attempt to open
    /// the queue still returns [`Error::Locked`].
    ///
    /// `docs/library/QUEUE-GUARANTEES.md` lists the promises of a shared queue with their exceptions.
    pub fn shared(mut self, shared: bool) -> QueueOptions {
        self.is_shared = shared;
        self
    }

    /// See [`Options::lock_timeout`].
    pub fn lock_timeout(mut self, timeout: Duration) -> QueueOptions {
        self.log = self.log.lock_timeout(timeout);
        self
    }

    /// See [`Options::file_mode`].
    pub fn file_mode(mut self, mode: u32) -> QueueOptions {
        self.log = self.log.file_mode(mode);
        self
    }

    /// See [`Options::disk`].
    pub fn disk(mut self, disk: Arc<dyn Disk>) -> QueueOptions {
        self.log = self.log.disk(disk);
        self
    }

    pub(super) fn check(&self) -> Result<()> {
        let why = match self.durability {
            Durability::Manual => "a queue always syncs by itself. Give an interval, or keep the default",
            Durability::Interval(Duration::ZERO) => {
                "the interval is zero. To sync each call, keep the default"
            }
            Durability::Interval(_) | Durability::Always => return self.settings.check(),
        };
        Err(Error::InvalidOption { option: "durability", why: why.to_string() })
    }

    /// `None` if each call waits for its sync.
    pub(super) fn interval(&self) -> Option<Duration> {
        match self.durability {
            Durability::Interval(interval) => Some(interval),
            Durability::Always | Durability::Manual => None,
        }
    }

    pub(super) fn given(&self) -> Given {
        Given { settings: self.settings, resets_attempts: self.resets_attempts }
    }

    pub(super) fn of_log(&self) -> Options {
        let mut options = self.log.clone();
        options.retention.queue_share = Some(most_segment_bytes(self.settings.max_bytes()));
        options
            .segment_bytes(most_segment_bytes(self.settings.max_bytes()))
            .save_space(true)
            .max_record_bytes(LARGEST_JOB + HEADER_ROOM)
            // In this mode, the log never takes back a record that it has accepted. So the queue can apply
            // each one at once. The queue's writer decides when to sync.
            .durability(Durability::Manual)
            .readers_see_appended(true)
            // A bad sector must cost its jobs, not the process.
            .on_damage(DamagePolicy::Serve)
    }
}
