//! Tests the import of records into a new log. Each imported record can be read at its offset.
//! Reading any other offset returns [`Error::Lost`]. The new log is clean and accepts appends. An
//! interrupted import never leaves an incomplete log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use proptest::prelude::*;
use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::manifest::Reading;
use stonelog::internals::recovery::verdict::Verdict;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::{Imported, Importer};
use stonelog::{DamagePolicy, Error, Log, MAX_OFFSET, Options};
use testkit::property;

const DIRECTORY: &str = "/made/here/log";

fn options(disk: &Arc<dyn Disk>) -> Options {
    Options::new().disk(disk.clone()).segment_bytes(4096)
}

fn on(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

fn content(offset: u64) -> Vec<u8> {
    format!("record {offset} ").repeat((offset % 9) as usize).into_bytes()
}

/// Imports these records. A batch ends at each offset that is a multiple of 3.
fn build(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    front: u64,
    records: &[u64],
    end: u64,
) -> stonelog::Result<Imported> {
    let mut builder = Importer::begin(&options(disk), directory, front)?;
    builder.created_millis(77);
    builder.put_meta("vote", b"seven")?;
    for offset in records {
        builder.push(*offset, offset % 3 == 0, &content(*offset))?;
    }
    builder.finish(end)
}

/// Checks that every read function returns exactly the imported records.
fn agrees(log: &Log, front: u64, records: &[u64], end: u64) {
    let end = end.max(records.last().map_or(front, |last| last + 1));
    assert_eq!(log.offsets(), front..end);
    assert_eq!(log.meta("vote").unwrap().unwrap(), b"seven");
    let held: BTreeMap<u64, Vec<u8>> = records.iter().map(|offset| (*offset, content(*offset))).collect();
    let mut at = front;
    while at < end {
        // In a long gap, check only the first few offsets.
        for offset in [at, at + 1, at + 2].into_iter().filter(|offset| *offset < end) {
            match (log.read(offset), held.get(&offset)) {
                (Ok(record), Some(wanted)) => assert_eq!(&record[..], &wanted[..], "record {offset}"),
                (Err(Error::Lost { offset: lost }), None) => assert_eq!(lost, offset),
                (found, wanted) => panic!("record {offset}: {found:?} instead of {wanted:?}"),
            }
        }
        at = log.readable_from(at + 1).max(at + 1);
    }
    // After the error for a lost record, the iterator continues with the next record.
    if end - front < 100_000 {
        let (mut found, mut lost) = (Vec::new(), 0);
        for record in log.records(..) {
            match record {
                Ok(record) => found.push(record.offset()),
                Err(Error::Lost { .. }) => lost += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert_eq!(found, records);
        assert_eq!(lost, end - front - records.len() as u64);
    }
}

fn is_clean(disk: &dyn Disk, directory: &Path) {
    let findings = inspect(disk, directory, Depth::Everything).unwrap();
    let assessment = findings.assessment.as_ref().unwrap();
    assert_eq!(assessment.verdict, Verdict::Clean, "{:?}", assessment.damage);
    assert!(assessment.damage.is_empty(), "{:?}", assessment.damage);
    assert!(findings.unnamed.is_empty() && findings.listing.strange.is_empty());
    for segment in &findings.segments {
        assert_eq!(segment.index_defect, None, "segment {}", segment.id);
    }
    let Reading::Whole { state, .. } = &findings.manifest else { panic!("{:?}", findings.manifest) };
    assert_eq!(state.created_millis, 77);
    assert!(state.closed.is_some() && state.unsealed().next().is_none());
}

#[test]
fn an_imported_log_is_healthy() {
    let far = 1 << 61;
    let cases: Vec<(&str, u64, Vec<u64>, u64)> = vec![
        ("nothing", 0, vec![], 0),
        ("nothing but a front", 40, vec![], 0),
        ("nothing but a loss", 40, vec![], 50),
        ("everything lost, however much", 0, vec![], far),
        ("one record", 0, vec![0], 0),
        ("no gap", 7, (7..300).collect(), 0),
        ("every other one", 0, (0..300).map(|n| n * 2).collect(), 0),
        ("a gap at the front", 5, (9..40).collect(), 0),
        ("a huge gap at the front", 5, (far..far + 9).collect(), 0),
        ("a gap at the end", 0, (0..100).collect(), 103),
        ("a huge gap at the end", 0, (0..100).collect(), far),
        ("a huge gap in between", 0, (0..100).chain(far..far + 100).collect(), 0),
        (
            "gaps around what fits a segment",
            0,
            (0..6).map(|n| n * 1023).chain([9000, 10025, 11050]).collect(),
            0,
        ),
        ("the last offsets", MAX_OFFSET, vec![MAX_OFFSET, MAX_OFFSET + 3], MAX_OFFSET + 4),
    ];
    for (name, front, records, end) in cases {
        println!("{name}");
        let disk = on(&SimDisk::new(1));
        let directory = Path::new(DIRECTORY);
        let built = build(&disk, directory, front, &records, end).unwrap();
        assert_eq!(built.records, records.len() as u64);
        is_clean(disk.as_ref(), directory);
        agrees(&options(&disk).open_read_only(directory).unwrap(), front, &records, end);
        let log = options(&disk).open(directory).unwrap();
        assert!(log.recovery().clean);
        agrees(&log, front, &records, end);
        assert_eq!(log.offsets(), built.offsets);
    }
}

/// New records get offsets after the end of the imported log, even after a crash. The log never
/// uses the offset of a lost record again.
#[test]
fn lost_offsets_at_the_end_are_not_reused_after_a_crash() {
    for records in [vec![], vec![0, 1, 2]] {
        let sim = SimDisk::new(2);
        let disk = on(&sim);
        build(&disk, Path::new(DIRECTORY), 0, &records, 500).unwrap();
        for _ in 0..3 {
            let log = options(&disk).open(DIRECTORY).unwrap();
            agrees(&log, 0, &records, 500);
            std::mem::forget(log);
            sim.power_loss(Loss::LoseAll);
        }
        let log = options(&disk).open(DIRECTORY).unwrap();
        assert_eq!(log.append(b"goes on").unwrap(), 500);
        assert!(matches!(log.read(499), Err(Error::Lost { .. })));
        std::mem::forget(log);
        sim.power_loss(Loss::LoseAll);
        let log = options(&disk).open(DIRECTORY).unwrap();
        assert_eq!(&log.read(500).unwrap()[..], b"goes on");
        assert!(matches!(log.read(499), Err(Error::Lost { .. })));
    }
}

#[test]
fn import_works_on_the_real_disk() {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join("a/b/log");
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let records: Vec<u64> = (10..200).filter(|offset| offset % 7 != 0).collect();
    build(&disk, &directory, 8, &records, 230).unwrap();
    is_clean(disk.as_ref(), &directory);
    let log = Log::open(&directory).unwrap();
    agrees(&log, 8, &records, 230);
    assert_eq!(log.append(b"goes on").unwrap(), 230);
    log.close().unwrap();
}

/// After a crash during an import, the directory contains either the complete log or no records.
#[test]
fn an_interrupted_import_leaves_no_partial_log() {
    let records: Vec<u64> = (3..90).filter(|offset| offset % 5 != 0).collect();
    let whole = SimDisk::new(3);
    let before = whole.mutations();
    build(&on(&whole), Path::new(DIRECTORY), 3, &records, 95).unwrap();
    let steps = whole.mutations() - before;
    assert!(steps > 20, "{steps}");
    let (mut refused, mut begun, mut complete) = (0, 0, 0);
    for step in 1..=steps {
        let seeded = (0..6).map(|seed| Loss::Seeded(step * 100 + seed));
        for loss in [Loss::KeepAll, Loss::LoseAll].into_iter().chain(seeded) {
            let sim = SimDisk::new(3);
            sim.crash_at_mutation(step);
            let built = build(&on(&sim), Path::new(DIRECTORY), 3, &records, 95);
            sim.power_loss(loss);
            let told = format!("step {step} of {steps}, {loss:?}");
            match options(&on(&sim)).open(DIRECTORY) {
                Ok(log) if log.recovery().begun => begun += 1,
                Ok(log) => {
                    complete += 1;
                    agrees(&log, 3, &records, 95);
                }
                Err(Error::Damaged(damage)) => {
                    assert!(damage.what.contains("the MANIFEST is missing"), "{told}: {damage}");
                    let serve = options(&on(&sim)).on_damage(DamagePolicy::Serve).open(DIRECTORY);
                    assert!(serve.is_err(), "{told}");
                    let session = stonelog::internals::repair::Session::lock(on(&sim), Path::new(DIRECTORY));
                    let survey = stonelog::internals::repair::survey(
                        &sim,
                        Path::new(DIRECTORY),
                        stonelog::internals::repair::Basis::Stores,
                    );
                    for refusal in [session.err(), survey.err()] {
                        assert!(refusal.is_some_and(|it| it.to_string().contains("an import")), "{told}");
                    }
                    refused += 1;
                    // A second import into the same directory returns an error. The second import
                    // does not continue the unfinished import.
                    let again = build(&on(&sim), Path::new(DIRECTORY), 3, &records, 95);
                    assert!(matches!(again, Err(Error::InvalidOption { .. })), "{told}: {again:?}");
                }
                Err(error) => panic!("{told}: {error}"),
            }
            assert!(built.is_err() || complete > 0, "{told}");
        }
    }
    assert!(refused > 20 && begun > 0, "{refused} {begun} {complete}");
    let log = options(&on(&whole)).open(DIRECTORY).unwrap();
    agrees(&log, 3, &records, 95);
}

/// After `finish` has returned, a crash loses no record.
#[test]
fn a_finished_import_is_durable() {
    let sim = SimDisk::new(4);
    let records: Vec<u64> = (0..60).collect();
    build(&on(&sim), Path::new(DIRECTORY), 0, &records, 0).unwrap();
    testkit::cuts::assert_settled(&sim, DIRECTORY);
    sim.power_loss(Loss::LoseAll);
    is_clean(&sim, Path::new(DIRECTORY));
    agrees(&options(&on(&sim)).open(DIRECTORY).unwrap(), 0, &records, 0);
}

#[test]
fn import_on_a_full_disk_returns_no_space() {
    let sim = SimDisk::new(5);
    sim.set_capacity(Some(64 << 10));
    let mut builder = Importer::begin(&options(&on(&sim)), DIRECTORY, 0).unwrap();
    let error = (0..1000).find_map(|offset| builder.push(offset, true, &[7; 1000]).err()).unwrap();
    assert!(error.is_no_space(), "{error}");
}

#[test]
fn a_batch_stays_in_one_segment() {
    let sim = SimDisk::new(6);
    let disk = on(&sim);
    let mut builder = Importer::begin(&options(&disk), DIRECTORY, 0).unwrap();
    for offset in 0..40 {
        builder.push(offset, offset % 10 == 9, &[7; 900]).unwrap();
    }
    builder.finish(0).unwrap();
    let log = options(&disk).open(DIRECTORY).unwrap();
    let ends: Vec<u64> = log.segments().iter().map(|segment| segment.end).collect();
    assert!(ends.len() >= 4 && ends.iter().all(|end| end % 10 == 0), "{ends:?}");
}

#[test]
fn invalid_imports_are_rejected() {
    let sim = SimDisk::new(7);
    let disk = on(&sim);
    sim.write_file(format!("{DIRECTORY}/notes.txt"), b"somebody's").unwrap();
    let refused = Importer::begin(&options(&disk), DIRECTORY, 0).unwrap_err();
    assert!(refused.to_string().contains("notes.txt"), "{refused}");
    let other = "/other";
    assert!(Importer::begin(&options(&disk), other, MAX_OFFSET + 1).is_err());
    assert!(Importer::begin(&options(&disk).first_offset(9), other, 8).is_err());
    let mut builder = Importer::begin(&options(&disk).first_offset(9), other, 10).unwrap();
    assert!(matches!(Importer::begin(&options(&disk), other, 0), Err(Error::Locked { .. })));
    assert!(matches!(options(&disk).open(other), Err(Error::Locked { .. })));
    assert!(matches!(builder.push(9, true, b""), Err(Error::UnexpectedOffset { expected: 9, next: 10 })));
    builder.push(10, true, b"ten").unwrap();
    assert!(matches!(builder.push(10, true, b""), Err(Error::UnexpectedOffset { expected: 10, next: 11 })));
    assert!(matches!(builder.push(u64::MAX, true, b""), Err(Error::InvalidOption { .. })));
    assert!(matches!(builder.put_meta("k", &[0; 70_000]), Err(Error::TooLarge { .. })));
    builder.finish(0).unwrap();
    let log = options(&disk).first_offset(9).open(other).unwrap();
    assert_eq!((log.offsets(), &log.read(10).unwrap()[..]), (10..11, &b"ten"[..]));
}

proptest! {
    #![proptest_config(property::config(25, Some(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/builder.txt"))))]
    #[test]
    fn arbitrary_records_with_gaps_can_be_imported(front in 0u64..50, steps in prop::collection::vec(prop_oneof![
        6 => Just(1u64), 2 => 2u64..40, 1 => 900u64..1300, 1 => 1u64 << 40..1u64 << 41], 0..120), beyond in 0u64..60) {
        let mut at = front;
        let records: Vec<u64> = steps.iter().map(|step| { at += step; at - 1 }).collect();
        let end = if beyond % 2 == 0 { 0 } else { at + beyond };
        let disk = on(&SimDisk::new(8));
        build(&disk, Path::new(DIRECTORY), front, &records, end).unwrap();
        is_clean(disk.as_ref(), Path::new(DIRECTORY));
        agrees(&options(&disk).open(DIRECTORY).unwrap(), front, &records, end);
    }
}

#[test]
fn an_import_cannot_finish_after_a_disk_error() {
    let disk = SimDisk::new(1);
    let mut importer = Importer::begin(&options(&on(&disk)), DIRECTORY, 0).unwrap();
    importer.push(0, true, b"first").unwrap();
    disk.inject(Fault::write_error(1));
    let failed = (1..100).find(|offset| importer.push(*offset, true, &[7; 500]).is_err()).unwrap();
    assert!(importer.push(failed, true, b"again").is_err());
    assert!(importer.finish(failed).is_err());
}
