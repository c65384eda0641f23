//! Guards what the commits after 993eb8ce added, up to 117555e3. Never edit this file.

use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use serde_json::{Value, json};
use stonelog::{PushOptions, Queue, QueueOptions, WhenFull};

const HOUR: Duration = Duration::from_secs(3600);

fn run(home: &Path, line: &str, code: i32) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
    let output = command.args(line.split(' ')).current_dir(home).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    output
}

/// A later release can print more fields.
#[track_caller]
fn check_fields(printed: &Value, fields: Value) {
    for (name, value) in fields.as_object().unwrap() {
        assert_eq!(printed.get(name), Some(value), "{name} in {printed}");
    }
}

/// Runs a command that prints one object, which must have these fields.
#[track_caller]
fn prints(home: &Path, line: &str, code: i32, fields: Value) -> Value {
    let printed = serde_json::from_slice(&run(home, &format!("{line} --json"), code).stdout).unwrap();
    check_fields(&printed, fields);
    printed
}

#[test]
fn a_script_of_117555e3_pushes_with_options_and_ends_a_delay() {
    let home = tempfile::tempdir().unwrap();
    let prints = |line, fields| prints(home.path(), line, 0, fields);
    let queue = Queue::open(home.path().join("q")).unwrap();
    queue.push_with("a", &PushOptions::new().key([0xFF])).unwrap();
    queue.close().unwrap();

    prints("queue show q 0", json!({"priority": 0, "key": null, "key_hex": "ff", "process_id": null}));
    prints("queue push q b --priority -5 --key report --delay 90d", json!({"id": 1, "jobs": 1}));
    prints("queue push q c --key report", json!({"action": "push", "id": 1, "jobs": 0}));
    let job = json!({"text": "b", "priority": -5, "key": "report", "key_hex": null, "taken_at": null});
    prints("queue list q --state delayed", job);
    for line in ["queue list q --long", "queue list q -l"] {
        assert!(String::from_utf8_lossy(&run(home.path(), line, 0).stdout).contains("report"));
    }
    prints("queue run-now q 1", json!({"action": "run-now", "applied": true, "jobs": 1, "skipped": 0}));
    prints("queue show q 1", json!({"state": "waiting"}));
}

#[test]
#[cfg(unix)]
fn a_script_of_117555e3_sees_the_options_and_the_workers() {
    let home = tempfile::tempdir().unwrap();
    let options = QueueOptions::new().shared(true).max_bytes(1 << 20, WhenFull::Refuse).max_attempts(3);
    let options = options.backoff(HOUR, 2 * HOUR).time_limit(HOUR).max_tracked_jobs(500);
    let queue = options.open(home.path().join("q")).unwrap();
    queue.push("a").unwrap();
    let _running = queue.take(Duration::ZERO).unwrap().unwrap();
    queue.push("b").unwrap();
    // The files can be a second behind.
    let begun = std::time::Instant::now();
    while prints(home.path(), "stat q", 0, json!({}))["queue"]["tracked_jobs"] != 1 {
        assert!(begun.elapsed() < Duration::from_secs(120));
        std::thread::sleep(Duration::from_millis(100));
    }

    let stat = &prints(home.path(), "stat q", 0, json!({}))["queue"];
    check_fields(stat, json!({"owner_error": null, "taking_processes": 1, "stalled": false}));
    assert!(stat["oldest_due_millis"].is_u64(), "{stat}");
    let limits =
        json!({"max_bytes": 1 << 20, "when_full": "refuse", "max_attempts": 3, "max_tracked_jobs": 500});
    check_fields(&stat["options"], limits);
    let times =
        json!({"shared": true, "backoff_millis": [3_600_000, 7_200_000], "time_limit_millis": 3_600_000});
    check_fields(&stat["options"], times);
    let job = prints(home.path(), "queue show q 0", 0, json!({"process_id": std::process::id()}));
    assert!(job["taken_at"].is_string(), "{job}");
}

#[test]
fn an_alarm_of_117555e3_gets_its_codes() {
    let home = tempfile::tempdir().unwrap();
    let has_problem = |line, code: &str| {
        let printed = prints(home.path(), line, 2, json!({"healthy": false}));
        let mut problems = printed["problems"].as_array().unwrap().iter();
        problems.any(|problem| problem["code"] == code && problem["what"].is_string())
    };
    let queue = Queue::open(home.path().join("q")).unwrap();
    queue.push("a").unwrap();
    queue.close().unwrap();

    let healthy = json!({"schema_version": 1, "healthy": true, "problems": [], "due": 1, "running": 0});
    let printed =
        prints(home.path(), "queue health q --allow-no-worker --max-wait 2h --timeout 2m", 0, healthy);
    assert!(printed["oldest_due_millis"].is_u64() && printed.get("taking_processes").is_some(), "{printed}");
    // The job must have waited for some time.
    std::thread::sleep(Duration::from_millis(1100));
    assert!(has_problem("queue health q --allow-no-worker --max-wait 0s", "overdue"));
    assert!(!cfg!(target_os = "linux") || has_problem("queue health q", "no-worker"));
}
