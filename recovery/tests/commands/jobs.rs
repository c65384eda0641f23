//! `log-repair queue`.

use std::time::Duration;

use serde_json::Value;
use stonelog::{Job, PushOptions, Queue, QueueOptions, WhenFull};

use crate::schema::assert_follows;
use crate::support::{Bench, run};

/// Runs an action, and returns all that it has printed, with single spaces.
#[track_caller]
pub fn queue(bench: &Bench, words: &str, code: i32) -> String {
    let mut arguments: Vec<&str> = ["queue"].into_iter().chain(words.split(' ')).collect();
    arguments.insert(2, bench.directory.to_str().unwrap());
    let ran = run(&arguments);
    assert_eq!(ran.code, code, "{ran:?}");
    assert!(!ran.stdout.chars().any(|it| it.is_control() && it != '\n'), "{ran:?}");
    (ran.stdout + &ran.stderr).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn json(bench: &Bench, words: &str, schema: &str) -> Vec<Value> {
    let text = queue(bench, &format!("{words} --json"), 0);
    let values = serde_json::Deserializer::from_str(&text).into_iter().map(Result::unwrap);
    values.inspect(|value| assert_follows(schema, value)).collect()
}

pub fn take(queue: &Queue) -> Job {
    queue.take(Duration::ZERO).unwrap().unwrap()
}

#[test]
fn listing_works_beside_any_program_and_keeps_jobs_as_text() {
    let bench = Bench::empty();
    let program = Queue::open(&bench.directory).unwrap();
    program.push_batch([&b"\x1b[2J\xff"[..], b"runs", &[b'x'; 500]]).unwrap();
    take(&program).set_aside("two\nlines\x07").unwrap();
    let _running = take(&program);
    program.push_with("later", &PushOptions::new().delay(Duration::from_secs(3600))).unwrap();

    for words in ["list", "show 0"] {
        let text = queue(&bench, words, 0);
        assert!(text.contains(r"\u{1b}[2J\xff") && text.contains(r"reason: two\nlines\u{7}"), "{text}");
        assert!(!text.contains(&"x".repeat(50)));
    }
    let states: Vec<Value> =
        json(&bench, "list", "queue-job").iter().map(|job| job["state"].clone()).collect();
    assert_eq!(states, ["failed", "running", "waiting", "delayed"]);
    assert_eq!(json(&bench, "list --state delayed", "queue-job")[0]["text"], "later");
    assert_eq!(json(&bench, "list --limit 2", "queue-job").len(), 2);
    assert_eq!(json(&bench, "show 0", "queue-job")[0]["hex"], "1b5b324aff");
    assert!(queue(&bench, "show 9", 8).contains("no job 9"));
    assert!(queue(&bench, "retry 0", 8).contains("option shared"));
}

#[test]
#[cfg(any(target_os = "linux", target_os = "macos"))]
fn changes_work_while_the_service_runs_and_destroy_only_with_apply() {
    let bench = Bench::empty();
    let service = QueueOptions::new().shared(true).max_attempts(1).open(&bench.directory).unwrap();
    service.push_batch(["0", "1", "2", "3", "4"]).unwrap();
    let running = take(&service);
    (0..2).for_each(|_| take(&service).fail("no route").unwrap());
    let ids = || service.jobs(None).map(|job| job.unwrap().id).collect::<Vec<_>>();

    assert_eq!(queue(&bench, "retry 1", 0), "1 job can run again.");
    assert!(queue(&bench, "discard 2 3 --apply", 8).contains("job 3 is waiting, not failed"));
    assert!(queue(&bench, "cancel 3 33 --apply", 8).contains("no job 33"));
    assert!(queue(&bench, "cancel 0 --apply", 8).contains("left out 1 job"));
    assert_eq!(json(&bench, "push later --delay 2d", "queue-change")[0]["id"], 5);
    assert_eq!(service.stats().unwrap().delayed, 1);
    for (words, left) in
        [("discard --all", &[0, 1, 3, 4, 5][..]), ("cancel 3", &[0, 1, 4, 5]), ("clear", &[0])]
    {
        let before = ids();
        let count = before.len() - left.len();
        assert!(queue(&bench, words, 0).contains(&format!("would remove {count} job")));
        assert_eq!(ids(), before);
        assert_eq!(json(&bench, &format!("{words} --apply"), "queue-change")[0]["jobs"], count);
        assert_eq!(ids(), left);
    }
    running.ack().unwrap();
}

#[test]
fn a_closed_queue_keeps_its_size_and_its_last_attempts() {
    for is_shared in [false, true] {
        let bench = Bench::empty();
        let options = QueueOptions::new().shared(is_shared).max_bytes(1 << 20, WhenFull::DropOldest);
        let program = options.clone().open(&bench.directory).unwrap();
        program.push("in its last attempt").unwrap();
        (0..4).for_each(|_| drop(take(&program)));
        let running = take(&program);
        (0..60).for_each(|_| assert!(program.push([7; 10_000]).is_ok()));
        let dropped = program.stats().unwrap().dropped;
        program.close().unwrap();
        drop((running, program));

        let job = "x".repeat(20_000);
        let push = |_| run(&["queue", "push", bench.directory.to_str().unwrap(), &job]);
        let refused = (0..25).map(push).find(|ran| ran.code != 0).expect("the queue has no size");
        assert!(refused.stderr.contains("reached its size"), "{refused:?}");
        assert_eq!(bench.path("sharing").exists(), is_shared && cfg!(unix));
        let stats = options.open(&bench.directory).unwrap().stats().unwrap();
        assert_eq!([stats.failed, stats.dropped], [0, dropped]);
    }
}

#[test]
fn a_wrong_path_gets_no_queue() {
    let actions = [
        "list",
        "show 0",
        "retry --all",
        "discard 0 --apply",
        "cancel 0",
        "clear",
        "clear --apply",
        "push x",
        "health",
        "run-now 0",
        "recover backups",
        "dismiss --apply",
    ];
    let mut bench = Bench::empty();
    bench.directory.set_file_name("mistyped");
    actions
        .iter()
        .for_each(|words| assert!(queue(&bench, words, 8).contains("there is no queue"), "{words}"));
    assert!(!bench.directory.exists());
    stonelog::Log::open(&bench.directory).unwrap();
    actions
        .iter()
        .for_each(|words| assert!(queue(&bench, words, 8).contains("no records of a queue"), "{words}"));
}

#[test]
fn a_push_takes_a_priority_a_key_and_a_long_delay() {
    let bench = Bench::empty();
    Queue::open(&bench.directory).unwrap().push_with("0", &stonelog::PushOptions::new().key([0xFF])).unwrap();
    assert_eq!(queue(&bench, "push last --priority -128", 0), "Pushed job 1.");
    assert_eq!(queue(&bench, "push first --priority 127 --key a\x1b --delay 3653d", 0), "Pushed job 2.");
    assert_eq!(queue(&bench, "push again --key a\x1b", 0), "Job 2 has this key, so nothing was pushed.");
    let found = &json(&bench, "push again --key a\x1b", "queue-change")[0];
    assert_eq!([&found["id"], &found["jobs"], &found["skipped"]], [2, 0, 0]);

    assert!(queue(&bench, "list", 0).ends_with(r"first priority: 127, key: a\u{1b}"));
    assert!(queue(&bench, "list --long", 0).contains("priority: 127, due: 2"));
    assert!(queue(&bench, "show 2", 0).contains(r"priority: 127 key: a\u{1b}"));
    let jobs = json(&bench, "list", "queue-job");
    assert!(jobs[0]["key_hex"] == "ff" && jobs[1]["priority"] == -128 && jobs[2]["key"] == "a\x1b");

    for (words, code, cause) in [
        ("push x --priority 128", 16, "-128..=127"),
        ("push x --key=", 8, "key"),
        (&format!("push x --key {}", "k".repeat(256)), 8, "255"),
        ("push x --delay 3654d", 8, "years"),
        ("push x --delay 1y", 16, "weeks or a smaller unit"),
        ("run-now 2 1", 8, "job 1 is waiting, not delayed"),
        ("run-now 2 9", 8, "no job 9"),
        ("health --max-wait=-1s", 16, "such as 90s"),
        ("health --timeout 0s", 16, "no time"),
    ] {
        let text = queue(&bench, words, code);
        assert!(text.contains(cause), "{text}");
    }
    assert_eq!(json(&bench, "list", "queue-job"), jobs);

    assert_eq!(json(&bench, "run-now 2 2", "queue-change")[0]["jobs"], 1);
    let program = Queue::open(&bench.directory).unwrap();
    assert_eq!([(); 3].map(|()| take(&program)).map(|job| job.id()), [2, 0, 1]);
}
