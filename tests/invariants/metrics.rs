//! Tests the metrics. docs/library/OPERATIONS.md lists their names. The value of each metric must match
//! what the log really did.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit,
};
use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Backups, Log, QueueOptions, Retention, WhenFull};

use testkit::common::{DIRECTORY, append, killed, manual, options};
use testkit::op::Dice;
use testkit::search;

/// The values of all metrics, by name. A histogram has two entries: `NAME` has the sum of all
/// values, and `NAME#` has the number of values. `NAME?` has the length of the help text.
#[derive(Default, Clone)]
struct Board(Arc<Mutex<BTreeMap<String, f64>>>);

struct Cell(Board, String);

impl Board {
    fn get(&self, name: &str) -> f64 {
        self.0.lock().unwrap().get(name).copied().unwrap_or_else(|| panic!("nothing reports {name}"))
    }

    fn describe(&self, name: &KeyName, help: &str) {
        self.0.lock().unwrap().insert(format!("{}?", name.as_str()), help.len() as f64);
    }

    fn cell(&self, key: &Key) -> Arc<Cell> {
        let consumer = key.labels().find(|label| label.key() == "consumer");
        assert!(key.labels().any(|label| label.key() == "log" && label.value() == DIRECTORY));
        let name = key.name().to_string() + consumer.map_or("", |label| label.value());
        self.0.lock().unwrap().entry(name.clone()).or_default();
        Arc::new(Cell(self.clone(), name))
    }
}

impl Cell {
    fn change(&self, name: &str, change: impl FnOnce(f64) -> f64) {
        let mut values = self.0.0.lock().unwrap();
        let value = values.entry(name.to_string()).or_default();
        *value = change(*value);
    }
}

impl CounterFn for Cell {
    fn increment(&self, value: u64) {
        self.change(&self.1, |before| before + value as f64);
    }
    fn absolute(&self, value: u64) {
        self.change(&self.1, |_| value as f64);
    }
}

impl GaugeFn for Cell {
    fn increment(&self, value: f64) {
        self.change(&self.1, |before| before + value);
    }
    fn decrement(&self, value: f64) {
        self.change(&self.1, |before| before - value);
    }
    fn set(&self, value: f64) {
        self.change(&self.1, |_| value);
    }
}

impl HistogramFn for Cell {
    fn record(&self, value: f64) {
        self.change(&self.1, |before| before + value);
        self.change(&format!("{}#", self.1), |before| before + 1.0);
    }
}

impl Recorder for Board {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }
    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }
    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, help: SharedString) {
        self.describe(&name, &help);
    }
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.cell(key))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.cell(key))
    }
    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.cell(key))
    }
}

/// Creates a log with a consumer. The consumer still needs some records that have expired.
fn busy(disk: &SimDisk) -> Log {
    disk.set_tick_millis(0);
    let retention = Retention::new().max_records(10);
    let log = options(disk).retention(retention).open(DIRECTORY).unwrap();
    let billing = log.consumer("billing").unwrap();
    billing.hold(true).unwrap();
    append(&log, 100);
    billing.commit(None, log.position(60)).unwrap();
    log.retain().unwrap();
    log
}

#[test]
fn each_metric_has_the_expected_value() {
    let board = Board::default();
    let disk = SimDisk::new(1);
    let log = metrics::with_local_recorder(&board, || busy(&disk));
    let follower = log.follow(60);
    for (name, value) in [
        ("stonelog_appended_records_total", 100.0),
        ("stonelog_appended_bytes_total", log.stats().payload_bytes as f64),
        ("stonelog_durable_lag_records", 0.0),
        ("stonelog_group_records", 100.0),
        ("stonelog_group_records#", log.stats().commits as f64),
        ("stonelog_sync_seconds#", log.stats().commits as f64),
        ("stonelog_first_offset", 60.0),
        ("stonelog_next_offset", 100.0),
        ("stonelog_segments", log.segments().len() as f64),
        ("stonelog_followers", 1.0),
        ("stonelog_expired_records_total", 60.0),
        ("stonelog_open_seconds#", 1.0),
        ("stonelog_recoveries_total", 0.0),
        ("stonelog_poisoned", 0.0),
    ] {
        assert_eq!(board.get(name), value, "{name}");
    }
    metrics::with_local_recorder(&board, || log.retain().unwrap());
    assert_eq!(board.get("stonelog_consumer_lag_recordsbilling"), 40.0);
    assert_eq!(board.get("stonelog_consumer_held_recordsbilling"), 30.0);
    assert_eq!(log.scrub().count(), 0);
    assert!(board.get("stonelog_scrubbed_bytes_total") > 1024.0);
    metrics::with_local_recorder(&board, || {
        disk.set_now_millis(2_000_000_000_000);
        Backups::new("/backup").save(&log).unwrap();
        Backups::new(DIRECTORY).save(&log).unwrap_err();
    });
    assert_eq!(board.get("stonelog_backup_timestamp_seconds").round(), 2e9);
    assert_eq!(board.get("stonelog_backup_next_offset"), log.offsets().end as f64);
    assert_eq!(board.get("stonelog_backup_failures_total"), 1.0);
    drop(follower);
    assert_eq!(board.get("stonelog_followers"), 0.0);
    metrics::with_local_recorder(&board, || drop(options(&killed(&disk)).open(DIRECTORY).unwrap()));
    assert_eq!(board.get("stonelog_recoveries_total"), 1.0);
}

#[test]
fn metric_names_match_the_documentation() {
    let board = Board::default();
    metrics::with_local_recorder(&board, || {
        let log = busy(&SimDisk::new(1));
        assert!(Backups::new("/backup").save(&log).is_ok() && Backups::new(DIRECTORY).save(&log).is_err());
        QueueOptions::new().disk(Arc::new(SimDisk::new(1))).open(DIRECTORY).unwrap();
    });
    let reported = board.0.lock().unwrap().clone();
    let reported = reported.keys().filter(|name| !name.ends_with(['#', '?']));
    let reported: BTreeSet<&str> = reported.map(|name| name.trim_end_matches("billing")).collect();
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/library/OPERATIONS.md"))
        .unwrap();
    let (_, page) = page.split_once("\n## Metrics\n").unwrap();
    let (table, _) = page.split_once("\n## ").unwrap();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `")?.split_once(" |"));
    let names: BTreeSet<&str> =
        rows.flat_map(|(names, _)| names.split(", ").map(|name| name.trim_matches('`'))).collect();
    assert_eq!(reported, names);
    names.iter().for_each(|name| assert!(board.get(&format!("{name}?")) > 0.0, "{name} has no help text"));
}

#[test]
fn the_lag_of_a_consumer_is_always_current() {
    let board = Board::default();
    let disk = SimDisk::new(1);
    let lag = || board.get("stonelog_consumer_lag_recordsbilling");
    metrics::with_local_recorder(&board, || {
        let log = options(&disk).open(DIRECTORY).unwrap();
        append(&log, 5);
        log.consumer("billing").unwrap().start_commit(None, log.position(2)).unwrap().wait().unwrap();
        assert_eq!(lag(), 3.0);
        append(&log, 4);
        assert_eq!(lag(), 7.0);
        log.truncate_back(6).unwrap();
        assert_eq!(lag(), 4.0);
        drop(log);
        board.0.lock().unwrap().clear();
        let log = options(&disk).open(DIRECTORY).unwrap();
        assert_eq!(lag(), 4.0);
        log.consumer("billing").unwrap().remove().unwrap();
        assert_eq!(lag(), 0.0);
    });
}

#[test]
fn the_metrics_of_a_queue_are_its_counts() {
    let board = Board::default();
    let disk = SimDisk::new(1);
    disk.set_tick_millis(0);
    let options = QueueOptions::new().disk(Arc::new(disk.clone())).max_attempts(1);
    let options = options.max_bytes(1 << 20, WhenFull::DropOldest);
    let queue = metrics::with_local_recorder(&board, || options.open(DIRECTORY).unwrap());
    assert_eq!(board.get("stonelog_queue_oldest_timestamp_seconds"), 0.0);
    for second in 0..100 {
        disk.set_now_millis(2_000_000_000_000 + 1000 * second);
        queue.push([7; 10_000]).unwrap();
    }
    drop(queue.take(Duration::ZERO));
    let _running = [(); 2].map(|()| queue.take(Duration::ZERO).unwrap());
    let dropped = board.get("stonelog_queue_dropped_jobs_total");
    assert!(dropped > 0.0);
    for (name, value) in [
        ("stonelog_queue_waiting_jobs", 97.0 - dropped),
        ("stonelog_queue_running_jobs", 2.0),
        ("stonelog_queue_failed_jobs", 1.0),
        ("stonelog_queue_oldest_timestamp_seconds", 2e9 + dropped + 1.0),
        ("stonelog_queue_lost_jobs_total", 0.0),
        ("stonelog_upkeep_failures_total", 0.0),
    ] {
        assert_eq!(board.get(name), value, "{name}");
    }
}

#[test]
fn failed_upkeep_is_counted() {
    let board = Board::default();
    let disk = SimDisk::new(1);
    let log = metrics::with_local_recorder(&board, || options(&disk).open(DIRECTORY).unwrap());
    append(&log, 100);
    for (operation, count) in [(Operation::Remove, 1.0), (Operation::Create, 2.0)] {
        (0..20).for_each(|_| log.sync().unwrap());
        assert_eq!(board.get("stonelog_upkeep_failures_total"), count - 1.0);
        disk.inject(Fault::Error { operation, nth: 1, error: FaultError::Io });
        // The first truncation deletes files. The second one makes the log prepare a segment.
        if count == 1.0 { log.truncate_front(90) } else { log.truncate_back(90) }.unwrap();
        (0..20).for_each(|_| log.sync().unwrap());
        assert_eq!(board.get("stonelog_upkeep_failures_total"), count);
    }
}

/// After each sync, the metrics must match the real state of the log. Before each sync, the test
/// runs random operations.
#[test]
fn metrics_match_the_log_after_random_operations() {
    search::seeds(0..20, |seed| {
        let board = Board::default();
        let disk = SimDisk::new(seed);
        let log = metrics::with_local_recorder(&board, || manual(&disk).open(DIRECTORY).unwrap());
        let mut dice = Dice::new(seed);
        for step in 0..60 {
            let offsets = log.offsets();
            let place = offsets.start + dice.roll(offsets.end - offsets.start + 1);
            match dice.roll(10) {
                0 => log.truncate_front(place.min(log.durable_end())).unwrap(),
                1 => log.truncate_back(place).unwrap(),
                2 => log.reset_to(offsets.end + 5).unwrap(),
                _ => append(&log, dice.roll(20)),
            }
            log.sync().unwrap();
            let of = |name: &str| board.get(name) as u64;
            let shown = of("stonelog_first_offset")..of("stonelog_next_offset");
            assert_eq!(shown, log.offsets(), "seed {seed}, step {step}");
            assert_eq!(of("stonelog_durable_lag_records"), 0, "seed {seed}, step {step}");
            assert_eq!(
                of("stonelog_appended_records_total"),
                log.stats().records,
                "seed {seed}, step {step}"
            );
        }
        assert!(log.follow(log.offsets().end).wait(Duration::ZERO).unwrap().is_none());
    });
}
