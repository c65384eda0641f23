//! The clients that run on each node. They add all their results to the history.

use std::sync::{Arc, Weak};

use tokio::time::sleep;

use super::history::{History, Outcome};
use super::{between, chance};
use crate::format::kafka::tests::batch;
use crate::kafka::{Batch, Codec, Rules};
use crate::support::runtime::{random, spawn};
use crate::{AppendOptions, Error, Node, ReplicatedLog};

/// Starts the clients that run on a node. `pace` stretches the pauses between their appends.
pub(super) fn start(log: &ReplicatedLog, history: &Arc<History>, node: usize, pace: u32) {
    for _ in 0..2 {
        let name = format!("{node}-{:x}", random() >> 40);
        spawn(append(log.clone(), history.clone(), name, pace));
    }
    spawn(produce(log.clone(), history.clone(), format!("{node}-{:x}", random() >> 40), pace));
    spawn(read_latest(log.clone(), history.clone()));
    spawn(look(log.clone(), history.clone(), node));
    spawn(follow(log.clone(), history.clone(), node));
    spawn(consume(log.clone(), history.clone()));
}

/// Starts clients that leave the log alone for seconds at a time.
pub(super) fn start_quiet(host: &Arc<Node>, log: &ReplicatedLog, history: &Arc<History>, node: usize) {
    spawn(append(log.clone(), history.clone(), format!("{node}-{:x}", random() >> 40), 200));
    spawn(look(log.clone(), history.clone(), node));
    spawn(follow(log.clone(), history.clone(), node));
    spawn(create_and_delete(Arc::downgrade(host), history.clone()));
}

/// Creates, uses and deletes a second log. Each record names the life of the log that it went to.
async fn create_and_delete(node: Weak<Node>, history: Arc<History>) {
    // A shutdown needs the only reference to the `Node`.
    let Some(host) = node.upgrade().map(|node| node.host.clone()) else { return };
    loop {
        sleep(between(500, 4000)).await;
        let Ok(key) = host.names.open_log("scratch", true).await else { continue };
        let log = ReplicatedLog::new(host.clone(), &key);
        let Ok(last) = log.append(&key).await else { continue };
        for offset in 0..=last {
            match log.read(offset).await {
                Ok(record) if record.bytes != key => history.fail(format!("{key} has {:?}", record.bytes)),
                Err(error @ Error::OutOfRange { .. }) => history.fail(format!("{key}: {error}")),
                _ => {}
            }
        }
        if chance(3) && host.names.delete_log("scratch").await.is_ok() && log.append("late").await.is_ok() {
            history.fail(format!("{key} takes appends after its deletion"));
        }
    }
}

/// Appends one batch after another.
async fn append(log: ReplicatedLog, history: Arc<History>, name: String, pace: u32) {
    for number in 0..i32::MAX {
        let records: Vec<String> = (0..=random() % 3).map(|part| format!("{name}.{number}.{part}")).collect();
        let mut options = AppendOptions::new();
        let expected = if chance(4) { log.end().await.ok() } else { None };
        if let Some(expected) = expected {
            options = options.expected(expected);
        }
        if chance(8) {
            options = options.timeout(between(1, 200));
        }
        let start = history.start();
        let mut outcome = log.append_with(&records, options).await;
        for _ in 0..3 {
            let Err(Error::OutcomeUnknown(unresolved)) = &outcome else { break };
            outcome = unresolved.clone().retry().await;
        }
        let outcome = match outcome {
            Ok(offsets) => {
                if expected.is_some_and(|expected| expected != offsets.start) {
                    history.fail(format!("an append for offset {expected:?} got {offsets:?}"));
                }
                Outcome::Appended(offsets.start)
            }
            Err(Error::OutcomeUnknown(_)) => Outcome::Unknown,
            Err(_) => Outcome::Refused,
        };
        history.appended(start, records, outcome);
        sleep(between(2, 60) * pace).await;
    }
}

/// Appends Kafka batches while this node leads, and repeats a batch whose outcome is unknown.
async fn produce(log: ReplicatedLog, history: Arc<History>, name: String, pace: u32) {
    for number in 0..i64::MAX {
        sleep(between(20, 120) * pace).await;
        let records: Vec<String> = (0..=random() % 3).map(|part| format!("{name}.{number}.{part}")).collect();
        let timed: Vec<_> = records.iter().map(|record| (number, record)).collect();
        let (codec, producer) = (Codec::ALL[random() as usize % 5], (random() >> 1).cast_signed());
        let rules = Rules { is_log_append_time: chance(4), ..Rules::default() };
        let checked = Batch::check(&batch(codec, Some((producer, 0)), &timed), &rules).unwrap();
        let (start, mut outcome) = (history.start(), Outcome::Refused);
        for _ in 0..3 {
            match checked.clone().send(&log, false).await {
                Ok(appended) => outcome = Outcome::Appended(appended.offsets.start),
                Err(Error::Interrupted { .. }) => outcome = Outcome::Unknown,
                Err(_) => {}
            }
            if !matches!(outcome, Outcome::Unknown) {
                break;
            }
        }
        history.appended(start, records, outcome);
    }
}

/// Reads the log's end offset and the last acknowledged record. Both reads are linearizable.
async fn read_latest(log: ReplicatedLog, history: Arc<History>) {
    loop {
        let start = history.start();
        if let Ok(offsets) = log.latest().await {
            history.end(start, offsets.end);
        }
        if let Some((offset, record)) = history.last_acknowledged() {
            match log.read_latest(offset).await {
                Ok(found) if found.bytes == record => {}
                Ok(found) => history.fail(format!("offset {offset} is {:?}, not {record}", found.bytes)),
                Err(Error::OutOfRange { next, .. }) if next <= offset => {
                    history.fail(format!("read_latest does not find {record} at offset {offset}"));
                }
                Err(_) => {}
            }
        }
        sleep(between(20, 200)).await;
    }
}

/// Repeatedly reads the log's offsets on this node, and checks that they never go backwards.
async fn look(log: ReplicatedLog, history: Arc<History>, node: usize) {
    let mut last = 0;
    loop {
        if let Ok(offsets) = log.offsets().await {
            if offsets.end < last {
                history.fail(format!("node {node} went back from offset {last} to {offsets:?}"));
            }
            history.first(node, offsets.start);
            last = offsets.end;
        }
        if let Ok(position) = log.position().await {
            history.pass_on(position, last);
        }
        // Call `catch_up` with a position from another client. That client may be on another node.
        // Afterwards, check that this node has everything that the other client has seen.
        if let Some((position, seen)) = history.passed_on()
            && log.catch_up(position).await.is_ok()
            && let Ok(offsets) = log.offsets().await
            && offsets.end < seen
        {
            history.fail(format!("node {node} returned {offsets:?} to a client that has seen {seen}"));
        }
        sleep(between(20, 200)).await;
    }
}

/// Reads every committed record on this node.
async fn follow(log: ReplicatedLog, history: Arc<History>, node: usize) {
    let mut follower = log.follow(0);
    loop {
        match follower.next().await {
            Ok(record) => history.read(node, record.offset, &String::from_utf8_lossy(&record.bytes)),
            Err(Error::OutOfRange { first, .. }) => follower.seek(first),
            Err(_) => sleep(between(20, 100)).await,
        }
    }
}

/// Advances a consumer's position. The clients on all nodes update this position concurrently.
async fn consume(log: ReplicatedLog, history: Arc<History>) {
    let consumer = log.consumer("billing");
    loop {
        let start = history.start();
        if let Ok(position) = consumer.position().await {
            history.position(start, position);
            // The next position is partly random, so that two clients never choose the same
            // position.
            let next = position.unwrap_or_default() + 1 + (random() >> 24);
            let start = history.start();
            if consumer.commit(position, next).await.is_ok() {
                history.moved(start, position, next);
            }
        }
        sleep(between(100, 500)).await;
    }
}

/// At random intervals, removes records that a client has already read.
pub(super) async fn truncate(log: ReplicatedLog, history: Arc<History>) {
    loop {
        sleep(between(200, 2000)).await;
        let offset = history.known().saturating_sub(random() % 40);
        history.truncating(offset);
        let _ = log.truncate_front(offset).await;
    }
}
