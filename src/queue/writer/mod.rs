//! The one place that changes a queue. A lock lets one thread at a time use it.
//!
//! `push`, `take`, `changes`, `clients` and `attempts` have the calls. `space` decides when jobs move, `moves`
//! frees the log's front, `events` appends, and `reserve` holds the space that `plan` asks for.
//! `tally` counts the bytes that make such work due. `requests` leads each command to its call.
//! `order` and `isolation` decide which job a take gets. `keys` and `limit` admit tracked jobs.
//! `copies` and `checkpoints` do the long work in steps. `damage` waits for a repair.
//! `syncs` and `deadline` make the records durable that no call waits for.
//!
//! Invariant: no method waits for another thread of the program, and only the freeing of space waits for a
//! sync. So the pushes and acknowledgements of all threads share their syncs.

mod attempts;
mod changes;
mod checkpoints;
mod clients;
mod copies;
mod damage;
mod deadline;
mod events;
mod failure;
mod holds;
mod isolation;
mod keys;
mod limit;
mod moves;
mod order;
mod plan;
mod processes;
mod push;
mod requests;
mod reserve;
mod space;
mod supervision;
mod syncs;
mod take;
mod tally;
mod timers;
mod version;
mod warnings;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::settings::Settings;
use super::stored::missing::MissingJobs;
use super::stored::record::Caller;
use super::stored::replay::Replayed;
use super::stored::state::State;
use super::stored::stats::{PushTime, QueueStats};
use crate::disk::Disk;
use crate::disk::quota::Quota;
use crate::error::Result;
use crate::format::queue::most_segment_bytes;
use crate::log::{Log, Ticket};
use crate::sharing::Releases;
use crate::support::metrics::{self, QueueMetrics};
use crate::support::mutant::{self, Mutant};
use checkpoints::Checkpoints;
use deadline::SyncDeadline;
use isolation::Isolation;
pub(super) use limit::check_limit;
use processes::Processes;
pub(super) use requests::{Applied, Tried};
use reserve::Reserve;
pub(super) use space::too_small;
use tally::Tally;
use timers::Timers;
use warnings::Warnings;

pub(super) struct Writer {
    pub(super) log: Log,
    pub(super) settings: Settings,
    /// Only an operator's command has the queue, and that sets no job aside.
    pub(super) spares_jobs: bool,
    /// `None` without sharing.
    pub(super) releases: Option<Releases>,
    state: State,
    /// The jobs that a repair could bring back.
    missing: Option<MissingJobs>,
    /// The jobs that are set aside only in memory, because their record could not be appended.
    unstored_failures: Vec<u64>,
    pub(super) processes: Processes,
    timers: Timers,
    isolation: Isolation,
    checkpoints: Checkpoints,
    holding: holds::Holding,
    reserve: Reserve,
    tally: Tally,
    deadline: SyncDeadline,
    /// For the records that no call has caused.
    pub(super) upkeep_interval: Duration,
    disk: Arc<dyn Disk>,
    /// The end of the first segment, while its jobs move in steps.
    moving_before: Option<u64>,
    oldest: PushTime,
    first_untried: PushTime,
    metrics: QueueMetrics,
    warnings: Warnings,
    pub(super) wakes: Wakes,
}

/// Which waiting calls may succeed now.
#[derive(Debug, Default)]
pub(super) struct Wakes {
    pub(super) pushers: bool,
}

/// Jobs that the log has accepted.
pub(super) struct Accepted {
    pub(super) ids: Range<u64>,
    /// Otherwise, `ids` names the job that has the key.
    pub(super) is_new: bool,
    /// `None` if there were no jobs.
    pub(super) ticket: Option<Ticket>,
}

/// Where a call comes from. The default is a program that has the queue for itself.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Origin {
    /// A call with a caller gets a receipt.
    pub(super) caller: Option<Caller>,
    /// Whether an earlier owner may have got this call.
    pub(super) is_repeat: bool,
    pub(super) is_operator: bool,
    /// `None` if the opening waits for the sync of each push and acknowledgement.
    pub(super) interval: Option<Duration>,
}

impl Writer {
    pub(super) fn new(log: Log, settings: Settings, quota: Arc<Quota>, replayed: Replayed) -> Writer {
        Writer {
            checkpoints: Checkpoints::after(&replayed),
            holding: holds::Holding::default(),
            reserve: Reserve::new(log.clone(), quota, most_segment_bytes(settings.max_bytes())),
            tally: Tally::new(),
            deadline: SyncDeadline::after(log.durable_end()),
            upkeep_interval: syncs::USUAL_INTERVAL,
            disk: log.outer_disk(),
            warnings: Warnings::default(),
            moving_before: None,
            releases: None,
            oldest: PushTime::default(),
            first_untried: PushTime::default(),
            metrics: QueueMetrics::of(log.directory()),
            processes: Processes::unshared(log.outer_disk().process_id()),
            wakes: Wakes::default(),
            state: replayed.state,
            missing: None,
            unstored_failures: Vec::new(),
            log,
            settings,
            spares_jobs: false,
            timers: Timers::default(),
            isolation: Isolation::default(),
        }
    }

    fn oldest_millis(&mut self) -> Result<Option<u64>> {
        let Some(oldest) = self.state.oldest_unfailed() else { return Ok(None) };
        self.oldest.pushed_millis(&self.log, &oldest)
    }

    /// Does what follows each call. The call has taken effect, so a failure here is only logged.
    pub(super) fn finish_call(&mut self) {
        if !mutant::on(Mutant::QueueNeverFreed)
            && let Err(error) = self.tidy_if_due()
        {
            self.failed_upkeep("freeing the space of finished jobs", &error);
        }
        if metrics::ON {
            // The next take reports a job that cannot be read.
            let oldest_millis = self.oldest_millis().ok().flatten();
            let stats = QueueStats::of(&self.state, None);
            self.metrics.jobs(stats.waiting, stats.running, stats.failed, oldest_millis);
            self.metrics.losses(stats.dropped, stats.lost, stats.uncounted_losses);
        }
    }

    pub(super) fn close(&mut self) -> Result<()> {
        // It only spares the next opening a replay.
        if let Err(error) = self.checkpoint_if_changed() {
            self.failed_upkeep("writing a checkpoint", &error);
        }
        self.log.close()
    }

    fn now_millis(&self) -> u64 {
        self.disk.now_millis()
    }

    fn steady_millis(&self) -> u64 {
        self.disk.steady_millis()
    }
}
