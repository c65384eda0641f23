//! The readers, each with its judge. An error describes the broken promise.
//!
//! They are `backup`, the rounds of `backup --follow`, `check`, `stat`, `dump`, `salvage`,
//! `queue list` and a follower. Each must succeed once the writer rests, except that `salvage` need
//! only warn.

use std::ffi::OsString;
use std::io::{self, Write};
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use log_repair::Streams;
use serde_json::Value;
use stonelog::internals::OutsideJobs;
use stonelog::{Backups, DamagePolicy, Error, Log, Options, ReadMode};
use testkit::{BACKUP, DIRECTORY};

use super::history::{Items, Promise};
use super::replay::Replay;

pub type Reader = fn(&Replay) -> Result<(), String>;

pub const READERS: [(&str, Reader); 8] = [
    ("backup", backup),
    ("backup --follow", ship),
    ("check", check),
    ("stat", stat),
    ("dump", dump),
    ("salvage", salvage),
    ("a follower", follow),
    ("queue list", list_jobs),
];

const ASKS_FOR_RETRY: &str = "kept changing while it was read. Try again";
const SALVAGED: &str = "/salvaged";

#[derive(Clone, Default)]
struct Stream(Arc<Mutex<Vec<u8>>>);

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Stream {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

/// One run of a command.
struct Run {
    code: u8,
    stdout: String,
    stderr: String,
    /// What the writer has done meanwhile.
    steps: Range<usize>,
}

impl Run {
    /// Another container's lock does not show.
    fn of(replay: &Replay, arguments: &[&str], shows_lock: bool) -> Run {
        let (stdout, stderr) = (Stream::default(), Stream::default());
        let (start, machine) = (replay.now(), replay.clone());
        let code = log_repair::run_simulated(
            Arc::new(replay.clone()),
            move || (shows_lock && machine.is_locked()).then_some(1000),
            ["log-repair"].iter().chain(arguments).map(OsString::from),
            Streams::to(stdout.clone(), stderr.clone()),
        );
        Run { code, stdout: stdout.text(), stderr: stderr.text(), steps: start..replay.now() }
    }

    fn describe(&self) -> String {
        format!("it exits with {}: {}{:.3000}", self.code, self.stderr, self.stdout)
    }

    /// The text of stderr, without its line breaks.
    fn message(&self) -> String {
        self.stderr.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn document(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap()
    }

    /// Reads one record or job from each line. `key` names its number.
    fn items(&self, key: &str) -> Items {
        let item = |line: &str| {
            let item: Value = serde_json::from_str(line).unwrap();
            let bytes = match (item["text"].as_str(), item["hex"].as_str()) {
                (Some(text), _) => text.as_bytes().into(),
                (None, hex) => hex::decode(hex.unwrap()).unwrap().into(),
            };
            (item[key].as_u64().unwrap(), bytes)
        };
        self.stdout.lines().map(item).collect()
    }
}

/// Runs a command. After a disturbance it may ask for a retry, during which the writer rests.
fn run_with_retry(replay: &Replay, arguments: &[&str]) -> Run {
    let shows_lock = replay.roll(4) > 0;
    let mut run = Run::of(replay, arguments, shows_lock);
    if run.code == 8 && run.message().contains(ASKS_FOR_RETRY) && !run.steps.is_empty() {
        replay.rest();
        run = Run::of(replay, arguments, shows_lock);
    }
    run
}

fn succeed(replay: &Replay, arguments: &[&str]) -> Result<Run, String> {
    let run = run_with_retry(replay, arguments);
    if run.code == 0 { Ok(run) } else { Err(run.describe()) }
}

/// The rule of [`run_with_retry`], for an error of the library. The writer has taken the steps from `start` on.
fn allow_retry(replay: &Replay, start: usize, error: &Error) -> Result<(), String> {
    if matches!(error, Error::Busy { .. }) && replay.now() > start { Ok(()) } else { Err(error.to_string()) }
}

fn open(replay: &Replay, policy: DamagePolicy) -> Result<Log, String> {
    let options =
        Options::new().disk(Arc::new(replay.clone())).read_mode(ReadMode::Buffered).on_damage(policy);
    let start = replay.now();
    let log = options.clone().open_read_only(DIRECTORY).or_else(|error| {
        allow_retry(replay, start, &error)?;
        replay.rest();
        options.open_read_only(DIRECTORY).map_err(|error| error.to_string())
    })?;
    match log.recovery() {
        recovery if recovery.verdict == stonelog::Verdict::Damage => {
            Err(format!("it finds damage: {recovery:?}"))
        }
        _ => Ok(log),
    }
}

/// Reads the jobs or the records of a copy.
fn contents_of(replay: &Replay, directory: &str) -> Result<Items, String> {
    let disk = Arc::new(replay.quiet.clone());
    let items: stonelog::Result<Items> = if replay.history.is_queue() {
        let jobs = OutsideJobs::new(disk, directory.as_ref(), None);
        jobs.map(|job| job.map(|job| (job.id, job.bytes[..].into()))).collect()
    } else {
        let log = Options::new().disk(disk).open_read_only(directory);
        log.and_then(|log| log.records(..).map(|it| it.map(|it| (it.offset(), it[..].into()))).collect())
    };
    items.map_err(|error| format!("the copy cannot be read: {error}"))
}

fn backup(replay: &Replay) -> Result<(), String> {
    let run = succeed(replay, &["backup", DIRECTORY, BACKUP])?;
    replay.history.judge(&run.steps, Promise::Backup, &contents_of(replay, BACKUP)?)
}

/// Calls the library as `backup --follow` does, but without its pauses. The last round has a resting writer.
fn ship(replay: &Replay) -> Result<(), String> {
    const ROUNDS: u32 = 4;
    let log = open(replay, DamagePolicy::Serve)?;
    let (mut start, mut rounds, mut outcome) = (replay.now(), 0, Ok(()));
    let shipped = Backups::new(BACKUP).follow(&log, Duration::ZERO, |round| {
        outcome = match round {
            Ok(_) => contents_of(replay, BACKUP)
                .and_then(|items| replay.history.judge(&(start..replay.now()), Promise::Backup, &items)),
            Err(error) => allow_retry(replay, start, &error),
        };
        rounds += 1;
        if outcome.is_err() || rounds == ROUNDS {
            return ControlFlow::Break(());
        }
        replay.advance_to(replay.now() + replay.roll(40) as usize);
        start = replay.now();
        if rounds == ROUNDS - 1 {
            replay.rest();
        }
        ControlFlow::Continue(())
    });
    shipped.map_err(|error| error.to_string()).and(outcome).map_err(|why| format!("round {rounds}: {why}"))
}

fn check(replay: &Replay) -> Result<(), String> {
    let run = run_with_retry(replay, &["check", DIRECTORY, "--json"]);
    // The only damage is the writer's own: a truncation that has passed its snapshot.
    let is_reported = run.code == 4
        && run.document()["summary"]["errors"] == 1
        && run.document()["findings"][0]["code"] == "E-SNAPSHOT-CUT";
    let is_true = replay.history.calls_around(&run.steps).iter().any(|call| call.is_cut_off == is_reported);
    if !is_true || run.code != 0 && !is_reported {
        return Err(run.describe());
    }
    let required = replay.history.required(&run.steps, Promise::Records).len() as u64;
    let summary = &run.document()["summary"];
    if summary["records_intact"].as_u64().unwrap() < required || summary["records_unreadable"] != 0 {
        return Err(format!("{required} records are acknowledged, but it counts {summary}"));
    }
    Ok(())
}

fn stat(replay: &Replay) -> Result<(), String> {
    replay.keep_writes_brief();
    let run = succeed(replay, &["stat", DIRECTORY, "--json"])?;
    let document = run.document();
    let [start, end] = ["start", "end"].map(|key| document["offsets"][key].as_u64().unwrap());
    let required = replay.history.required(&run.steps, Promise::Records);
    if let Some(offset) = required.keys().find(|offset| !(start..end).contains(offset)) {
        return Err(format!("record {offset} is acknowledged, but it shows {start}..{end}"));
    }
    let is_bad =
        |segment: &&Value| !["complete", "active", "spare"].contains(&segment["state"].as_str().unwrap());
    if let Some(segment) = document["segments"].as_array().unwrap().iter().find(is_bad) {
        return Err(format!("it shows the segment {segment}"));
    }
    let queue = &document["queue"];
    if replay.history.is_queue() && (!queue["damage"].is_null() || queue["lost"] != 0) {
        return Err(format!("it shows the queue as {queue}"));
    }
    Ok(())
}

fn dump(replay: &Replay) -> Result<(), String> {
    replay.keep_writes_brief();
    let run = succeed(replay, &["dump", DIRECTORY, "--format", "json"])?;
    let judged = replay.history.judge(&run.steps, Promise::Records, &run.items("offset"));
    judged.map_err(|why| format!("{why}. {}", run.stderr))
}

fn list_jobs(replay: &Replay) -> Result<(), String> {
    replay.keep_writes_brief();
    let run = succeed(replay, &["queue", "list", DIRECTORY, "--json"])?;
    replay.history.judge(&run.steps, Promise::Jobs, &run.items("id"))
}

/// Beside a writer that moves, a warning is enough. It depends on the lock.
fn salvage(replay: &Replay) -> Result<(), String> {
    let was_locked = replay.is_locked();
    let run = Run::of(replay, &["salvage", DIRECTORY, "--out", SALVAGED, "--json"], true);
    let has_warned = match run.code {
        0 | 4 => run.document()["advisory"] == true,
        _ => run.message().contains("is in use"),
    };
    if !run.steps.is_empty() && (has_warned || !was_locked) {
        return Ok(());
    }
    let promise = if replay.history.is_queue() { Promise::Jobs } else { Promise::Records };
    if run.code != 0 && !has_warned {
        return Err(run.describe());
    }
    if replay.history.required(&run.steps, promise).is_empty() {
        return Ok(());
    }
    let salvaged = match promise {
        Promise::Records => {
            salvaged_records(replay).map_err(|error| format!("the copy cannot be read: {error}"))?
        }
        _ => contents_of(replay, SALVAGED)?,
    };
    replay.history.check_complete(&run.steps, promise, &salvaged)
}

/// A salvage also keeps the end of a half-written batch, and marks the records before that end as lost.
fn salvaged_records(replay: &Replay) -> stonelog::Result<Items> {
    let log = Options::new().disk(Arc::new(replay.quiet.clone())).open_read_only(SALVAGED)?;
    let mut items = Items::new();
    for offset in log.offsets() {
        match log.read(offset) {
            Ok(record) => _ = items.insert(offset, record[..].into()),
            Err(Error::Lost { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(items)
}

/// Follows the moving writer for a while. When the writer rests, the follower must catch up.
fn follow(replay: &Replay) -> Result<(), String> {
    /// The simulated clock passes the longest pause between two searches in fewer polls.
    const PATIENCE: u32 = 120;
    replay.keep_writes_brief();
    let first_step = replay.now();
    let log = open(replay, DamagePolicy::Refuse)?;
    let mut follower = log.follow(log.offsets().start);
    let (mut delivered, mut busy_polls, mut idle_polls) = (Items::new(), replay.roll(100), 0);
    loop {
        busy_polls = busy_polls.saturating_sub(1);
        if busy_polls == 0 {
            replay.rest();
        }
        let (start, offset) = (replay.now(), follower.offset());
        match follower.try_next() {
            Ok(Some(record)) => {
                let item = Items::from([(offset, record[..].into())]);
                replay.history.check_genuine(&(first_step..replay.now()), Promise::Records, &item)?;
                delivered.extend(item);
            }
            Ok(None) if busy_polls > 0 => replay.advance_to(start + replay.roll(10) as usize),
            Ok(None) => match replay.history.check_complete(&(start..start), Promise::Records, &delivered) {
                Err(_) if idle_polls < PATIENCE => idle_polls += 1,
                judged => return judged,
            },
            Err(Error::Truncated { end, .. }) => follower = log.follow(end),
            Err(Error::OutOfRange { offsets, .. }) if offset < offsets.start => {
                follower = log.follow(offsets.start)
            }
            Err(error) => allow_retry(replay, start, &error).map_err(|why| format!("at {offset}: {why}"))?,
        }
    }
}
