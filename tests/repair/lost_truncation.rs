//! The MANIFEST loses the edit of a truncation, and the store that follows may lose its base sector.
//!
//! Without the file `WATERMARK`, removed records may then come back. But no record may appear at another
//! record's offset. That holds for opening, for a repair, and for a salvage.

use std::ops::Range;
use std::path::Path;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::LogInternals;
use stonelog::internals::manifest::{self, Reading};
use stonelog::internals::recovery::verdict::Verdict;
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::repair::Basis;
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::{AutoRepair, DamagePolicy, Error, Log};
use testkit::common::{DIRECTORY, after, append, content, killed, open, options, path, take_apart};
use testkit::cuts::kills;

use crate::mended::{check, repair};

/// A crashed log whose newest store was begun after a truncation.
struct Crashed {
    disk: SimDisk,
    /// The position of the truncation's edits in the MANIFEST.
    edits: u64,
    /// The offsets that were appended after the truncation.
    appended: Range<u64>,
}

#[derive(Debug, Clone, Copy)]
enum EditDamage {
    Garbage,
    /// The MANIFEST looks as if the edits had never been written.
    Zeros,
}

impl Crashed {
    fn after(truncate: impl Fn(&Log, &SimDisk) -> u64, count: u64) -> Crashed {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        let edits = truncate(&log, &disk);
        let start = log.offsets().end;
        append(&log, count);
        Crashed { disk: killed(&disk), edits, appended: start..start + count }
    }

    /// As an earlier release would have left the log.
    fn damaged(&self, edit: EditDamage, has_base: bool) -> SimDisk {
        let disk = self.damaged_with_watermark(edit, has_base);
        disk.remove_file(path("WATERMARK")).unwrap();
        disk
    }

    fn damaged_with_watermark(&self, edit: EditDamage, has_base: bool) -> SimDisk {
        let disk = self.disk.fork();
        let mut stores = take_apart(&disk).stores.into_iter();
        let newest = stores.rfind(|store| !store.frames.is_empty()).unwrap();
        if !has_base {
            disk.zero(path(&newest.name), 512..1024).unwrap();
        }
        match edit {
            EditDamage::Garbage => disk.overwrite(path("MANIFEST"), self.edits, [0xa5; 600]),
            EditDamage::Zeros => disk.zero(path("MANIFEST"), self.edits..self.edits + 600),
        }
        .unwrap();
        disk
    }
}

fn end_of_edits(disk: &SimDisk) -> u64 {
    match manifest::read(disk, Path::new(DIRECTORY)).unwrap() {
        Reading::Whole { length, .. } => length,
        other => panic!("{other:?}"),
    }
}

/// The MANIFEST before this truncation has no first offset for the next store.
fn cut_the_active_segment(log: &Log, disk: &SimDisk) -> u64 {
    append(log, 45);
    let edits = end_of_edits(disk);
    log.truncate_back(43).unwrap();
    edits
}

/// The MANIFEST before this truncation says that the next store begins at offset 45.
fn cut_a_sealed_segment(log: &Log, disk: &SimDisk) -> u64 {
    append(log, 45);
    log.seal().unwrap();
    let edits = end_of_edits(disk);
    log.truncate_back(43).unwrap();
    edits
}

fn reset_an_empty_log(log: &Log, disk: &SimDisk) -> u64 {
    append(log, 1);
    log.reset_to(500).unwrap();
    let edits = end_of_edits(disk);
    log.reset_to(1000).unwrap();
    edits
}

/// Returns the offsets of the readable records.
fn right_records(log: &Log, story: &str) -> Vec<u64> {
    let offsets = (0..60).chain(500..510).chain(1000..1010);
    let is_readable = |offset: &u64| {
        let record = log.read(*offset);
        record.inspect(|record| assert_eq!(**record, content(*offset), "{story}: record {offset}")).is_ok()
    };
    offsets.filter(is_readable).collect()
}

/// Tries each way to get at the records. Returns those of a repair, and those of a salvage.
fn read_in_each_way(disk: &SimDisk, story: &str) -> [Vec<u64>; 2] {
    for policy in [DamagePolicy::Refuse, DamagePolicy::Serve] {
        let options = || options(&disk.fork()).on_damage(policy);
        for opened in [options().open(DIRECTORY), options().open_read_only(DIRECTORY)] {
            match opened {
                Ok(log) => drop(right_records(&log, &format!("{story}, {policy:?}"))),
                Err(error) => assert!(matches!(error, Error::Damaged(_)), "{story}: {error}"),
            }
        }
    }
    let repaired = options(&disk.fork()).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY);
    let repaired = repaired.unwrap_or_else(|error| panic!("{story}: {error}"));

    let disk = disk.fork();
    let salvage = Salvage::survey(&disk, Path::new(DIRECTORY), Wishes::default()).unwrap();
    salvage.write_log(&disk, &options(&disk), Path::new("/new"), &|| {}).unwrap();
    let salvaged = options(&disk).open("/new").unwrap();
    [
        right_records(&repaired, &format!("{story}, repaired")),
        right_records(&salvaged, &format!("{story}, salvaged")),
    ]
}

fn assert_reported(disk: &SimDisk, story: &str) {
    let findings = inspect(disk, Path::new(DIRECTORY), Depth::Everything).unwrap();
    assert_eq!(findings.assessment.unwrap().verdict, Verdict::Damage, "{story}");
    let error = options(&disk.fork()).open(DIRECTORY).unwrap_err();
    assert!(error.to_string().contains("their offsets are unknown"), "{story}: {error}");
}

#[test]
fn a_store_does_not_get_its_offsets_from_the_end_of_the_previous_one() {
    for edit in [EditDamage::Garbage, EditDamage::Zeros] {
        let story = format!("{edit:?}");
        let disk = Crashed::after(cut_the_active_segment, 4).damaged(edit, false);
        assert_reported(&disk, &story);
        for records in read_in_each_way(&disk, &story) {
            assert_eq!(records, Vec::from_iter(0..45), "{story}");
        }
        read_in_each_way(&Crashed::after(cut_the_active_segment, 1).damaged(edit, false), &story);
    }
}

/// No index shows these truncations. After the power cut, the file still counts their edits.
#[test]
fn the_watermark_shows_each_lost_truncation() {
    for (story, truncate) in [
        ("active", cut_the_active_segment as fn(&_, &_) -> _),
        ("sealed", cut_a_sealed_segment),
        ("reset", reset_an_empty_log),
    ] {
        let killed = Crashed::after(truncate, 4);
        let cut =
            Crashed { disk: after(&killed.disk, Loss::LoseAll), appended: killed.appended.clone(), ..killed };
        for (crashed, keeps_records) in [(&killed, true), (&cut, false)] {
            let disk = crashed.damaged_with_watermark(EditDamage::Zeros, false);
            for name in disk.file_names(DIRECTORY).iter().filter(|name| name.ends_with(".index")) {
                disk.remove_file(path(name)).unwrap();
            }
            assert!(matches!(options(&disk.fork()).open(DIRECTORY), Err(Error::Damaged(_))), "{story}");
            for records in read_in_each_way(&disk, story) {
                let has_newest = records.ends_with(&Vec::from_iter(crashed.appended.clone()));
                assert!(has_newest || !keeps_records, "{story}: {records:?}");
            }
        }
    }
}

/// No truncation is involved here. Zeros at the end of a store look like reserved space.
#[test]
fn a_store_does_not_get_its_offsets_from_a_previous_one_that_has_lost_its_end() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let mut damaged = 0;
    for (step, disk) in kills(&disk, || append(&log, 40)).into_iter().enumerate() {
        let mut unsealed = take_apart(&disk).stores;
        unsealed.retain(|store| store.seal.is_none() && !store.frames.is_empty());
        let [previous, newest] = &unsealed[..] else { continue };
        let last_record = previous.frames.iter().rfind(|frame| frame.offset.is_some()).unwrap();
        disk.zero(path(&previous.name), last_record.position..previous.length).unwrap();
        disk.zero(path(&newest.name), 512..1024).unwrap();
        read_in_each_way(&disk, &format!("kill {step}"));
        damaged += 1;
    }
    assert!(damaged > 0, "each segment was sealed before the next one began");
}

#[test]
fn a_first_offset_in_the_manifest_is_in_doubt_if_the_last_edit_is_unreadable() {
    for (story, truncate) in [("cut", cut_a_sealed_segment as fn(&_, &_) -> _), ("reset", reset_an_empty_log)]
    {
        let disk = Crashed::after(truncate, 4).damaged(EditDamage::Garbage, false);
        assert_reported(&disk, story);
        read_in_each_way(&disk, story);
        read_in_each_way(&Crashed::after(truncate, 1).damaged(EditDamage::Garbage, false), story);
    }
}

#[test]
fn an_index_shows_a_truncation_whose_edit_has_become_zeros() {
    let disk = Crashed::after(cut_a_sealed_segment, 4).damaged(EditDamage::Zeros, false);
    assert_reported(&disk, "zeros");
    read_in_each_way(&disk, "zeros");
}

#[test]
fn the_base_sector_wins_over_a_manifest_that_lacks_its_epoch() {
    for (story, truncate) in [
        ("active", cut_the_active_segment as fn(&_, &_) -> _),
        ("sealed", cut_a_sealed_segment),
        ("reset", reset_an_empty_log),
    ] {
        let crashed = Crashed::after(truncate, 4);
        for edit in [EditDamage::Garbage, EditDamage::Zeros] {
            let story = format!("{story}, {edit:?}");
            for records in read_in_each_way(&crashed.damaged(edit, true), &story) {
                assert!(records.ends_with(&Vec::from_iter(crashed.appended.clone())), "{story}: {records:?}");
            }
        }
    }
}

/// The store has at least as many records as fit between its listed offset and the next store.
#[test]
fn a_later_store_does_not_confirm_an_offset_that_a_lost_truncation_has_changed() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let edits = cut_a_sealed_segment(&log, &disk);
    let mut damaged = 0;
    for (step, disk) in kills(&disk, || append(&log, 40)).into_iter().enumerate() {
        let mut unsealed = take_apart(&disk).stores;
        unsealed.retain(|store| store.seal.is_none() && !store.frames.is_empty());
        let [moved, _] = &unsealed[..] else { continue };
        disk.zero(path(&moved.name), 512..1024).unwrap();
        disk.overwrite(path("MANIFEST"), edits, [0xa5; 600]).unwrap();
        read_in_each_way(&disk, &format!("kill {step}"));
        damaged += 1;
    }
    assert!(damaged > 0);
}

/// The MANIFEST is rebuilt from its intact edits, which give the store its offset from before the truncation.
#[test]
fn the_edits_around_a_damaged_truncation_give_no_outdated_offset() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let edits = cut_a_sealed_segment(&log, &disk);
    let end_of_truncation = end_of_edits(&disk);
    append(&log, 70);
    log.close().unwrap();
    let stores = take_apart(&disk).stores;
    let moved = stores.iter().find(|store| store.frames.first().is_some_and(|it| it.offset == Some(43)));
    disk.zero(path(&moved.unwrap().name), 512..1024).unwrap();
    disk.overwrite(path("MANIFEST"), edits, vec![0xa5; (end_of_truncation - edits) as usize]).unwrap();
    for records in read_in_each_way(&disk, "closed") {
        assert!(records.starts_with(&Vec::from_iter(0..43)), "{records:?}");
    }
}

/// The store's first offset is in doubt, but a later store proves that its records were durable.
#[test]
fn a_store_between_known_offsets_is_restored_or_listed_as_lost() {
    for has_gap in [false, true] {
        let disk = SimDisk::new(5);
        let log = options(&disk).segment_bytes(8192).open(DIRECTORY).unwrap();
        append(&log, 100);
        let disk = killed(&disk);
        let first = take_apart(&disk).stores.remove(0);
        disk.remove_file(path("WATERMARK")).unwrap();
        // The last edit seals the first store.
        disk.flip_bit(path("MANIFEST"), end_of_edits(&disk) - 20, 0).unwrap();
        disk.zero(path(&first.name), 0..1024).unwrap();
        if has_gap {
            disk.zero(path(&first.name), 2048..2560).unwrap();
        }

        let name = format!("with a gap: {has_gap}");
        let plan = repair(&disk, Basis::Manifest, Some(100)).unwrap();
        let records = check(&disk, &plan, &name);
        let first_kept = if has_gap { first.seal.unwrap() } else { 0 };
        assert!(records.keys().copied().eq(first_kept..100), "{name}: {:?}", records.keys());
        assert!((0..first_kept).all(|offset| plan.to_accept().iter().any(|lost| lost.contains(&offset))));
    }
}
