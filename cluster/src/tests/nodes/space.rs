//! How much disk space a log takes, and which limits it follows.

use std::path::Path;

use tokio::sync::oneshot;

use crate::tests::cluster::{Cluster, start, until};
use crate::{Change, Error, ReplicatedLog, Retention};

const MIB: u64 = 1 << 20;

/// Includes the space that the files have reserved.
fn used(node: &Path, log: &str) -> u64 {
    let files = std::fs::read_dir(node.join("logs").join(log)).unwrap();
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

async fn write(log: &ReplicatedLog, mebibytes: u64) {
    for _ in 0..mebibytes * 4 {
        log.append(vec![7; 256 << 10]).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_size_limit_keeps_a_log_near_that_size() {
    for keeps in [false, true] {
        let cluster = Cluster::new(1);
        let node = start(if keeps { cluster.config(1).keep_max_bytes() } else { cluster.config(1) }).await;
        let log = node.log("orders").await.unwrap();
        log.set_retention(Some(Retention::new().max_bytes(8 * MIB))).await.unwrap();
        write(&log, 30).await;
        let kept =
            async || log.offsets().await.map(|offsets| (offsets.end - offsets.start) * MIB / 4).unwrap();
        let (least, most) = if keeps { (8 * MIB - MIB / 4, 10 * MIB) } else { (6 * MIB - MIB / 4, 8 * MIB) };
        until(async || kept().await <= most && used(cluster.directory(1), "orders") < most + 2 * MIB).await;
        assert!(kept().await >= least, "{}", kept().await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_are_gone_take_no_space_on_any_node() {
    let cluster = Cluster::new(3);
    let nodes = cluster.start_all().await;
    let log = nodes[0].log("orders").await.unwrap();
    write(&log, 20).await;
    for (id, node) in (1..).zip(&nodes) {
        node.log("orders").await.unwrap().wait_for(79).await.unwrap();
        until(async || used(cluster.directory(id), "orders") < 25 * MIB).await;
    }
    log.set_retention(Some(Retention::new().max_age(std::time::Duration::ZERO))).await.unwrap();
    until(async || (1..=3).all(|id| used(cluster.directory(id), "orders") < 2 * MIB)).await;
    assert_eq!(log.append("next").await.unwrap(), 80);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_changes_of_values_leave_a_small_log() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let log = node.log("offsets").await.unwrap();
    for round in 0..120 {
        assert!(log.change(Change::default().set("group", Some(vec![round; 400_000]))).await.unwrap());
    }
    until(async || used(cluster.directory(1), "offsets") < 12 * MIB).await;
    node.shutdown().await.unwrap();
    let node = cluster.start(1).await;
    let log = node.log("offsets").await.unwrap();
    log.latest().await.unwrap();
    assert_eq!(log.value("group").unwrap(), Some(vec![119; 400_000]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_caller_never_replaces_newer_limits() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let log = node.log("orders").await.unwrap();
    let [short, long] = [1, 1000].map(|records| Some(Retention::new().max_records(records)));
    let ((has_read, read), (goes_on, go_on)) = (oneshot::channel(), oneshot::channel());
    let slow = log.set_retention_from(async {
        has_read.send(()).unwrap();
        go_on.await.unwrap();
        Ok::<_, Error>(short)
    });
    let fast = async {
        read.await.unwrap();
        assert!(log.set_retention_from(async { Ok::<_, Error>(long) }).await.unwrap());
        goes_on.send(()).unwrap();
    };
    assert!(!tokio::join!(slow, fast).0.unwrap());
    node.shutdown().await.unwrap();

    let node = cluster.start(1).await;
    let log = node.log("orders").await.unwrap();
    assert_eq!(log.retention().await.unwrap(), long);
    assert_eq!(node.host.logs.running("orders").unwrap().applied.state().retention_version, 1);
    assert!(log.set_retention_from(async { Ok::<_, Error>(short) }).await.unwrap());
    assert_eq!(log.retention().await.unwrap(), short);
}
