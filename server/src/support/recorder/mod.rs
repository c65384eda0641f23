//! Keeps the metrics of the process, and prints them for Prometheus.
//!
//! Unlike the usual exporter, it can forget the series of one log. Invariant: it never forgets a series
//! whose handle somebody still has, because that one would not register it again.

#![allow(clippy::mutable_key_type, reason = "a key only caches its hash")]

mod summary;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, SharedString, Unit};

use summary::Summary;

#[derive(Clone)]
enum Series {
    Counter(Arc<AtomicU64>),
    /// The bits of an `f64`.
    Gauge(Arc<AtomicU64>),
    Summary(Arc<Summary>),
}

impl Series {
    fn kind(&self) -> &'static str {
        match self {
            Series::Counter(_) => "counter",
            Series::Gauge(_) => "gauge",
            Series::Summary(_) => "summary",
        }
    }

    fn has_handle(&self) -> bool {
        match self {
            Series::Counter(value) | Series::Gauge(value) => Arc::strong_count(value) > 1,
            Series::Summary(summary) => Arc::strong_count(summary) > 1,
        }
    }

    fn lines(&self, key: &Key) -> String {
        match self {
            Series::Counter(count) => line(key, "", None, count.load(Ordering::Relaxed)),
            Series::Gauge(bits) => line(key, "", None, f64::from_bits(bits.load(Ordering::Relaxed))),
            Series::Summary(summary) => {
                let ((sum, count), quantiles) = (summary.totals(), summary.quantiles());
                let quantiles = quantiles.map(|(quantile, value)| line(key, "", Some(quantile), value));
                quantiles.concat() + &line(key, "_sum", None, sum) + &line(key, "_count", None, count)
            }
        }
    }
}

/// The value of a label, without its quotes.
pub fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn line(key: &Key, suffix: &str, quantile: Option<f64>, value: impl std::fmt::Display) -> String {
    let labels = key.labels().map(|label| format!("{}=\"{}\"", label.key(), escaped(label.value())));
    let labels = Vec::from_iter(labels.chain(quantile.map(|quantile| format!("quantile=\"{quantile}\""))));
    match labels.is_empty() {
        true => format!("{}{suffix} {value}\n", key.name()),
        false => format!("{}{suffix}{{{}}} {value}\n", key.name(), labels.join(",")),
    }
}

fn log_of(key: &Key) -> Option<&str> {
    key.labels().find(|label| label.key() == "log").map(|label| label.value())
}

#[derive(Default)]
struct State {
    series: HashMap<Key, Series>,
    help: HashMap<KeyName, SharedString>,
}

/// Clones share the metrics.
#[derive(Clone, Default)]
pub struct Recorder(Arc<Mutex<State>>);

impl Recorder {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn series(&self, key: &Key, new: fn() -> Series) -> Series {
        let all = &mut self.state().series;
        all.get(key).cloned().unwrap_or_else(|| all.entry(key.clone()).or_insert_with(new).clone())
    }

    /// The values of the label `log`.
    pub fn logs(&self) -> Vec<String> {
        let state = self.state();
        BTreeSet::from_iter(state.series.keys().filter_map(log_of)).into_iter().map(String::from).collect()
    }

    pub fn forget(&self, logs: &BTreeSet<&str>) {
        let is_named = |key: &Key| log_of(key).is_some_and(|log| logs.contains(log));
        if !logs.is_empty() {
            let all = &mut self.state().series;
            all.retain(|key, series| series.has_handle() || !is_named(key));
            all.shrink_to_fit();
        }
    }

    pub fn render(&self) -> String {
        // Each request needs the lock, so the text is made without it.
        let all = self.state().series.clone();
        let mut families = BTreeMap::<_, Vec<String>>::new();
        for (key, series) in &all {
            families.entry((key.name(), series.kind())).or_default().push(series.lines(key));
        }
        let mut page = String::new();
        for ((name, kind), mut lines) in families {
            page.extend(self.state().help.get(name).map(|help| format!("# HELP {name} {help}\n")));
            lines.sort_unstable();
            let _ = writeln!(page, "# TYPE {name} {kind}\n{}", lines.concat());
        }
        page
    }
}

impl metrics::Recorder for Recorder {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.state().help.insert(name, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.describe_counter(name, unit, help);
    }

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        match self.series(key, || Series::Counter(Arc::default())) {
            Series::Counter(count) => count.into(),
            _ => Counter::noop(),
        }
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        match self.series(key, || Series::Gauge(Arc::default())) {
            Series::Gauge(bits) => bits.into(),
            _ => Gauge::noop(),
        }
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        match self.series(key, || Series::Summary(Arc::default())) {
            Series::Summary(summary) => summary.into(),
            _ => Histogram::noop(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_unused_series_of_a_named_log_go() {
        let recorder = Recorder::default();
        let held = metrics::with_local_recorder(&recorder, || {
            metrics::describe_counter!("calls", "All calls.");
            (0..2).for_each(|_| metrics::counter!("calls").increment(2));
            metrics::histogram!("seconds", "log" => "gone").record(3.0);
            metrics::gauge!("size", "log" => "a\"\\\n").set(0.5);
            metrics::gauge!("size", "log" => "gone")
        });
        let summary = "seconds{log=\"gone\",quantile=\"1\"} 3\nseconds_sum{log=\"gone\"} 3\n";
        assert!(recorder.render().contains(summary));
        recorder.forget(&["gone"].into());
        held.set(7.0);
        let gauges = "# TYPE size gauge\nsize{log=\"a\\\"\\\\\\n\"} 0.5\nsize{log=\"gone\"} 7\n\n";
        assert_eq!(
            recorder.render(),
            format!("# HELP calls All calls.\n# TYPE calls counter\ncalls 4\n\n{gauges}")
        );
        drop(held);
        recorder.forget(&["gone"].into());
        assert_eq!(recorder.logs(), ["a\"\\\n"]);
    }
}
