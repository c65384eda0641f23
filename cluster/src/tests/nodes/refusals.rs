//! Tests that a failed read never costs a node one of its small files.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};

use crate::tests::cluster::{PATIENCE, until};
use crate::{Config, Node, offline};

/// A stopped node whose log has a snapshot and a checkpoint.
async fn stopped_node() -> SimDisk {
    let sim = SimDisk::new(1);
    let node = Node::start(Config::new("/node").timeout(PATIENCE).disk(Arc::new(sim.clone()))).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    for number in 0..4_u8 {
        orders.append([number]).await.unwrap();
    }
    orders.truncate_front(2).await.unwrap();
    until(async || sim.read_file("/node/state/orders.snapshot").is_some()).await;
    node.shutdown().await.unwrap();
    sim
}

#[tokio::test]
async fn one_failed_read_changes_no_state_file() {
    let whole = stopped_node().await;
    let files = ["snapshot", "checkpoint", "witness"].map(|kind| format!("/node/state/orders.{kind}"));
    for error in [FaultError::OutOfMemory, FaultError::Io] {
        for nth in 1..40 {
            let sim = whole.fork();
            sim.inject(Fault::Error { operation: Operation::Read, nth, error });
            let _ = offline::positions(&(Arc::new(sim.clone()) as Arc<dyn Disk>), "/node");
            for file in &files {
                assert!(sim.read_file(file) == whole.read_file(file), "{file} after read {nth}: {error:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_damaged_snapshot_is_moved_aside() {
    let (sim, path) = (stopped_node().await, "/node/state/orders.snapshot");
    sim.flip_bit(path, 20, 0).unwrap();
    let bytes = sim.read_file(path);
    offline::positions(&(Arc::new(sim.clone()) as Arc<dyn Disk>), "/node").unwrap();
    let aside = sim.file_names("/node/damaged").pop().expect("the file is gone");
    assert_eq!((sim.read_file(Path::new("/node/damaged").join(aside)), sim.read_file(path)), (bytes, None));
}
