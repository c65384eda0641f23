//! Reports the metrics of a log through the crate `metrics`, if the feature `metrics` is on.
//!
//! The names of the metrics never change. The names are listed in docs/library/OPERATIONS.md. Invariant:
//! the log reports metrics for each write and each commit, but not for each record.

#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "durations are only reported, and never affect the log's behaviour"
)]

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::support::mutant::{self, Mutant};
use crate::support::sync::time::Instant;
use crate::support::sync::{Mutex, MutexGuard, PoisonError};
use recorder::{Counter, Gauge, Histogram};

/// Whether the feature `metrics` is on.
pub(crate) const ON: bool = cfg!(feature = "metrics");

/// The help text of each metric.
#[cfg(feature = "metrics")]
const HELP: &[(&str, &str)] = &[
    ("stonelog_appended_records_total", "Records that the log has accepted."),
    ("stonelog_appended_bytes_total", "Bytes in the records that the log has accepted."),
    ("stonelog_durable_lag_records", "Accepted records that are not durable yet."),
    ("stonelog_group_records", "Records that one commit made durable."),
    ("stonelog_sync_seconds", "Time that one commit spent in fsync."),
    ("stonelog_first_offset", "The offset of the first record."),
    ("stonelog_next_offset", "The offset that the next record will get."),
    ("stonelog_segments", "Segments that contain records."),
    ("stonelog_bytes", "Bytes in all segments, without reserved space."),
    ("stonelog_followers", "Open followers."),
    ("stonelog_consumer_lag_records", "Durable records that a consumer has not committed yet."),
    ("stonelog_consumer_held_records", "Expired records that are kept because a consumer needs them."),
    ("stonelog_expired_records_total", "Records that retention has deleted."),
    ("stonelog_upkeep_failures_total", "Failures of background work. The warnings name the causes."),
    ("stonelog_scrubbed_bytes_total", "Bytes that scrubs have read."),
    ("stonelog_scrub_damages_total", "Errors that scrubs have found."),
    ("stonelog_backup_timestamp_seconds", "Unix time of the last backup that found no fault."),
    ("stonelog_backup_next_offset", "The offset after the last record of that backup."),
    ("stonelog_backup_failures_total", "Backup runs that failed, were refused, or found damage."),
    ("stonelog_open_seconds", "Time that opening the log took."),
    ("stonelog_recoveries_total", "Recoveries after a crash."),
    ("stonelog_poisoned", "1 if the log must be opened again after a failed write or sync, otherwise 0."),
    ("stonelog_queue_waiting_jobs", "Jobs that wait for a worker, including the delayed ones."),
    ("stonelog_queue_running_jobs", "Jobs that workers have."),
    ("stonelog_queue_failed_jobs", "Jobs that were set aside after their last attempt."),
    (
        "stonelog_queue_oldest_timestamp_seconds",
        "Unix time of the push of the oldest waiting or running job, or 0.",
    ),
    ("stonelog_queue_dropped_jobs_total", "Jobs that a full queue has ever dropped."),
    ("stonelog_queue_lost_jobs_total", "Jobs that damage has ever cost."),
    ("stonelog_queue_uncounted_losses_total", "How often damage has hidden whether more jobs were lost."),
];

/// The metrics of one open log. Each metric has the label `log`, which contains the log's
/// directory.
pub(crate) struct Metrics {
    log: Option<String>,
    appended_records: Counter,
    appended_bytes: Counter,
    group_records: Histogram,
    sync_seconds: Histogram,
    lag_records: Gauge,
    first_offset: Gauge,
    next_offset: Gauge,
    segments: Gauge,
    bytes: Gauge,
    followers: Gauge,
    expired_records: Counter,
    scrubbed_bytes: Counter,
    errors: Counter,
    poisoned: Gauge,
    upkeep_failures: Counter,
    consumers: Mutex<BTreeMap<String, ConsumerGauges>>,
    /// Whether `consumers` has entries. Without consumers, a commit takes no lock for them.
    has_consumers: AtomicBool,
    /// How many appended records and bytes were already reported.
    reported: (AtomicU64, AtomicU64),
}

impl Metrics {
    /// To avoid overwriting the writer's metrics, a read-only log reports nothing.
    pub(crate) fn of(directory: &Path, is_writer: bool) -> Metrics {
        let log = (ON && is_writer).then(|| directory.display().to_string());
        Metrics {
            appended_records: recorder::counter("stonelog_appended_records_total", &log),
            appended_bytes: recorder::counter("stonelog_appended_bytes_total", &log),
            group_records: recorder::histogram("stonelog_group_records", &log),
            sync_seconds: recorder::histogram("stonelog_sync_seconds", &log),
            lag_records: recorder::gauge("stonelog_durable_lag_records", &log, None),
            first_offset: recorder::gauge("stonelog_first_offset", &log, None),
            next_offset: recorder::gauge("stonelog_next_offset", &log, None),
            segments: recorder::gauge("stonelog_segments", &log, None),
            bytes: recorder::gauge("stonelog_bytes", &log, None),
            followers: recorder::gauge("stonelog_followers", &log, None),
            expired_records: recorder::counter("stonelog_expired_records_total", &log),
            scrubbed_bytes: recorder::counter("stonelog_scrubbed_bytes_total", &log),
            errors: recorder::counter("stonelog_scrub_damages_total", &log),
            poisoned: recorder::gauge("stonelog_poisoned", &log, None),
            upkeep_failures: recorder::counter("stonelog_upkeep_failures_total", &log),
            consumers: Mutex::default(),
            has_consumers: AtomicBool::new(false),
            reported: Default::default(),
            log,
        }
    }

    /// Reports that the log was opened.
    pub(crate) fn opened(&self, opening: &Timer, is_recovered: bool) {
        recorder::histogram("stonelog_open_seconds", &self.log).record(opening.elapsed().as_secs_f64());
        recorder::counter("stonelog_recoveries_total", &self.log).increment(u64::from(is_recovered));
        self.poisoned.set(0.0);
    }

    /// Reports a write. `accepted` counts the records and bytes appended since the log was opened.
    /// The caller must hold the lock `write_stage`.
    pub(crate) fn written(&self, accepted: (u64, u64), end: u64, durable_end: u64) {
        let news = |reported: &AtomicU64, now: u64| now.saturating_sub(reported.swap(now, Ordering::Relaxed));
        self.appended_records.increment(news(&self.reported.0, accepted.0));
        self.appended_bytes.increment(news(&self.reported.1, accepted.1));
        self.next_offset.set(end as f64);
        self.lag_records.set(end.saturating_sub(durable_end) as f64);
    }

    /// Reports a commit. `records` is the range of offsets that became durable.
    pub(crate) fn committed(&self, records: Range<u64>, syncing: &Timer, next_offset: u64) {
        self.group_records.record(records.end.saturating_sub(records.start) as f64);
        self.sync_seconds.record(syncing.elapsed().as_secs_f64());
        if !mutant::on(Mutant::LagUnreported) {
            self.lag_records.set(next_offset.saturating_sub(records.end) as f64);
        }
        if ON && self.has_consumers.load(Ordering::SeqCst) {
            self.consumers().report_lags(records.end);
        }
    }

    /// Reports the metrics that change when the log adds or removes segments. `end` is the log's
    /// next offset. All records below `durable_end` are durable.
    pub(crate) fn changed(&self, front: u64, (end, durable_end): (u64, u64), segments: usize, bytes: u64) {
        self.next_offset.set(end as f64);
        self.lag_records.set(end.saturating_sub(durable_end) as f64);
        self.first_offset.set(front as f64);
        self.segments.set(segments as f64);
        self.bytes.set(bytes as f64);
    }

    /// Reports how many expired records were deleted.
    pub(crate) fn expired(&self, records: u64) {
        self.expired_records.increment(records);
    }

    pub(crate) fn upkeep_failed(&self, failures: u64) {
        self.upkeep_failures.increment(failures);
    }

    /// Locks the metrics of the consumers. Read their state under this lock, so that an old state
    /// never replaces a newer one.
    pub(crate) fn consumers(&self) -> Consumers<'_> {
        Consumers { metrics: self, gauges: self.consumers.lock().unwrap_or_else(PoisonError::into_inner) }
    }

    pub(crate) fn follower_began(&self) {
        self.followers.increment(1.0);
    }

    pub(crate) fn follower_ended(&self) {
        self.followers.decrement(1.0);
    }

    /// Reports the result of scrubbing one segment.
    pub(crate) fn scrubbed(&self, bytes: u64, errors: usize) {
        self.scrubbed_bytes.increment(bytes);
        self.errors.increment(errors as u64);
    }

    pub(crate) fn poisoned(&self) {
        self.poisoned.set(1.0);
    }
}

struct ConsumerGauges {
    lag: Gauge,
    held: Gauge,
    /// The offset of the first record that the consumer has not committed.
    next: u64,
}

/// See [`Metrics::consumers`].
pub(crate) struct Consumers<'a> {
    metrics: &'a Metrics,
    gauges: MutexGuard<'a, BTreeMap<String, ConsumerGauges>>,
}

impl Consumers<'_> {
    /// Sets the list of consumers. Each has a name, its first uncommitted offset, and the number of
    /// expired records that it holds. The gauges of a removed consumer fall to 0.
    pub(crate) fn replace(&mut self, consumers: impl Iterator<Item = (String, u64, u64)>) {
        let mut removed = std::mem::take(&mut *self.gauges);
        for (name, next, held) in consumers {
            let gauge = |metric| recorder::gauge(metric, &self.metrics.log, Some(&name));
            let gauges = removed.remove(&name).unwrap_or_else(|| ConsumerGauges {
                lag: gauge("stonelog_consumer_lag_records"),
                held: gauge("stonelog_consumer_held_records"),
                next,
            });
            gauges.held.set(held as f64);
            self.gauges.insert(name, ConsumerGauges { next, ..gauges });
        }
        for gauges in removed.values() {
            gauges.lag.set(0.0);
            gauges.held.set(0.0);
        }
        self.metrics.has_consumers.store(!self.gauges.is_empty(), Ordering::SeqCst);
    }

    pub(crate) fn report_lags(&self, durable_end: u64) {
        self.gauges
            .values()
            .for_each(|gauges| gauges.lag.set(durable_end.saturating_sub(gauges.next) as f64));
    }
}

/// The metrics of one open queue, beside those of its log.
pub(crate) struct QueueMetrics {
    waiting: Gauge,
    running: Gauge,
    failed: Gauge,
    oldest: Gauge,
    dropped: Counter,
    lost: Counter,
    uncounted_losses: Counter,
}

impl QueueMetrics {
    pub(crate) fn of(directory: &Path) -> QueueMetrics {
        let log = ON.then(|| directory.display().to_string());
        QueueMetrics {
            waiting: recorder::gauge("stonelog_queue_waiting_jobs", &log, None),
            running: recorder::gauge("stonelog_queue_running_jobs", &log, None),
            failed: recorder::gauge("stonelog_queue_failed_jobs", &log, None),
            oldest: recorder::gauge("stonelog_queue_oldest_timestamp_seconds", &log, None),
            dropped: recorder::counter("stonelog_queue_dropped_jobs_total", &log),
            lost: recorder::counter("stonelog_queue_lost_jobs_total", &log),
            uncounted_losses: recorder::counter("stonelog_queue_uncounted_losses_total", &log),
        }
    }

    /// The oldest job has a time instead of an age, which would stand still in a queue that nobody calls.
    pub(crate) fn jobs(&self, waiting: u64, running: u64, failed: u64, oldest_millis: Option<u64>) {
        self.waiting.set(waiting as f64);
        self.running.set(running as f64);
        self.failed.set(failed as f64);
        self.oldest.set(oldest_millis.unwrap_or(0) as f64 / 1000.0);
    }

    pub(crate) fn losses(&self, dropped: u64, lost: u64, uncounted_losses: u64) {
        self.dropped.absolute(dropped);
        self.lost.absolute(lost);
        self.uncounted_losses.absolute(uncounted_losses);
    }
}

/// Reports a faultless backup of the log in `directory`. A read-only log reports this too, because
/// backups often run in a process of their own.
pub(crate) fn backed_up(directory: &Path, millis: u64, end: u64) {
    let log = ON.then(|| directory.display().to_string());
    recorder::gauge("stonelog_backup_timestamp_seconds", &log, None).set(millis as f64 / 1000.0);
    recorder::gauge("stonelog_backup_next_offset", &log, None).set(end as f64);
}

pub(crate) fn backup_failed(directory: &Path) {
    let log = ON.then(|| directory.display().to_string());
    recorder::counter("stonelog_backup_failures_total", &log).increment(1);
}

/// Measures a duration for a metric. If the feature `metrics` is off, this type does not read the
/// clock.
pub(crate) struct Timer(Option<Instant>);

impl Timer {
    pub(crate) fn start() -> Timer {
        Timer(ON.then(Instant::now))
    }

    /// Starts a timer that reads the clock even without the feature `metrics`.
    pub(crate) fn running() -> Timer {
        Timer(Some(Instant::now()))
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |start| Instant::now().saturating_duration_since(start))
    }
}

/// Registers the metrics with the `metrics` crate. The application must install its recorder before
/// it opens the log.
#[cfg(feature = "metrics")]
mod recorder {
    pub(super) use ::metrics::{Counter, Gauge, Histogram};

    fn help(name: &str) -> &'static str {
        super::HELP.iter().find(|(metric, _)| *metric == name).map_or("", |(_, help)| help)
    }

    pub(super) fn counter(name: &'static str, log: &Option<String>) -> Counter {
        let Some(log) = log else { return Counter::noop() };
        ::metrics::describe_counter!(name, help(name));
        ::metrics::counter!(name, "log" => log.clone())
    }

    pub(super) fn histogram(name: &'static str, log: &Option<String>) -> Histogram {
        let Some(log) = log else { return Histogram::noop() };
        ::metrics::describe_histogram!(name, help(name));
        ::metrics::histogram!(name, "log" => log.clone())
    }

    pub(super) fn gauge(name: &'static str, log: &Option<String>, consumer: Option<&str>) -> Gauge {
        let Some(log) = log else { return Gauge::noop() };
        ::metrics::describe_gauge!(name, help(name));
        match consumer {
            Some(consumer) => {
                ::metrics::gauge!(name, "log" => log.clone(), "consumer" => consumer.to_string())
            }
            None => ::metrics::gauge!(name, "log" => log.clone()),
        }
    }
}

/// If the feature `metrics` is off, these types do nothing.
#[cfg(not(feature = "metrics"))]
mod recorder {
    pub(super) struct Counter;
    pub(super) struct Gauge;
    pub(super) struct Histogram;

    impl Counter {
        pub(super) fn increment(&self, _: u64) {}
        pub(super) fn absolute(&self, _: u64) {}
    }

    impl Gauge {
        pub(super) fn set(&self, _: f64) {}
        pub(super) fn increment(&self, _: f64) {}
        pub(super) fn decrement(&self, _: f64) {}
    }

    impl Histogram {
        pub(super) fn record(&self, _: f64) {}
    }

    pub(super) fn counter(_: &str, _: &Option<String>) -> Counter {
        Counter
    }

    pub(super) fn histogram(_: &str, _: &Option<String>) -> Histogram {
        Histogram
    }

    pub(super) fn gauge(_: &str, _: &Option<String>, _: Option<&str>) -> Gauge {
        Gauge
    }
}
