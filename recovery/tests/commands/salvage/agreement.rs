//! Repair and salvage share one survey, so they must give each record the same offset.

use stonelog::disk::OsDisk;
use stonelog::internals::manifest::{self, Edit, Reading};
use stonelog::internals::store::FIRST_FRAME;
use testkit::dice::Dice;
use testkit::fuzz::mutate::forge_manifest;
use testkit::search;

use super::*;
use crate::support::options;
use crate::support::practice::{self, Practice, Records, for_each_kind};

/// The payload of a record in a practice log.
fn order(offset: u64) -> Vec<u8> {
    practice::payload(offset).to_vec()
}

/// The readable records of a log.
fn readable(directory: &Path) -> Records {
    let log = Options::new().open_read_only(directory).unwrap();
    let records = log.records(..).filter(|record| !matches!(record, Err(Error::Lost { .. })));
    records.map(Result::unwrap).map(|record| (record.offset(), record.to_vec())).collect()
}

/// Salvages the log, and then repairs it with all losses accepted. Returns the records of both
/// results. A command that refuses the log gives no records.
fn salvaged_and_repaired(log: &Practice) -> [Records; 2] {
    let new = log.beside("new");
    let ran = log.run("salvage", &["--out", new.to_str().unwrap()]);
    assert!([0, 4, 8].contains(&ran.code), "{ran:?}");
    let salvaged = if new.exists() { readable(&new) } else { Records::new() };
    if log.run("plan", &["--json"]).stdout.is_empty() {
        return [salvaged, Records::new()];
    }
    let arguments = log.repair_arguments();
    let ran = log.run("repair", &arguments.iter().map(String::as_str).collect::<Vec<_>>());
    assert!([0, 1].contains(&ran.code), "{ran:?}");
    [salvaged, readable(&log.directory)]
}

/// Checks that each record in both results has its original offset. Returns the number of records
/// that both results contain.
fn agree(log: &Practice, original: impl Fn(u64) -> Vec<u8>, what: &str) -> usize {
    let [salvaged, repaired] = salvaged_and_repaired(log);
    for (command, records) in [("salvage", &salvaged), ("repair", &repaired)] {
        let wrong = records.iter().find(|(offset, bytes)| **bytes != original(**offset));
        assert!(wrong.is_none(), "{what}: {command} gives a record the offset {:?}", wrong.map(|it| it.0));
    }
    salvaged.keys().filter(|offset| repaired.contains_key(offset)).count()
}

/// A practice log whose files are those of `source`.
fn practice_with(source: &Path, records: u64) -> Practice {
    let mut log = Practice::new("clean");
    fs::remove_dir_all(&log.directory).unwrap();
    copy(source, &log.directory);
    log.records = records;
    log
}

/// The stores that contain records.
fn used_stores(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let stores = paths.filter(|path| path.extension().is_some_and(|extension| extension == "store"));
    let is_used = |path: &PathBuf| fs::read(path).unwrap().iter().skip(1024).any(|byte| *byte != 0);
    stores.filter(is_used).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Replaces the last record of a store with zeros. The store then looks complete.
fn zero_last_record(store: &Path) {
    let last = frames(&fs::read(store).unwrap()).into_iter().rfind(|frame| frame.header.kind.is_record());
    zero(store, last.unwrap().position as usize..usize::MAX);
}

/// A log of 72 durable records in three segments. Its MANIFEST has no Seal edit, as after a crash.
fn unsealed() -> Practice {
    let log = Practice::new("clean");
    let Reading::Whole { state, .. } = manifest::read(&OsDisk, &log.directory).unwrap() else { panic!() };
    let edits = state.edits().into_iter().filter_map(|edit| match edit {
        Edit::Seal { .. } | Edit::Close(_) => None,
        Edit::Create { id, base, born } => Some(Edit::Create { id, base: base.filter(|_| id == 1), born }),
        edit => Some(edit),
    });
    let forged = forge_manifest(&state.uuid, 1, &edits.collect::<Vec<_>>(), None);
    fs::write(log.directory.join("MANIFEST"), forged).unwrap();
    assert!(used_stores(&log.directory).len() >= 3);
    log
}

#[test]
fn on_every_kind_of_practice_log() {
    for_each_kind("cargo test -p log-repair --test commands agreement", |kind| {
        let both = agree(&Practice::new(kind), order, kind);
        // In `moved-away`, no file has the name of a store, so a salvage needs --carve.
        assert_eq!(both == 0, kind == "moved-away", "{kind}");
    });
}

#[test]
fn on_random_damage() {
    let logs = [Practice::new("clean"), Practice::new("killed"), unsealed()];
    let other = Practice::new("foreign-manifest");
    let rounds = 40;
    let mut both = 0;
    search::seeds(0..rounds, |round| {
        let mut dice = Dice::new(round);
        let number = dice.roll(3) as usize;
        let log = logs[number].copy();
        let done: Vec<_> = (0..=dice.roll(3)).map(|_| damage(&log.directory, &other, &mut dice)).collect();
        let did = |kinds: &[u64]| done.iter().flatten().any(|(kind, _)| kinds.contains(kind));
        if number == 2 && did(&[6]) && did(&[4, 5]) {
            // GUARANTEES lists this pair among the damage that cannot be detected.
            let [salvaged, repaired] = salvaged_and_repaired(&log);
            assert!(repaired.iter().all(|(offset, bytes)| salvaged.get(offset).is_none_or(|it| it == bytes)));
            return;
        }
        both += agree(&log, order, &format!("round {round}, log {number}, {done:?}")) as u64;
    });
    if search::has_fixed_seeds() {
        assert!(both > rounds * 36, "only {both} records were compared");
    }
}

/// Returns the kind of the damage, and the store.
fn damage(directory: &Path, other: &Practice, dice: &mut Dice) -> Option<(u64, PathBuf)> {
    let stores = used_stores(directory);
    let store = stores.get(dice.roll(stores.len().max(1) as u64) as usize)?;
    let (bytes, manifest) = (fs::read(store).unwrap(), directory.join("MANIFEST"));
    let at = dice.roll(bytes.len() as u64) as usize;
    let kind = dice.roll(13);
    match kind {
        0 => crate::support::flip(store, at as u64),
        1 => fs::write(store, &bytes[..at]).unwrap(),
        2 => zero(store, at / 512 * 512..at / 512 * 512 + 512),
        3 => zero(store, 0..512),
        4 | 5 => zero(store, 512..FIRST_FRAME as usize),
        6 if Head::parse(&bytes).is_some() && frames(&bytes).len() > 1 => zero_last_record(store),
        6 | 7 => fs::remove_file(store).unwrap(),
        8 => fs::rename(store, directory.join(format!("moved-{at}"))).unwrap(),
        9 => {
            fs::copy(&stores[0], store.with_extension("new")).unwrap();
            fs::rename(store, &stores[0]).unwrap();
            fs::rename(store.with_extension("new"), store).unwrap();
        }
        10 => drop(fs::copy(other.directory.join("MANIFEST"), manifest).unwrap()),
        _ if !manifest.exists() => {}
        11 => crate::support::flip(&manifest, 512 + dice.roll(fs::metadata(&manifest).unwrap().len() - 512)),
        _ => fs::remove_file(manifest).unwrap(),
    }
    Some((kind, store.file_name()?.into()))
}

/// The second store has lost its first offset, and one of the first two stores has lost its last
/// record. The files do not show which one, so each guess is wrong in one of the two cases.
#[test]
fn neither_guesses_between_neighbours_that_contradict_each_other() {
    let whole = unsealed();
    for shortened in [None, Some(0), Some(1)] {
        let log = whole.copy();
        let stores = used_stores(&log.directory);
        zero(&stores[1], 512..1024);
        shortened.into_iter().for_each(|number| zero_last_record(&stores[number]));
        let both = agree(&log, order, &format!("{shortened:?}"));
        assert!(if shortened.is_none() { both == 72 } else { (1..71).contains(&both) }, "{both}");
    }
}

/// Intact records can follow the offset from which the plan asks to accept a loss: in a batch that has
/// lost its end, or after a gap.
#[test]
fn the_command_of_a_plan_with_an_unknown_end_works_and_keeps_unproven_records() {
    let whole = unsealed();
    for (zeroed_record, kept) in [(None, 44), (Some(44), 45)] {
        let log = whole.copy();
        let stores = used_stores(&log.directory);
        let second = frames(&fs::read(&stores[1]).unwrap());
        let position = |offset: usize| second[offset - 28].position as usize;
        // Records 44 to 46 are one batch.
        match zeroed_record {
            None => zero(&stores[1], position(45)..usize::MAX),
            Some(offset) => {
                zero(&stores[1], position(offset)..position(offset + 1));
                zero(&stores[1], position(47)..usize::MAX);
            }
        }
        fs::remove_file(&stores[2]).unwrap();
        assert!(log.run("plan", &[]).stdout.contains("--accept-loss 44..B"), "{zeroed_record:?}");

        let too_much = log.run("repair", &["--apply", "--accept-loss", "43..72"]);
        assert_eq!(too_much.code, 4, "{too_much:?}");
        let ran = log.run("repair", &["--apply", "--accept-loss", "44..72"]);
        assert_eq!(ran.code, 1, "{ran:?}");
        assert_eq!(readable(&log.directory).get(&kept), Some(&order(kept)), "{zeroed_record:?}");
    }
}

#[test]
fn a_renamed_store_with_unknown_offsets_leaves_no_damage_behind() {
    let log = unsealed();
    let stores = used_stores(&log.directory);
    zero_last_record(&stores[0]);
    zero(&stores[1], 512..1024);
    fs::rename(&stores[1], log.directory.join("renamed")).unwrap();
    assert!(log.run("plan", &[]).stdout.contains("leaves out records in renamed"));
    agree(&log, order, "renamed");
    assert_eq!(log.run("check", &[]).code, 0);
}

/// The MANIFEST gives an unused segment the offset 0. Then `reset_to` moves the segment, so that
/// this edit is outdated.
#[test]
fn an_outdated_edit_of_a_damaged_manifest_gives_no_offset() {
    let bench = Bench::empty();
    let log = options().open(&bench.directory).unwrap();
    log.reset_to(1000).unwrap();
    for offset in 1000..1020 {
        log.append(payload(offset)).unwrap();
    }
    log.put_meta("vote", b"a value to damage").unwrap();
    log.put_meta("term", b"seven").unwrap();
    log.close().unwrap();
    let bytes = fs::read(bench.path("MANIFEST")).unwrap();
    let at = bytes.windows(9).position(|window| window == b"to damage").unwrap();
    zero(&bench.path("MANIFEST"), at..at + 9);
    assert_eq!(agree(&practice_with(&bench.directory, 1020), payload, "with its base sector"), 20);
    zero(&used_stores(&bench.directory)[0], 512..1024);
    agree(&practice_with(&bench.directory, 1020), payload, "without its base sector");
}

#[test]
fn both_ignore_the_manifest_of_another_log() {
    for is_damaged in [false, true] {
        let log = practice_with(&Bench::closed(200).directory, 200);
        let manifest = log.directory.join("MANIFEST");
        fs::copy(Bench::closed(100).path("MANIFEST"), &manifest).unwrap();
        if is_damaged {
            zero(&manifest, 530..540);
        }
        assert_eq!(agree(&log, payload, "another log"), 200, "damaged: {is_damaged}");
    }
}
