//! A checksum can point at a bit that has never flipped, and a frame can be valid for a segment that is not
//! its own. So only an operator may accept a guess.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::repair::{Basis, How, Places, Plan, Session, plan};
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::internals::{OptionsInternals, names};
use stonelog::{AutoRepair, DamagePolicy, Error, Log, QueueOptions};
use testkit::common::{
    DIRECTORY, append, check_records, content, damage, killed, open, options, path, stores, take_apart,
};
use testkit::{dice::Dice, misleading, search};

use crate::mended::{Records, check, contents, repair, repair_guessing, served, session};

const SECTOR: u64 = 512;
/// The position of the ordinal in a frame.
const ORDINAL: u64 = 8;

fn plan_of(disk: &SimDisk) -> Plan {
    plan(&session(disk).survey(Basis::Manifest).unwrap(), None).unwrap()
}

fn guessed(plan: &Plan) -> Vec<u64> {
    plan.guesses.iter().map(|guess| guess.offsets.start).collect()
}

/// A closed log with three records, of which the second is the misleading one.
fn misleading_log() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    for record in [content(0), misleading::record(), content(2)] {
        log.append(record).unwrap();
    }
    log.close().unwrap();
    disk
}

#[test]
fn a_repair_uses_a_guess_only_with_consent() {
    let disk = misleading_log();
    misleading::zero_sector(&disk, DIRECTORY);
    let offered = plan_of(&disk);
    assert_eq!((guessed(&offered), offered.to_accept()), (vec![1], vec![1..2]));
    assert_eq!(offered.guesses[0].how.odds(), Some(17_881));
    assert!(offered.recovered.is_empty() && offered.with_guesses.as_ref().unwrap().loss.is_nothing());
    assert!(matches!(session(&disk).apply(&offered, &[]), Err(Error::RepairRefused { .. })));

    let given_up = disk.fork();
    let applied = repair_guessing(&given_up, &[], None).unwrap();
    assert!(check(&given_up, &applied, "given up").keys().eq(&[0, 2]));

    // This guess is wrong, which is why the tests of this record prove something.
    let applied = repair_guessing(&disk, &[1], None).unwrap();
    assert!(check(&disk, &applied, "accepted")[&1] != misleading::record());
}

#[test]
fn an_intact_copy_beats_a_guess() {
    let disk = misleading_log();
    let mut places = Places::default();
    places.add(Arc::new(disk.fork()), DIRECTORY);
    misleading::zero_sector(&disk, DIRECTORY);
    let session = Session::lock_with(Arc::new(disk.clone()), Path::new(DIRECTORY), places).unwrap();
    let plan = plan(session.survey(Basis::Manifest).unwrap().with_all_guesses(), None).unwrap();
    assert!(matches!(&plan.recovered[..], [copy] if matches!(copy.how, How::Found(..))), "{plan:#?}");
    session.apply(&plan, &[]).unwrap();
    drop(session);
    assert!(check(&disk, &plan, "copied")[&1] == misleading::record());
}

#[test]
fn a_queue_without_its_manifest_gives_no_worker_a_guessed_job() {
    let disk = SimDisk::new(1);
    let open = |repair| QueueOptions::new().disk(Arc::new(disk.clone())).auto_repair(repair).open(DIRECTORY);
    let queue = open(AutoRepair::Never).unwrap();
    for job in [b"first".to_vec(), misleading::record(), b"third".to_vec()] {
        queue.push(job).unwrap();
    }
    queue.close().unwrap();
    misleading::zero_sector(&disk, DIRECTORY);
    disk.remove_file(path("MANIFEST")).unwrap();
    assert_eq!(plan_of(&disk).guesses.len(), 1);

    let before = contents(&disk);
    damage(open(AutoRepair::Lossless));
    assert!(contents(&disk) == before);
    let queue = open(AutoRepair::AcceptLoss).unwrap();
    for expected in ["first", "third"] {
        let job = queue.take(Duration::ZERO).unwrap().unwrap();
        assert!(*job == *expected.as_bytes(), "a job of {} bytes", job.len());
        job.ack().unwrap();
    }
    assert!(queue.take(Duration::ZERO).unwrap().is_none());
    let stats = queue.stats().unwrap();
    assert!(stats.lost + stats.uncounted_losses > 0, "{stats:?}");
}

#[test]
fn an_operator_can_accept_a_guess_after_an_automatic_repair() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 20);
    let disk = killed(&disk);
    let store = take_apart(&disk).stores.remove(0);
    let frame = store.frames.iter().find(|frame| frame.offset == Some(7)).unwrap();
    disk.flip_bit(path(&store.name), frame.position + 20, 3).unwrap();
    let open_with = |repair| options(&disk).auto_repair(repair).open(DIRECTORY);
    damage(open_with(AutoRepair::Lossless));

    let log = open_with(AutoRepair::AcceptLoss).unwrap();
    let report = log.repaired().unwrap().unwrap();
    assert_eq!(report.lost, [7..8]);
    assert!(report.notes.iter().any(|note| note.ends_with("--accept-guess 7")), "{report:?}");
    assert!(matches!(log.read(7), Err(Error::Lost { .. })));
    append(&log, 50);
    log.close().unwrap();
    assert!(plan_of(&disk).is_nothing());

    let applied = repair_guessing(&disk, &[7], None).unwrap();
    check(&disk, &applied, "accepted later");
    check_records(&open(&disk), 0..70);
}

#[test]
fn each_guess_needs_its_own_consent() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 70);
    log.close().unwrap();
    let store = take_apart(&disk).stores.remove(0);
    for frame in store.frames.iter().filter(|frame| matches!(frame.offset, Some(3 | 4 | 9))) {
        disk.flip_bit(path(&store.name), frame.position + 20, 3).unwrap();
    }
    assert_eq!(guessed(&plan_of(&disk)), [3, 4, 9]);
    let applied = repair_guessing(&disk, &[4, 9], None).unwrap();
    assert_eq!((guessed(&applied), applied.to_accept()), (vec![3], vec![3..4]));
    let records = check(&disk, &applied, "two of three");
    assert!(records.len() == 69 && records.iter().all(|(offset, bytes)| *bytes == content(*offset)));
}

const RECORDS: u64 = 60;

/// With its header and its time, it fills one sector.
fn sector_record(offset: u64) -> Vec<u8> {
    let mut record = format!("<{offset}>").into_bytes();
    record.resize(SECTOR as usize - 24, b'.');
    record
}

/// A closed log whose frames each fill one sector, and the file and the position of each record.
fn log_of_sectors() -> (SimDisk, Vec<(String, u64)>) {
    let disk = SimDisk::new(1);
    let log: Log = options(&disk).segment_bytes(8192).open(DIRECTORY).unwrap();
    for offset in 0..RECORDS {
        log.append(sector_record(offset)).unwrap();
    }
    log.close().unwrap();
    let mut places = Vec::new();
    for store in take_apart(&disk).stores {
        let records = store.frames.iter().filter(|frame| frame.offset.is_some());
        places.extend(records.map(|frame| (path(&store.name), frame.position)));
    }
    assert!(places.iter().all(|(_, position)| position % SECTOR == 0));
    (disk, places)
}

fn copy_sector(disk: &SimDisk, from: &(String, u64), to: &(String, u64)) {
    let bytes = disk.read_file(&from.0).unwrap();
    disk.overwrite(&to.0, to.1, &bytes[from.1 as usize..][..SECTOR as usize]).unwrap();
}

#[track_caller]
fn assert_right(records: &Records, what: &str) {
    for (offset, bytes) in records {
        let start = String::from_utf8_lossy(&bytes[..4]);
        assert!(*bytes == sector_record(*offset), "{what}: offset {offset} has the record {start}");
    }
}

fn salvaged(disk: &SimDisk, wishes: Wishes) -> Records {
    let salvage = Salvage::survey(disk, Path::new(DIRECTORY), wishes).unwrap();
    let new = SimDisk::new(2);
    salvage.write_log(disk, &options(&new), Path::new(DIRECTORY), &|| {}).unwrap();
    served(&new, DamagePolicy::Refuse).unwrap().1
}

/// Checks each way to read `disk` that has no consent. Returns what a repair keeps.
fn read_without_consent(disk: &SimDisk, what: &str) -> Records {
    assert_right(&served(disk, DamagePolicy::Serve).unwrap().1, &format!("{what}, served"));
    for carve in [false, true] {
        assert_right(&salvaged(disk, Wishes { carve, ..Wishes::default() }), &format!("{what}, salvaged"));
    }
    let repaired = disk.fork();
    let applied = repair_guessing(&repaired, &[], None).unwrap();
    let records = check(&repaired, &applied, what);
    assert_right(&records, &format!("{what}, repaired"));
    records
}

/// The sector is intact, but looks like the missing record with a flipped bit in its ordinal.
#[test]
fn a_sector_that_lands_in_another_store_gives_no_wrong_offset() {
    let (intact, places) = log_of_sectors();
    for (to, place) in places.iter().enumerate().filter(|(_, place)| place.0 != places[17].0) {
        let what = format!("record 17 over record {to}");
        let disk = intact.fork();
        copy_sector(&disk, &places[17], place);
        assert_eq!(read_without_consent(&disk, &what).len() as u64, RECORDS - 1, "{what}");
        // Nor does the plan offer such a guess, whose odds would mislead.
        assert_eq!(guessed(&plan_of(&disk)), [0; 0], "{what}");
    }
}

/// Sectors land in another store, some ordinals in them are damaged, and so are the sectors around them.
#[test]
fn a_misplaced_frame_with_a_damaged_ordinal_gives_no_wrong_offset() {
    let (intact, places) = log_of_sectors();
    let id = |offset: usize| names::id_of_store(places[offset].0.rsplit('/').next().unwrap()).unwrap();
    search::seeds(0..60, |seed| {
        let mut dice = Dice::new(seed);
        let [from, to] = [(); 2].map(|()| 1 + dice.roll(RECORDS - 2) as usize);
        let mask = id(from) ^ id(to);
        let ordinal = |offset: usize| (places[offset].1 - 1024) / SECTOR;
        // With the ordinal of the record that it replaces, the frame would be that record with a valid CRC.
        if mask == 0 || ordinal(from) ^ mask == ordinal(to) {
            return;
        }
        let disk = intact.fork();
        copy_sector(&disk, &places[from], &places[to]);
        let damaged_ordinal = (ordinal(from) ^ mask) as u32;
        disk.overwrite(&places[to].0, places[to].1 + ORDINAL, damaged_ordinal.to_le_bytes()).unwrap();
        let claimed = (to as u64 - ordinal(to) + u64::from(damaged_ordinal)) as usize;
        for destroyed in [to - 1, to + 1, claimed].into_iter().filter(|_| dice.roll(4) > 0) {
            if let Some((file, position)) = places.get(destroyed) {
                disk.zero(file, *position..position + SECTOR).unwrap();
            }
        }
        if dice.roll(2) == 0 {
            let _ = disk.remove_file(path(&names::index(id(to))));
        }
        read_without_consent(&disk, &format!("record {from} over record {to}"));
    });
}

/// Destroys the two records before record 5, and the one after it.
fn leave_alone(disk: &SimDisk, places: &[(String, u64)]) {
    for (file, position) in [&places[3], &places[4], &places[6]] {
        disk.zero(file, *position..position + SECTOR).unwrap();
    }
}

#[test]
fn a_lone_frame_is_a_guess_unless_an_index_confirms_it() {
    let (disk, places) = log_of_sectors();
    leave_alone(&disk, &places);
    assert!(served(&disk, DamagePolicy::Refuse).unwrap().1.contains_key(&5));
    let confirmed = plan_of(&disk);
    assert_eq!((guessed(&confirmed), confirmed.to_accept()), (vec![], vec![3..5, 6..7]));

    disk.remove_file(path(&stores(&disk)[0].replace("store", "index"))).unwrap();
    assert!(!served(&disk, DamagePolicy::Serve).unwrap().1.contains_key(&5));
    assert!(!salvaged(&disk, Wishes::default()).contains_key(&5));
    assert!(salvaged(&disk, Wishes { guess_offsets: true, ..Wishes::default() }).contains_key(&5));
    let offered = plan_of(&disk);
    let lost: Vec<Range<u64>> = offered.to_accept();
    assert_eq!((guessed(&offered), lost), (vec![5], vec![3..7]));

    let applied = repair(&disk, Basis::Manifest, None).unwrap();
    assert_eq!(check(&disk, &applied, "accepted")[&5], sector_record(5));
}

/// A salvage writes each lost record as 16 zeros, so a record between two of them has no neighbour.
#[test]
fn a_record_between_lost_ones_needs_no_index() {
    let (disk, places) = log_of_sectors();
    leave_alone(&disk, &places);
    let wishes = Wishes { guess_offsets: true, ..Wishes::default() };
    let new = SimDisk::new(2);
    let salvage = Salvage::survey(&disk, Path::new(DIRECTORY), wishes).unwrap();
    salvage.write_log(&disk, &options(&new), Path::new(DIRECTORY), &|| {}).unwrap();
    for name in new.file_names(DIRECTORY).iter().filter(|name| name.ends_with(".index")) {
        new.remove_file(path(name)).unwrap();
    }
    assert_eq!(served(&new, DamagePolicy::Refuse).unwrap().1[&5], sector_record(5));
}

/// A cluster mends a log with the copies of its peers.
#[test]
fn a_lone_frame_that_was_given_up_does_not_beat_a_copy() {
    let (disk, places) = log_of_sectors();
    leave_alone(&disk, &places);
    disk.remove_file(path(&names::index(1))).unwrap();
    assert_eq!(repair_guessing(&disk, &[], None).unwrap().to_accept(), [3..7]);
    options(&disk).mend(DIRECTORY, &[(5, b"the copy".to_vec())]).unwrap();
    assert_eq!(*open(&disk).read(5).unwrap(), *b"the copy");
}
