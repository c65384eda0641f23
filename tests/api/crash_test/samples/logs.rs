//! Programs that use logs, snapshots, queues and a journal.

use std::error::Error;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{CrashTest, SimDisk};
use stonelog::internals::JournalInternals;
use stonelog::{Durability, Log, Queue, QueueOptions};

use super::Version::{Buggy, Correct};
use super::{Outcome, Version, line, numbers, read, replace};

fn buffered(disk: &SimDisk, directory: &str) -> stonelog::Result<Log> {
    disk.options().durability(Durability::Manual).open(directory)
}

pub fn queue(disk: &SimDisk, directory: &str) -> stonelog::Result<Queue> {
    QueueOptions::new().disk(Arc::new(disk.clone())).open(directory)
}

/// Takes all jobs, as a worker would.
pub fn drain(queue: &Queue) -> stonelog::Result<Vec<Vec<u8>>> {
    let jobs = queue.take_batch(usize::MAX, usize::MAX, Duration::ZERO)?;
    let bytes = jobs.iter().map(|job| job.to_vec()).collect();
    queue.ack_batch(jobs)?;
    Ok(bytes)
}

/// As Raft stores that confirm an entry before its sync.
pub fn promise_before_sync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let log = buffered(disk, "/orders")?;
            for _ in 0..2 {
                let offset = log.append("paid")?;
                if version == Correct {
                    log.sync()?;
                }
                promises.push(offset);
            }
            Ok(log.close()?)
        },
        |disk, promised| {
            let log = buffered(disk, "/orders")?;
            for offset in promised {
                assert!(log.offsets().contains(offset), "order {offset} is lost");
            }
            Ok(())
        },
    )
}

pub fn two_logs_out_of_step(test: &CrashTest, version: Version) -> Outcome {
    test.try_run::<()>(
        |disk, _| {
            let orders = buffered(disk, "/orders")?;
            let shipments = disk.options().open("/shipments")?;
            for _ in 0..2 {
                let order = orders.append("paid")?;
                if version == Correct {
                    orders.sync()?;
                }
                shipments.append(order.to_string())?;
            }
            Ok(())
        },
        |disk, _| {
            let orders = buffered(disk, "/orders")?.offsets();
            let shipments = disk.options().open("/shipments")?.offsets();
            assert!(shipments.end <= orders.end, "a shipment has no order");
            Ok(())
        },
    )
}

/// As a Kafka consumer that commits its offset before it has done the work.
pub fn consumer_commits_too_early(test: &CrashTest, version: Version) -> Outcome {
    test.try_run::<()>(
        |disk, _| {
            let orders = disk.options().open("/orders")?;
            let billing = orders.consumer("billing")?;
            let mut done = None;
            for offset in orders.append_batch(["paid 1", "paid 2"])? {
                let next = orders.position(offset + 1);
                if version == Buggy {
                    billing.commit(done, next)?;
                }
                replace(disk, &format!("bill-{offset}"), &orders.read(offset)?)?;
                if version == Correct {
                    billing.commit(done, next)?;
                }
                done = Some(next);
            }
            Ok(())
        },
        |disk, _| {
            let orders = disk.options().open("/orders")?;
            let done = orders.consumer("billing")?.position()?.map_or(0, |position| position.offset());
            for offset in 0..done {
                assert!(read(disk, &format!("bill-{offset}"))?.is_some(), "an order is never billed");
            }
            Ok(())
        },
    )
}

pub fn truncation_before_its_snapshot(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let log = disk.options().open("/deposits")?;
            log.append_batch([line(5), line(7)])?;
            promises.push(12);
            if version == Buggy {
                log.truncate_front(2)?;
            }
            let mut snapshot = log.save_snapshot(2)?;
            snapshot.write_all(&line(12))?;
            Ok(snapshot.commit_and_truncate()?)
        },
        |disk, promised| {
            let log = disk.options().open("/deposits")?;
            let (snapshot, records) = log.load_snapshot()?;
            let mut bytes = Vec::new();
            if let Some(mut snapshot) = snapshot {
                snapshot.read_to_end(&mut bytes)?;
            }
            for record in records {
                bytes.extend_from_slice(&record?);
            }
            let balance: u64 = numbers(&bytes).iter().sum();
            assert!(promised.iter().all(|promise| *promise == balance), "the balance is {balance}");
            Ok(())
        },
    )
}

/// The restart folds the log into a file, and then truncates the log. The file must say how far it goes.
pub fn replay_applied_twice(test: &CrashTest, version: Version) -> Outcome {
    let fold = |disk: &SimDisk, log: &Log| -> Result<u64, Box<dyn Error>> {
        let saved = numbers(&read(disk, "balance")?.unwrap_or_default());
        let mut balance = saved.first().copied().unwrap_or(0);
        let next = if version == Correct { saved.get(1).copied().unwrap_or(0) } else { log.offsets().start };
        for record in log.records(next..) {
            balance += numbers(&record?)[0];
        }
        replace(disk, "balance", &[line(balance), line(log.offsets().end)].concat())?;
        log.truncate_front(log.offsets().end)?;
        Ok(balance)
    };
    test.try_run(
        |disk, promises| {
            disk.options().open("/deposits")?.append(line(5))?;
            promises.push(5);
            Ok(())
        },
        |disk, promised| {
            let balance = fold(disk, &disk.options().open("/deposits")?)?;
            assert!(balance == 5 || (balance == 0 && promised.is_empty()), "the balance is {balance}");
            Ok(())
        },
    )
}

pub fn ack_before_the_next_job(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let billing = queue(disk, "/billing")?;
            let shipping = queue(disk, "/shipping")?;
            billing.push("order 42")?;
            promises.push("order 42");
            let job = billing.take(Duration::ZERO)?.ok_or("no job")?;
            let order = job.to_vec();
            if version == Buggy {
                job.ack()?;
                shipping.push(order)?;
            } else {
                shipping.push(order)?;
                job.ack()?;
            }
            Ok(())
        },
        |disk, promised| {
            let _recovered = [queue(disk, "/billing")?, queue(disk, "/shipping")?];
            let copy = disk.fork();
            let jobs = [drain(&queue(&copy, "/billing")?)?, drain(&queue(&copy, "/shipping")?)?].concat();
            for order in promised {
                assert!(jobs.iter().any(|job| job == order.as_bytes()), "{order} is in neither queue");
            }
            Ok(())
        },
    )
}

/// Two logs share a journal. The sync of one says nothing about a later record of the other.
pub fn journal_ticket_ignored(test: &CrashTest, version: Version) -> Outcome {
    let open = |disk: &SimDisk| -> stonelog::Result<[Log; 2]> {
        let journal = disk.options().open_journal("/journal")?;
        // Otherwise, it waits until threads compete for the disk.
        journal.share_always();
        let options = disk.options().journal(&journal);
        Ok([options.clone().open("/0")?, options.open("/1")?])
    };
    test.try_run(
        |disk, promises| {
            let logs = open(disk)?;
            for _ in 0..3 {
                promises.push((0, logs[0].append("paid")?));
                let ticket = logs[1].submit("shipped").wait()?;
                let offset = ticket.offsets().start;
                if version == Correct {
                    ticket.wait()?;
                }
                promises.push((1, offset));
            }
            Ok(())
        },
        |disk, promised| {
            let logs = open(disk)?;
            for (log, offset) in promised {
                assert!(logs[*log].offsets().contains(offset), "record {offset} of log {log} is lost");
            }
            Ok(())
        },
    )
}
