//! Prepares the writer of a queue that was just replayed, and changes the settings of a shared one.
//!
//! Invariant: what a repair has reported stays in the log until the queue's own records have that news.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::attempts::Attempts;
use super::ids::ReservedIds;
use super::ledger::Ledger;
use super::order::Order;
use super::processes::Processes;
use super::syncs::{Syncs, USUAL_INTERVAL};
use super::upkeep::Upkeep;
use super::{Writer, limit, losses, settings_copy, version};
use crate::disk::quota::Quota;
use crate::error::Result;
use crate::log::Log;
use crate::queue::options::{QueueOptions, User};
use crate::queue::settings::Settings;
use crate::queue::stored::replay::Replayed;
use crate::queue::stored::stats::PushTime;
use crate::support::metrics::QueueMetrics;

impl Writer {
    pub(in crate::queue) fn new(
        log: Log,
        options: &QueueOptions,
        quota: Arc<Quota>,
        replayed: Replayed,
    ) -> Writer {
        let mut settings = options.settings;
        let is_operator = options.user == User::Operator;
        if is_operator && !options.is_shared {
            settings.max_tracked_jobs = replayed.state.totals.most_tracked;
        }
        let upkeep_interval = options.interval().filter(|_| !options.is_shared).unwrap_or(USUAL_INTERVAL);
        Writer {
            upkeep: Upkeep::after(&replayed),
            attempts: Attempts::new(Processes::unshared(log.outer_disk().process_id()), is_operator),
            order: Order::default(),
            syncs: Syncs::new(log.durable_end(), upkeep_interval),
            ids: ReservedIds::default(),
            oldest: PushTime::default(),
            metrics: QueueMetrics::of(log.directory()),
            ledger: Ledger::new(log, settings, quota, replayed),
        }
    }

    /// Makes the files fit the options. `is_uncertain` says that damage may have cost uncounted jobs.
    pub(in crate::queue) fn start(
        &mut self,
        options: &QueueOptions,
        is_uncertain: bool,
        is_repaired: bool,
    ) -> Result<()> {
        self.ids.skip_earlier(&mut self.ledger)?;
        self.upkeep.lay_reserve(&mut self.ledger)?;
        version::raise(&mut self.ledger)?;
        losses::store_if_room(&mut self.ledger)?;
        self.upkeep.adopt_size(&mut self.ledger)?;
        if !options.is_shared {
            let limit = self.settings().most_tracked();
            version::store_limit(&mut self.ledger, limit);
            self.keep_only_clients(&BTreeSet::new());
        }
        if !options.is_shared && options.user == User::Program {
            version::copy_settings(&mut self.ledger, None);
        }
        let noted = if is_uncertain {
            self.upkeep.checkpoints().note_uncounted_loss(&mut self.ledger)
        } else {
            Ok(())
        };
        match noted.and_then(|()| if is_repaired { self.log().acknowledge_repair() } else { Ok(()) }) {
            // The queue must open on a full disk. Its next checkpoint has the news.
            Err(error) if error.is_no_space() => {}
            reported => reported?,
        }
        self.upkeep.keep_reserve(&mut self.ledger);
        if options.interval().is_some() {
            self.ids.reserve(&mut self.ledger, 0);
        }
        self.finish_call();
        Ok(())
    }

    pub(in crate::queue) fn check_limit(&self, given: Option<u64>) -> Result<()> {
        limit::check_limit(self.ledger.state(), given)
    }

    /// See [`version::revision`].
    pub(in crate::queue) fn revision(&self) -> Result<u64> {
        version::revision(&self.ledger)
    }

    /// The settings in the last checkpoint, with their revision.
    pub(in crate::queue) fn copied_settings(&self) -> Option<(u64, Settings)> {
        let state = self.ledger.state();
        settings_copy::read(state.settings.as_ref()?, state.totals.most_tracked)
    }

    /// Stores the settings of a shared queue, and follows them. Another size needs a new opening.
    pub(in crate::queue) fn share(&mut self, settings: Settings, least_revision: u64) -> Result<()> {
        debug_assert_eq!(settings.max_bytes(), self.ledger.settings().max_bytes());
        version::store_limit(&mut self.ledger, settings.most_tracked());
        version::store_settings(&mut self.ledger, settings, least_revision)?;
        let copy = settings_copy::of(&settings, self.revision()?);
        version::copy_settings(&mut self.ledger, copy);
        self.ledger.set_settings(settings);
        self.attempts.start_missing_timers(&self.ledger);
        self.ledger.wakes.pushers = true;
        Ok(())
    }
}
