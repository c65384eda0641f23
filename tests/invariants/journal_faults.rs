//! A shared journal meets failed syncs, a full disk and damage. No log loses a record in silence.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::internals::repair::{Basis, Session, plan};
use stonelog::{AutoRepair, Error};
use testkit::common::{after, check, check_records, options};
use testkit::members::{LOGS, Members, after_power_cut, check_all, check_has, is_linked};
use testkit::{JOURNAL, search};

#[test]
fn a_failed_sync_loses_nothing_and_stops_at_most_one_log() {
    let mut stopped_runs = 0;
    search::seeds(0..89, |seed| {
        let nth = 1 + seed % 300;
        let disk = SimDisk::new(seed / 300 + nth % 4);
        let mut members = Members::open(&disk);
        members.take_turns(4);
        disk.inject(Fault::sync_error(nth));
        let mut is_stopped = [false; 3];
        for turn in 0..150 {
            let log = turn % 3;
            match members.append(log) {
                Ok(()) => assert!(!is_stopped[log], "G6: a poisoned log has acknowledged a record"),
                Err(_) => is_stopped[log] = true,
            }
        }
        let stopped = is_stopped.iter().filter(|is_stopped| **is_stopped).count();
        assert!(stopped <= 1, "sync {nth}: {is_stopped:?}");
        stopped_runs += stopped;
        check_all(&after(&disk, Loss::LoseAll), members.acknowledged);

        // The page cache still shows the bytes that the failed sync has lost.
        let acknowledged = members.acknowledged;
        disk.clear_faults();
        for (log, directory) in members.logs.iter().zip(LOGS) {
            let _ = log.close();
            options(&disk).journal(&members.journal).open(directory).unwrap().close().unwrap();
        }
        check_all(&after(&disk, Loss::LoseAll), acknowledged);
    });
    if search::has_fixed_seeds() {
        assert!(stopped_runs > 5, "{stopped_runs}");
    }
}

#[test]
fn a_journal_works_again_after_its_own_sync_has_failed() {
    let disk = SimDisk::new(1);
    let mut members = Members::open(&disk);
    members.take_turns(11);
    // The next sync is that of a shared commit.
    disk.inject(Fault::sync_error(1));
    members.take_turns(5);
    let end = || options(&disk).open_read_only(JOURNAL).unwrap().offsets().end;
    let before = end();
    members.take_turns(5);
    assert!(end() >= before + 15);
    check_all(&after(&disk, Loss::LoseAll), [21; 3]);
}

#[test]
fn a_full_disk_loses_nothing_and_the_logs_go_on_afterwards() {
    search::seeds(0..12, |seed| {
        let pages = seed % 60;
        let disk = SimDisk::new(seed);
        let mut members = Members::open(&disk);
        members.take_turns(11);
        disk.set_capacity(Some(disk.used_bytes() + pages * 4096));
        let refused = (0..).find_map(|turn| members.append(turn % 3).err()).unwrap();
        assert!(refused.is_no_space(), "{refused}");
        check_all(&after(&disk, Loss::LoseAll), members.acknowledged);

        disk.set_capacity(None);
        members.take_turns(20);
        let crashed = after(&disk, Loss::LoseAll);
        check_all(&crashed, members.acknowledged);
    });
}

/// Each way to damage one file of the journal, with its description.
fn damaged_journals(disk: &SimDisk, seed: u64) -> Vec<(String, SimDisk)> {
    let mut all = Vec::new();
    let mut add = |what: String, damage: &dyn Fn(&SimDisk)| {
        let disk = disk.fork();
        damage(&disk);
        all.push((what, disk));
    };
    let paths: Vec<_> = disk.file_names(JOURNAL).iter().map(|name| format!("{JOURNAL}/{name}")).collect();
    add("no file".to_string(), &|disk| paths.iter().for_each(|path| disk.remove_file(path).unwrap()));
    for path in &paths {
        add(format!("no {path}"), &|disk| disk.remove_file(path).unwrap());
        let bytes = disk.read_file(path).unwrap();
        // Without a journal too, damage to the last commit before a power cut looks like a torn write.
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0).saturating_sub(256) as u64;
        for position in search::sample(seed, 97, 0..end) {
            add(format!("zeros in {path} at {position}"), &|disk| {
                disk.zero(path, position..position + 8).unwrap()
            });
            add(format!("a bad sector in {path} at {position}"), &|disk| {
                disk.set_unreadable(path, position..position + 1).unwrap();
            });
        }
    }
    all
}

#[test]
fn no_log_looks_whole_without_its_part_of_the_journal() {
    search::seeds([0], open_beside_damaged_journals);
}

fn open_beside_damaged_journals(seed: u64) {
    let (disk, records) = after_power_cut();
    let mut refusals = 0;
    for (what, damaged) in damaged_journals(&disk, seed) {
        // The journal repairs itself and goes on, but it must not forget the loss.
        let used = damaged.fork();
        options(&used)
            .open_journal(JOURNAL)
            .unwrap_or_else(|error| panic!("{what}: {error}"))
            .close()
            .unwrap();
        for disk in [damaged, used] {
            let reading = options(&disk).open_read_only(LOGS[0]);
            match options(&disk).open(LOGS[0]) {
                Ok(log) => assert_eq!(log.offsets().end, records, "{what}"),
                Err(Error::Damaged(damage)) => {
                    assert!(matches!(reading, Err(Error::Damaged(_))), "{what}");
                    assert!(damage.what.contains("journal"), "{what}: {damage}");
                    check_repair_names_the_loss(&disk, records, &what);
                    refusals += 1;
                }
                Err(error) => panic!("{what}: {error}"),
            }
        }
    }
    assert!(refusals > 20, "{refusals}");
}

fn check_repair_names_the_loss(disk: &SimDisk, records: u64, what: &str) {
    let lossless = options(disk).auto_repair(AutoRepair::Lossless).open(LOGS[0]);
    assert!(matches!(lossless, Err(Error::Damaged(_))), "{what}");
    let log = options(disk).auto_repair(AutoRepair::AcceptLoss).open(LOGS[0]).unwrap();
    let repaired = log.repaired().unwrap().unwrap();
    assert!(repaired.uncertain_from.is_some() && log.offsets().end >= records, "{what}: {repaired}");
    for offset in 0..records {
        let is_named = repaired.lost.iter().any(|lost| lost.contains(&offset));
        if !is_named {
            check_records(&log, offset..offset + 1);
        }
    }
    log.append("the program goes on").unwrap();
}

fn repair(disk: &SimDisk) -> stonelog::internals::repair::Plan {
    let session = Session::lock(Arc::new(disk.clone()), Path::new(LOGS[0])).unwrap();
    let digest = disk.digest();
    let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    assert_eq!(disk.digest(), digest, "a survey has changed a file");
    session.apply(&plan, &plan.to_accept()).unwrap();
    plan
}

#[test]
fn a_repair_keeps_the_records_that_only_the_journal_has() {
    let (crashed, records) = after_power_cut();
    let damages: [&dyn Fn(&SimDisk); 4] = [
        &|_| {},
        &|disk| disk.remove_file("/logs/a/JOURNAL").unwrap(),
        &|disk| disk.remove_file("/logs/a/MANIFEST").unwrap(),
        &|disk| disk.zero("/logs/a/MANIFEST", 60..70).unwrap(),
    ];
    for damage in damages {
        let disk = crashed.fork();
        damage(&disk);
        assert!(repair(&disk).loss.is_nothing());
        assert!(!is_linked(&disk, LOGS[0]) && disk.read_file("/logs/a/JOURNAL").is_none());
        let disk = after(&disk, Loss::LoseAll);
        check(&options(&disk).open(LOGS[0]).unwrap(), 0..records);
    }
}

#[test]
fn an_undone_repair_leaves_a_log_that_recovers() {
    let (disk, records) = after_power_cut();
    repair(&disk);
    Session::lock(Arc::new(disk.clone()), Path::new(LOGS[0])).unwrap().undo().unwrap();
    assert!(is_linked(&disk, LOGS[0]));
    check_has(&options(&disk).open(LOGS[0]).unwrap(), records);
}

#[test]
fn a_rebuilt_manifest_does_not_hide_a_lost_journal() {
    let (crashed, _) = after_power_cut();
    for has_damaged_link in [false, true] {
        let disk = crashed.fork();
        disk.remove_file("/logs/a/MANIFEST").unwrap();
        if has_damaged_link {
            disk.zero("/logs/a/JOURNAL", 10..20).unwrap();
        } else {
            disk.file_names(JOURNAL)
                .iter()
                .for_each(|name| disk.remove_file(format!("{JOURNAL}/{name}")).unwrap());
        }
        let plan = repair(&disk);
        assert!(plan.loss.open_from.is_some());
        assert!(plan.unknown.iter().any(|note| note.contains("shared journal")), "{:?}", plan.unknown);
    }
}

#[test]
fn a_replay_never_writes_to_another_store() {
    let (disk, records) = after_power_cut();
    let stores = |log| disk.file_names(log).into_iter().filter(|name| name.ends_with(".store"));
    for name in stores(LOGS[0]).filter(|name| stores(LOGS[1]).any(|other| other == *name)) {
        disk.swap_files(format!("{}/{name}", LOGS[0]), format!("{}/{name}", LOGS[1])).unwrap();
    }
    let before: Vec<_> = stores(LOGS[0]).map(|name| disk.read_file(format!("{}/{name}", LOGS[0]))).collect();
    stonelog::internals::recovery::replay_journal(&disk, Path::new(LOGS[0])).unwrap();
    assert!(matches!(options(&disk).open(LOGS[0]), Err(Error::Damaged(_))));
    let now: Vec<_> = stores(LOGS[0]).map(|name| disk.read_file(format!("{}/{name}", LOGS[0]))).collect();
    assert!(now == before);
    check_has(&options(&disk).open(LOGS[2]).unwrap(), records);
}
