//! Logs that share their syncs through a journal keep all promises. `worlds` tests one such log with every
//! operation. These tests have several logs.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::{Loss, Operation, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::internals::JournalInternals;
use stonelog::internals::LogInternals;
use stonelog::internals::SimInternals;
use stonelog::{AutoRepair, Backups, DamagePolicy, Durability, Error, Options};
use testkit::common::{after, check, check_records, content, killed, options};
use testkit::members::{LOGS, Members, after_power_cut, check_all, check_has, is_linked, journal_bytes};
use testkit::{JOURNAL, losses, search};

fn syncs_of(disk: &SimDisk, work: impl FnOnce()) -> usize {
    disk.record_trace(true);
    work();
    let syncs = disk.trace().iter().filter(|step| step.operation == Operation::Sync).count();
    disk.record_trace(false);
    syncs
}

fn copy_directory(disk: &SimDisk, from: &str, to: &str) {
    for folder in Path::new(to).ancestors().collect::<Vec<_>>().into_iter().rev().skip(1) {
        let _ = disk.create_dir(folder);
    }
    for name in disk.file_names(from) {
        disk.copy_file(format!("{from}/{name}"), format!("{to}/{name}")).unwrap();
    }
}

fn empty_directory(disk: &SimDisk, directory: &str) {
    for name in disk.file_names(directory) {
        disk.remove_file(format!("{directory}/{name}")).unwrap();
    }
}

#[test]
fn every_crash_keeps_what_each_log_has_acknowledged() {
    if testkit::skips_slow_test() {
        return;
    }
    search::seeds([1], crash_each_append);
}

fn crash_each_append(seed: u64) {
    let disk = SimDisk::new(seed);
    let mut members = Members::open(&disk);
    disk.record_moments(true);
    let mut shared_moments = 0;
    // Enough to fill a segment of each log.
    for turn in 0..search::depth(seed, 100, 300) {
        let acknowledged = members.acknowledged;
        members.append(turn % 3).unwrap();
        for moment in disk.take_moments() {
            shared_moments += usize::from(is_linked(&moment.disk, LOGS[0]));
            for loss in [Loss::LoseAll, Loss::Seeded(search::mix(seed) ^ moment.mutation)] {
                check_all(&after(&moment.disk, loss), acknowledged);
            }
        }
    }
    assert!(shared_moments > 300, "{shared_moments}");
}

/// The disk can keep the frames of that write, and lose the base sector before them.
#[test]
fn a_power_cut_within_the_first_write_to_a_store_of_the_journal_is_no_damage() {
    let disk = SimDisk::new(1);
    let mut members = Members::open(&disk);
    let mut first_writes = 0;
    for turn in 0..200 {
        let acknowledged = members.acknowledged;
        disk.record_moments(true);
        disk.record_trace(true);
        members.append(turn % 3).unwrap();
        let moments = disk.take_moments();
        // A small append first writes to its own store, and then to the journal.
        let is_first_write = disk.trace().get(1).is_some_and(|step| {
            step.operation == Operation::Write && step.path.starts_with("journal") && step.position == 512
        });
        disk.record_trace(false);
        if is_first_write {
            first_writes += 1;
            // These are the moments before and within the two writes, and that before the sync.
            for (moment, seed) in moments.iter().take(5).flat_map(|it| (0..8).map(move |seed| (it, seed))) {
                check_all(&after(&moment.disk, Loss::Seeded(seed)), acknowledged);
            }
        }
    }
    assert!(first_writes > 0);
}

#[test]
fn a_crash_during_a_replay_loses_nothing() {
    if testkit::skips_slow_test() {
        return;
    }
    let (disk, records) = after_power_cut();
    disk.record_moments(true);
    let members = Members::open(&disk);
    assert_eq!(members.acknowledged, [records; 3]);
    let moments = disk.take_moments();
    assert!(moments.len() > 30);
    for crashed in moments.iter().map(|moment| &moment.disk).chain([&disk]) {
        for loss in losses(crashed.pending(), 2) {
            check_all(&after(crashed, loss), [records; 3]);
        }
        check_all(&after(&killed(crashed), Loss::LoseAll), [records; 3]);
    }
}

/// Recovery copies a small segment whole. A large one must itself have the replayed bytes.
#[test]
fn a_crash_after_the_replay_of_a_large_segment_loses_nothing() {
    let large = |disk: &SimDisk| options(disk).segment_bytes(4 << 20);
    let disk = SimDisk::new(1);
    let journal = large(&disk).open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = large(&disk).journal(&journal).open(LOGS[0]).unwrap();
    log.append(vec![7; 1100 << 10]).unwrap();
    (1..12).for_each(|offset| _ = log.append(content(offset)).unwrap());

    let crashed = after(&disk, Loss::LoseAll);
    crashed.record_moments(true);
    let _recovered = large(&crashed).open(LOGS[0]).unwrap();
    for moment in crashed.take_moments() {
        let again = large(&after(&moment.disk, Loss::LoseAll)).open(LOGS[0]).unwrap();
        check_records(&again, 1..12);
    }
}

#[test]
fn a_shared_commit_can_span_two_segments() {
    let disk = SimDisk::new(1);
    let options = options(&disk).segment_bytes(1 << 20).durability(Durability::Manual);
    let journal = options.clone().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = options.journal(&journal).open(LOGS[0]).unwrap();
    let append = || log.append(content(log.offsets().end)).unwrap();
    for round in 0..60 {
        append();
        if round % 7 == 6 {
            log.limit_segments(0);
        }
        append();
        log.sync().unwrap();
        check(&testkit::common::options(&after(&disk, Loss::LoseAll)).open(LOGS[0]).unwrap(), log.offsets());
    }
    assert!(is_linked(&disk, LOGS[0]));
}

#[test]
fn logs_that_are_ready_together_need_few_syncs() {
    const LOGS: usize = 50;
    let disk = SimDisk::new(1).with_background(Background::Threads);
    let options = Options::new().disk(Arc::new(disk.clone())).save_space(true);
    let journal = options.clone().open_journal(JOURNAL).unwrap();
    let open = |number| options.clone().journal(&journal).open(format!("/logs/{number}")).unwrap();
    let logs: Vec<_> = (0..LOGS).map(open).collect();
    let round = || {
        let submit = |log: &stonelog::Log| log.submit(content(log.offsets().end)).wait().unwrap();
        let tickets: Vec<_> = logs.iter().map(submit).collect();
        tickets.into_iter().for_each(|ticket| _ = ticket.wait().unwrap());
    };
    while !(0..LOGS).all(|number| is_linked(&disk, &format!("/logs/{number}"))) {
        round();
    }
    disk.record_trace(true);
    (0..20).for_each(|_| round());
    let is_own_sync = |step: &&stonelog::internals::TraceEntry| {
        step.operation == Operation::Sync && step.path.starts_with("/logs")
    };
    // A checkpoint may come in between, and the last links may still be under way.
    let own_syncs = disk.trace().iter().filter(is_own_sync).count();
    assert!(own_syncs < 10 * LOGS, "{own_syncs} syncs for {} commits", 20 * LOGS);

    let crashed = after(&disk, Loss::LoseAll).with_background(Background::Inline);
    for (number, log) in logs.iter().enumerate() {
        check(&testkit::common::options(&crashed).open(format!("/logs/{number}")).unwrap(), log.offsets());
    }
}

#[test]
fn a_log_that_is_busy_alone_or_has_large_records_keeps_its_format() {
    let disk = SimDisk::new(1);
    let mut members = Members::open(&disk);
    (0..50).for_each(|_| members.append(0).unwrap());
    for turn in 0..20 {
        members.logs[1 + turn % 2].append(vec![1; 40_000]).unwrap();
    }
    assert_eq!(LOGS.map(|log| is_linked(&disk, log)), [false; 3]);
}

#[test]
fn only_among_many_logs_does_one_commit_make_a_link() {
    for (count, expected) in [(3, 0), (32, 31)] {
        let disk = SimDisk::new(1);
        let options = options(&disk).journal(&options(&disk).open_journal(JOURNAL).unwrap());
        let names: Vec<_> = (0..count).map(|number| format!("/logs/{number}")).collect();
        let logs: Vec<_> = names.iter().map(|name| options.clone().open(name).unwrap()).collect();
        for log in &logs {
            log.append(content(0)).unwrap();
            // These calls have nothing to commit, and run the background work.
            (0..20).for_each(|_| log.sync().unwrap());
        }
        assert_eq!(names.iter().filter(|name| is_linked(&disk, name)).count(), expected);
    }
}

#[test]
fn a_closed_log_needs_no_journal() {
    for seed in 0..5 {
        let disk = SimDisk::new(seed);
        let mut members = Members::open(&disk);
        members.take_turns(11);
        assert_eq!(LOGS.map(|log| is_linked(&disk, log)), [true; 3]);
        members.logs.iter().for_each(|log| log.close().unwrap());
        assert!(LOGS.iter().all(|log| !disk.file_names(log).contains(&"JOURNAL".to_string())));

        let disk = after(&disk, Loss::LoseAll);
        empty_directory(&disk, JOURNAL);
        for log in LOGS {
            assert_eq!(disk.read_file(format!("{log}/MANIFEST")).unwrap()[8..12], [1, 0, 0, 0]);
        }
        check_all(&disk, [11; 3]);
    }
}

#[test]
fn logs_go_on_after_their_journal_is_closed() {
    let disk = SimDisk::new(1);
    let mut members = Members::open(&disk);
    members.take_turns(11);
    members.journal.close().unwrap();
    assert!(syncs_of(&disk, || members.take_turns(2)) >= 6);
    check_all(&after(&disk, Loss::LoseAll), [13; 3]);
    options(&disk).open_journal(JOURNAL).unwrap().close().unwrap();
    check_all(&after(&disk, Loss::LoseAll), [13; 3]);
}

#[test]
fn readers_and_backups_see_through_the_journal_and_change_nothing() {
    let (disk, records) = after_power_cut();
    let digest = disk.digest();
    let log = options(&disk).open_read_only(LOGS[0]).unwrap();
    // As without a journal, a power cut takes the proof of the last record.
    check(&log, 0..records - 1);
    assert_eq!(disk.digest(), digest);

    Backups::new("/backup").save(&log).unwrap();
    empty_directory(&disk, JOURNAL);
    check(&options(&disk).open("/backup").unwrap(), 0..records);
}

#[test]
fn a_copy_of_the_logs_with_their_journal_works() {
    let (disk, records) = after_power_cut();
    copy_directory(&disk, JOURNAL, "/copy/journal");
    copy_directory(&disk, LOGS[0], "/copy/logs/renamed");
    empty_directory(&disk, JOURNAL);
    check(&options(&disk).open("/copy/logs/renamed").unwrap(), 0..records);
}

#[test]
fn an_older_copy_of_a_log_gets_no_record_of_a_later_epoch() {
    let disk = SimDisk::new(1);
    let options = options(&disk).segment_bytes(1 << 20);
    let journal = options.clone().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = options.journal(&journal).open(LOGS[0]).unwrap();
    testkit::common::append(&log, 10);
    copy_directory(&disk, LOGS[0], "/old");
    testkit::common::append(&log, 5);
    // This seals the segment, so the next records go into one that the copy has as a spare.
    log.truncate_back(12).unwrap();
    for _ in 0..20 {
        log.append("of the next epoch").unwrap();
    }
    assert!(is_linked(&disk, LOGS[0]));

    let disk = after(&disk, Loss::LoseAll);
    assert_eq!(testkit::common::options(&disk.fork()).open(LOGS[0]).unwrap().offsets(), 0..32);
    empty_directory(&disk, LOGS[0]);
    copy_directory(&disk, "/old", LOGS[0]);
    // The journal may have forgotten the copy, which is then damaged.
    let older = testkit::common::options(&disk).on_damage(DamagePolicy::Serve).open(LOGS[0]).unwrap();
    assert!((10..=15).contains(&older.offsets().end), "{:?}", older.offsets());
    check_records(&older, older.offsets());
}

/// The copy has a short segment, and the next one as a spare. The journal lacks the first write to that one.
#[test]
fn an_older_copy_of_a_log_shows_no_record_at_a_wrong_offset() {
    let disk = SimDisk::new(1);
    let options = options(&disk).segment_bytes(1 << 20);
    let journal = options.clone().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = options.journal(&journal).open(LOGS[0]).unwrap();
    testkit::common::append(&log, 10);
    copy_directory(&disk, LOGS[0], "/old");
    // These two batches are too large to be shared.
    testkit::common::append_batch(&log, 1000).unwrap();
    log.seal().unwrap();
    testkit::common::append_batch(&log, 1000).unwrap();
    testkit::common::append(&log, 5);

    let disk = after(&disk, Loss::LoseAll);
    empty_directory(&disk, LOGS[0]);
    copy_directory(&disk, "/old", LOGS[0]);
    let options = testkit::common::options(&disk);
    assert!(matches!(options.clone().open(LOGS[0]), Err(Error::Damaged { .. })));
    let older = options.auto_repair(AutoRepair::AcceptLoss).open(LOGS[0]).unwrap();
    let kept: Vec<u64> = (0..older.offsets().end).filter(|offset| older.read(*offset).is_ok()).collect();
    assert_eq!(kept, (0..10).chain(2010..2015).collect::<Vec<_>>());
    check_records(&older, 0..10);
    check_records(&older, 2010..2015);
}

/// Appends to two of the logs, until the journal has been shortened many times.
fn use_two_logs(disk: &SimDisk) {
    let journal = options(disk).open_journal(JOURNAL).unwrap();
    let logs = [LOGS[1], LOGS[2]].map(|log| options(disk).journal(&journal).open(log).unwrap());
    for turn in 0..600 {
        logs[turn % 2].append(content(logs[turn % 2].offsets().end)).unwrap();
        assert!(journal_bytes(disk) < 64 << 10, "{}", journal_bytes(disk));
    }
    assert!(is_linked(disk, LOGS[1]));
    disk.power_loss(Loss::LoseAll);
}

#[test]
fn an_unopened_log_keeps_its_records_while_the_journal_stays_small() {
    let (disk, records) = after_power_cut();
    use_two_logs(&disk);
    use_two_logs(&disk);
    check_all(&disk, [records, records + 600, records + 600]);
}

#[test]
fn a_log_that_was_moved_away_can_come_back() {
    let (disk, records) = after_power_cut();
    copy_directory(&disk, LOGS[0], "/away/deep/a");
    empty_directory(&disk, LOGS[0]);
    let refused = options(&disk).open("/away/deep/a").unwrap_err().to_string();
    assert!(refused.contains("../../journal") && refused.contains("put it back"), "{refused}");
    use_two_logs(&disk);
    copy_directory(&disk, "/away/deep/a", LOGS[0]);
    check_has(&options(&disk).open(LOGS[0]).unwrap(), records);
}

#[test]
fn the_journal_forgets_logs_that_were_recovered_without_it() {
    let (disk, records) = after_power_cut();
    check_all(&disk, [records; 3]);
    options(&disk).open_journal(JOURNAL).unwrap().close().unwrap();
    assert!(options(&disk).open_read_only(JOURNAL).unwrap().offsets().is_empty());
}

#[test]
fn a_journal_takes_no_directory_of_another_log() {
    let disk = SimDisk::new(1);
    let log = options(&disk).open(LOGS[0]).unwrap();
    log.append(content(0)).unwrap();
    log.close().unwrap();
    let digest = disk.digest();
    let refused = options(&disk).open_journal(LOGS[0]).unwrap_err();
    assert!(
        matches!(&refused, Error::InvalidOption { why, .. } if why.contains("is no journal")),
        "{refused}"
    );
    assert_eq!(disk.digest(), digest);

    let _journal = options(&disk).open_journal(JOURNAL).unwrap();
    assert!(matches!(options(&disk).open_journal(JOURNAL), Err(Error::Locked { .. })));
}

#[test]
fn a_file_of_the_program_with_the_name_of_the_link_stays() {
    let disk = SimDisk::new(1);
    Members::open(&disk).take_turns(1);
    disk.write_file("/logs/a/JOURNAL", "my notes").unwrap();
    let mut members = Members::open(&disk);
    members.take_turns(11);
    assert_eq!(LOGS.map(|log| is_linked(&disk, log)), [false, true, true]);
    let disk = after(&disk, Loss::LoseAll);
    check_all(&disk, [12; 3]);
    assert_eq!(disk.read_file("/logs/a/JOURNAL").unwrap(), b"my notes");
}
