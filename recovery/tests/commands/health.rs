//! What `queue health`, `stat` and the lists say of a queue's workers. python/tests freezes a real owner.

use std::os::unix::net::UnixListener;
use std::time::Duration;

use serde_json::{Value, json};
use stonelog::{PushOptions, Queue, QueueOptions, WhenFull};
use testkit::waits::until;

use crate::jobs::{queue, take};
use crate::schema::assert_follows;
use crate::support::{Bench, picture};

const HOUR: Duration = Duration::from_secs(3600);

fn shared(bench: &Bench) -> Queue {
    QueueOptions::new().shared(true).open(&bench.directory).unwrap()
}

#[track_caller]
fn check_problems(bench: &Bench, options: &str, codes: &[&str]) {
    let text =
        queue(bench, format!("health --json {options}").trim_end(), if codes.is_empty() { 0 } else { 2 });
    let health: Value = serde_json::from_str(&text).unwrap();
    assert_follows("queue-health", &health);
    assert!(health["problems"].as_array().unwrap().iter().map(|it| &it["code"]).eq(codes), "{text}");
}

fn stat(bench: &Bench) -> Value {
    let mut stat: Value = serde_json::from_str(&bench.run("stat", &["--json"]).stdout).unwrap();
    assert_follows("stat", &stat);
    stat["queue"].take()
}

#[test]
fn only_due_jobs_need_a_worker() {
    let bench = Bench::empty();
    let service = shared(&bench);
    service.push_with("reminder", &PushOptions::new().delay(HOUR)).unwrap();
    assert_eq!(queue(&bench, "health --max-wait 0s", 0), "Healthy: 0 jobs due, 0 running.");
    service.push_batch(["first", "second"]).unwrap();
    until("the clock has moved", || service.stats().unwrap().oldest_due > Some(Duration::ZERO));
    check_problems(&bench, "--max-wait 1h", &["no-worker"]);
    check_problems(&bench, "--max-wait 1h --allow-no-worker", &[]);
    let _running = take(&service);
    check_problems(&bench, "--max-wait 1h", &[]);
    check_problems(&bench, "--max-wait 0s", &["overdue"]);

    service.close().unwrap();
    let before = picture(&bench.directory);
    check_problems(&bench, "--max-wait 0s", &["no-worker", "overdue"]);
    assert_eq!(stat(&bench)["taking_processes"], 0);
    queue(&bench, "list --long", 0);
    assert!(picture(&bench.directory) == before);

    let _alone = Queue::open(&bench.directory).unwrap();
    check_problems(&bench, "--max-wait 1h", &[]);
}

#[test]
fn a_silent_owner_fails_the_check_but_not_stat() {
    let bench = Bench::empty();
    shared(&bench).push("job").unwrap();
    let _silent = UnixListener::bind(bench.path("sharing/socket")).unwrap();
    check_problems(&bench, "--timeout 50ms --max-wait 1h", &["frozen"]);
    let counts = stat(&bench);
    assert!(counts["waiting"] == 1 && counts["taking_processes"].is_null(), "{counts}");
    assert!(counts["owner_error"].as_str().unwrap().contains("frozen"));
}

#[test]
fn the_lists_name_the_process_of_each_running_job() {
    let bench = Bench::empty();
    let service = shared(&bench);
    service.push_batch(["job"; 1200]).unwrap();
    let _running = service.take_batch(1100, usize::MAX, Duration::ZERO).unwrap();
    service.push("makes the attempts durable").unwrap();
    let pid = std::process::id();
    assert_eq!(queue(&bench, "list --long", 0).matches(&format!("process: {pid}, taken: 2")).count(), 1100);
    assert!(!queue(&bench, "list", 0).contains("process"));
    let job: Value = serde_json::from_str(&queue(&bench, "show 1099 --json", 0)).unwrap();
    assert_follows("queue-job", &job);
    assert!(job["process_id"] == pid && job["taken_at"].is_string(), "{job}");
    assert_eq!(stat(&bench)["taking_processes"], 1);
}

#[test]
fn stat_shows_the_stored_options_and_a_stall() {
    for is_shared in [false, true] {
        let bench = Bench::empty();
        let options = QueueOptions::new().shared(is_shared).max_bytes(1 << 20, WhenFull::DropOldest);
        let options = options.max_attempts(3).backoff(HOUR, 2 * HOUR).time_limit(HOUR).max_tracked_jobs(100);
        let program = options.open(&bench.directory).unwrap();
        program.push_batch_with([""; 95], &PushOptions::new().delay(HOUR)).unwrap();
        program.push_batch([""; 6]).unwrap();
        assert_eq!(stat(&bench)["stalled"], false);
        (0..5).for_each(|_| take(&program).fail("down").unwrap());
        program.close().unwrap();

        // The command keeps the limit, and drops no job for its own.
        assert!(queue(&bench, "push x --priority 1", 8).contains("max_tracked_jobs"));
        let expected = json!({
            "shared": is_shared, "max_bytes": 1 << 20, "max_tracked_jobs": 100,
            "when_full": is_shared.then_some("drop_oldest"), "max_attempts": is_shared.then_some(3),
            "backoff_millis": is_shared.then_some([3_600_000, 7_200_000]),
            "time_limit_millis": is_shared.then_some(3_600_000),
        });
        assert_eq!(stat(&bench)["options"], expected);
        let text = bench.run("stat", &[]).stdout;
        assert!(["stalled:", "oldest due:", "max_bytes 1"].iter().all(|it| text.contains(it)), "{text}");
        assert!(queue(&bench, "health --max-wait 0s", 2).contains("max_tracked_jobs"));
    }
}
