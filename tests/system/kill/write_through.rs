//! Ends real processes that write through, and checks that each append that had returned is there.
//!
//! Unlike the other children, this one reports only the last append of a burst. So it spends its time
//! in the log, where the kill should come.
//!
//! `STONELOG_FULL=1` raises the number of kills to a thousand.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, ExitStatus, Stdio};
use std::time::Duration;

use stonelog::{Durability, Log, Options, ReadMode};
use testkit::dice::Dice;

use super::child::variable;
use super::rounds::{seed, tell};
use super::scratch::Scratch;

const DIRECTORY: &str = "STONELOG_KILL_THROUGH";
const SEED: &str = "STONELOG_KILL_THROUGH_SEED";
const WORK: &str = "STONELOG_KILL_THROUGH_WORK";

const MOST_THREADS: usize = 3;
/// A record begins with its thread, the number of later records in its batch, and its number.
const LABEL_BYTES: usize = 10;

/// What a child does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    UntilKilled,
    Panic,
    Exit,
    /// Like `Exit`, but without the option.
    ExitBuffered,
}

const WORKS: [Work; 4] = [Work::UntilKilled, Work::Panic, Work::Exit, Work::ExitBuffered];

/// Makes records quickly, even without optimisation. No byte after the label is zero.
struct Records(Vec<u8>);

impl Records {
    fn new() -> Records {
        Records((1..=251).collect::<Vec<u8>>().repeat(200))
    }

    fn make(&mut self, thread: u8, later: u8, number: u64) -> &[u8] {
        let longest = if number.is_multiple_of(16) { 40_000 } else { 600 };
        self.0[..2].copy_from_slice(&[thread, later]);
        self.0[2..LABEL_BYTES].copy_from_slice(&number.to_le_bytes());
        &self.0[..LABEL_BYTES + Dice::new(number).roll(longest) as usize]
    }
}

#[test]
#[ignore = "the child process of the other tests; does nothing by itself"]
fn child() {
    let Some(directory) = variable::<PathBuf>(DIRECTORY) else { return };
    let mut dice = Dice::new(variable(SEED).unwrap());
    let work = WORKS[variable::<usize>(WORK).unwrap()];
    let durability = match dice.roll(3) {
        0 if work == Work::UntilKilled => Durability::Interval(Duration::from_millis(2)),
        _ => Durability::Manual,
    };
    let options = Options::new()
        .durability(durability)
        .write_through(work != Work::ExitBuffered)
        .read_mode(if dice.one_in(4) { ReadMode::Buffered } else { ReadMode::Mapped })
        .segment_bytes(if dice.one_in(2) { 256 << 10 } else { 4 << 20 });
    // Not even the unwinding of a panic closes it.
    let log: &Log = Box::leak(Box::new(options.open(directory).unwrap()));
    if work == Work::UntilKilled {
        for thread in 1..=dice.roll(MOST_THREADS as u64) {
            let dice = Dice::new(dice.seed());
            std::thread::spawn(move || append_bursts(log, thread as u8, u32::MAX, dice));
        }
    }
    append_bursts(log, 0, if work == Work::UntilKilled { u32::MAX } else { 10 }, dice);
    assert_ne!(work, Work::Panic, "a panic, as the test wants it");
    std::process::exit(7);
}

fn append_bursts(log: &Log, thread: u8, bursts: u32, mut dice: Dice) {
    let mut records = Records::new();
    let mut number = 0;
    for _ in 0..bursts {
        for _ in 0..dice.roll(60) {
            match dice.roll(20) {
                0 => drop(log.submit(records.make(thread, 0, number)).wait().unwrap()),
                1 => {
                    let first = records.make(thread, 1, number).to_vec();
                    number += 1;
                    log.append_batch([&first[..], records.make(thread, 0, number)]).unwrap();
                }
                _ => drop(log.append(records.make(thread, 0, number)).unwrap()),
            }
            number += 1;
        }
        let end = log.append(records.make(thread, 0, number)).unwrap() + 1;
        number += 1;
        let line = format!("\n@{end} {}\n", log.durable_end());
        if std::io::stdout().lock().write_all(line.as_bytes()).is_err() {
            std::process::exit(0);
        }
    }
}

/// The highest ends that a child has reported.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Ends {
    pub(super) appended: u64,
    pub(super) durable: u64,
}

/// A child. Dropping this value kills it.
pub(super) struct Writer {
    child: Child,
    says: BufReader<ChildStdout>,
    pub(super) ends: Ends,
}

impl Writer {
    pub(super) fn start(directory: &Path, work: Work, dice: &mut Dice) -> Writer {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["kill::write_through::child", "--exact", "--ignored", "--test-threads=1"]);
        command.env(DIRECTORY, directory).env(SEED, dice.seed().to_string());
        command.env(WORK, WORKS.iter().position(|each| *each == work).unwrap().to_string());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let says = BufReader::new(child.stdout.take().unwrap());
        Writer { child, says, ends: Ends::default() }
    }

    /// Waits for the next report. If the child has ended, the error has what it said instead.
    pub(super) fn hear(&mut self) -> Result<(), String> {
        let mut others = String::new();
        for line in (&mut self.says).lines().map(Result::unwrap) {
            let Some((appended, durable)) = line.strip_prefix('@').and_then(|ends| ends.split_once(' '))
            else {
                others += &line;
                continue;
            };
            self.ends.appended = self.ends.appended.max(appended.parse().unwrap());
            self.ends.durable = self.ends.durable.max(durable.parse().unwrap());
            return Ok(());
        }
        Err(others)
    }

    /// Lets the child work for a random time.
    pub(super) fn let_work(&mut self, dice: &mut Dice) {
        (0..=dice.roll(30)).for_each(|_| self.hear().expect("the child ended by itself"));
        std::thread::sleep(Duration::from_micros(dice.roll(1000)));
    }

    pub(super) fn kill(&mut self) -> ExitStatus {
        self.child.kill().unwrap();
        self.wait()
    }

    fn wait(&mut self) -> ExitStatus {
        while self.hear().is_ok() {}
        self.child.wait().unwrap()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // The child has usually ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Checks the records of one child, and removes them. Returns whether the log had a torn tail.
pub(super) fn check_and_clear(directory: &Path, promised_end: u64) -> bool {
    let log = Log::open(directory).unwrap_or_else(|error| panic!("G5: {error}"));
    let offsets = log.offsets();
    assert!(offsets.end >= promised_end, "{offsets:?}, but {promised_end} was promised");
    let mut records = Records::new();
    let mut counts = [0; MOST_THREADS];
    let mut later = 0;
    for record in log.records(..).map(Result::unwrap) {
        let thread = record[0];
        later = record[1];
        let count = &mut counts[usize::from(thread)];
        assert!(*record == *records.make(thread, later, *count), "G2: record {}", record.offset());
        *count += 1;
    }
    assert_eq!(later, 0, "G3: the last batch is not whole");
    let is_torn = !log.recovery().cut.is_empty();
    log.truncate_front(offsets.end).unwrap();
    log.close().unwrap();
    is_torn
}

pub(super) fn kill_writers(scratch: &Scratch, rounds: u32, dice: &mut Dice) -> String {
    let mut torn = 0;
    let mut unsynced = 0;
    for _ in 0..rounds {
        let mut writer = Writer::start(&scratch.log(), Work::UntilKilled, dice);
        writer.let_work(dice);
        let status = writer.kill();
        assert!(cfg!(windows) || status.to_string().contains("SIGKILL"), "{status}");
        scratch.copy_evidence();
        torn += u32::from(check_and_clear(&scratch.log(), writer.ends.appended));
        unsynced += u32::from(writer.ends.appended > writer.ends.durable);
    }
    assert!(unsynced > 0, "it tested nothing");
    format!("{rounds} kills, {unsynced} with unsynced records, {torn} torn tails")
}

#[test]
fn a_killed_writer_loses_no_append() {
    let seed = seed();
    let rounds = testkit::size(10, 1000);
    let summary = kill_writers(&Scratch::new(seed, "write_through"), rounds, &mut Dice::new(seed));
    tell(&format!("write-through, seed {seed}: {summary}"));
}

#[test]
fn a_panic_or_an_exit_loses_no_append() {
    let scratch = Scratch::new(0, "write_through");
    for (work, code) in [(Work::Panic, 101), (Work::Exit, 7)] {
        let mut writer = Writer::start(&scratch.log(), work, &mut Dice::new(1));
        assert_eq!(writer.wait().code(), Some(code));
        assert!(writer.ends.appended > writer.ends.durable, "{:?}", writer.ends);
        check_and_clear(&scratch.log(), writer.ends.appended);
    }
}

#[test]
fn without_the_option_an_exit_loses_appends() {
    let scratch = Scratch::new(0, "write_through");
    let mut writer = Writer::start(&scratch.log(), Work::ExitBuffered, &mut Dice::new(1));
    assert_eq!(writer.wait().code(), Some(7));
    assert!(Log::open(scratch.log()).unwrap().offsets().end < writer.ends.appended);
}
