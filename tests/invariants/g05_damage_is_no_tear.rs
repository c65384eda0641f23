//! Promise G5: if there is any evidence of damage, the log reports damage. The log does not mistake
//! damage for a torn write. The log never returns damaged bytes as data. After a crash without
//! damage, a log always opens, in every mode.
//!
//! These tests fail if:
//!
//! - a scan stops at the first broken frame;
//! - the recovery ignores watermarks;
//! - the log accepts frames of another segment or of another log;
//! - the log does not notice that a store is missing;
//! - `Serve` changes a damaged file.

use std::path::PathBuf;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME};
use stonelog::{DamagePolicy, Error};

use crate::damaged::{
    Subject, first_batch_hit, hit_records, judge, never_wrong, nothing_left, proven, subjects,
};
use testkit::common::{
    DIRECTORY, after, append, append_batch, check_records, content, damage, files, manual, open, options,
    path, serve, take_apart,
};
use testkit::search;

/// Flips one bit in each field of every frame header: the checksum, the kind and length, the
/// ordinal, and the lag. In the payload, flips a bit in the first, the middle and the last byte.
#[test]
fn bit_flips_in_every_field_of_every_frame() {
    if testkit::skips_slow_test() {
        return;
    }
    let subjects = subjects();
    search::seeds([0], |seed| flip_bits_in_frames(&subjects, seed));
}

fn flip_bits_in_frames(subjects: &[Subject], seed: u64) {
    for subject in subjects {
        for store in &subject.rest.stores {
            for frame in &store.frames {
                let mut positions = vec![0, 3, 4, 7, 8, 11, 12, 15]
                    .into_iter()
                    .map(|at| frame.position + at)
                    .collect::<Vec<_>>();
                if frame.end > frame.position + 16 {
                    positions.extend([
                        frame.position + 16,
                        (frame.position + 16 + frame.end) / 2,
                        frame.end - 1,
                    ]);
                }
                // Test only some of the positions. The position also decides which bit is
                // flipped.
                positions.retain(|at| (at / 8 + at + store.id) % 9 == seed % 9);
                for position in positions {
                    let damaged = subject.disk.fork();
                    damaged.flip_bit(path(&store.name), position, ((position + seed) % 8) as u8).unwrap();
                    let what = format!("bit of byte {position} of {} (frame {frame:?})", store.name);
                    judge(subject, store, &damaged, &(position..position + 1), &what);
                }
            }
        }
    }
}

/// A flipped bit in the padding is not damage. No record is lost.
#[test]
fn padding_carries_nothing() {
    for subject in subjects() {
        for store in &subject.rest.stores {
            for frame in store.frames.iter().filter(|frame| frame.end < frame.padded_end) {
                let damaged = subject.disk.fork();
                damaged.flip_bit(path(&store.name), frame.end, 3).unwrap();
                let log = open(&damaged);
                assert_eq!(log.offsets().end, subject.end, "{}: {} {frame:?}", subject.label, store.name);
                never_wrong(&log, subject.end, &[], &subject.label);
            }
        }
    }
}

#[test]
fn heads_and_bases() {
    for subject in subjects() {
        for store in &subject.rest.stores {
            for position in [0, 9, 20, 40, 51] {
                let damaged = subject.disk.fork();
                damaged.flip_bit(path(&store.name), position, 1).unwrap();
                judge(
                    &subject,
                    store,
                    &damaged,
                    &(position..position + 1),
                    &format!("head byte {position} of {}", store.name),
                );
            }
            // The base sector contains the first offset of a segment. Damage this sector. No record
            // is lost if the manifest has that offset too, or if the store fits between two others.
            for position in [BASE_POSITION, BASE_POSITION + 8, BASE_POSITION + 27] {
                let damaged = subject.disk.fork();
                damaged.flip_bit(path(&store.name), position, 5).unwrap();
                judge(
                    &subject,
                    store,
                    &damaged,
                    &(position..position + 1),
                    &format!("base byte {position} of {}", store.name),
                );
            }
        }
    }
}

/// Replaces a sector or a page with zeros. All frames in this sector or page are lost.
#[test]
fn zeroed_sectors_and_pages() {
    for subject in subjects() {
        for store in &subject.rest.stores {
            for size in [512, 4096] {
                let mut start = 0;
                while start < store.end_of_frames() {
                    let range = start..(start + size).min(store.length);
                    let damaged = subject.disk.fork();
                    damaged.zero(path(&store.name), range.clone()).unwrap();
                    judge(&subject, store, &damaged, &range, &format!("zeroed {range:?} of {}", store.name));
                    start += size;
                }
            }
        }
    }
}

/// Replaces the zeros after the last frame with random bytes. The log ignores these bytes, or
/// treats them as a torn write. The log always opens.
#[test]
fn garbage_after_the_last_frame_does_not_prevent_opening() {
    for subject in subjects() {
        for store in subject.rest.stores.iter().filter(|store| store.end_of_frames() + 600 < store.length) {
            for skip in [0, 24, 512] {
                let damaged = subject.disk.fork();
                let noise: Vec<u8> = (0..64u8).map(|n| n.wrapping_mul(73) | 1).collect();
                damaged.overwrite(path(&store.name), store.end_of_frames() + skip, &noise).unwrap();
                let log = open(&damaged);
                assert_eq!(
                    log.offsets().end,
                    subject.end,
                    "{}: noise at {skip} in {}",
                    subject.label,
                    store.name
                );
                never_wrong(&log, subject.end, &[], &subject.label);
            }
        }
    }
}

/// Truncates each store at many positions: between frames, and inside frames.
#[test]
fn truncated_stores() {
    if testkit::skips_slow_test() {
        return;
    }
    for subject in subjects() {
        for store in &subject.rest.stores {
            let frames = store.frames.iter().map(|frame| frame.position);
            for length in [0, 100, 512, 700].into_iter().chain(frames.clone()).chain(frames.map(|at| at + 11))
            {
                if length >= store.end_of_frames() {
                    continue;
                }
                let damaged = subject.disk.fork();
                damaged.truncate(path(&store.name), length).unwrap();
                let hit = length..store.length;
                let what = format!("{}: {} cut at {length}", subject.label, store.name);
                let records = hit_records(store, &hit);
                let proven = proven(&subject.rest, store, &hit);
                match options(&damaged.fork()).open(DIRECTORY) {
                    Ok(log) => {
                        let scanned = store.seal.is_none() && !subject.clean();
                        assert!(scanned, "{what}: shorter than its Seal or Close, and unnoticed");
                        assert!(!records.iter().any(|offset| *offset < proven), "{what}: proven {proven}");
                        assert!(
                            log.offsets().end >= first_batch_hit(store, &hit).unwrap_or(subject.end),
                            "{what}"
                        );
                        never_wrong(&log, log.offsets().end, &records, &what);
                    }
                    Err(Error::Damaged(damage)) => {
                        assert_eq!(damage.file, PathBuf::from(path(&store.name)), "{what}: {damage}");
                    }
                    Err(error) => panic!("{what}: {error}"),
                }
                let disk = damaged.fork();
                let log = serve(&disk).unwrap_or_else(|error| panic!("{what}: Serve: {error}"));
                let end = log.offsets().end;
                assert!(end >= proven && end <= subject.end, "{what}: Serve ends at {end}, proven {proven}");
                never_wrong(&log, end, &records, &what);
                if nothing_left(&subject, store, &hit) {
                    assert!(matches!(log.append(b""), Err(Error::ReadOnly { .. })), "{what}");
                    continue;
                }
                append(&log, 2);
                log.close().unwrap();
                let log = serve(&disk).unwrap_or_else(|error| panic!("{what}: Serve again: {error}"));
                assert_eq!(log.offsets().end, end + 2, "{what}");
                never_wrong(&log, end, &records, &what);
            }
        }
    }
}

/// If the manifest lists a store that does not exist, the log always reports damage. The records of
/// all other stores can be read.
#[test]
fn removed_stores() {
    for subject in subjects() {
        for (index, store) in subject.rest.stores.iter().enumerate() {
            let disk = subject.disk.fork();
            disk.remove_file(path(&store.name)).unwrap();
            let what = format!("{}: {} removed", subject.label, store.name);
            let refused = damage(options(&disk.fork()).open(DIRECTORY));
            assert_eq!(refused.file, PathBuf::from(path(&store.name)), "{what}: {refused}");
            let records: Vec<u64> = store.frames.iter().filter_map(|frame| frame.offset).collect();
            let log = serve(&disk).unwrap_or_else(|error| panic!("{what}: Serve: {error}"));
            let later = subject.rest.stores.iter().skip(index + 1).any(|store| !store.frames.is_empty());
            let proven = proven(&subject.rest, store, &(0..u64::MAX));
            assert!(log.offsets().end >= proven, "{what}: ends at {:?}, proven {proven}", log.offsets());
            never_wrong(&log, log.offsets().end, &records, &what);
            if records.is_empty() {
                continue;
            }
            if later || store.seal.is_some() {
                let end = log.offsets().end;
                append(&log, 2);
                log.close().unwrap();
                let log = serve(&disk).unwrap_or_else(|error| panic!("{what}: Serve again: {error}"));
                assert_eq!(log.offsets().end, end + 2, "{what}");
                never_wrong(&log, end, &records, &what);
                check_records(&log, end..end + 2);
            } else if !subject.clean() {
                // The active store is missing, so the end of the log is unknown. The log rejects
                // appends, and does not change its files.
                let before = files(&disk);
                assert!(
                    matches!(log.append(b"x"), Err(Error::ReadOnly { .. })),
                    "{what}: {:?}",
                    log.append(b"x")
                );
                drop(log);
                assert_eq!(files(&disk), before, "{what}");
            }
        }
    }
}

/// Exchanges two stores, or replaces a store with a store of another log. The log notices the wrong
/// store by its head, its seed or its ordinals.
#[test]
fn swapped_and_foreign_stores() {
    let foreign = SimDisk::new(77);
    append(&open(&foreign), 63);
    let foreign = after(&foreign, Loss::KeepAll);
    for subject in subjects() {
        for (index, store) in subject.rest.stores.iter().enumerate() {
            let records: Vec<u64> = store.frames.iter().filter_map(|frame| frame.offset).collect();
            if records.is_empty() {
                continue;
            }
            let mut worlds = Vec::new();
            for other in subject.rest.stores.iter().skip(index + 1).filter(|other| !other.frames.is_empty()) {
                let disk = subject.disk.fork();
                disk.swap_files(path(&store.name), path(&other.name)).unwrap();
                let hit: Vec<u64> = [store, other]
                    .iter()
                    .flat_map(|store| store.frames.iter().filter_map(|frame| frame.offset))
                    .collect();
                worlds.push((
                    disk,
                    hit,
                    store.seal.is_some() && other.seal.is_some(),
                    format!("swapped with {}", other.name),
                ));
            }
            if let Some(bytes) = foreign.read_file(path(&store.name)) {
                let disk = subject.disk.fork();
                disk.write_file(path(&store.name), bytes).unwrap();
                worlds.push((disk, records.clone(), store.seal.is_some(), "another log's".to_string()));
            }
            for (disk, hit, sealed, how) in worlds {
                let what = format!("{}: {} {how}", subject.label, store.name);
                match options(&disk.fork()).open(DIRECTORY) {
                    Ok(log) => {
                        assert!(sealed, "{what}: unnoticed");
                        assert_eq!(log.offsets().end, subject.end, "{what}");
                        never_wrong(&log, subject.end, &hit, &what);
                    }
                    Err(Error::Damaged(_)) => {}
                    Err(error) => panic!("{what}: {error}"),
                }
                let log = serve(&disk).unwrap_or_else(|error| panic!("{what}: Serve: {error}"));
                never_wrong(&log, log.offsets().end, &hit, &what);
            }
        }
    }
}

/// Changes each byte of the MANIFEST, one at a time. The log may open only if the changed byte does
/// not matter. Unused bytes never matter. After a power cut, the last edit may have no proof.
#[test]
fn damage_to_each_byte_of_the_manifest_is_detected_or_harmless() {
    let subjects = subjects();
    search::seeds([0], |seed| flip_bits_in_manifests(&subjects, seed));
}

fn edits_of(disk: &SimDisk) -> usize {
    stonelog::internals::manifest::remains(disk, DIRECTORY.as_ref()).unwrap().edits.len()
}

fn flip_bits_in_manifests(subjects: &[Subject], seed: u64) {
    for subject in subjects {
        let bytes = subject.disk.read_file(path("MANIFEST")).unwrap();
        let written = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        for position in search::sample(seed, 5, 0..(written + 40).min(bytes.len())) {
            let disk = subject.disk.fork();
            disk.flip_bit(path("MANIFEST"), position as u64, ((position as u64 + seed) % 8) as u8).unwrap();
            let what = format!("{}: byte {position} of {written} of MANIFEST", subject.label);
            for policy in [DamagePolicy::Refuse, DamagePolicy::Serve] {
                match options(&disk.fork()).on_damage(policy).open(DIRECTORY) {
                    Ok(log) => {
                        let has_all_edits = edits_of(&disk) == edits_of(&subject.disk);
                        let is_after_power_cut =
                            subject.disk.read_file(path("WATERMARK")).is_none_or(|it| it.is_empty());
                        assert!(has_all_edits || is_after_power_cut, "{what}: an edit is lost in silence");
                        // That edit is a Close, a Seal or a Create, so the records stay the same.
                        assert_eq!(log.offsets(), 0..subject.end, "{what}: silently another log");
                        never_wrong(&log, subject.end, &[], &what);
                    }
                    Err(Error::Damaged(damage)) => {
                        assert_eq!(damage.file, PathBuf::from(path("MANIFEST")), "{what}: {damage}");
                    }
                    Err(Error::UnsupportedVersion { .. }) if (8..12).contains(&position) => {}
                    Err(error) => panic!("{what}: {error}"),
                }
            }
        }
    }
}

/// If a directory has a store but no MANIFEST, opening the log reports damage. Every damage policy
/// gives this result.
#[test]
fn a_missing_manifest() {
    for subject in subjects() {
        let disk = subject.disk.fork();
        disk.remove_file(path("MANIFEST")).unwrap();
        let before = files(&disk);
        for policy in [DamagePolicy::Refuse, DamagePolicy::Serve] {
            let found = damage(options(&disk).on_damage(policy).open(DIRECTORY));
            assert_eq!(found.file, PathBuf::from(path("MANIFEST")));
            assert!(found.proof.is_some());
        }
        let mut now = files(&disk);
        now.insert("LOCK".to_string(), before["LOCK"].clone());
        assert_eq!(now, before);
        assert!(options(&disk).open_read_only(DIRECTORY).is_err());
    }
}

/// The MANIFEST is missing, and the log is opened read-only. The error must report damage. The
/// error must not say that there is no log.
#[test]
fn read_only_open_reports_a_missing_manifest_as_damage() {
    let disk = subjects().remove(0).disk;
    disk.remove_file(path("MANIFEST")).unwrap();
    let found = damage(options(&disk).open_read_only(DIRECTORY));
    assert_eq!(found.file, PathBuf::from(path("MANIFEST")));
}

/// After a crash without damage, a log always opens, in every mode. Any part of the unsynced writes
/// may survive the crash.
#[test]
fn plain_crashes_open() {
    search::seeds(0..60, |seed| {
        let disk = SimDisk::new(seed);
        let log = if seed % 2 == 0 { open(&disk) } else { manual(&disk).open(DIRECTORY).unwrap() };
        append(&log, 10 + seed % 30);
        if seed % 3 == 0 {
            log.sync().unwrap();
        }
        append_batch(&log, 1 + seed % 5).unwrap();
        let end = log.offsets().end;
        let durable = log.durable_end();
        for loss in [Loss::LoseAll, Loss::KeepAll].into_iter().chain((0..12).map(Loss::Seeded)) {
            let world = after(&disk, loss);
            let log = open(&world);
            let offsets = log.offsets();
            assert!(
                (durable..=end).contains(&offsets.end),
                "world {seed}, {loss:?}: {offsets:?}, durable {durable}"
            );
            check_records(&log, offsets);
        }
    });
}

/// The error contains all facts about the damage. In this test, the first frame of a segment is
/// damaged.
#[test]
fn a_damage_error_contains_all_details() {
    let disk = SimDisk::new(5);
    let log = open(&disk);
    append(&log, 8);
    let world = after(&disk, Loss::KeepAll);
    // The frames must be proof enough.
    world.remove_file(path("WATERMARK")).unwrap();
    let store = take_apart(&world).stores.remove(0);
    world.flip_bit(path(&store.name), FIRST_FRAME + 17, 2).unwrap();
    let found = damage(options(&world).open(DIRECTORY));
    assert_eq!(found.position, Some(FIRST_FRAME));
    assert_eq!(found.offsets, Some(0..1));
    let text = found.to_string();
    for part in [
        store.name.as_str(),
        "at byte 1024",
        "the record at offset 0",
        "all records below offset 8 were durable",
        "log-repair check /log",
    ] {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
}

/// Damage in a sealed segment does not affect the active segment. The test also checks this after a
/// clean close, because then the log opens without a scan.
#[test]
fn damage_in_a_sealed_store_does_not_affect_the_active_one() {
    for removed in [true, false] {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        append(&log, 60);
        log.close().unwrap();
        let first = take_apart(&disk).stores.remove(0);
        let sealed = log.segments()[0].clone();
        assert!(sealed.sealed && sealed.id == first.id);
        if removed {
            disk.remove_file(path(&first.name)).unwrap();
        } else {
            disk.truncate(path(&first.name), 0).unwrap();
        }
        let log = serve(&disk).unwrap();
        assert_eq!(log.offsets(), 0..60);
        for offset in sealed.end..60 {
            assert_eq!(&*log.read(offset).unwrap(), content(offset), "removed: {removed}, {offset}");
        }
        append(&log, 3);
        log.close().unwrap();
        let log = serve(&disk).unwrap();
        check_records(&log, sealed.end..63);
    }
}

/// A log that is open read-only must return different errors for a damaged record and for an offset
/// without a record.
#[test]
fn a_read_only_log_reports_removed_stores_as_damage() {
    for subject in subjects() {
        for store in &subject.rest.stores {
            let records: Vec<u64> = store.frames.iter().filter_map(|frame| frame.offset).collect();
            if records.is_empty() {
                continue;
            }
            let disk = subject.disk.fork();
            disk.remove_file(path(&store.name)).unwrap();
            let what = format!("{}: {} removed", subject.label, store.name);
            damage(options(&disk).open_read_only(DIRECTORY));
            let log = options(&disk)
                .on_damage(DamagePolicy::Serve)
                .open_read_only(DIRECTORY)
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            assert!(
                log.offsets().end >= proven(&subject.rest, store, &(0..u64::MAX)),
                "{what}: {:?}",
                log.offsets()
            );
            never_wrong(&log, log.offsets().end, &records, &what);
        }
    }
}
