//! The steps of `benches/calls/run` in Rust. `benches/calls/steps.py` explains the numbers.

use std::hint::black_box;
use std::io::{Read, Write};
use std::time::Duration;

use stonelog::{Appender, Backups, Change, Log, Queue, RestorePoint, Result};
use stonelog_benches::payload;

const BATCH: usize = 50;
const WRITES: u64 = 100;
const READS: u64 = 5000;
const CUTS: u64 = 10;

/// Of all threads.
fn processor_time() -> Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().unwrap()
}

fn step<T>(name: &str, work: impl FnOnce() -> Result<T>) -> T {
    let begun = processor_time();
    let result = work().unwrap();
    println!("{name}\t{}", (processor_time() - begun).as_secs_f64());
    result
}

fn each<I, T>(name: &str, items: impl IntoIterator<Item = I>, mut call: impl FnMut(I) -> Result<T>) {
    step(name, || items.into_iter().try_for_each(|item| call(item).map(|result| drop(black_box(result)))));
}

struct Steps {
    record: Vec<u8>,
    batches: u64,
    filled: u64,
    many: usize,
}

impl Steps {
    fn some(&self) -> impl Iterator<Item = u64> {
        (0..READS).map(|number| number * 7919 % self.filled)
    }

    fn write(&self, log: &Log) {
        each("append batches", 0..self.batches, |_| log.append_batch([&self.record; BATCH]));
        each("append", 0..WRITES, |_| log.append(&self.record));
        each("append, async", 0..WRITES, |_| log.submit(&self.record).wait()?.wait());
    }

    fn read(&self, log: &Log) {
        each("scan", log.records(..), |record| record);
        each("scan backwards", log.records(..).rev(), |record| record);
        let mut follower = log.follow(0);
        each("follow", log.offsets(), |_| follower.try_next());
        each("read", self.some(), |offset| log.read(offset));
        each("first record of a range", self.some(), |offset| log.records(offset..).next().unwrap());
        each("last record", 0..READS, |_| log.records(..).next_back().unwrap());
        let times: Vec<_> = step("time of a record", || self.some().map(|it| log.written_at(it)).collect());
        each("offset of a time", times, |time| log.offset_at(time.unwrap()));
        step("scrub", || Ok(log.scrub().count()));
    }

    fn keep_state(&self, log: &Log) -> Result<()> {
        let consumer = log.consumer("reader")?;
        each("commit a consumer", 0..WRITES, |at| consumer.commit(consumer.position()?, log.position(at)));
        consumer.remove()?;
        let keys: Vec<String> = (0..self.many.min(10_000)).map(|number| format!("key {number}")).collect();
        step("put values", || {
            log.change(keys.iter().fold(Change::values(), |all, key| all.put(key, "value")))
        });
        each("put one value", 0..WRITES, |number| log.put_meta("one", number.to_string()));
        each("get values", log.meta_keys("")?, |key| log.meta(&key));
        step("clear values", || log.change(keys.iter().fold(Change::values(), Change::remove)));
        step("save a snapshot", || {
            let mut file = log.save_snapshot(self.filled)?;
            file.write_all(&self.record.repeat(self.many)).unwrap();
            file.commit()
        });
        step("load a snapshot", || Ok(log.load_snapshot()?.0.unwrap().read_to_end(&mut Vec::new()).unwrap()));
        log.remove_snapshots()
    }

    fn back_up_and_cut(&self, log: &Log) {
        let backups = Backups::new("backups");
        step("back up", || backups.save(log));
        log.append(&self.record).unwrap();
        step("back up one more record", || backups.save(log));
        assert!(step("verify a backup", || backups.verify(None)).damage.is_empty());
        step("restore", || backups.restore("restored", RestorePoint::newest()));
        each("truncate the back", 0..CUTS, |_| log.truncate_back(log.offsets().end - 2));
        each("truncate the front", 1..=CUTS, |cut| log.truncate_front(cut * self.filled / CUTS));
    }

    fn share(&self, appender: &Appender) {
        each("append batches, shared", 0..self.batches, |_| appender.append_batch([&self.record; BATCH]));
        each("append, shared", 0..WRITES, |_| appender.append(&self.record));
    }

    fn push(&self, queue: &Queue) {
        each("push batches", 0..self.batches, |_| queue.push_batch([&self.record; BATCH]));
        each("push", 0..WRITES, |_| queue.push(&self.record));
    }

    fn work(&self, queue: &Queue) {
        let take = |count| queue.take_batch(count, 16 << 20, Duration::ZERO);
        each("count jobs", 0..WRITES, |_| queue.stats());
        let ids: Vec<u64> = step("list jobs", || queue.jobs(None).map(|job| Ok(job?.id)).collect());
        each("look a job up", self.some(), |place| queue.job(ids[place as usize]));
        each("take and acknowledge", 0..WRITES, |_| queue.ack_batch(take(1)?));
        each("take and set aside", 0..WRITES, |_| take(1)?.remove(0).set_aside("failed"));
        step("retry failed jobs", || queue.retry_failed(queue.failed().map(|job| job.unwrap().id)));
        step("cancel jobs", || queue.cancel(ids.iter().rev().take(self.many).copied()));
        each("take and acknowledge batches", 0..self.batches / 2, |_| queue.ack_batch(take(BATCH)?));
        step("clear a queue", || queue.clear());
    }
}

fn main() -> Result<()> {
    let number = |place| std::env::args().nth(place).unwrap().parse::<usize>().unwrap();
    let batches = number(1) / BATCH;
    let filled = batches * BATCH;
    let steps = Steps {
        record: payload(number(2)),
        batches: batches as u64,
        filled: filled as u64,
        many: filled / 20,
    };

    steps.write(&Log::open("log")?);
    step("open a log", || Log::open("log")?.close());
    let log = Log::open("log")?;
    steps.read(&log);
    steps.keep_state(&log)?;
    steps.back_up_and_cut(&log);
    steps.share(&Appender::open("shared")?);

    steps.push(&Queue::open("queue")?);
    step("open a queue", || Queue::open("queue")?.close());
    steps.work(&Queue::open("queue")?);
    Ok(())
}
