//! Cuts the power at each step of each kind of work on a directory of backups.
//!
//! Invariants: each backup that was complete stays so. The top level is a log that some backup has, or
//! says that it is unfinished. Once a call has returned, a power cut changes nothing.

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::{LogInternals, manifest, names};
use stonelog::{Backups, Error, Log, RestorePoint};
use testkit::BACKUP;
use testkit::common::{
    DIRECTORY, after, append, check, files, killed, load, open, options, path, save, stores,
};
use testkit::cuts::{Cut, assert_settled, kills, power_cuts, tree};

type Records = Vec<(u64, Vec<u8>)>;

fn backups(disk: &SimDisk) -> Backups {
    Backups::new(BACKUP).options(options(disk))
}

fn records(log: &Log) -> Records {
    log.records(..).map(Result::unwrap).map(|record| (record.offset(), record.to_vec())).collect()
}

/// The records of each backup, oldest first.
fn restored(disk: &SimDisk, story: &str) -> Vec<Records> {
    let disk = disk.fork();
    let listed = match backups(&disk).list() {
        Err(Error::NoLog { .. } | Error::BackupUnfinished { .. }) => Vec::new(),
        listed => listed.unwrap_or_else(|error| panic!("{story}: {error}")),
    };
    let restore = |number: u64| {
        let directory = format!("/restored/{number}");
        let made = backups(&disk).restore(&directory, RestorePoint::backup(number));
        made.unwrap_or_else(|error| panic!("{story}: backup {number}: {error}"));
        records(&options(&disk).open_read_only(directory).unwrap())
    };
    listed.iter().map(|backup| restore(backup.number)).collect()
}

/// `all` has the records of each backup after an undisturbed run, which adds the last of them.
fn judge(cut: &Cut, all: &[Records]) {
    let Cut { disk, is_done, story } = cut;
    let found = restored(disk, story);
    let least = all.len() - usize::from(!is_done);
    assert!(found.len() >= least && all.starts_with(&found), "{story}: {} backups", found.len());
    match options(&disk.fork()).open_read_only(BACKUP) {
        Ok(top) => {
            assert!(found.contains(&records(&top)), "{story}: the top level shows no backup");
            let history = disk.file_names(format!("{BACKUP}/{}", names::HISTORY));
            let catalogs = history.iter().filter(|name| !name.contains('.')).count();
            assert_eq!(catalogs, found.len(), "{story}: a backup has lost its catalog");
        }
        Err(Error::NoLog { .. } | Error::BackupUnfinished { .. }) if !is_done => {}
        Err(error) => panic!("{story}: {error}"),
    }
}

/// Saves the log with a cut at each step. Returns the records of all backups.
fn cut_each_step(disk: &SimDisk, backups: &Backups) -> Vec<Records> {
    let log = options(disk).open_read_only(DIRECTORY).unwrap();
    let cuts = power_cuts(disk, || _ = backups.save(&log).unwrap());
    let all = restored(disk, "undisturbed");
    assert_eq!(all.last(), Some(&records(&log)));
    cuts.iter().for_each(|cut| judge(cut, &all));
    assert_settled(disk, BACKUP);
    all
}

/// Kills a run at each step, and cuts the power at each step of the next run.
fn cut_after_each_kill(disk: &SimDisk, is_forced: bool) {
    if testkit::skips_slow_test() {
        return;
    }
    let log = options(disk).open_read_only(DIRECTORY).unwrap();
    for killed in kills(disk, || _ = backups(disk).force(is_forced).save(&log).unwrap()) {
        let log = options(&killed).open_read_only(DIRECTORY).unwrap();
        let cuts = power_cuts(&killed, || _ = backups(&killed).force(is_forced).save(&log).unwrap());
        let all = restored(&killed, "after a kill");
        cuts.iter().for_each(|cut| judge(cut, &all));
    }
}

fn closed_log(count: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, count);
    log.close().unwrap();
    disk
}

fn change(disk: &SimDisk, work: impl FnOnce(&Log)) {
    let log = open(disk);
    work(&log);
    log.close().unwrap();
}

fn backed_up_log(count: u64) -> SimDisk {
    let disk = closed_log(count);
    change(&disk, |log| _ = backups(&disk).save(log).unwrap());
    disk
}

/// An older copy of the log has gone on. So its store has the name of a saved one, but other records.
fn log_with_another_history() -> SimDisk {
    let disk = closed_log(3);
    let older = files(&disk);
    change(&disk, |log| append(log, 3));
    change(&disk, |log| _ = backups(&disk).save(log).unwrap());
    files(&disk).keys().for_each(|name| disk.remove_file(path(name)).unwrap());
    older.iter().for_each(|(name, bytes)| disk.write_file(path(name), bytes).unwrap());
    change(&disk, |log| _ = log.append_batch(["of another history"; 4]).unwrap());
    disk
}

#[test]
fn the_first_run() {
    let disk = closed_log(30);
    assert_eq!(cut_each_step(&disk, &backups(&disk)).len(), 1);
}

#[test]
fn stores_of_an_unfinished_run_stay_safe_from_another_log() {
    let disk = closed_log(30);
    options(&disk).open("/other").unwrap().close().unwrap();
    let log = options(&disk).open_read_only(DIRECTORY).unwrap();
    let mut cuts = power_cuts(&disk, || _ = backups(&disk).save(&log).unwrap());
    cuts.retain(|cut| cut.disk.file_names(BACKUP).iter().any(|name| names::id_of_store(name).is_some()));
    assert!(cuts.len() > 5);
    for Cut { disk, story, .. } in cuts {
        let outcome = backups(&disk).save(&options(&disk).open("/other").unwrap());
        assert!(matches!(outcome, Err(Error::BackupRefused { .. })), "{story}: {outcome:?}");
        backups(&disk).save(&open(&disk)).unwrap_or_else(|error| panic!("{story}: {error}"));
    }
}

#[test]
fn a_run_that_moves_stores_to_the_history() {
    let disk = backed_up_log(30);
    change(&disk, |log| {
        append(log, 3);
        log.truncate_front(29).unwrap();
    });
    assert_eq!(cut_each_step(&disk, &backups(&disk)).len(), 2);
}

#[test]
fn a_run_that_replaces_stores() {
    let disk = log_with_another_history();
    assert_eq!(cut_each_step(&disk, &backups(&disk).force(true)).len(), 2);
}

#[test]
fn a_run_that_replaces_hard_links_by_copies() {
    let disk = closed_log(30);
    change(&disk, |log| assert!(backups(&disk).hard_links(true).save(log).unwrap().linked_files > 0));
    change(&disk, |log| append(log, 1));
    cut_each_step(&disk, &backups(&disk));
}

#[test]
fn a_run_after_a_killed_one() {
    let disk = backed_up_log(3);
    change(&disk, |log| {
        log.seal().unwrap();
        append(log, 3);
        log.truncate_front(3).unwrap();
    });
    cut_after_each_kill(&disk, false);
}

#[test]
fn a_run_after_one_that_was_killed_while_it_replaced_stores() {
    cut_after_each_kill(&log_with_another_history(), true);
}

#[test]
fn a_prune_deletes_a_backup_before_its_stores() {
    let disk = backed_up_log(30);
    change(&disk, |log| log.truncate_front(29).unwrap());
    change(&disk, |log| _ = backups(&disk).save(log).unwrap());
    let all = restored(&disk, "before");
    for Cut { disk, is_done, story } in power_cuts(&disk, || assert!(backups(&disk).prune(&[1]).unwrap() > 0))
    {
        let found = restored(&disk, &story);
        assert!(found == all[1..] || (found == all && !is_done), "{story}");
    }
}

#[test]
fn a_healed_store_stays_healed() {
    for is_retired in [false, true] {
        let disk = backed_up_log(30);
        options(&disk)
            .open_read_only(DIRECTORY)
            .map(|log| Backups::new("/source").save(&log))
            .unwrap()
            .unwrap();
        let first = stores(&disk).remove(0);
        if is_retired {
            change(&disk, |log| log.truncate_front(29).unwrap());
            change(&disk, |log| _ = backups(&disk).save(log).unwrap());
        }
        let is_first = |file: &String| file.contains(&first[..16]) && file.ends_with(".store");
        let file = tree(&disk, BACKUP).into_keys().find(is_first).unwrap();
        assert_eq!(file.contains(names::HISTORY), is_retired);
        disk.flip_bit(file, 1100, 0).unwrap();

        let source = options(&disk).open_read_only("/source").unwrap();
        assert_eq!(backups(&disk).verify(Some(&source)).unwrap().healed.len(), 1);
        assert_eq!(backups(&after(&disk, Loss::LoseAll)).verify(None).unwrap().damage, []);
    }
}

#[test]
fn a_healed_snapshot_stays_healed() {
    let disk = closed_log(30);
    let log = open(&disk);
    save(&log, 20, false).unwrap();
    backups(&disk).save(&log).unwrap();
    let file = tree(&disk, BACKUP).into_keys().find(|file| file.ends_with(".snapshot")).unwrap();
    let length = disk.read_file(&file).unwrap().len() as u64;
    disk.flip_bit(file, length - 50, 0).unwrap();

    assert_eq!(backups(&disk).verify(Some(&log)).unwrap().healed.len(), 1);
    assert_eq!(backups(&after(&disk, Loss::LoseAll)).verify(None).unwrap().damage, []);
}

#[test]
fn a_restored_log_is_complete_or_does_not_open() {
    let disk = closed_log(30);
    change(&disk, |log| {
        save(log, 20, false).unwrap();
        backups(&disk).save(log).unwrap();
    });
    let restore = || _ = backups(&disk).restore("/restored", RestorePoint::newest()).unwrap();
    for Cut { disk, is_done, story } in power_cuts(&disk, restore) {
        match options(&disk).open_read_only("/restored") {
            Ok(log) => {
                check(&log, 0..30);
                assert_eq!(load(&log).unwrap(), (Some(20), 20..30), "{story}");
            }
            Err(Error::NoLog { .. } | Error::BackupUnfinished { .. }) if !is_done => {}
            Err(error) => panic!("{story}: {error}"),
        }
    }
    assert_settled(&disk, "/restored");
}

/// Otherwise, the backup could have seals and named values that the log takes back.
#[test]
fn a_backup_beside_the_writer_makes_the_manifest_that_it_has_read_durable() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 5);
    let disk = killed(&disk);
    let manifest = |disk: &SimDisk| disk.read_file(path(manifest::FILE_NAME));
    let is_unsynced = |disk: &SimDisk| manifest(disk) != manifest(&after(disk, Loss::LoseAll));
    let mut running = kills(&disk, || drop(open(&disk)));
    running.retain(is_unsynced);
    assert!(!running.is_empty());
    for disk in running {
        let beside = options(&disk).open_read_only(DIRECTORY).unwrap();
        backups(&disk).save(&beside).unwrap();
        assert!(!is_unsynced(&disk), "after {} changes", disk.mutations());
    }
}
