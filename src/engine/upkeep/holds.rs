//! Finds the records that consumers hold, and reports the lag of each consumer.
//!
//! Invariant: only a truncation counts queued commits and holds, because it stores them in the same
//! step. Everything else sees durable values.

use crate::engine::shared::view::View;
use crate::engine::upkeep::Upkeep;
use crate::error::{Error, Result};
use crate::manifest::ConsumerInfo;
use crate::manifest::outside::Outside;
use crate::options::retention::Held;
use crate::support::metrics;
use crate::support::mutant::{self, Mutant};
use crate::support::sort;
use crate::support::sync::atomic::Ordering;
use crate::support::sync::lock;

/// Returns the first offset of the newest segments that have at most `most` bytes together. The
/// newest segment is always among them.
fn first_within(view: &View, most: u64) -> u64 {
    let (mut bytes, mut first) = (0u64, None);
    for segment in view.segments.iter().rev() {
        bytes = bytes.saturating_add(segment.bytes());
        if let Some(first) = first.filter(|_| bytes > most && !mutant::on(Mutant::BackupHeldForEver)) {
            return first;
        }
        first = Some(segment.base);
    }
    0
}

impl Upkeep {
    /// Returns an error if a consumer still needs records below `offset`. Queued commits and holds
    /// count, because the truncation stores them in the same step.
    pub(super) fn check_holds(&self, offset: u64) -> Result<()> {
        match self
            .holds_of(self.values.latest_consumers())
            .into_iter()
            .find(|(position, _)| *position < offset)
        {
            Some((position, consumer)) => Err(Error::HeldBack { offset, consumer, position }),
            None => Ok(()),
        }
    }

    /// Returns `(first uncommitted offset, name)` for each consumer that has enabled
    /// `Consumer::hold`. If a consumer has never committed a position, uses the log's first offset.
    pub(super) fn holds(&self) -> Vec<(u64, String)> {
        self.holds_of(self.consumers())
    }

    /// The holds that count for a truncation: the queued ones, and those of `outside`.
    pub(super) fn holds_with(&self, outside: Vec<ConsumerInfo>) -> Vec<(u64, String)> {
        self.holds_of([self.values.latest_consumers(), outside].concat())
    }

    /// The consumers inside, and the outside ones as they were last read.
    pub(crate) fn consumers(&self) -> Vec<ConsumerInfo> {
        let mut all = self.values.consumers();
        all.extend(lock(&self.outside).iter().cloned());
        sort::by(&mut all, |one, other| one.name.cmp(&other.name));
        all
    }

    pub(crate) fn outside(&self) -> Outside<'_> {
        Outside::of(self.shared.place.disk.as_ref(), &self.shared.place.directory)
    }

    /// Remembers the consumers in other processes.
    pub(crate) fn note_outside(&self, consumers: Vec<ConsumerInfo>) {
        *lock(&self.outside) = consumers;
    }

    fn holds_of(&self, consumers: Vec<ConsumerInfo>) -> Vec<(u64, String)> {
        let view = self.shared.view();
        let holding = consumers.into_iter().filter(|consumer| consumer.holds);
        let held = |consumer: ConsumerInfo| {
            let first = consumer.most_bytes.map_or(0, |most| first_within(&view, most));
            (view.unseen_from(&self.shared.place, consumer.position).max(first), consumer.name)
        };
        holding.map(held).collect()
    }

    /// Reports the lag of each consumer: the number of records after its committed position.
    pub(crate) fn report_consumers(&self) {
        if !metrics::ON || !self.shared.is_writer {
            return;
        }
        let mut gauges = self.shared.metrics.consumers();
        let (view, expired) = (self.shared.view(), self.expired_end.load(Ordering::Relaxed));
        let standing = |consumer: ConsumerInfo| {
            let next = view.unseen_from(&self.shared.place, consumer.position);
            let held =
                if consumer.holds { expired.min(self.shared.durable_end()).saturating_sub(next) } else { 0 };
            (consumer.name, next, held)
        };
        gauges.replace(self.consumers().into_iter().map(standing));
        gauges.report_lags(self.shared.durable_end());
    }

    /// For each consumer, reports which records `Consumer::hold` protects from deletion.
    pub(crate) fn held(&self) -> Vec<Held> {
        let view = self.shared.view();
        let (end, expired) = (self.shared.durable_end(), self.expired_end.load(Ordering::Relaxed));
        let held = |(position, consumer): (u64, String)| {
            let first = view.segments.partition_point(|segment| segment.base <= position).saturating_sub(1);
            Held {
                consumer,
                offsets: position..end.max(position),
                bytes: view.segments.iter().skip(first).map(|segment| segment.bytes()).sum(),
                expired: expired.min(end).saturating_sub(position),
            }
        };
        self.holds().into_iter().map(held).collect()
    }
}
