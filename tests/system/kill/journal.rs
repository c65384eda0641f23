//! A real ext4 filesystem stops while threads append to many logs that share a journal. See [`power`] for
//! how it stops.
//!
//! [`power`]: super::power

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use stonelog::{Log, Options};
use testkit::common::{check_records, content};
use testkit::dice::Dice;
use testkit::mounted::{Filesystem, open_files_in};

use super::machine::{Place, place, run_in};
use super::power::{Switch, remount};
use super::rounds::{seed, tell};

const LOGS: usize = 12;
const THREADS: usize = 3;

#[test]
fn the_disk_stops_beside_a_journal() {
    run_in(Filesystem::Ext4, 256, "journal::inside", "run as root, with loop devices and mkfs.ext4");
}

#[test]
#[ignore = "runs in the mount namespace that the_disk_stops_beside_a_journal makes; does nothing by itself"]
fn inside() {
    let Some(place) = place() else { return };
    if let Err(why) = Switch::ready(&place.directory).and_then(|mut switch| switch.stop(2)) {
        return testkit::skip("mounts", why);
    }
    let mut dice = Dice::new(seed());
    let acknowledged: Vec<AtomicU64> = (0..LOGS).map(|_| AtomicU64::new(0)).collect();
    let mut replays = 0;
    for _ in 0..5 + 1 {
        remount(&place, ["data=ordered", "data=writeback"][dice.roll(2) as usize]).unwrap();
        replays += (0..LOGS).filter(|log| place.directory.join(format!("{log}/JOURNAL")).exists()).count();
        let logs = open_and_check(&place, &acknowledged);
        append_until_stopped(&place, &logs, &acknowledged, &mut dice);
        drop(logs);
        assert_eq!(open_files_in(&place.directory), [] as [PathBuf; 0], "they would keep the disk mounted");
    }
    let records: u64 = acknowledged.iter().map(|end| end.load(Ordering::SeqCst)).sum();
    tell(&format!("{records} acknowledged, {replays} logs recovered through their journal"));
    assert!(replays > LOGS, "it tested nothing");
}

fn open_and_check(place: &Place, acknowledged: &[AtomicU64]) -> Vec<Log> {
    // With small segments, the journal has a checkpoint several times a second.
    let options = Options::new().segment_bytes(64 << 10);
    let journal = options.clone().open_journal(place.directory.join("journal")).unwrap();
    let open = |(number, acknowledged): (usize, &AtomicU64)| {
        let log = options.clone().journal(&journal).open(place.directory.join(number.to_string())).unwrap();
        let acknowledged = acknowledged.load(Ordering::SeqCst);
        assert!(
            log.offsets().end >= acknowledged,
            "G1: log {number} has {:?} of {acknowledged}",
            log.offsets()
        );
        check_records(&log, log.offsets());
        log
    };
    acknowledged.iter().enumerate().map(open).collect()
}

fn append_until_stopped(place: &Place, logs: &[Log], acknowledged: &[AtomicU64], dice: &mut Dice) {
    let mut switch = Switch::ready(&place.directory).unwrap();
    let is_stopping = AtomicBool::new(false);
    let last_end = || acknowledged[LOGS - 1].load(Ordering::SeqCst);
    let enough = logs[LOGS - 1].offsets().end + 20 + dice.roll(150);
    let work = |logs: &[Log], acknowledged: &[AtomicU64]| -> stonelog::Result<()> {
        loop {
            let submit = |log: &Log| log.submit(content(log.offsets().end)).wait();
            let tickets = logs.iter().map(submit).collect::<Result<Vec<_>, _>>()?;
            for (ticket, acknowledged) in tickets.into_iter().zip(acknowledged) {
                let end = ticket.wait()?.end;
                // After a real power cut, nobody would have heard of it.
                if !is_stopping.load(Ordering::SeqCst) {
                    acknowledged.store(end, Ordering::SeqCst);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        let shares = logs.chunks(LOGS / THREADS).zip(acknowledged.chunks(LOGS / THREADS));
        let threads: Vec<_> = shares.map(|(logs, ends)| scope.spawn(move || work(logs, ends))).collect();
        while last_end() < enough && !threads.iter().any(|thread| thread.is_finished()) {
            std::thread::sleep(Duration::from_millis(1));
        }
        let has_failed_early = threads.iter().any(|thread| thread.is_finished());
        is_stopping.store(true, Ordering::SeqCst);
        switch.stop(1 + dice.roll(2) as u32).unwrap();
        let errors: Vec<_> = threads.into_iter().map(|thread| thread.join().unwrap()).collect();
        assert!(!has_failed_early, "{errors:?}");
    });
}
