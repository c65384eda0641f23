//! What each kind of damage costs, and what the node does afterwards.

use stonelog::disk::sim::{Fault, FaultError, Operation};

use super::*;
use crate::files::recovered;
use crate::format::kafka::tests::batch as kafka_batch;
use crate::kafka::{Batch, Codec, Rules};
use crate::tests::cluster::{Cluster, all_vote, stop_all};

#[tokio::test]
async fn a_lost_batch_costs_only_its_records() {
    for (sim, is_killed) in filled(0).await.into_iter().zip([true, false]) {
        let whole = files(&sim);
        assert!(!repair(&sim, &accept()).is_damaged && files(&sim) == whole);
        spoil(&sim, &record(185));
        let before = files(&sim);
        for refused in [plan(), RepairOptions { apply: true, ..plan() }] {
            let report = repair(&sim, &refused);
            assert!(report.is_damaged && files(&sim) == before, "{report}");
            assert!(report.to_string().contains("Lost: 10 records, at the offsets 180..190."), "{report}");
        }
        assert!(repair(&sim, &accept()).is_changed);
        assert!(!repair(&sim, &plan()).is_damaged);
        // `stonelogd` must learn of the loss even if the state is exact, or it overlooks partial transactions.
        let noted = recovered::load(&disk(&sim), Path::new("/node")).unwrap().unwrap();
        assert!(
            noted.has_lost_entries("orders") && noted.logs["orders"].lost.contains(&(180..190)),
            "{noted:?}"
        );
        assert_eq!(noted.state_in_doubt("orders").is_some(), is_killed, "{noted:?}");

        let node = Node::start(config(&sim)).await.unwrap();
        let log = orders(&node).await;
        assert_eq!(gaps(&log, 0..RECORDS).await, [(180, 190)]);
        assert!(matches!(log.read(183).await, Err(Error::Lost { offsets }) if offsets == (183..190)));
        assert!(matches!(log.read_many(180, 1 << 20).await, Err(Error::Lost { .. })));
        assert_eq!(log.read_many(175, 1 << 20).await.unwrap().len(), 5);
        assert_eq!(log.send(batch(RECORDS)).await.unwrap().start, RECORDS);
        // Only a checkpoint can prove that the lost entry has not lifted the limit.
        assert_eq!(log.retention().await.unwrap() == Some(Retention::new()), is_killed);
        node.shutdown().await.unwrap();
        let undone = offline::repair(&disk(&sim), &RepairOptions { undo: true, ..accept() });
        assert!(undone.unwrap_err().to_string().contains("has changed since the repair"));
    }
}

#[tokio::test]
async fn kafka_batches_are_dumped_restored_and_repaired() {
    let send = async |log: &ReplicatedLog, first: u64| {
        let records: Vec<_> = (first..first + BATCH).map(|offset| (1, record(offset))).collect();
        let codec = Codec::ALL[(first / BATCH % 5) as usize];
        let batch = Batch::check(&kafka_batch(codec, Some((7, first as i32)), &records), &Rules::default());
        batch.unwrap().send(log, false).await.unwrap().offsets.start
    };
    let sim = SimDisk::new(1);
    let node = Node::start(config(&sim)).await.unwrap();
    let log = orders(&node).await;
    for first in (0..80).step_by(BATCH as usize) {
        send(&log, first).await;
    }
    node.shutdown().await.unwrap();
    offline::backup(&disk(&sim), "/node", "/backup").unwrap();
    offline::restore(&disk(&sim), "/backup", "/restored", None).unwrap();
    let dumped = offline::dump(disk(&sim), "/restored", "orders").unwrap().map(|it| it.unwrap().record);
    assert!(dumped.map(|it| (it.offset, it.bytes.to_vec())).eq((0..80).map(|at| (at, record(at)))));

    spoil(&sim, &record(55));
    let searching = RepairOptions { apply: true, search: vec!["/backup".into()], ..plan() };
    for (sim, options, lost) in [(sim.fork(), searching, vec![]), (sim, accept(), vec![(50, 60)])] {
        assert!(repair(&sim, &options).is_changed);
        let node = Node::start(config(&sim)).await.unwrap();
        let log = orders(&node).await;
        assert_eq!([send(&log, 70).await, send(&log, 80).await], [70, 80]);
        assert_eq!(gaps(&log, 0..90).await, lost);
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_lost_end_skips_every_offset_that_it_can_have_had() {
    let [killed, stopped] = filled(0).await;
    let named = |offset| RepairOptions { next_offset: vec![("orders".to_string(), offset)], ..accept() };
    for (sim, options, next) in [
        (killed.fork(), accept(), 190 + (1 << 24)),
        (killed.fork(), named(200), 200),
        (stopped, accept(), 200),
    ] {
        spoil(&sim, &record(195));
        assert!(offline::repair(&disk(&sim), &named(189)).is_err());
        assert!(repair(&sim, &options).lost["orders"].iter().eq([&(190..next)]));
        let node = Node::start(config(&sim)).await.unwrap();
        let log = orders(&node).await;
        assert_eq!(gaps(&log, 0..next).await, [(190, next)]);
        // The producer goes on after the batch that it believes to be stored.
        assert_eq!(log.send(batch(RECORDS)).await.unwrap().start, next);
    }

    for path in files(&killed).into_keys().filter(|path| path.to_string_lossy().contains("orders")) {
        killed.remove_file(path).unwrap();
    }
    let report = repair(&killed, &accept());
    assert!(report.is_damaged && report.to_string().contains("--next-offset orders=N"), "{report}");
    assert!(repair(&killed, &named(5000)).is_changed);
    let node = Node::start(config(&killed)).await.unwrap();
    assert_eq!(orders(&node).await.append(b"new").await.unwrap(), 5000);
}

#[tokio::test]
async fn the_checksum_and_a_backup_bring_back_what_they_can() {
    let [_, sim] = filled(50).await;
    offline::backup(&disk(&sim), "/node", "/backup").unwrap();
    let (path, position) = find(&sim, &record(100)).unwrap();
    sim.flip_bit(path, position as u64, 1).unwrap();
    spoil(&sim, &record(150));
    ["snapshot", "checkpoint"]
        .iter()
        .for_each(|kind| sim.remove_file(format!("/node/state/orders.{kind}")).unwrap());
    let without_consent = repair(&sim, &plan());
    assert_eq!(without_consent.lost["orders"], [100..110, 150..160]);
    assert!(
        without_consent.to_string().contains("the chance of a wrong guess is 1 in "),
        "{without_consent}"
    );
    let with_consent = repair(&sim, &RepairOptions { accept_guess: true, ..plan() });
    assert!(with_consent.lost["orders"].iter().eq([&(150..160)]));
    let report = repair(&sim, &RepairOptions { apply: true, search: vec!["/backup".into()], ..plan() });
    assert!(report.is_changed && report.to_string().contains("offsets 100..110, 150..160"), "{report}");
    let node = Node::start(config(&sim)).await.unwrap();
    let log = orders(&node).await;
    assert_eq!(gaps(&log, 50..RECORDS).await, []);
    assert_eq!(log.retention().await.unwrap(), Some(Retention::new().max_records(1 << 40)));
    node.shutdown().await.unwrap();
    offline::backup(&disk(&sim), "/node", "/backup").unwrap();
}

/// The backup has the entries that the placeholders have replaced.
#[tokio::test]
async fn backups_go_on_after_a_loss() {
    let [killed, _] = filled(0).await;
    offline::backup(&disk(&killed), "/node", "/backup").unwrap();
    for is_cut in [false, true] {
        let sim = killed.fork();
        if is_cut {
            cut_at(&sim, 185)
        } else {
            spoil(&sim, &record(185))
        }
        assert!(repair(&sim, &accept()).is_changed);
        let node = Node::start(config(&sim)).await.unwrap();
        let next = orders(&node).await.append(b"new").await.unwrap();
        node.shutdown().await.unwrap();
        let saved = offline::backup(&disk(&sim), "/node", "/backup");
        saved.or_else(|_| offline::force_backup(&disk(&sim), "/node", "/backup")).unwrap();
        offline::restore(&disk(&sim), "/backup", "/new", None).unwrap();
        offline::start_alone(&disk(&sim), "/new").unwrap();
        let report = repair(&sim, &RepairOptions::new("/new"));
        assert!(!report.is_damaged, "{report}");
        let node = Node::start(Config { directory: "/new".into(), ..config(&sim) }).await.unwrap();
        assert_eq!(*orders(&node).await.read(next).await.unwrap().bytes, *b"new");
    }
}

#[tokio::test]
async fn a_lost_change_of_the_catalogue_or_of_a_value_takes_no_later_one_with_it() {
    let [sim, _] = filled(0).await;
    spoil(&sim, b"\x09\x06\0\0\0orders");
    spoil(&sim, b"count 000190");
    let report = repair(&sim, &accept());
    assert!(report.to_string().contains("They are kept:\n    the value count"), "{report}");
    let node = Node::start(config(&sim)).await.unwrap();
    assert!(node.logs().await.unwrap().iter().filter(|log| *log != NEIGHBOUR).eq(["orders"]));
    assert_eq!(orders(&node).await.value("count").unwrap().unwrap(), b"count 000200");
}

#[tokio::test]
async fn a_read_that_the_system_refuses_loses_nothing() {
    let [whole, _] = filled(0).await;
    let before = files(&whole);
    for nth in (1..120).step_by(crate::tests::sized(11, 1)) {
        let sim = whole.fork();
        sim.inject(Fault::Error { operation: Operation::Read, nth, error: FaultError::OutOfMemory });
        let _ = offline::repair(&disk(&sim), &accept());
        assert!(files(&sim) == before, "read {nth}");
    }
}

/// The checkpoint has the effect of the lost entry. The new nodes replay the log without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repaired_node_grows_to_three_that_agree() {
    let (cluster, sims) =
        (Cluster::new(3), [filled(0).await[1].clone(), SimDisk::new(102), SimDisk::new(103)]);
    let start = async |id: usize| {
        let config = Config { directory: "/node".into(), ..cluster.config(id).disk(disk(&sims[id - 1])) };
        crate::tests::cluster::start(config.reserve_bytes(0).segment_bytes(4096).journal(HAS_JOURNAL.get()))
            .await
    };
    for lost in [&record(45)[..], b"count 000200", b"\x09\x06\0\0\0orders"] {
        spoil(&sims[0], lost);
    }
    assert!(repair(&sims[0], &accept()).is_changed);
    let nodes = vec![start(1).await, start(2).await, start(3).await];
    all_vote(&nodes).await;
    orders(&nodes[2]).await.append(record(RECORDS)).await.unwrap();
    for node in &nodes {
        let log = orders(node).await;
        assert_eq!(gaps(&log, 0..RECORDS + 1).await, [(40, 50)]);
        assert_eq!(log.value("count").unwrap().unwrap(), b"count 000200");
    }
    stop_all(nodes).await;

    // With peers, a placeholder needs a new cluster.
    spoil(&sims[1], &record(75));
    let before = files(&sims[1]);
    let report = repair(&sims[1], &accept());
    assert!(report.is_damaged && report.to_string().contains("has peers") && files(&sims[1]) == before);
    assert!(repair(&sims[1], &RepairOptions { start_alone: true, ..accept() }).is_changed);
    let node = Node::start(config(&sims[1]).id(2)).await.unwrap();
    let log = orders(&node).await;
    assert_eq!(gaps(&log, 0..RECORDS + 1).await, [(40, 50), (70, 80)]);
    assert_eq!((log.append(b"new").await.unwrap(), node.status().members.len()), (RECORDS + 1, 1));
}

#[tokio::test]
async fn a_backup_copies_positions_before_records() {
    let [_, sim] = filled(0).await;
    let node = Node::start(config(&sim)).await.unwrap();
    let positions = node.log("positions").await.unwrap();
    positions.change(Change::default().set("group", Some(vec![1]))).await.unwrap();
    node.shutdown().await.unwrap();
    let mut has_seen_one = false;
    for nth in (1..).step_by(crate::tests::sized(11, 1)) {
        let sim = sim.fork();
        sim.crash_at_mutation(nth);
        let is_done = offline::backup(&disk(&sim), "/node", "/backup").is_ok();
        sim.process_crash();
        let has = |log: &str| sim.read_file(format!("/backup/logs/{log}/MANIFEST")).is_some();
        assert!(has("positions") >= has("_catalogue") && has("_catalogue") >= has("orders"), "step {nth}");
        has_seen_one |= has("positions") && !has("orders");
        if is_done {
            break;
        }
    }
    assert!(has_seen_one);
}

#[tokio::test]
async fn a_former_peer_does_not_take_a_repaired_node_for_an_old_copy() {
    let [_, sim] = filled(0).await;
    let load = |run| crate::files::ledger::Ledger::load(&disk(&sim), Path::new("/node"), run, true).unwrap();
    let seen = load(7).save().unwrap();
    spoil(&sim, &record(185));
    assert!(repair(&sim, &accept()).is_changed);
    let ledger = load(8);
    ledger.compare(seen, 3);
    assert_eq!(ledger.standing("orders").fence, None);
}

/// Needs real files, because a `SimDisk` cannot remove a directory.
#[tokio::test]
async fn a_backup_names_a_missing_log_and_keeps_its_earlier_copy() {
    let disk: Arc<dyn Disk> = Arc::new(stonelog::disk::OsDisk);
    for log in ["orders", "_catalogue"] {
        let home = tempfile::tempdir().unwrap();
        let [data, backup, new] = ["data", "backup", "new"].map(|name| home.path().join(name));
        let config = Config::new(&data).timeout(PATIENCE).reserve_bytes(0).journal(HAS_JOURNAL.get());
        let node = Node::start(config).await.unwrap();
        orders(&node).await.send(batch(0)).await.unwrap();
        node.shutdown().await.unwrap();
        offline::backup(&disk, &data, &backup).unwrap();
        crate::files::tree::remove_tree(&*disk, &data.join("logs").join(log)).unwrap();
        let error = offline::backup(&disk, &data, &backup).expect_err(log).to_string();
        assert!(error.contains(&format!("was made, but log {log} was skipped")), "{error}");
        offline::restore_shares(&disk, [(&backup, None)], &new, &[]).unwrap();
    }
}

also_with_journal! {
    a_lost_batch_costs_only_its_records,
    kafka_batches_are_dumped_restored_and_repaired,
    a_lost_end_skips_every_offset_that_it_can_have_had,
    the_checksum_and_a_backup_bring_back_what_they_can,
    backups_go_on_after_a_loss,
    a_lost_change_of_the_catalogue_or_of_a_value_takes_no_later_one_with_it,
    a_read_that_the_system_refuses_loses_nothing,
    a_repaired_node_grows_to_three_that_agree,
    a_former_peer_does_not_take_a_repaired_node_for_an_old_copy,
    a_backup_names_a_missing_log_and_keeps_its_earlier_copy,
}
