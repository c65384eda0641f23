//! The commands on the directory of a queue.

use std::time::Duration;

use stonelog::{Queue, QueueOptions};

use crate::schema::assert_follows;
use crate::support::{Bench, run};

#[test]
fn stat_shows_the_jobs_of_a_queue_that_is_in_use() {
    let bench = Bench::empty();
    let queue = QueueOptions::new().max_attempts(1).open(&bench.directory).unwrap();
    queue.push_batch(["fails", "runs", "waits"]).unwrap();
    drop(queue.take(Duration::ZERO));
    let _running = queue.take(Duration::ZERO).unwrap();
    queue.push("waits too").unwrap();

    let stat = bench.run("stat", &[]);
    assert!(stat.code == 0 && stat.stdout.contains("2 waiting, 1 running, 1 failed"), "{stat:?}");
    assert!(stat.stdout.contains("oldest job"), "{stat:?}");
    let json: serde_json::Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
    assert_follows("stat", &json);
    assert_eq!(["waiting", "running", "failed", "lost"].map(|name| &json["queue"][name]), [2, 1, 1, 0]);
    assert!(json["queue"]["oldest_millis"].is_u64(), "{json:#}");
}

#[test]
fn a_queue_works_after_a_restore_and_after_a_repair() {
    let bench = Bench::empty();
    let beside = |name: &str| bench.directory.with_file_name(name).to_str().unwrap().to_string();
    let queue = Queue::open(&bench.directory).unwrap();
    queue.push_batch(["done", "damaged", "waits"]).unwrap();
    queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
    assert_eq!(bench.run("backup", &[&beside("backups")]).code, 0);
    drop(queue);
    assert_eq!(bench.run("check", &[]).code, 0);

    let store = bench.path("0000000000000001.store");
    let mut bytes = std::fs::read(&store).unwrap();
    let place = bytes.windows(7).position(|bytes| bytes == b"damaged").unwrap();
    bytes[place..place + 7].fill(0);
    std::fs::write(&store, bytes).unwrap();
    let repaired = bench.run("repair", &["--apply", "--accept-loss", "2..3"]);
    assert_eq!(run(&["restore", &beside("backups"), &beside("restored")]).code, 0);

    for (directory, ids) in [(bench.directory.clone(), vec![2]), (beside("restored").into(), vec![1, 2])] {
        let queue = Queue::open(directory).unwrap();
        let jobs: Vec<_> = std::iter::from_fn(|| queue.take(Duration::ZERO).unwrap()).collect();
        assert_eq!(jobs.iter().map(|job| job.id()).collect::<Vec<_>>(), ids, "{repaired:?}");
        assert_eq!(queue.stats().unwrap().lost, 2 - ids.len() as u64);
    }
    assert!(bench.run("stat", &[]).stdout.contains("1 lost"));
}

#[test]
fn check_reports_a_foreign_record() {
    let bench = Bench::empty();
    Queue::open(&bench.directory).unwrap().push("job").unwrap();
    assert!(!bench.run("check", &[]).stdout.contains("W-"));
    let offset = stonelog::Log::open(&bench.directory).unwrap().append("by mistake").unwrap();
    // In the second round, the record is before the last checkpoint.
    for _ in 0..2 {
        let check = bench.run("check", &["--json"]);
        let json: serde_json::Value = serde_json::from_str(&check.stdout).unwrap();
        assert_follows("check", &json);
        let finding = &json["findings"][0];
        assert!(check.code == 0 && finding["code"] == "W-QUEUE-FOREIGN", "{json:#}");
        assert!(finding["what"].as_str().unwrap().contains(&format!("offset {offset} ")), "{json:#}");
        assert!(bench.run("stat", &[]).stdout.contains("1 waiting"));
        Queue::open(&bench.directory).unwrap();
    }
}
