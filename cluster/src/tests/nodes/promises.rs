//! End-to-end tests for promises in `docs/library/CLUSTER.md`. Each promise has one test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::poll;
use tokio::time::sleep;

use crate::tests::cluster::{Cluster, all_vote, contents, start, until};
use crate::{Config, Error, LogStatus, Node, ReplicatedLog, Retention, Role};

/// Starts three nodes, and waits until all of them are voters.
async fn grown(config: impl Fn(usize) -> Config) -> Vec<Node> {
    let mut nodes = vec![Node::start(config(1).peers([] as [&str; 0])).await.unwrap()];
    nodes[0].log("orders").await.unwrap();
    nodes.push(Node::start(config(2)).await.unwrap());
    nodes.push(Node::start(config(3)).await.unwrap());
    all_vote(&nodes).await;
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_passes_its_position_sees_no_older_state_on_another_node() {
    let cluster = Cluster::new(3);
    let nodes = grown(|id| cluster.config(id)).await;
    let (here, there) = (nodes[0].log("orders").await.unwrap(), nodes[2].log("orders").await.unwrap());
    there.append_batch([b"a", b"b"]).await.unwrap();
    there.offsets().await.unwrap();
    nodes[2].cut_off(true);
    here.append(b"c").await.unwrap();
    here.truncate_front(1).await.unwrap();
    let position = here.position().await.unwrap().to_string();

    let position = position.parse().unwrap();
    let mut caught_up = Box::pin(there.catch_up(position));
    sleep(Duration::from_millis(50)).await;
    assert!(poll!(&mut caught_up).is_pending());
    assert_eq!(there.offsets().await.unwrap(), 0..2);
    nodes[2].cut_off(false);
    caught_up.await.unwrap();
    assert_eq!(there.offsets().await.unwrap(), 1..3);
}

/// Appends until `stop` is set. Returns the acknowledged records with their offsets.
async fn append(log: ReplicatedLog, stop: Arc<AtomicBool>) -> Vec<(u64, Vec<u8>)> {
    let mut acknowledged = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let record = format!("record-{}", acknowledged.len()).into_bytes();
        let mut outcome = log.append(&record).await;
        while let Err(Error::OutcomeUnknown(unknown)) = outcome {
            outcome = unknown.retry().await.map(|offsets| offsets.start);
        }
        acknowledged.push((outcome.unwrap(), record));
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_join_are_replaced_and_leave_while_appends_go_on() {
    let mut cluster = Cluster::new(3);
    let first = Node::start(cluster.config(1).peers([] as [&str; 0])).await.unwrap();
    let orders = first.log("orders").await.unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(append(orders.clone(), stop.clone()));

    let second = cluster.start(2).await;
    let third = cluster.start(3).await;
    all_vote([&first, &second, &third]).await;
    // Node 3 loses its disk.
    drop(third);
    cluster.lose_disk(3);
    let third = start(cluster.config(3).replace_member()).await;
    all_vote([&first, &second, &third]).await;
    first.remove_member(2).await.unwrap();
    all_vote([&first, &third]).await;
    drop(second);

    stop.store(true, Ordering::Relaxed);
    let acknowledged = writer.await.unwrap();
    for node in [&first, &third] {
        let log = node.log("orders").await.unwrap();
        let records = contents(&log, acknowledged.len() as u64).await;
        assert_eq!(log.latest().await.unwrap().end, acknowledged.len() as u64);
        for (offset, record) in &acknowledged {
            assert_eq!(&records[*offset as usize], record);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logs_share_connections_and_elect_their_own_leaders() {
    let cluster = Cluster::new(3);
    let nodes = cluster.start_all().await;
    for name in ["orders", "payments", "visits"] {
        for node in &nodes {
            node.log(name).await.unwrap().append(name).await.unwrap();
        }
    }
    for node in &nodes {
        assert!(node.host.shared.peers.links.connections() <= 4, "two to each of the other nodes");
        let status = node.status();
        assert_eq!(
            status.logs.iter().map(|log| log.name.as_str()).collect::<Vec<_>>(),
            ["orders", "payments", "visits"]
        );
        assert_eq!(status.members.len(), 3);
        let has_role = |log: &LogStatus| matches!(log.role, Role::Leader | Role::Follower);
        until(async || node.status().logs.iter().all(has_role)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_records_are_deleted_on_all_nodes_unless_a_consumer_needs_them() {
    let cluster = Cluster::new(3);
    let retention = Retention::new().max_records(10);
    let nodes = grown(|id| cluster.config(id).retention(retention)).await;
    let orders = nodes[1].log("orders").await.unwrap();
    let billing = orders.consumer("billing");
    billing.commit(None, 5).await.unwrap();
    orders.append_batch([b"record"; 100]).await.unwrap();
    for (position, next, first) in [(5, 50, 5), (50, 100, 50), (100, 100, 90)] {
        for node in &nodes {
            let copy = node.log("orders").await.unwrap();
            until(async || copy.offsets().await.unwrap().start >= first).await;
            assert_eq!(copy.offsets().await.unwrap(), first..100);
        }
        billing.commit(Some(position), next).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_that_stopped_holds_records_only_up_to_its_limit() {
    const KIB: u64 = 1024;
    let cluster = Cluster::new(1);
    let retention = Retention::new().max_bytes(64 * KIB).max_held_bytes(128 * KIB);
    let config = cluster.config(1).segment_bytes(16 * KIB).retention(retention);
    let node = Node::start(config).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    let stopped = orders.consumer("stopped");
    stopped.commit(None, 0).await.unwrap();
    for _ in 0..256 {
        orders.append([0; KIB as usize]).await.unwrap();
    }
    let kept = async || {
        let offsets = orders.offsets().await.unwrap();
        offsets.end - offsets.start
    };
    until(async || kept().await <= 128).await;
    assert!(kept().await > 64);
    stopped.remove().await.unwrap();
    until(async || kept().await <= 64).await;
    assert!(kept().await > 32);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_deleted_when_they_are_too_old() {
    let cluster = Cluster::new(1);
    let config = |age| cluster.config(1).retention(Retention::new().max_age(age));
    let node = Node::start(config(Duration::from_secs(3600))).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    orders.append_batch([b"a", b"b"]).await.unwrap();
    sleep(Duration::from_millis(300)).await;
    assert_eq!(orders.offsets().await.unwrap(), 0..2);
    drop(orders);
    node.shutdown().await.unwrap();

    let node = Node::start(config(Duration::from_millis(1))).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    until(async || orders.offsets().await.unwrap() == (2..2)).await;
    assert_eq!(orders.append(b"c").await.unwrap(), 2);
}

/// In a two-member cluster, a majority means both members. So the leaving member must vote for its
/// own removal, in every log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_can_stop_as_soon_as_it_was_removed() {
    for (caller, leaving) in [(0, 0), (0, 1), (1, 0), (1, 1)].into_iter().take(crate::tests::sized(2, 4)) {
        let cluster = Cluster::new(2);
        let mut nodes = cluster.start_all().await;
        let orders = nodes[1 - leaving].log("orders").await.unwrap();
        orders.append(b"before").await.unwrap();
        nodes[caller].remove_member(leaving as u64 + 1).await.unwrap();
        drop(nodes.remove(leaving));
        assert_eq!(orders.append(b"after").await.unwrap(), 1);
        nodes[0].log("payments").await.unwrap().append(b"first").await.unwrap();
    }
}
