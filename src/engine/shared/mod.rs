//! What all components of one open log share: its settings, the offsets and segments that readers see,
//! the waiting followers, and the first fatal error.
//!
//! Invariant: nothing here takes one of the log's five ordered locks. So a component may call any
//! method while it holds such a lock, unless the method says otherwise.

mod age_timer;
mod ends;
pub(super) mod view;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::Background;
use crate::engine::pool::Tasks;
use crate::engine::wait::followers::Followers;
use crate::engine::wait::wakes::{Holders, Wakes};
use crate::error::{Error, Result};
use crate::options::Options;
use crate::segment::Place;
use crate::support::metrics::{self, Metrics};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::deadline::Deadline;
use crate::support::sync::{ArcSwap, Loaded, Mutex, OnceLock, lock};

use age_timer::InlineTimer;
use ends::Ends;
use view::{Truncations, View};

/// See the module's documentation.
pub(crate) struct Shared {
    pub(crate) place: Arc<Place>,
    pub(crate) options: Options,
    pub(crate) background: Background,
    /// `false` if the log is read-only.
    pub(super) is_writer: bool,
    pub(crate) ends: Ends,
    view: ArcSwap<View>,
    pub(crate) truncations: Truncations,
    pub(crate) followers: Followers,
    pub(super) holders: Holders,
    pub(crate) tasks: Tasks,
    inline_timer: InlineTimer,
    pub(crate) metrics: Metrics,
    /// For each kind of repeated warning, the end of the pause between two warnings.
    warned: Mutex<BTreeMap<&'static str, Deadline>>,
    poison: OnceLock<Arc<Error>>,
}

impl Shared {
    /// All records below `end` are durable, and there are no others.
    pub(super) fn new(
        place: Arc<Place>,
        options: Options,
        is_writer: bool,
        view: View,
        end: u64,
        tasks: Tasks,
    ) -> Shared {
        Shared {
            background: options.disk.background(),
            metrics: Metrics::of(&place.directory, is_writer),
            place,
            options,
            is_writer,
            ends: Ends::new(end),
            view: ArcSwap::from_pointee(view),
            truncations: Truncations::default(),
            followers: Followers::default(),
            holders: Holders::default(),
            tasks,
            inline_timer: InlineTimer::default(),
            warned: Mutex::default(),
            poison: OnceLock::new(),
        }
    }

    /// The segments that readers can see now.
    #[inline]
    pub(crate) fn view(&self) -> Loaded<View> {
        self.view.load()
    }

    /// Like [`Shared::view`], for a caller that keeps the view for a long time.
    pub(crate) fn view_to_keep(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Remembers `error`, unless an earlier error has poisoned the log. Returns the first error.
    pub(super) fn remember_poison(&self, error: &Error) -> Arc<Error> {
        if mutant::on(Mutant::PoisonForgotten) {
            Arc::new(error.clone())
        } else {
            self.poison.get_or_init(|| Arc::new(error.clone())).clone()
        }
    }

    /// Returns the first fatal error, if there is one.
    #[inline]
    pub(super) fn check_poison(&self) -> Result<()> {
        match self.poison.get() {
            Some(cause) => Err(Error::Poisoned { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    /// Wakes all followers. The caller must not hold any lock.
    pub(crate) fn wake_followers(&self) {
        let mut wakes = self.wakes();
        wakes.add(self.followers.all());
    }

    /// The offsets of all records, including those that are not durable yet.
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.view.load().front..self.ends.next()
    }

    #[inline]
    pub(crate) fn durable_end(&self) -> u64 {
        self.ends.durable()
    }

    /// The offset after the last visible record.
    #[inline]
    pub(crate) fn visible_end(&self) -> u64 {
        if self.options.readers_see_appended || mutant::on(Mutant::UndurableVisible) {
            self.ends.next()
        } else {
            self.durable_end()
        }
    }

    pub(crate) fn panicked(&self) -> Error {
        let what = std::io::Error::other("the committing thread panicked");
        Error::io("committing", &self.place.directory, None, what)
    }

    /// Creates an empty `Wakes` list. When the list is dropped, it wakes all threads and tasks that
    /// were added to it. The caller must release its locks before it drops the list.
    pub(super) fn wakes(&self) -> Wakes<'_> {
        Wakes::new(&self.holders)
    }

    /// Replaces the list of segments that readers use.
    pub(super) fn change_view(&self, change: impl Fn(&View) -> View) {
        self.view.rcu(|view| change(view));
        self.report_segments();
    }

    /// Updates the metrics about the size of the log.
    pub(super) fn report_segments(&self) {
        if metrics::ON {
            let view = self.view.load();
            let ends = (self.ends.next_relaxed(), self.durable_end());
            self.metrics.changed(view.front, ends, view.segments.len(), view.bytes());
        }
    }

    /// Reports that work failed for which no caller waits. The log tries such work again and again,
    /// so it repeats a warning only after a pause. The metric counts every failure.
    pub(crate) fn upkeep_failed(&self, what: &'static str, error: &Error) {
        // A closed log needs no upkeep, and a poisoned log has already reported the cause.
        if matches!(error, Error::Closed | Error::Poisoned { .. }) {
            return;
        }
        // A queue runs into its size on purpose, and its pushes report a full disk.
        if error.is_no_space() && self.options.retention.queue_share.is_some() {
            return;
        }
        self.metrics.upkeep_failed(1);
        if self.may_warn_of(what) {
            tracing::warn!(directory = %self.place.directory.display(), %error, "{what} failed");
        }
    }

    /// Returns `true` at most once a minute for each `what`.
    pub(super) fn may_warn_of(&self, what: &'static str) -> bool {
        const PAUSE: Duration = Duration::from_secs(60);
        let mut warned = lock(&self.warned);
        let is_due = warned.get(what).is_none_or(|pause| pause.left().is_zero());
        if is_due {
            warned.insert(what, Deadline::after(PAUSE));
        }
        is_due
    }
}
