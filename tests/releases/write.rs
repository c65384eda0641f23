//! Writes the golden data of a release, with that release's own libraries. `make` builds and runs it.
//!
//! The first run ends without closing its files, like a killed program. The second run adds the rest.

use std::ops::Range;
use std::path::Path;

use stonelog::{Backups, Log, Options, RestorePoint};

/// 48 of the first records fill a store to its last byte.
fn record(offset: u64) -> String {
    let length = if offset < 96 { 48 } else { 12 + offset % 40 };
    format!("{:.<1$}", format!("record {offset}"), length as usize)
}

fn options() -> Options {
    Options::new().segment_bytes(4096)
}

fn append(log: &Log, offsets: Range<u64>) {
    for batch in offsets.collect::<Vec<_>>().chunks(3) {
        log.append_at(batch[0], batch.iter().copied().map(record)).unwrap();
    }
}

fn begin(directory: &Path, offsets: Range<u64>) -> Log {
    let log = options().first_offset(offsets.start).open(directory).unwrap();
    log.put_meta("owner", "anna").unwrap();
    append(&log, offsets);
    log
}

/// Has the records 30..100.
fn truncated(directory: &Path) -> Log {
    let log = begin(directory, 0..100);
    (0..70).for_each(|_| _ = log.append("a record that the truncation removes").unwrap());
    log.truncate_back(100).unwrap();
    log.truncate_front(30).unwrap();
    log
}

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    run(Path::new(&arguments[1]));
}

fn run(home: &Path) {
    let logs = home.join("logs");
    if !logs.exists() {
        std::fs::create_dir_all(&logs).unwrap();
        let killed = [("killed", 120), ("killed-full", 96), ("killed-empty", 0), ("recovered", 100)];
        let _open = killed.map(|(name, end)| begin(&logs.join(name), 0..end));
        let _open = truncated(&logs.join("killed-truncated"));
        let _running = cluster::write(&home.join("cluster"));
        std::process::exit(0);
    }
    for (name, offsets) in [("closed", 0..120), ("full", 0..96), ("empty", 0..0), ("late", 1000..1020)] {
        begin(&logs.join(name), offsets).close().unwrap();
    }
    for log in [truncated(&logs.join("truncated")), options().open(logs.join("recovered")).unwrap()] {
        append(&log, 100..120);
        log.close().unwrap();
    }
    let log = begin(&logs.join("reset"), 0..20);
    log.reset_to(1000).unwrap();
    append(&log, 1000..1020);
    log.close().unwrap();
    backups(home);
}

/// Backs up the records 0..60, and then 30..120.
fn backups(home: &Path) {
    std::fs::create_dir_all(home.join("backups/objects")).unwrap();
    let store = stonelog::object_store::local::LocalFileSystem::new_with_prefix(home.join("backups"));
    let objects = Backups::in_object_store(std::sync::Arc::new(store.unwrap()), "objects");
    let log = begin(&home.join("logs/consumed"), 0..0);
    let mut saved = None;
    for offsets in [0..60, 60..120] {
        append(&log, offsets.clone());
        let (consumer, position) = (log.consumer("billing").unwrap(), log.position(offsets.end - 20));
        consumer.commit(saved.replace(position), position).unwrap();
        consumer.hold(true).unwrap();
        log.truncate_front(offsets.start / 2).unwrap();
        let mut snapshot = log.save_snapshot(offsets.end - 10).unwrap();
        std::io::Write::write_all(&mut snapshot, format!("state {}", offsets.end - 10).as_bytes()).unwrap();
        snapshot.commit().unwrap();
        Backups::new(home.join("backups/directory")).save(&log).unwrap();
        objects.save(&log).unwrap();
    }
    log.outside_consumer("audit").unwrap().commit(None, log.position(70)).unwrap();
    log.close().unwrap();

    objects.restore(home.join("logs/restored"), RestorePoint::newest()).unwrap();
    let log = options().open(home.join("logs/restored")).unwrap();
    append(&log, 120..130);
    log.close().unwrap();
}

mod cluster {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use stonelog_cluster::{Config, Node, offline};

    const PEERS: [&str; 3] = ["127.0.0.1:19101", "127.0.0.1:19102", "127.0.0.1:19103"];

    /// `orders` has the records 30..120. Stops node 3, and returns the others.
    pub(super) fn write(home: &Path) -> (Vec<Node>, tokio::runtime::Runtime) {
        std::fs::create_dir_all(home).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        (runtime.block_on(fill(home)), runtime)
    }

    async fn fill(home: &Path) -> Vec<Node> {
        let start = |id: usize| {
            let config = Config::new(home.join(format!("node-{id}"))).id(id as u64).listen(PEERS[id - 1]);
            Node::start(config.peers(PEERS).segment_bytes(4096).timeout(Duration::from_secs(120)))
        };
        let mut nodes: Vec<Node> =
            Vec::from(tokio::try_join!(start(1), start(2), start(3)).map(<[Node; 3]>::from).unwrap());
        let orders = nodes[0].log("orders").await.unwrap();
        nodes[0].log("empty").await.unwrap();
        for first in (0..120).step_by(10) {
            orders.append_at(first, (first..first + 10).map(super::record)).await.unwrap();
        }
        orders.consumer("billing").commit(None, 100).await.unwrap();
        orders.truncate_front(30).await.unwrap();
        let owner = stonelog_cluster::Change::default().set("owner", Some(b"anna".to_vec()));
        assert!(orders.change(owner).await.unwrap());
        orders.set_retention(Some(stonelog_cluster::Retention::new().max_records(1000))).await.unwrap();
        nodes[0].log("deleted").await.unwrap().delete().await.unwrap();
        let position = orders.position().await.unwrap();
        for node in &nodes {
            node.log("orders").await.unwrap().catch_up(position).await.unwrap();
            node.log("empty").await.unwrap().latest().await.unwrap();
        }
        nodes.pop().unwrap().shutdown().await.unwrap();
        let disk: Arc<dyn stonelog::disk::Disk> = Arc::new(stonelog::disk::OsDisk);
        offline::backup(&disk, home.join("node-1"), home.join("backup")).unwrap();
        nodes
    }
}
