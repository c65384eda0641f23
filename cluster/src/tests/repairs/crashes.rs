//! A repair, an undo and `start_alone` change everything or nothing, wherever they stop.

use stonelog::disk::sim::Loss;

use super::*;
use crate::files::unfinished::refuse_start;
use crate::tests::sized;

/// Runs `command` again and again, with a power cut at a later step each time. Passes each disk on.
async fn at_each_step(sim: &SimDisk, command: impl Fn(&SimDisk) -> bool, check: impl AsyncFn(SimDisk)) {
    for (round, nth) in (1..).step_by(sized(13, 1)).enumerate() {
        let sim = sim.fork();
        sim.crash_at_mutation(nth);
        if command(&sim) && !sim.has_crashed() {
            return assert!(nth > 20);
        }
        sim.power_loss([Loss::LoseAll, Loss::KeepAll, Loss::DropOne(0)][round % 3]);
        check(sim).await;
    }
}

fn outside_repair(sim: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    files(sim)
        .into_iter()
        .filter(|(path, _)| !path.starts_with("/node/repair") && !path.ends_with("scratch"))
        .collect()
}

#[tokio::test]
async fn a_repair_and_its_undo_survive_a_power_cut_at_any_step() {
    let [sim, _] = filled(50).await;
    sim.power_loss(Loss::KeepAll);
    spoil(&sim, &record(105));
    sim.remove_file("/node/logs/_catalogue/MANIFEST").unwrap();
    let (before, undo) = (files(&sim), RepairOptions { undo: true, ..accept() });
    let run = |options: &RepairOptions, sim: &SimDisk| offline::repair(&disk(sim), options).is_ok();
    let may_start = |sim: &SimDisk| refuse_start(&disk(sim), Path::new("/node")).is_ok();
    let finish = async |sim: SimDisk| {
        assert!(!may_start(&sim) || outside_repair(&sim) == before || !repair(&sim, &plan()).is_damaged);
        assert!(!repair(&sim, &accept()).is_damaged && may_start(&sim));
        assert!(!repair(&sim, &plan()).is_damaged);
        assert!(repair(&sim, &undo).is_changed && outside_repair(&sim) == before);
    };
    at_each_step(&sim, |sim| run(&accept(), sim), finish).await;

    repair(&sim, &accept());
    let after = outside_repair(&sim);
    let finish = async |sim: SimDisk| {
        assert!(!may_start(&sim) || [&before, &after].contains(&&outside_repair(&sim)));
        run(&undo, &sim);
        assert!(may_start(&sim) && outside_repair(&sim) == before);
    };
    at_each_step(&sim, |sim| run(&undo, sim), finish).await;
}

#[tokio::test]
async fn a_repair_on_a_full_disk_changes_nothing() {
    let [_, sim] = filled(0).await;
    spoil(&sim, &record(105));
    let before = files(&sim);
    for room in (0..).step_by(8192) {
        sim.set_capacity(Some(sim.used_bytes() + room));
        match offline::repair(&disk(&sim), &accept()) {
            Ok(report) => return assert!(report.is_changed && room > 0),
            Err(error) => {
                assert!(files(&sim) == before && error.to_string().contains("Nothing was changed"), "{error}")
            }
        }
    }
}

#[tokio::test]
async fn start_alone_changes_all_logs_or_none() {
    let [killed, sim] = filled(0).await;
    let without_manifest = sim.fork();
    without_manifest.remove_file("/node/logs/orders/MANIFEST").unwrap();
    spoil(&killed, &record(185));
    for damaged in [without_manifest, killed] {
        let before = files(&damaged);
        let error = offline::start_alone(&disk(&damaged), "/node").unwrap_err().to_string();
        assert!(error.contains("stonelog-cluster repair /node") && files(&damaged) == before, "{error}");
    }

    let check = async |sim: SimDisk| {
        if refuse_start(&disk(&sim), Path::new("/node")).is_err() {
            assert!(Node::start(config(&sim)).await.is_err());
            offline::start_alone(&disk(&sim), "/node").unwrap();
        }
        let node = Node::start(config(&sim)).await.unwrap();
        assert_eq!(orders(&node).await.append(b"new").await.unwrap(), RECORDS);
    };
    at_each_step(&sim, |sim| offline::start_alone(&disk(sim), "/node").is_ok(), check).await;
}

also_with_journal! {
    a_repair_and_its_undo_survive_a_power_cut_at_any_step,
    a_repair_on_a_full_disk_changes_nothing,
    start_alone_changes_all_logs_or_none,
}
