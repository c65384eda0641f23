//! Runs a random writer, and records its history.
//!
//! The writer is a queue, or a log at any level of durability, with or without a journal.

use std::sync::Arc;
use std::time::Duration;

use stonelog::internals::JournalInternals;
use stonelog::internals::LogInternals;
use stonelog::{
    Durability, Journal, Log, Options, PushOptions, Queue, QueueOptions, ReadMode, Retention, WhenFull,
};
use testkit::dice::Dice;
use testkit::{DIRECTORY, JOURNAL, search};

use super::history::{Call, Contents, History, Items};
use super::recorder::{Process, Recording};

const INTERVAL: Durability = Durability::Interval(Duration::from_secs(3600));

/// Each level of durability, and whether it writes through.
const LEVELS: [(Durability, bool); 5] = [
    (Durability::Always, false),
    (Durability::Manual, true),
    (Durability::Manual, false),
    (INTERVAL, true),
    (INTERVAL, false),
];

/// Consecutive seeds have each level with and without a journal, and then both kinds of queue.
pub const WRITERS: u64 = 2 * LEVELS.len() as u64 + 2;

pub fn record(seed: u64) -> History {
    let kind = (seed % WRITERS) as usize;
    let calls = search::depth(seed, 70, 250);
    match LEVELS.get(kind / 2) {
        Some(level) => LogWriter::open(seed, *level, kind % 2 == 1).run(calls),
        None => QueueWriter::open(seed, [Durability::Always, INTERVAL][kind % 2]).run(calls),
    }
}

/// What both kinds of writer need.
struct Script {
    dice: Dice,
    recording: Arc<Recording>,
    process: Process,
    calls: Vec<Call>,
    serial: u64,
}

impl Script {
    fn new(seed: u64, copies: bool) -> Script {
        let mut dice = Dice::new(seed);
        let recording = Recording::new(dice.roll(u64::MAX), copies);
        Script { dice, process: Process::start(&recording), recording, calls: Vec::new(), serial: 0 }
    }

    /// Returns text that no other record or job has.
    fn payload(&mut self, most_bytes: u64) -> Arc<[u8]> {
        self.serial += 1;
        let padding = "x".repeat(self.dice.roll(most_bytes) as usize);
        format!("{} {padding}", self.serial).as_bytes().into()
    }

    fn replace_process(&mut self) {
        self.process.end();
        self.process = Process::start(&self.recording);
    }

    fn note(&mut self, name: String, records: Contents, jobs: Option<Contents>, is_cut_off: bool) {
        let steps = self.calls.last().map_or(0, |last| last.steps.end)..self.recording.count();
        self.calls.push(Call { name, steps, records, jobs, is_cut_off });
    }

    fn finish(&mut self, writer: String) -> History {
        let steps = std::mem::take(&mut *self.recording.steps.lock().unwrap());
        History { writer, steps, calls: std::mem::take(&mut self.calls) }
    }
}

struct LogWriter {
    script: Script,
    options: Options,
    segment_bytes: u64,
    writes_through: bool,
    has_journal: bool,
    /// `None` only during a restart.
    open: Option<(Log, Option<Journal>)>,
    records: Items,
}

impl LogWriter {
    fn open(seed: u64, (durability, writes_through): (Durability, bool), has_journal: bool) -> LogWriter {
        let mut script = Script::new(seed, writes_through && !has_journal);
        let segment_bytes = [4 << 10, 4 << 10, 16 << 10, 96 << 10][script.dice.roll(4) as usize];
        let mut options =
            Options::new().durability(durability).write_through(writes_through).segment_bytes(segment_bytes);
        if script.dice.roll(4) == 0 {
            options = options.retention(Retention::new().max_records(25));
        }
        let records = Items::new();
        let mut writer =
            LogWriter { script, options, segment_bytes, writes_through, has_journal, open: None, records };
        writer.start();
        writer.note("open".into());
        writer
    }

    fn start(&mut self) {
        let disk = Arc::new(self.script.process.clone());
        let mut options = self.options.clone().disk(disk.clone());
        let journal = self.has_journal.then(|| {
            Options::new().disk(disk).segment_bytes(self.segment_bytes).open_journal(JOURNAL).unwrap()
        });
        if let Some(journal) = &journal {
            journal.share_always();
            options = options.journal(journal);
        }
        self.open = Some((options.open(DIRECTORY).unwrap(), journal));
    }

    fn log(&self) -> Log {
        self.open.as_ref().unwrap().0.clone()
    }

    fn note(&mut self, name: String) {
        let log = self.log();
        let (offsets, acknowledged_end) = (log.offsets(), log.durable_end());
        let written_end = if self.writes_through { offsets.end } else { acknowledged_end };
        // Retention can delete a record in the call that appends it.
        let is_new =
            |offset: &u64| self.script.calls.last().is_some_and(|it| !it.records.items.contains_key(offset));
        let gone = self.records.range(..offsets.start).filter(|(offset, _)| is_new(offset));
        let leaving = gone.map(|(offset, bytes)| (*offset, bytes.clone())).collect();
        self.records.retain(|offset, _| offsets.contains(offset));
        let records = Contents { items: self.records.clone(), acknowledged_end, written_end, leaving };
        // The list has 8 bytes, and then its entries. `Log::snapshots` leaves out those that are cut off.
        let has_snapshot = log.meta("snapshots/list").unwrap().is_some_and(|list| list.len() > 8);
        let is_cut_off = has_snapshot && log.snapshots().unwrap().is_empty();
        self.script.note(format!("{name} -> {offsets:?}"), records, None, is_cut_off);
    }

    fn run(mut self, calls: usize) -> History {
        while self.script.calls.len() < calls {
            self.call();
        }
        let writer = format!("{:?}, journal: {}", self.options, self.has_journal);
        self.script.finish(writer)
    }

    fn call(&mut self) {
        let log = self.log();
        let offsets = log.offsets();
        let inside = offsets.start + self.script.dice.roll(offsets.end - offsets.start + 1);
        let (name, outcome) = match self.script.dice.roll(40) {
            0..16 => return self.append(1),
            16..22 => return self.append(4),
            22..28 => ("sync", log.sync()),
            28 => ("flush", log.flush()),
            29 | 30 => ("seal", log.seal()),
            31 => ("truncate_front", log.truncate_front(inside)),
            32 => ("truncate_back", log.truncate_back(inside)),
            33 => ("reset_to", log.reset_to(offsets.end + inside % 3)),
            34 => ("put a small value", log.put_meta("small", inside.to_le_bytes())),
            // Soon, the log writes a new MANIFEST.
            35 | 36 => ("put a large value", log.put_meta("large", self.script.payload(60_000))),
            37 => {
                log.shrink_to_fit();
                ("shrink_to_fit", Ok(()))
            }
            38 => ("save a snapshot", log.save_snapshot(offsets.end).and_then(|snapshot| snapshot.commit())),
            _ => {
                drop(log);
                return self.restart();
            }
        };
        outcome.unwrap_or_else(|error| panic!("{name}: {error}"));
        self.note(name.into());
    }

    fn append(&mut self, count: usize) {
        let batch: Vec<_> =
            (0..count).map(|_| self.script.payload(self.segment_bytes.min(40_000) / 4)).collect();
        let offsets = self.log().append_batch(&batch).unwrap();
        self.records.extend(offsets.zip(batch));
        self.note("append".into());
    }

    fn restart(&mut self) {
        let is_killed = self.script.dice.roll(2) == 0;
        if !is_killed {
            let (log, journal) = self.open.take().unwrap();
            log.close().unwrap();
            journal.iter().for_each(|journal| journal.close().unwrap());
        }
        self.script.replace_process();
        self.open = None;
        self.start();
        self.note(if is_killed { "kill and open" } else { "close and open" }.into());
    }
}

struct QueueWriter {
    script: Script,
    durability: Durability,
    /// `None` only during a restart.
    queue: Option<Queue>,
    jobs: Contents,
    records: Items,
}

impl QueueWriter {
    fn open(seed: u64, durability: Durability) -> QueueWriter {
        let script = Script::new(seed, durability != Durability::Always);
        let (jobs, records) = Default::default();
        let mut writer = QueueWriter { script, durability, queue: None, jobs, records };
        writer.start();
        writer.note("open");
        writer
    }

    /// The smallest queue has segments of 32 KiB.
    fn start(&mut self) {
        let options = QueueOptions::new().max_bytes(1 << 20, WhenFull::Refuse).durability(self.durability);
        self.queue = Some(options.disk(Arc::new(self.script.process.clone())).open(DIRECTORY).unwrap());
    }

    fn queue(&self) -> &Queue {
        self.queue.as_ref().unwrap()
    }

    fn note_sync(&mut self) {
        self.jobs.acknowledged_end = self.jobs.written_end;
        self.jobs.leaving.clear();
    }

    fn note(&mut self, name: &str) {
        if self.durability == Durability::Always {
            self.note_sync();
        }
        // Only the queue knows its records, so read them while it rests.
        let disk = Arc::new(self.script.recording.disk.clone());
        let log = Options::new().disk(disk).read_mode(ReadMode::Buffered).open_read_only(DIRECTORY).unwrap();
        let offsets = log.offsets();
        self.records.retain(|offset, _| offsets.contains(offset));
        for offset in offsets.clone() {
            self.records.entry(offset).or_insert_with(|| log.read(offset).unwrap()[..].into());
        }
        let (items, leaving) = (self.records.clone(), Items::new());
        let records = Contents { items, acknowledged_end: offsets.end, written_end: offsets.end, leaving };
        self.script.note(format!("{name} -> {offsets:?}"), records, Some(self.jobs.clone()), false);
    }

    fn run(mut self, calls: usize) -> History {
        while self.script.calls.len() < calls {
            let name = match self.script.dice.roll(20) {
                0..8 if self.jobs.items.len() < 20 => self.push(),
                0..17 => self.work(),
                17 | 18 => self.sync(),
                _ => self.restart(),
            };
            self.note(name);
        }
        self.script.finish(format!("a queue with {:?}", self.durability))
    }

    /// A delayed job stays, so the queue must move it before it deletes a segment.
    fn push(&mut self) -> &'static str {
        let job = self.script.payload(24_000);
        let delay = Duration::from_secs(if self.script.dice.roll(8) == 0 { 86_400 } else { 0 });
        let id = self.queue().push_with(&job, &PushOptions::new().delay(delay)).unwrap().id;
        self.jobs.items.insert(id, job);
        self.jobs.written_end = id + 1;
        "push"
    }

    fn work(&mut self) -> &'static str {
        let Some(job) = self.queue().take(Duration::ZERO).unwrap() else { return "take nothing" };
        if self.script.dice.roll(10) == 0 {
            job.set_aside("as the test wants it").unwrap();
            return "take and set aside";
        }
        self.jobs.leaving.extend(self.jobs.items.remove_entry(&job.id()));
        job.ack().unwrap();
        "take and ack"
    }

    fn sync(&mut self) -> &'static str {
        self.queue().sync().unwrap();
        self.note_sync();
        "sync"
    }

    fn restart(&mut self) -> &'static str {
        let is_killed = self.script.dice.roll(2) == 0;
        if !is_killed {
            self.queue().close().unwrap();
        }
        self.script.replace_process();
        self.queue = None;
        self.start();
        if is_killed { "kill and open" } else { "close and open" }
    }
}
