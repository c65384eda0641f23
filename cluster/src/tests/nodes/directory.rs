//! Tests a node's data directory and the offline tools.

#![allow(clippy::disallowed_methods, reason = "the tests damage and copy real files")]

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use stonelog::disk::{Disk, OsDisk};

use crate::tests::cluster::{Cluster, contents};
use crate::{Error, Node, offline};

/// Runs `log-repair` on the log "orders" of a node. Returns the tool's exit code and output.
pub(crate) fn log_repair(words: &[&str], directory: &Path) -> (u8, String) {
    log_repair_in(words, &directory.join("logs/orders"))
}

pub(crate) fn log_repair_in(words: &[&str], log: &Path) -> (u8, String) {
    #[derive(Clone, Default)]
    struct Output(Arc<Mutex<Vec<u8>>>);
    impl std::io::Write for Output {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let output = Output::default();
    let mut arguments = vec![OsString::from("log-repair"), words[0].into(), log.into()];
    arguments.extend(words[1..].iter().map(OsString::from));
    let code = log_repair::run(arguments, log_repair::Streams::to(output.clone(), output.clone()));
    let output = String::from_utf8(output.0.lock().unwrap().clone()).unwrap();
    (code, output)
}

fn dump(directory: &Path) -> Vec<(Vec<u8>, bool)> {
    let dumped = offline::dump(Arc::new(OsDisk), directory, "orders").unwrap();
    dumped
        .map(|record| record.map(|dumped| (dumped.record.bytes.to_vec(), dumped.committed)).unwrap())
        .collect()
}

/// The path of the log's first store file. That file contains the test records.
pub(crate) fn store(directory: &Path) -> PathBuf {
    let files = std::fs::read_dir(directory.join("logs/orders")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|end| end == "store")).min().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_repair_works_on_a_nodes_log_and_the_dump_marks_what_is_not_proven() {
    let cluster = Cluster::new(1);
    let directory = cluster.directory(1);
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    for number in 0..20_u8 {
        orders.append([number; 100]).await.unwrap();
    }
    drop(orders);
    // Close the files without a checkpoint.
    let groups = node.host.logs.groups();
    node.abandon();
    groups.iter().for_each(|group| group.store.close().unwrap());

    assert_eq!(log_repair(&["check"], directory).0, 0);
    let (code, stat) = log_repair(&["stat"], directory);
    assert_eq!(code, 0, "{stat}");
    let dumped = dump(directory);
    assert_eq!(dumped.len(), 20);
    assert!(dumped[..19].iter().all(|(_, committed)| *committed));
    assert!(!dumped[19].1, "no later entry proves the last record");

    // After a clean shutdown, the checkpoint proves that all records are committed.
    let node = cluster.start(1).await;
    node.log("orders").await.unwrap().latest().await.unwrap();
    node.shutdown().await.unwrap();
    assert!(dump(directory).iter().all(|(_, committed)| *committed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_a_damaged_log_says_so_and_serves_no_wrong_record() {
    let cluster = Cluster::new(1);
    let directory = cluster.directory(1);
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    for number in 0..20_u8 {
        orders.append([number; 100]).await.unwrap();
    }
    node.shutdown().await.unwrap();

    let path = store(directory);
    let mut bytes = std::fs::read(&path).unwrap();
    let place = bytes.windows(100).position(|window| window == [7; 100]).unwrap();
    bytes[place + 40..place + 60].fill(0xff);
    std::fs::write(&path, bytes).unwrap();
    assert_eq!(log_repair(&["check"], directory).0, 4);

    // Read the damaged record and its neighbours. Then repair the log, and read them again.
    for repaired in [false, true] {
        if repaired {
            let (_, plan) = log_repair(&["plan", "--json"], directory);
            let file = directory.join("plan.json");
            std::fs::write(&file, plan).unwrap();
            let file = file.to_str().unwrap();
            let (code, output) =
                log_repair(&["repair", "--apply", file, "--accept-loss-from", file], directory);
            assert_eq!(code, 1, "{output}");
        }
        let node = cluster.start(1).await;
        let orders = node.log("orders").await.unwrap();
        assert_eq!(*orders.read(6).await.unwrap().bytes, [6; 100]);
        let refused = orders.read(7).await;
        assert!(matches!(refused, Err(Error::Io { .. })), "{refused:?}");
        assert_eq!(*orders.read(8).await.unwrap().bytes, [8; 100]);
        node.shutdown().await.unwrap();
    }
}

/// Replaces `to` with a copy of `from`.
pub(crate) fn copy(from: &Path, to: &Path) {
    if from.is_file() {
        return std::fs::copy(from, to).map(drop).unwrap();
    }
    let _ = std::fs::remove_dir_all(to);
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        copy(&entry.path(), &to.join(entry.file_name()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_survivor_can_take_the_better_log_of_another_survivor() {
    let cluster = Cluster::new(2);
    let first = Node::start(cluster.config(1).peers([] as [&str; 0])).await.unwrap();
    let second = cluster.start(2).await;
    let orders = first.log("orders").await.unwrap();
    orders.append(b"first").await.unwrap();
    second.log("orders").await.unwrap().latest().await.unwrap();
    second.shutdown().await.unwrap();
    let behind = tempfile::tempdir().unwrap();
    copy(cluster.directory(2), &behind.path().join("n"));
    let second = cluster.start(2).await;
    orders.append(b"second").await.unwrap();
    second.log("orders").await.unwrap().wait_for(2).await.unwrap();
    second.shutdown().await.unwrap();
    drop(first);

    // `best` has more records in the log "orders" than `survivor` has. Copy that log's files from
    // `best` to `survivor`.
    let (best, survivor) = (cluster.directory(2), behind.path().join("n"));
    copy(&best.join("logs/orders"), &survivor.join("logs/orders"));
    for kind in ["checkpoint", "snapshot"] {
        let name = format!("state/orders.{kind}");
        if best.join(&name).exists() {
            copy(&best.join(&name), &survivor.join(&name));
        }
    }
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let positions = offline::start_alone(&disk, &survivor).unwrap();
    let orders = positions.iter().find(|position| position.log == "orders").unwrap();
    assert_eq!(orders.next_offset, 2);
    let config = crate::Config::new(&survivor).id(2).timeout(crate::tests::cluster::PATIENCE);
    let node = Node::start(config).await.unwrap();
    assert_eq!(contents(&node.log("orders").await.unwrap(), 2).await, [&b"first"[..], b"second"]);
}

/// Backs up a node several times while it is running. Between the backups, the node appends and
/// removes records. Then a new cluster starts from the last backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_begins_with_a_backup() {
    let cluster = Cluster::new(1);
    let node = cluster.start(1).await;
    let orders = node.log("orders").await.unwrap();
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backups/node");
    for round in 0..4_u8 {
        for number in 0..10_u8 {
            orders.append([round, number]).await.unwrap();
        }
        if round == 2 {
            orders.truncate_front(15).await.unwrap();
        }
        offline::backup(&disk, cluster.directory(1), &backup).unwrap();
        assert_eq!(log_repair(&["check"], &backup).0, 0);
    }
    drop(orders);
    node.shutdown().await.unwrap();
    // Copy the backup first, so that the node does not modify the backup itself.
    let new = home.path().join("new");
    offline::backup(&disk, &backup, &new).unwrap();
    offline::start_alone(&disk, &new).unwrap();
    let config = crate::Config { directory: new, ..cluster.config(1).peers([] as [&str; 0]) };
    let node = Node::start(config).await.unwrap();
    let orders = node.log("orders").await.unwrap();
    assert_eq!(orders.append(b"new").await.unwrap(), 40);
    for offset in 15..40_u8 {
        assert_eq!(&*orders.read(offset.into()).await.unwrap().bytes, [offset / 10, offset % 10]);
    }
    assert_eq!(log_repair(&["check"], &backup).0, 0);
}

/// On macOS, `Orders` is such a name. `./orders` is one on every filesystem.
#[test]
fn deleting_a_second_name_of_a_log_leaves_its_files() {
    let home = tempfile::tempdir().unwrap();
    let (config, log) = (crate::Config::new(home.path()), home.path().join("logs/orders"));
    stonelog::Log::open(&log).unwrap().close().unwrap();
    crate::heal::aside::discard_all(&config, "./orders").unwrap();
    assert!(log.join("MANIFEST").exists());
    crate::heal::aside::discard_all(&config, "orders").unwrap();
    assert!(!log.exists());
}
