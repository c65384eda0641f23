//! Tests that a backup of a node never destroys a good copy.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, OsDisk};

use crate::files::sidecar::Sidecar;
use crate::{Config, Node, offline};

/// Starts a single node, appends records, and stops the node.
async fn append(disk: &Arc<dyn Disk>, directory: &Path, records: &[&str]) -> Vec<String> {
    let node = Node::start(Config::new(directory).id(1).timeout(super::cluster::PATIENCE).disk(disk.clone()))
        .await
        .unwrap();
    let orders = node.log("orders").await.unwrap();
    for record in records {
        orders.append(record.as_bytes()).await.unwrap();
    }
    drop(orders);
    node.shutdown().await.unwrap();
    contents(disk, directory)
}

fn contents(disk: &Arc<dyn Disk>, directory: &Path) -> Vec<String> {
    let records = offline::dump(disk.clone(), directory, "orders").unwrap();
    records.map(|dumped| String::from_utf8(dumped.unwrap().record.bytes.to_vec()).unwrap()).collect()
}

/// All files below a directory, except the locks.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            all.extend(files(&path));
        } else if !path.ends_with("LOCK") && !path.ends_with("reserve") {
            all.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_target_is_refused_before_the_first_write() {
    let (disk, home): (Arc<dyn Disk>, _) = (Arc::new(OsDisk), tempfile::tempdir().unwrap());
    let [ours, theirs, old, new, foreign] =
        ["ours", "theirs", "old", "new", "foreign"].map(|it| home.path().join(it));
    append(&disk, &ours, &["a"]).await;
    offline::backup(&disk, &ours, &old).unwrap();
    append(&disk, &ours, &["b"]).await;
    offline::backup(&disk, &ours, &new).unwrap();
    append(&disk, &theirs, &["x"]).await;
    offline::backup(&disk, &theirs, &foreign).unwrap();
    let before = files(home.path());
    for (from, to, why) in [
        (&ours, &foreign, "another cluster"),
        (&ours, &theirs, "data directory of a node"),
        (&new, &ours, "data directory of a node"),
        (&old, &new, "older copy"),
        (&ours, &home.path().to_path_buf(), "not empty"),
    ] {
        let error = offline::backup(&disk, from, to).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert!(offline::restore(&disk, &old, to, None).unwrap_err().to_string().contains("cannot restore"));
        assert!(files(home.path()) == before, "{error}");
    }

    offline::force_backup(&disk, &old, &new).unwrap();
    assert_eq!(contents(&disk, &new), ["a"]);
    let restored = home.path().join("restored");
    offline::restore(&disk, &new, &restored, Some(1)).unwrap();
    offline::start_alone(&disk, &restored).unwrap();
    assert_eq!(append(&disk, &restored, &["c"]).await, ["a", "b", "c"]);
}

/// Changes the files of a stopped node on a simulated disk, whose clock the test can set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_expire_but_a_log_that_started_anew_keeps_its_earlier_backup() {
    let home = tempfile::tempdir().unwrap();
    append(&(Arc::new(OsDisk) as Arc<dyn Disk>), home.path(), &["a"]).await;
    let sim = SimDisk::new(1);
    let (disk, node): (Arc<dyn Disk>, _) = (Arc::new(sim.clone()), Path::new("/node"));
    for (path, bytes) in files(home.path()) {
        sim.write_file(node.join(path.strip_prefix(home.path()).unwrap()), bytes).unwrap();
    }
    let run_after_a_week = || {
        sim.set_now_millis(sim.now_millis() + 8 * 24 * 60 * 60 * 1000);
        let log = stonelog::Options::new().disk(disk.clone()).open("/node/logs/orders").unwrap();
        log.put_meta("changed", sim.now_millis().to_string()).unwrap();
        offline::backup(&disk, node, "/backup").map(|()| offline::backups(&disk, "/backup").unwrap())
    };
    (0..2).for_each(|_| _ = run_after_a_week().unwrap());
    for name in sim.file_names("/node/logs/orders") {
        sim.remove_file(format!("/node/logs/orders/{name}")).unwrap();
    }
    // A node that begins a log anew resets its witness.
    sim.remove_file("/node/state/orders.witness").unwrap();
    (0..2).for_each(|_| _ = run_after_a_week().unwrap());
    assert!(run_after_a_week().unwrap().into_keys().eq([2, 4, 5]));
    let of_log =
        stonelog::Backups::new("/backup/logs/orders").options(stonelog::Options::new().disk(disk.clone()));
    assert!(of_log.list().unwrap().iter().map(|backup| backup.number).eq([2, 4, 5]));
    offline::restore(&disk, "/backup", "/restored", Some(2)).unwrap();
    assert_eq!(contents(&disk, Path::new("/restored")), ["a"]);

    // A damaged ledger counts as a fence on every log.
    Sidecar::new(disk.clone(), node, "ledger".to_string()).save(b"ledger").unwrap();
    sim.flip_bit("/node/ledger", 13, 0).unwrap();
    assert!(run_after_a_week().unwrap_err().to_string().contains("log orders was skipped"));
    assert_eq!(of_log.list().unwrap().pop().unwrap().number, 5);
}
