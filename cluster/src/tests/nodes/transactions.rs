//! Transactions within one log. The simulation of `stonelogd` has their coordinator.

use std::ops::Range;
use std::sync::Arc;

use futures_util::StreamExt;
use stonelog::disk::OsDisk;

use crate::format::kafka::Head;
use crate::format::parts::aborted::most_aborted;
use crate::format::state::State;
use crate::kafka::{Batch, Codec, Decisions, End, Enlisted, Rules};
use crate::tests::cluster::{Cluster, stop_all, until};
use crate::{Copies, Error, Node, ReplicatedLog, Result, Stored, Wanted, offline};

async fn led(node: &Node) -> ReplicatedLog {
    let log = node.log_with("orders", Copies::On(vec![1])).await.unwrap();
    log.latest().await.unwrap();
    until(async || log.leader().is_some() && node.level() == crate::kafka::HIGHEST_LEVEL).await;
    log
}

/// Writes one record in the first transaction of a producer.
async fn write(log: &ReplicatedLog, producer: i64, since: u64) -> Result<Range<u64>> {
    let plain = crate::format::kafka::tests::batch(Codec::Zstd, Some((producer, 0)), &[(0, "paid")]);
    let (head, body) = Head::split(&plain).unwrap();
    let batch =
        Batch::check(&Head { attributes: head.attributes | 16, ..head }.join(body), &Rules::default());
    Ok(batch.unwrap().within(Enlisted { serial: 1, since }).send(log, false).await?.offsets)
}

fn end(producer: u64, is_commit: bool) -> End {
    End { producer, decisions: Decisions::default().then(is_commit), ..End::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_reads_give_only_committed_records_on_any_node() {
    let cluster = Cluster::new(2);
    let nodes = cluster.start_all().await;
    let logs = [led(&nodes[0]).await, nodes[1].log("orders").await.unwrap()];
    let offsets = |log: &ReplicatedLog| log.follow(0).map(|record| record.unwrap().offset);
    let readers = logs.each_ref().map(|log| tokio::spawn(offsets(log).take(3).collect::<Vec<_>>()));
    write(&logs[0], 7, 0).await.unwrap();
    write(&logs[0], 8, 0).await.unwrap();
    logs[1].append("plain").await.unwrap();
    logs[1].end_transaction(end(8, true)).await.unwrap();
    assert_eq!(logs[0].stable_offsets().await.unwrap(), (0..4, 0));
    for log in &logs {
        assert!(matches!(log.read_latest(1).await, Err(Error::OutOfRange { offset: 1, .. })));
        assert!(matches!(log.read_many(0, 1 << 20).await, Err(Error::OutOfRange { next: 0, .. })));
    }
    logs[1].end_transaction(end(7, false)).await.unwrap();
    assert!(matches!(logs[1].read_many(3, 1 << 20).await, Err(Error::OutOfRange { offset: 5, .. })));
    logs[1].append("last").await.unwrap();
    for reader in readers {
        assert_eq!(reader.await.unwrap(), [1, 2, 5]);
    }
    for log in &logs {
        for (from, bytes, expected) in [(0, 1 << 20, &[1, 2, 5][..]), (0, 0, &[1]), (3, 0, &[5])] {
            let records = log.read_many(from, bytes).await.unwrap();
            assert_eq!(Vec::from_iter(records.iter().map(|record| record.offset)), expected);
        }
        assert_eq!(log.read(1).await.unwrap().bytes, "paid");
        for hidden in [0, 3, 4] {
            assert!(matches!(log.read(hidden).await, Err(Error::Hidden { offset }) if offset == hidden));
        }
    }
    let all: Vec<_> = logs[1].follow(0).read_uncommitted().map(Result::unwrap).take(6).collect().await;
    assert!(all.iter().map(|record| record.offset).eq(0..6));
    let markers = all.iter().filter(|record| record.is_marker());
    assert!(markers.map(|it| (it.offset, it.key(), it.bytes.len())).eq([(3, None, 0), (4, None, 0)]));

    // A client without zstd gets records without their producer, and cannot filter them.
    let wanted = Wanted { offset: 0, end: 2, bytes: 1 << 20, first_bytes: 0, knows_zstd: false, epoch: None };
    let parts = logs[0].read_stable(wanted).await.unwrap().parts;
    assert!(matches!(&parts[..], [Stored::Records { records, .. }] if records[..] == all[1..2]), "{parts:?}");
    write(&logs[0], 9, 6).await.unwrap();
    stop_all(nodes).await;

    let dumped = offline::dump(Arc::new(OsDisk), cluster.directory(1), "orders").unwrap().map(Result::unwrap);
    let dumped = Vec::from_iter(dumped.map(|dumped| (dumped.record.offset, dumped.committed)));
    assert_eq!(dumped, [(1, true), (2, true), (5, true), (6, false)]);
}

#[tokio::test]
async fn no_transaction_begins_after_its_marker_even_a_forgotten_one() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let log = led(&node).await;
    for producer in [0, 0].into_iter().chain(1..20) {
        assert_eq!(log.end_transaction(end(producer, false)).await.unwrap(), producer);
        assert!(matches!(write(&log, 0, 0).await, Err(Error::Busy { .. })));
    }
    assert!(!log.transactions().await.unwrap().producers().contains_key(&0));
    assert_eq!(write(&log, 99, 20).await.unwrap(), 20..21);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_log_takes_transactions_beyond_the_old_limit_of_aborts() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let log = led(&node).await;
    let count = 3 * most_aborted() as u64;
    for producer in 0..count {
        write(&log, producer.cast_signed(), producer * 2).await.unwrap();
        log.end_transaction(end(producer, false)).await.unwrap();
    }
    let state = log.group().await.unwrap().applied.state().clone();
    assert!(state.is_large());
    let loaded = State::decode(state.encode().into()).unwrap();
    assert_eq!(loaded, state);
    let aborted = loaded.outcomes(3..u64::MAX).aborted;
    assert!(aborted.iter().map(|it| (it.producer, it.first)).eq((1..count).map(|it| (it, it * 2))));
    node.shutdown().await.unwrap();
}
