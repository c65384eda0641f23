//! `stonelogd forward`, with a real queue and a real node. The unit tests have its faults and slow links.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use nodekit::{Process, Signal};
use stonelog::{Durability, JobState, Queue, QueueOptions};

use crate::server::{Server, stonelogd, until};

struct Forwarder {
    process: Process,
    log: PathBuf,
}

impl Forwarder {
    fn start(server: &Server, directory: &Path, flags: &[&str]) -> Forwarder {
        Forwarder::start_as(stonelogd(), server, directory, flags)
    }

    fn start_as(mut command: Command, server: &Server, directory: &Path, flags: &[&str]) -> Forwarder {
        let log = server.path("forward.log");
        command.arg("forward").arg(directory).args(["t", "--server", &server.address]).args(flags);
        Forwarder { process: Process::start(command.stderr(fs::File::create(&log).unwrap())), log }
    }

    fn messages(&self) -> String {
        fs::read_to_string(&self.log).unwrap().replace('\n', " ")
    }

    fn says(&self, words: &str) {
        until(&format!("the forwarder says {words:?}"), || self.messages().contains(words).then_some(()));
    }

    fn ends_with(mut self, code: i32) -> String {
        let status = until("the forwarder ends", || self.process.outcome());
        assert_eq!(status.code(), Some(code), "{}", self.messages());
        self.messages()
    }
}

fn open(directory: &Path) -> Queue {
    QueueOptions::new().shared(true).open(directory).unwrap()
}

fn ok(server: &Server, line: &str) -> String {
    let output = server.command(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn until_empty(server: &Server, flags: &[&str]) -> Forwarder {
    Forwarder::start(server, &server.path("queue"), &[flags, &["--until-empty"]].concat())
}

fn drain(server: &Server, flags: &[&str]) -> String {
    until_empty(server, flags).ends_with(0)
}

fn push_and_wait(queue: &Queue, job: &str) {
    queue.push(job.as_bytes()).unwrap();
    until("the queue is empty", || queue.jobs(None).next().is_none().then_some(()));
}

#[test]
fn a_queue_without_its_manifest_is_repaired_only_with_consent() {
    let server = Server::alone(&[]);
    let directory = server.path("queue");
    open(&directory).push("job").unwrap();
    fs::remove_file(directory.join("MANIFEST")).unwrap();
    let refusal = Forwarder::start(&server, &directory, &["--until-empty"]).ends_with(1);
    assert!(refusal.contains("--auto-repair"), "{refusal}");
    assert!(drain(&server, &["--auto-repair=accept-loss"]).contains("forwarded 1 job"));
}

#[test]
fn jobs_without_keys_for_a_compacted_topic_fail_the_run_with_short_advice() {
    let server = Server::alone(&[]);
    ok(&server, "topic create t cleanup.policy=compact");
    let queue = open(&server.path("queue"));
    queue.push_batch(vec![b"job"; 600]).unwrap();
    let messages = until_empty(&server, &[]).ends_with(1);
    assert!(messages.contains("it has set 600 jobs aside"), "{messages}");
    assert!(
        messages.contains("each needs a key") && messages.contains("log-repair queue retry"),
        "{messages}"
    );
    assert!(messages.matches("is set aside").count() < 60, "{messages}");
    assert_eq!(queue.jobs(Some(JobState::Failed)).count(), 600);
}

#[test]
fn a_run_that_finds_a_damaged_job_fails() {
    let server = Server::alone(&[]);
    let directory = server.path("queue");
    let queue = open(&directory);
    for job in ["first", "the job that rots", "last"] {
        queue.push(job).unwrap();
    }
    queue.close().unwrap();
    for path in fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).filter(|it| it.is_file())
    {
        let mut bytes = fs::read(&path).unwrap();
        if let Some(place) = bytes.windows(9).position(|it| it == b"that rots") {
            bytes[place..place + 9].fill(b'x');
            fs::write(&path, bytes).unwrap();
        }
    }
    let messages = until_empty(&server, &[]).ends_with(1);
    assert!(messages.contains("damage has destroyed jobs"), "{messages}");
    assert_eq!(ok(&server, "consume t"), "first\nlast\n");
}

#[test]
fn a_job_that_kafka_would_delete_gets_the_time_of_sending_and_a_header_keeps_its_own() {
    let server = Server::alone(&[]);
    let queue = open(&server.path("queue"));
    let cases = [
        ("retention.ms=3600000", false),
        ("retention.ms=-1", true),
        ("retention.ms=3600000 cleanup.policy=compact", true),
    ];
    for (configs, keeps_time) in cases {
        ok(&server, &format!("topic create t {configs}"));
        queue.push(br#"{"key": "k", "value": "v", "timestamp": 5}"#).unwrap();
        let messages = drain(&server, &["--json-input"]);
        assert_eq!(messages.contains("retention.ms, which is 1h"), !keeps_time, "{configs}: {messages}");
        let record: serde_json::Value = serde_json::from_str(&ok(&server, "consume t --json")).unwrap();
        assert_eq!(record["timestamp"] == 5, keeps_time, "{configs}: {record}");
        assert_eq!(record["headers"][0], serde_json::json!(["stonelog-timestamp", "5"]));
        ok(&server, "topic delete t --yes");
    }
}

#[test]
fn a_job_goes_to_the_partition_that_it_names_or_is_set_aside() {
    let server = Server::alone(&[]);
    ok(&server, "topic create t --partitions 2");
    let jobs = [0, 1, 2].map(|it| format!(r#"{{"key": "k", "value": "to {it}", "partition": {it}}}"#));
    open(&server.path("queue")).push_batch(&jobs).unwrap();
    let messages = until_empty(&server, &["--json-input"]).ends_with(1);
    assert!(messages.contains("the topic has no partition 2"), "{messages}");
    for partition in 0..2 {
        assert_eq!(ok(&server, &format!("consume t --partition {partition}")), format!("to {partition}\n"));
    }
}

#[test]
fn a_record_can_get_the_time_of_sending() {
    let server = Server::alone(&[]);
    open(&server.path("queue")).push(b"job").unwrap();
    std::thread::sleep(Duration::from_millis(2));
    drain(&server, &["--send-time", "--batch-bytes=1"]);
    let record: serde_json::Value = serde_json::from_str(&ok(&server, "consume t --json")).unwrap();
    let (_, pushed) = record["headers"][0][1].as_str().unwrap().rsplit_once(':').unwrap();
    assert!(record["timestamp"].as_u64().unwrap() > pushed.parse::<u64>().unwrap(), "{record}");
}

/// The topic takes a batch of these jobs only if it is compressed.
#[test]
fn each_codec_brings_jobs_and_lines_below_the_limit_of_the_topic() {
    let server = Server::alone(&[]);
    ok(&server, "topic create t max.message.bytes=2000");
    let queue = open(&server.path("queue"));
    let mut expected = String::new();
    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let jobs = Vec::from_iter((0..20).map(|number| format!("{codec} {number} ").repeat(500)));
        queue.push_batch(&jobs).unwrap();
        drain(&server, &["--compression", codec]);
        let lines = jobs.join("\n") + "\n";
        fs::write(server.path("lines"), &lines).unwrap();
        let mut produce = stonelogd();
        produce.args(["produce", "t", "--server", &server.address, "--compression", codec]);
        let output = produce.stdin(fs::File::open(server.path("lines")).unwrap()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        expected += &lines.repeat(2);
    }
    assert!(ok(&server, "consume t") == expected);

    queue.push("off by default ".repeat(500).as_bytes()).unwrap();
    assert!(until_empty(&server, &[]).ends_with(1).contains("max.message.bytes"));
}

const AN_HOUR: &str = "--sync-interval-ms=3600000";

fn open_with_interval(directory: &Path) -> Queue {
    let interval = Durability::Interval(Duration::from_secs(3600));
    QueueOptions::new().shared(true).durability(interval).open(directory).unwrap()
}

#[test]
fn with_an_interval_it_sends_a_backlog_and_then_waits() {
    let server = Server::alone(&[]);
    let directory = server.path("queue");
    let queue = open_with_interval(&directory);
    // They fill three batches.
    queue.push_batch(vec![vec![b'x'; 100_000]; 50]).unwrap();
    let forwarder = Forwarder::start(&server, &directory, &[AN_HOUR]);
    until("the queue is empty", || queue.jobs(None).next().is_none().then_some(()));

    queue.push(b"later").unwrap();
    assert_eq!(ok(&server, "consume t").lines().count(), 50);
    forwarder.process.signal(Signal::TERM);
    assert!(forwarder.ends_with(0).contains("forwarded 50 jobs"));
    assert!(drain(&server, &[AN_HOUR]).contains("forwarded 1 job"));
}

#[test]
#[cfg(target_os = "linux")]
fn after_a_failed_sync_it_goes_on_and_sends_no_job_that_was_taken_back() {
    assert!((0..5).any(|_| fail_a_sync()), "the sync has always failed before the push had its answer");
}

/// Returns whether the failure has taken back a push that had returned. If the sync fails before the owner
/// has answered, the client repeats the push, and so loses nothing.
#[cfg(target_os = "linux")]
fn fail_a_sync() -> bool {
    let server = Server::alone(&[]);
    let directory = server.path("queue");
    let library = server.path("syncs.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../python/tests/syncs.c");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(compiled.unwrap().success());
    let mut command = stonelogd();
    command.current_dir(server.home.path()).env("LD_PRELOAD", library);

    open(&directory).push(b"first").unwrap();
    let forwarder = Forwarder::start_as(command, &server, &directory, &["--sync-interval-ms=1"]);
    until("it serves the queue", || fs::exists(directory.join("sharing/socket")).unwrap().then_some(()));
    let queue = open_with_interval(&directory);
    until("the queue is empty", || queue.jobs(None).next().is_none().then_some(()));
    queue.sync().unwrap();
    fs::write(server.path("failing-sync"), "").unwrap();
    let id = queue.push(b"taken back").unwrap();
    forwarder.says("may be lost");
    let failure = queue.sync().err();
    if let Some(error) = &failure {
        assert!(error.to_string().contains("may be lost"), "{error}");
        assert!(queue.job(id).unwrap().is_none());
    }

    push_and_wait(&queue, "last");
    let forwarded = if failure.is_some() { "first\nlast\n" } else { "first\ntaken back\nlast\n" };
    assert_eq!(ok(&server, "consume t"), forwarded);
    forwarder.process.signal(Signal::TERM);
    forwarder.ends_with(0);
    failure.is_some()
}

#[test]
fn an_interval_that_makes_no_sense_is_a_wrong_flag() {
    for value in ["0", "-1", "0.5", "1s"] {
        let flag = format!("--sync-interval-ms={value}");
        let output = stonelogd().args(["forward", "queue", "t", &flag]).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("for '--sync-interval-ms"), "{output:?}");
    }
}

#[test]
fn the_forwarder_ends_with_the_reason_when_its_queue_is_replaced() {
    let server = Server::alone(&[]);
    let link = server.path("link");
    let replacements: [&dyn Fn(&Path); 3] = [
        &|directory| fs::rename(directory, server.path("old")).unwrap(),
        &|directory| until("it is deleted", || fs::remove_dir_all(directory).ok()),
        &|_| {
            drop(open(&server.path("new")));
            std::os::unix::fs::symlink("new", server.path("new-link")).unwrap();
            fs::rename(server.path("new-link"), &link).unwrap();
        },
    ];
    std::os::unix::fs::symlink("queue", &link).unwrap();
    for replace in replacements {
        let queue = open(&server.path("queue"));
        let forwarder = Forwarder::start(&server, &link, &[]);
        push_and_wait(&queue, "job");
        replace(&server.path("queue"));
        let messages = forwarder.ends_with(1);
        assert!(messages.contains("was replaced, moved or deleted"), "{messages}");
    }
}

#[test]
fn a_topic_that_vanishes_is_created_again() {
    let server = Server::alone(&[]);
    let queue = open(&server.path("queue"));
    let forwarder = Forwarder::start(&server, &server.path("queue"), &[]);
    push_and_wait(&queue, "first");
    ok(&server, "topic delete t --yes");
    push_and_wait(&queue, "second");
    assert_eq!(ok(&server, "consume t"), "second\n");
    forwarder.process.signal(Signal::TERM);
    assert!(forwarder.ends_with(0).contains("forwarded 2 jobs"));
}

#[test]
fn a_second_signal_ends_the_wait_for_a_frozen_node() {
    let server = Server::alone(&[]);
    let queue = open(&server.path("queue"));
    let forwarder = Forwarder::start(&server, &server.path("queue"), &[]);
    push_and_wait(&queue, "first");
    server.signal(Signal::STOP);
    // The node can still answer just after the signal, so more jobs follow.
    until("an outage begins", || {
        queue.push(b"more").unwrap();
        forwarder.messages().rsplit("forwarding again").next()?.contains("cannot forward").then_some(())
    });
    forwarder.process.signal(Signal::TERM);
    forwarder.says("to finish the batch");
    forwarder.process.signal(Signal::INT);
    assert!(forwarder.ends_with(1).contains("ended by a second signal"));
    assert_eq!(until("a job returns", || queue.take(Duration::ZERO).unwrap()).attempts(), 1);
}
