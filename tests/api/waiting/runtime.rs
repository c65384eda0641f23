//! These tests use an async runtime with only one thread. While the disk hangs, other tasks must
//! continue.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stonelog::{Change, Durability, Error, Log, Result};

use super::frozen::Frozen;
use super::options;

/// Opens a log with 20 records, and makes the disk hang. Then runs `work`. Another task must still
/// make progress.
fn others_go_on<W>(durability: Durability, work: impl FnOnce(Log) -> W)
where
    W: Future<Output = Result<()>> + Send + 'static,
{
    let disk = Frozen::new();
    let log = options(&disk).durability(durability).open(super::DIRECTORY).unwrap();
    for number in 0..20 {
        log.append(format!("record {number}")).unwrap();
    }
    others_go_on_in(&disk, work(log.clone()));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(log.start_close().unwrap()).unwrap();
}

fn others_go_on_in(disk: &Frozen, work: impl Future<Output = Result<()>> + Send + 'static) {
    let done = Arc::new(AtomicBool::new(false));
    let watch = (disk.clone(), done.clone());
    let watchdog = std::thread::spawn(move || {
        // If a task blocks the thread, the test would hang. So after 60 seconds, this watchdog
        // unfreezes the disk, and the test fails.
        for _ in 0..600 {
            if watch.1.load(Ordering::Relaxed) {
                return true;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        watch.0.thaw();
        false
    });
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        disk.freeze();
        let work = tokio::spawn(work);
        for _ in 0..1000 {
            tokio::task::yield_now().await;
        }
        assert!(!work.is_finished(), "the disk hangs, so the work cannot end");
        done.store(true, Ordering::Relaxed);
        disk.thaw();
        work.await.unwrap().unwrap();
    });
    assert!(watchdog.join().unwrap(), "a task waited for the disk, and held up all others");
}

const MODES: [Durability; 2] = [Durability::Always, Durability::Manual];

#[test]
fn submitting_to_a_full_buffer_does_not_block_the_runtime() {
    for durability in MODES {
        others_go_on(durability, |log| async move {
            let mut tickets = Vec::new();
            for number in 0..12u8 {
                tickets.push(log.submit(vec![number; 1 << 20]).await?);
            }
            for (offset, ticket) in (20..).zip(tickets) {
                assert_eq!(ticket.await?, offset..offset + 1);
                assert_eq!(*log.read(offset)?, vec![(offset - 20) as u8; 1 << 20]);
            }
            Ok(())
        });
    }
}

#[test]
fn a_full_buffer_returns_would_block() {
    others_go_on(Durability::Manual, |log| async move {
        let record = vec![1; 1 << 20];
        let refused = loop {
            match log.try_submit_batch([&record]) {
                Ok(ticket) => drop(ticket),
                Err(error) => break error,
            }
        };
        assert!(matches!(refused, Error::WouldBlock), "{refused}");
        log.submit(&record).await?.await.map(drop)
    });
}

#[test]
fn other_disk_operations_do_not_block_the_runtime() {
    for durability in MODES {
        others_go_on(durability, |log| async move {
            let one = log.submit("one").await?;
            log.start_sync()?.await?;
            assert!(one.is_durable());
            Ok(())
        });
        others_go_on(durability, |log| async move { log.start(Change::values().put("a", "1"))?.await });
        others_go_on(durability, |log| async move { log.start(Change::truncate_front(5))?.await });
        others_go_on(durability, |log| async move { log.start(Change::reset_to(50))?.await });
        others_go_on(durability, |log| async move {
            let consumer = log.consumer("billing")?;
            consumer.start_commit(None, log.position(5))?.await?;
            assert_eq!(consumer.lag()?, log.durable_end() - 5);
            Ok(())
        });
        others_go_on(durability, |log| async move {
            let mut follower = log.follow(20);
            let ticket = log.submit("the next one").await?;
            let synced = log.start_sync()?;
            assert_eq!(&*follower.next().await.expect("a record")?, b"the next one");
            synced.await?;
            ticket.await.map(drop)
        });
        others_go_on(durability, |log| async move {
            log.start(Change::truncate_back(15).put("a", "1"))?.await?;
            assert_eq!((log.offsets().end, log.meta("a")?), (15, Some(b"1".to_vec())));
            Ok(())
        });
        others_go_on(durability, |log| async move { log.start_close()?.await });
    }
}

/// Another caller truncates the log, and the truncation waits for the disk. Tasks that use the log
/// must wait too, but must not block their thread.
#[test]
fn a_hung_truncation_does_not_block_the_runtime() {
    others_go_on(Durability::Always, |log| async move {
        let truncation = log.start(Change::truncate_back(10))?;
        let mut submitted = log.submit("after it").await?;
        for _ in 0..50 {
            tokio::task::yield_now().await;
            submitted = log.submit("after it").await?;
        }
        truncation.await?;
        submitted.await.map(drop)
    });
}

/// The records were written long ago. So the follower may have to read these records from the disk.
#[test]
fn a_follower_reading_from_disk_does_not_block_the_runtime() {
    for readers_see_appended in [false, true] {
        let disk = Frozen::new();
        let options = options(&disk).readers_see_appended(readers_see_appended);
        let log = options.clone().open(super::DIRECTORY).unwrap();
        log.append_batch((0..20u8).map(|number| [number])).unwrap();
        log.close().unwrap();
        drop(log);
        let log = options.clone().open(super::DIRECTORY).unwrap();
        let beside = options.open_read_only(super::DIRECTORY).unwrap();
        for log in [log, beside] {
            others_go_on_in(&disk, async move {
                let mut follower = log.follow(0);
                for number in 0..20u8 {
                    let record = follower.next().await.expect("a record")?;
                    assert_eq!((record.offset(), &*record), (u64::from(number), &[number][..]));
                }
                Ok(())
            });
        }
    }
}

#[test]
fn another_task_runs_while_a_follower_catches_up() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(directory.path()).unwrap();
    for _ in 0..20 {
        log.append_batch([b"record"; 500]).unwrap();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let mut follower = log.follow(0);
        let other = tokio::spawn(async {});
        while !other.is_finished() {
            assert!(follower.offset() < 1000, "the follower has not yielded");
            follower.next().await.unwrap().unwrap();
        }
        let mut follower = log.follow(0);
        let other = tokio::spawn(async {});
        while !other.is_finished() {
            assert!(follower.offset() < 1500, "the follower of batches has not yielded");
            assert_eq!(follower.next_batch().await.unwrap().unwrap().len(), 500);
        }
    });
}

#[test]
fn tasks_append_through_an_appender_on_one_thread() {
    let directory = tempfile::tempdir().unwrap();
    let appender = stonelog::Appender::open(directory.path()).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let appended = runtime.block_on(async {
        let transfer = |tag: u8| {
            let appender = appender.clone();
            tokio::spawn(async move { appender.append_batch_async([[tag, 0], [tag, 1]]).await })
        };
        let mut appended = Vec::new();
        for task in Vec::from_iter((0..50).map(transfer)) {
            appended.push(task.await.unwrap().unwrap());
        }
        assert_eq!(appender.append_async("single").await.unwrap(), 100);
        let late = appender.append_at_async(100, ["late"]).await;
        assert!(matches!(late, Err(Error::UnexpectedOffset { expected: 100, next: 101 })));
        appended
    });
    let log = Log::open_read_only(directory.path()).unwrap();
    for (tag, offsets) in (0..).zip(appended) {
        let batch = log.reader(offsets.start).next_batch().unwrap().unwrap();
        assert!(batch.iter().map(|record| &**record).eq([[tag, 0], [tag, 1]]));
    }
}
