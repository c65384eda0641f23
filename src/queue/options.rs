//! The options of a queue, and those of its log that follow from them.
//!
//! Invariant: an omitted option differs from its default, because a shared queue then keeps its stored value.

use std::sync::Arc;
use std::time::Duration;

use super::settings::{Backoff, Given, LARGEST_JOB, Settings, WhenFull};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::queue::most_segment_bytes;
use crate::options::{AutoRepair, DamagePolicy, Durability, Options, ReadMode};

/// The header and the label of a job, or the header of a checkpoint, fit into this.
const HEADER_ROOM: u32 = 320;

/// The options for opening a [`Queue`](crate::Queue). You can change them each time that you open it.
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
    /// Returns the default options: no size but that of the disk, and 5 attempts for each job.
    pub fn new() -> QueueOptions {
        QueueOptions {
            settings: Settings::default(),
            resets_attempts: false,
            durability: Durability::Always,
            auto_repair: AutoRepair::AcceptLoss,
            is_shared: false,
            user: User::Program,
            log: Options::new(),
        }
    }

    /// Sets a size that the directory never exceeds, from 1 MiB up. Only its folder `repair/` does not count.
    ///
    /// Jobs can fill about half of 1 MiB, and four fifths of a large size. The rest is kept for
    /// acknowledgements and for a recovery. A job or a batch can have at most a 16th of the size.
    /// `u64::MAX` removes the size of a shared queue. The default for a full queue is
    /// `WhenFull::Wait(Duration::MAX)`.
    ///
    /// A job takes its bytes and about 50 more, but at least 120. Each push to a shared queue takes
    /// 48 more. `quarantine/` and the reasons of failures each take at most a 32nd of the size. If the jobs
    /// fit a smaller size only without the other reasons, the opening removes those, and warns.
    ///
    /// [`WhenFull::DropOldest`] drops no job while the jobs fit. A push then drops about a 32nd of
    /// the size. A large push can drop six times its own space on top, because the reserve grows
    /// with it.
    ///
    /// An opening never drops jobs to fit a smaller size. A program can do that:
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
    pub fn max_bytes(mut self, bytes: u64, when_full: WhenFull) -> QueueOptions {
        self.settings.max_bytes = Some(bytes);
        self.settings.when_full = Some(when_full);
        self
    }

    /// Sets how often a job is handed out before it is [set aside](crate::Queue::failed). With `u32::MAX`, a
    /// job never is. See also [`default_max_attempts`](Self::default_max_attempts).
    pub fn max_attempts(mut self, attempts: u32) -> QueueOptions {
        self.settings.max_attempts = Some(attempts);
        self.resets_attempts = false;
        self
    }

    /// Removes the [`max_attempts`](Self::max_attempts) that a shared queue has stored, so that the default
    /// applies again. The opening fails if there is one, and a process of release 0.1.6 serves the queue.
    pub fn default_max_attempts(mut self) -> QueueOptions {
        self.settings.max_attempts = None;
        self.resets_attempts = true;
        self
    }

    /// Lets a job pause after each failed attempt, while other jobs run. The pause doubles from `first` up to
    /// `longest`, and is up to a quarter shorter at random. One second and ten minutes suit most programs. Two
    /// zeros turn it off.
    ///
    /// Unless you set [`max_attempts`](Self::max_attempts), a job is then tried until its pauses add up to a
    /// day, or until its process has crashed in five attempts in a row. A retry waits behind the jobs that
    /// were pushed before its pause ended. After a crash, each interrupted job runs alone in its process: see
    /// [`Queue::take`](crate::Queue::take). So a job that kills its process takes no other along.
    ///
    /// A first crash sets a job aside only if it ran alone. So a job can get one attempt more than
    /// `max_attempts`, as it can if `log-repair queue` finds the crash. Interrupted jobs can get a few more if
    /// one of them runs for over ten minutes.
    pub fn backoff(mut self, first: Duration, longest: Duration) -> QueueOptions {
        self.settings.backoff = Some(Backoff { first, longest });
        self
    }

    /// Sets how long a worker may have a job. Then the attempt has failed, the queue logs a warning, and
    /// another worker can get the job. The first one is not interrupted, but its calls for that job return
    /// [`Error::JobExpired`].
    ///
    /// [`Job::extend`](crate::Job::extend) begins the time again. `Duration::MAX` turns the limit off.
    ///
    /// The limit ignores steps of the clock.
    pub fn time_limit(mut self, limit: Duration) -> QueueOptions {
        self.settings.time_limit = Some(limit);
        self
    }

    /// Sets how many jobs the queue can *track*, from 100 to 10,000,000. The default is 100,000. It tracks each
    /// job that is running, delayed or failed, waits for a retry, or has a priority or a key. Such a job takes
    /// about 160 bytes of memory, whatever its key. Other jobs take none, and have no limit.
    ///
    /// At the limit, only tracked jobs are handed out, and a push with a priority or a key obeys [`WhenFull`].
    /// Delayed pushes can use 95 % of it. The opening fails if the queue already tracks more jobs. With any
    /// value but the default, release 0.1.6 can no longer open the queue.
    pub fn max_tracked_jobs(mut self, jobs: u64) -> QueueOptions {
        self.settings.max_tracked_jobs = Some(jobs);
        self
    }

    /// Sets when pushes and acknowledgements return. With the default, [`Durability::Always`], they are durable
    /// then. With [`Durability::Interval`], they survive the kill of any process, and are synced after that time.
    /// [`Queue::sync`](crate::Queue::sync) does that at once. A queue has no [`Durability::Manual`].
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
    /// A power cut takes back the calls that were not synced. Their jobs are then gone, or come again. A worker
    /// with an interval can get a job that is not durable yet. No other job gets its id, because the queue
    /// reserves ids in blocks, and skips the rest of the block after a crash: usually up to 65,536 ids, and after a
    /// long run up to 17 million. Release 0.1.8 ignores the reservation, so upgrade each process.
    ///
    /// The choice belongs to this opening, and is not stored. An opening with the default keeps its promises
    /// beside it, and never gets such a job. While a process of an earlier release serves, each call is synced.
    ///
    /// These still wait for a sync: calls that change jobs by their ids, [`clear`](crate::Queue::clear), a take of
    /// a retry from a shared queue, and freeing a segment. So a small queue syncs more often than its interval.
    /// A busy shared queue polls for up to 80 µs after a call, which costs processor time.
    ///
    /// # A failed write or sync
    ///
    /// It can take back the same calls as a power cut. An unshared queue then returns [`Error::Poisoned`]. A
    /// shared one goes on, and each opening with an interval gets [`Error::Io`] if it has made a call since its
    /// last `sync`. The error comes once from a push or a take, which then has not run, and once from `sync` or
    /// `close`. A job that was taken before it was durable can then go to a second worker.
    /// [`Error::may_have_lost_calls`] tells these errors from all others.
    ///
    /// If the serving process dies before it tells anybody, its successor shows the loss. An opening misses it
    /// only if that one is of an earlier release, or ends before they speak.
    pub fn durability(mut self, durability: Durability) -> QueueOptions {
        self.durability = durability;
        self
    }

    /// With `false`, opening a directory without a queue creates nothing, and returns [`Error::NoLog`]. So a
    /// worker with a wrong path does not wait at an empty queue. The default is `true`.
    pub fn create_if_missing(mut self, create: bool) -> QueueOptions {
        self.log = self.log.create_if_missing(create);
        self
    }

    /// Sets what an opening does if the queue is too damaged to open, as without its MANIFEST.
    ///
    /// | value | the opening |
    /// |---|---|
    /// | [`AutoRepair::AcceptLoss`], the default | repairs the queue, and gives up what its own files cannot restore |
    /// | [`AutoRepair::Lossless`] | repairs it only if that loses nothing, and otherwise refuses |
    /// | [`AutoRepair::Never`] | refuses |
    ///
    /// A refusal is [`Error::Damaged`], or [`Error::RepairUnfinished`] after an interrupted repair. Then run
    /// `log-repair`, which can also use a backup. A queue that only has damaged jobs opens with any value.
    ///
    /// The choice is not stored. Each process of a shared queue must set it, because any of them may take over,
    /// and then opens the files.
    pub fn auto_repair(mut self, repair: AutoRepair) -> QueueOptions {
        self.auto_repair = repair;
        self
    }

    /// Lets any number of processes on this machine open the queue, if all of them set this. One serves the
    /// others. When it ends or dies, another one takes over, and no call fails. A forked child can go on using
    /// the queue, but not its parent's jobs.
    ///
    /// A shared queue stores `max_bytes`, `max_attempts`, `backoff`, `time_limit` and `max_tracked_jobs`. An
    /// omitted one keeps its stored value, and a given one changes it for all processes. The time of
    /// [`WhenFull::Wait`] belongs to each process, and has no limit if `max_bytes` is omitted.
    ///
    /// If the serving process is frozen, calls return [`Error::Unanswered`] after 10 seconds, or after a longer
    /// [`lock_timeout`](Self::lock_timeout). A call that was already waiting for a job or for room first waits
    /// to the end of its own timeout.
    ///
    /// On Windows, and with your own [`Disk`], a second opening still gets [`Error::Locked`].
    ///
    /// # Rare cases
    ///
    /// - If damage costs the stored options, the running processes restore them. The queue warns, because
    ///   otherwise only an opening can give them again.
    /// - A long repair or rewrite of the queue looks to the others like a frozen process.
    /// - A process that takes over waits 100 ms for the others to name their jobs. If one is frozen
    ///   for longer, its time limits begin again. If a write or a sync has failed just before,
    ///   another worker may also get the jobs that it took last.
    /// - If somebody deletes files in `sharing/`, unanswered pushes can return [`Error::Unanswered`] at the
    ///   next takeover, and a worker that is not back within 100 ms loses its jobs. The owner makes its socket
    ///   again. On macOS and between containers, that waits for a call of a connected process.
    /// - A full xfs needs about 200 KiB to make a file, and each opening makes one. The reserve of a queue below
    ///   8 MiB lasts for only one or two takeovers, and that of an [`Appender`](crate::Appender) for none.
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
            .read_mode(ReadMode::Buffered)
            .on_damage(DamagePolicy::Serve)
    }
}

/// Like [`QueueOptions::max_bytes`], but either part can be omitted. A full queue then waits.
pub fn with_size(mut options: QueueOptions, bytes: Option<u64>, when_full: Option<WhenFull>) -> QueueOptions {
    options.settings.max_bytes = bytes;
    options.settings.when_full = when_full;
    options
}
