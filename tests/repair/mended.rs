//! Repairs a log. Then checks the conditions that every repaired log must meet.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::recovery::verdict::Verdict;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::repair::{Basis, Plan, Session, Survey, plan};
use stonelog::{DamagePolicy, Error, Options, ReadMode};

use testkit::common::{DIRECTORY, files};

pub type Records = BTreeMap<u64, Vec<u8>>;

pub fn lock(disk: &SimDisk) -> stonelog::Result<Session> {
    Session::lock(Arc::new(disk.clone()), Path::new(DIRECTORY))
}

pub fn session(disk: &SimDisk) -> Session {
    lock(disk).unwrap()
}

/// The files of the log, without LOCK and without the files of earlier repairs.
pub fn contents(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let mut files = files(disk);
    files.retain(|name, _| name != "LOCK" && !name.starts_with("repair/"));
    files
}

/// Repairs a log, and accepts all losses and all guesses of the plan.
pub fn repair(disk: &SimDisk, basis: Basis, end: Option<u64>) -> stonelog::Result<Plan> {
    let session = lock(disk)?;
    apply(&session, session.survey(basis)?.with_all_guesses(), end)
}

/// Repairs a log, and accepts all losses of the plan, but only the guesses for `offsets`.
pub fn repair_guessing(disk: &SimDisk, offsets: &[u64], end: Option<u64>) -> stonelog::Result<Plan> {
    let mut accepted = OffsetRanges::default();
    offsets.iter().for_each(|offset| accepted.insert(*offset..offset + 1));
    let mut session = lock(disk)?;
    session.accept_guesses(accepted);
    apply(&session, &session.survey(Basis::Manifest)?, end)
}

fn apply(session: &Session, survey: &Survey, end: Option<u64>) -> stonelog::Result<Plan> {
    let plan = plan(survey, end)?;
    if !plan.is_nothing() {
        session.apply(&plan, &plan.to_accept())?;
    }
    Ok(plan)
}

/// Returns the offsets of the log, its readable records, and its lost offsets.
pub fn served(disk: &SimDisk, policy: DamagePolicy) -> stonelog::Result<(Range<u64>, Records, Vec<u64>)> {
    let options = Options::new().disk(Arc::new(disk.fork())).read_mode(ReadMode::Buffered);
    let log = options.on_damage(policy).open(DIRECTORY)?;
    let (mut records, mut lost) = (Records::new(), Vec::new());
    for offset in log.offsets() {
        match log.read(offset) {
            Ok(record) => {
                records.insert(offset, record.to_vec());
            }
            Err(Error::Lost { .. }) => lost.push(offset),
            Err(_) => {}
        }
    }
    Ok((log.offsets(), records, lost))
}

/// Checks a log that was repaired according to `plan`.
pub fn check(disk: &SimDisk, plan: &Plan, name: &str) -> Records {
    let findings = inspect(disk, Path::new(DIRECTORY), Depth::Everything).unwrap();
    let assessment = findings.assessment.clone().unwrap();
    assert_eq!(assessment.damage, [], "{name}: damage after the repair");
    // A closed log may have extra bytes after its last frame. The log ignores these bytes, so they
    // need no repair.
    assert!(plan.is_nothing() || assessment.verdict == Verdict::Clean, "{name}");
    for segment in &findings.segments {
        assert_eq!(segment.index_defect, None, "{name}: segment {:x}", segment.id);
    }
    let session = session(disk);
    let again = stonelog::internals::repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    assert!(again.is_nothing(), "{name}: a second repair would do {:?}", again.actions);
    drop(session);
    let (offsets, records, lost) =
        served(disk, DamagePolicy::Refuse).unwrap_or_else(|error| panic!("{name}: does not open: {error}"));
    assert_eq!(offsets, plan.offsets, "{name}");
    assert_eq!(
        offsets.clone().count(),
        records.len() + lost.len(),
        "{name}: each offset is a record or lost, and nothing else"
    );
    // The next record gets the next offset, even after a crash.
    let world = disk.fork();
    let options = || Options::new().disk(Arc::new(world.clone())).read_mode(ReadMode::Buffered);
    let log = options().open(DIRECTORY).unwrap();
    assert_eq!(log.append(b"and on").unwrap(), offsets.end, "{name}");
    world.crash_at_mutation(0);
    world.power_loss(stonelog::disk::sim::Loss::LoseAll);
    drop(log);
    let log = options().open(DIRECTORY).unwrap();
    assert_eq!(log.offsets(), offsets.start..offsets.end + 1, "{name}: after a crash");
    assert_eq!(&*log.read(offsets.end).unwrap(), b"and on", "{name}");
    for (offset, bytes) in &records {
        assert_eq!(&*log.read(*offset).unwrap(), bytes.as_slice(), "{name}: record {offset} after a crash");
    }
    records
}

/// Undoes the repair. Checks that every byte is as before.
pub fn undo(disk: &SimDisk, before: &BTreeMap<String, Vec<u8>>, name: &str) {
    session(disk).undo().unwrap_or_else(|error| panic!("{name}: undo: {error}"));
    let after = contents(disk);
    let names = |files: &BTreeMap<String, Vec<u8>>| files.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(before), names(&after), "{name}: names after the undo");
    for (file, bytes) in before {
        assert!(after[file] == *bytes, "{name}: {file} is not what it was before the repair");
    }
}
