//! What searches and reads find, and how many bytes they read from the disk for that.

use std::sync::Arc;

use stonelog::disk::SimDisk;
use stonelog::disk::sim::Operation;
use stonelog::internals::Outcome;
use stonelog::internals::SimInternals;

use crate::api::reads::stored::Stored;
use crate::api::reads::wanted::Wanted;
use crate::tests::cluster::{PATIENCE, until};
use crate::{Config, Error, Messages, Node, ReplicatedLog};

struct Counted {
    sim: SimDisk,
    node: Node,
    log: ReplicatedLog,
}

impl Counted {
    async fn new() -> Counted {
        let sim = SimDisk::new(1);
        let config = Config::new("/node").timeout(PATIENCE).reserve_bytes(0).disk(Arc::new(sim.clone()));
        let node = Node::start(config).await.unwrap();
        let log = node.log("orders").await.unwrap();
        log.latest().await.unwrap();
        until(async || log.leader().is_some()).await;
        Counted { sim, node, log }
    }

    /// Appends one entry, with a record of `bytes` for each timestamp.
    async fn send(&self, times: &[i64], bytes: usize) {
        let mut messages = Messages::default();
        times.iter().for_each(|time| messages.push(Some(*time), None, Some(&vec![7; bytes]), &[]));
        self.log.send(messages).await.unwrap();
    }

    /// The result of `work`, and the bytes that it reads if no entry is in memory.
    async fn cost<T>(&self, work: impl Future<Output = T>) -> (T, u64) {
        self.node.host.logs.groups().iter().for_each(|group| group.store.free_memory());
        self.sim.record_trace(true);
        let (before, result) = (self.sim.steps(), work.await);
        let calls = self.sim.trace().into_iter().filter(|call| call.step > before);
        let bytes = calls.map(|call| match (call.operation, call.outcome) {
            (Operation::Read, Outcome::Done(bytes)) => bytes,
            _ => 0,
        });
        (result, bytes.sum())
    }
}

#[tokio::test(start_paused = true)]
async fn a_deleted_record_from_the_future_does_not_make_each_search_read_the_log() {
    let it = Counted::new().await;
    it.send(&[1 << 60, 0], 500).await;
    for time in 1..500 {
        it.send(&[2 * time, 2 * time + 1], 500).await;
    }
    assert_eq!(it.log.find_newest().await.unwrap().unwrap().offset, 0);
    it.log.truncate_front(1).await.unwrap();
    let (none, whole) = it.cost(it.log.find_by_time(5000)).await;
    assert!(none.unwrap().is_none() && whole > 500_000, "{whole}");
    for (time, offset) in [(990, Some(990)), (501, Some(501)), (0, Some(1)), (5000, None)] {
        let (found, bytes) = it.cost(it.log.find_by_time(time)).await;
        assert_eq!(found.unwrap().map(|record| record.offset), offset);
        assert!(bytes < whole / 10, "{bytes} of {whole} bytes for {time}");
    }
    let (newest, bytes) = it.cost(it.log.find_newest()).await;
    assert!(newest.unwrap().unwrap().offset == 999 && bytes < whole / 8, "{bytes} of {whole} bytes");
}

#[tokio::test(start_paused = true)]
async fn searches_by_time_agree_with_a_list_while_the_log_grows_and_shrinks() {
    let (it, mut times, mut front) = (Counted::new().await, Vec::new(), 0);
    let mut dice = (1_u64..).map(|number| (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40).cast_signed());
    let mut roll = |sides: i64| dice.next().unwrap() % sides;
    assert!(it.log.find_newest().await.unwrap().is_none());
    for round in 0..120 {
        let stamps = [0; 3].map(|_| round + roll(10) + if roll(25) == 0 { 500 - 3 * round } else { 0 });
        it.send(&stamps, 400).await;
        times.extend(stamps.map(Some));
        for _ in 0..roll(3) {
            it.log.append(b"plain").await.unwrap();
            times.push(None);
        }
        if round % 4 == 3 {
            front = if round == 99 {
                times.len()
            } else {
                times.len().min(front + usize::try_from(roll(20)).unwrap())
            };
            it.log.truncate_front(front as u64).await.unwrap();
        }
        let first = |time| (front..times.len()).find(|at| times[*at] >= Some(time)).map(|at| at as u64);
        for time in [roll(130), round, roll(500)] {
            assert_eq!(it.log.find_by_time(time).await.unwrap().map(|it| it.offset), first(time), "{round}");
        }
        let newest = times[front..].iter().flatten().max().and_then(|time| first(*time));
        assert_eq!(it.log.find_newest().await.unwrap().map(|it| it.offset), newest, "{round}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_of_stored_records_reads_nothing_that_does_not_fit() {
    const SIZE: usize = 100_000;
    let it = Counted::new().await;
    for _ in 0..6 {
        it.send(&[1], SIZE).await;
    }
    let read = async |offset, bytes, first_bytes| {
        let parts = it
            .log
            .read_stored(Wanted { offset, end: u64::MAX, bytes, first_bytes, knows_zstd: true, epoch: None })
            .await?;
        let [Stored::Records { records, .. }] = &parts[..] else { panic!("{parts:?}") };
        Ok::<_, Error>(records.iter().map(|record| record.offset).collect::<Vec<_>>())
    };
    let entries = |bytes: u64| bytes as usize / SIZE;
    let (two, bytes) = it.cost(read(0, SIZE * 5 / 2, 0)).await;
    assert_eq!((two.unwrap(), entries(bytes)), (vec![0, 1], 2));
    let (one, bytes) = it.cost(read(2, 1, 2 * SIZE)).await;
    assert_eq!((one.unwrap(), entries(bytes)), (vec![2], 1));
    for expected in [1, 0] {
        let (refused, bytes) = it.cost(read(3, SIZE, SIZE)).await;
        let Err(Error::TooLarge { bytes: size, .. }) = refused else { panic!("{refused:?}") };
        assert_eq!((entries(bytes), read(3, size, 0).await.unwrap()), (expected, vec![3]));
    }
}
