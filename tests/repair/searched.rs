//! A repair searches for missing records. A missing record can be in another file or at a wrong
//! position. A missing record can also have a flipped bit.

use std::path::Path;
use std::sync::Arc;

use stonelog::Error;
use stonelog::disk::Disk;
use stonelog::disk::sim::{Fault, FaultError, Loss, Operation, SimDisk};
use stonelog::internals::names;
use stonelog::internals::repair::{Basis, Cause, How, Places, Plan, Session, pending, plan};

use crate::golden::load;
use crate::mended::{check, contents, repair, session, undo};
use testkit::common::{StoreAt, after, append, content, open, path, take_apart};

fn store(id: u64) -> String {
    path(&names::store(id))
}

fn store_at(disk: &SimDisk, nth: usize) -> StoreAt {
    take_apart(disk).stores.remove(nth)
}

/// Repairs a log of 70 records, and checks that no record is lost. Then undoes the repair.
fn whole(disk: &SimDisk, name: &str) -> Plan {
    let before = contents(disk);
    let plan = repair(disk, Basis::Manifest, None).unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(plan.loss.is_nothing(), "{name}: {plan:#?}");
    let records = check(disk, &plan, name);
    assert!(records.keys().copied().eq(0..70), "{name}: {:?}", records.keys());
    assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)), "{name}");
    undo(disk, &before, name);
    plan
}

/// Exchanges `length` bytes between two files.
fn exchange(disk: &SimDisk, one: (String, usize), other: (String, usize), length: usize) {
    let bytes = |(name, at): &(String, usize)| disk.read_file(name).unwrap()[*at..at + length].to_vec();
    let (first, second) = (bytes(&one), bytes(&other));
    disk.overwrite(&one.0, one.1 as u64, second).unwrap();
    disk.overwrite(&other.0, other.1 as u64, first).unwrap();
}

#[test]
fn exchanged_blocks_go_back_to_their_stores() {
    for log in ["closed", "unclean"] {
        for (one, other) in [((1, 2048), (2, 1536)), ((1, 1024), (2, 1024)), ((1, 1024), (1, 2560))] {
            let disk = load(log);
            exchange(&disk, (store(one.0), one.1), (store(other.0), other.1), 512);
            let plan = whole(&disk, &format!("{log}, {one:?} and {other:?}"));
            let told = plan.causes.iter().any(|cause| matches!(cause, Cause::Exchanged { .. }));
            assert!(told, "{log}, {one:?} and {other:?}: {:?}", plan.causes);
        }
    }
}

#[test]
fn flipped_bits_are_corrected() {
    let disk = load("closed");
    for (nth, frame, byte) in [(0, 3, 20), (0, 4, 0), (0, 9, 9), (1, 2, 13), (1, 5, 40)] {
        let at = store_at(&disk, nth);
        disk.flip_bit(path(&at.name), at.frames[frame].position + byte, 3).unwrap();
    }
    let plan = whole(&disk, "flipped bits");
    let odds = plan.recovered.iter().filter_map(|back| match back.how {
        How::Corrected { odds, .. } => Some(odds),
        _ => None,
    });
    let odds: Vec<u64> = odds.collect();
    assert_eq!(odds.len(), 5, "{:?}", plan.recovered);
    assert!(odds.iter().all(|odds| *odds > 1_000_000), "{odds:?}");
    assert!(plan.causes.iter().any(|cause| matches!(cause, Cause::Flipped { bits: 5, .. })));
}

/// If two bits of a record are wrong, the record cannot be corrected. The repair must not guess.
#[test]
fn a_record_with_two_flipped_bits_is_not_corrected() {
    let disk = load("closed");
    let at = store_at(&disk, 0);
    for byte in [17, 25] {
        disk.flip_bit(path(&at.name), at.frames[3].position + byte, 3).unwrap();
    }
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert_eq!(plan.to_accept(), [3..4]);
}

/// Somebody has replaced the MANIFEST with the MANIFEST of another log. Both logs have stores with
/// the same ids. The heads of the stores show to which log the stores belong.
#[test]
fn a_manifest_of_another_log_is_not_trusted() {
    let disk = load("closed");
    disk.write_file(path("MANIFEST"), manifest_of_another_log()).unwrap();
    let plan = whole(&disk, "a foreign MANIFEST");
    assert!(plan.unknown.iter().any(|line| line.contains("named values")), "{:?}", plan.unknown);
}

fn manifest_of_another_log() -> Vec<u8> {
    let other = SimDisk::new(99);
    let log = open(&other);
    append(&log, 70);
    log.close().unwrap();
    other.read_file(path("MANIFEST")).unwrap()
}

/// Only the MANIFEST contains the named values of a log. So a repair also searches for a lost
/// MANIFEST.
#[test]
fn a_manifest_is_found_under_any_name() {
    for place in ["manifest.bak", "etc/M"] {
        for foreign in [false, true] {
            let disk = load("closed");
            let _ = disk.create_dir(Path::new(&path("etc")));
            disk.copy_file(path("MANIFEST"), path(place)).unwrap();
            disk.remove_file(path("MANIFEST")).unwrap();
            if foreign {
                disk.write_file(path("MANIFEST"), manifest_of_another_log()).unwrap();
            }
            whole(&disk, place);
            repair(&disk, Basis::Manifest, None).unwrap();
            assert_eq!(open(&disk).meta("vote").unwrap().as_deref(), Some(&b"seven"[..]), "{place}");
        }
    }
}

/// A block of a store was written a second time, at a wrong position. Intact frames follow this
/// block, and the repair must find these frames.
#[test]
fn records_after_a_repeated_block_are_found() {
    let disk = load("closed");
    let at = store_at(&disk, 0);
    let bytes = disk.read_file(path(&at.name)).unwrap();
    let (from, to) = (&at.frames[20], &at.frames[2]);
    let block = &bytes[from.position as usize..at.frames[22].position as usize];
    disk.overwrite(path(&at.name), to.position, block).unwrap();
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    // Only the overwritten records are lost.
    let lost: u64 = plan.to_accept().iter().map(|range| range.end - range.start).sum();
    assert!((2..=3).contains(&lost), "{plan:#?}");
    check(&disk, &plan, "a repeated block");
}

/// Somebody has split a store into files of any length. The repair may lose only records that were
/// cut in two.
#[test]
fn a_store_is_put_together_from_pieces() {
    for length in [1500, 1001] {
        let disk = load("closed");
        let bytes = disk.read_file(store(2)).unwrap();
        disk.remove_file(store(2)).unwrap();
        let pieces = bytes.chunks(length);
        let cuts = pieces.len() as u64 - 1;
        for (number, piece) in pieces.enumerate() {
            disk.write_file(path(&format!("piece{number}")), piece).unwrap();
        }
        let plan = repair(&disk, Basis::Manifest, None).unwrap();
        let lost: u64 = plan.to_accept().iter().map(|range| range.end - range.start).sum();
        assert!(lost <= cuts, "{length}: {plan:#?}");
        check(&disk, &plan, "pieces");
    }
}

/// The MANIFEST and one store are missing. So no file mentions the missing store. Its records were
/// appended to the file of another store.
#[test]
fn an_unreferenced_store_is_found_inside_another_file() {
    let disk = load("closed");
    let both = [disk.read_file(store(1)).unwrap(), disk.read_file(store(2)).unwrap()].concat();
    disk.write_file(store(1), both).unwrap();
    for name in [names::store(2), names::index(2), "MANIFEST".to_string()] {
        disk.remove_file(path(&name)).unwrap();
    }
    whole(&disk, "two stores in one file");
}

/// A repair searches other directories only if the caller lists these directories.
#[test]
fn other_directories_are_searched_on_request() {
    let disk = load("closed");
    let backup = SimDisk::new(5);
    backup
        .write_file("/backup/deep/x.img", [vec![7; 4096], disk.read_file(store(2)).unwrap()].concat())
        .unwrap();
    disk.remove_file(store(2)).unwrap();
    let without = plan(&session(&disk).survey(Basis::Manifest).unwrap(), None).unwrap();
    assert!(!without.loss.is_nothing());
    let mut places = Places::default();
    places.add(Arc::new(backup), "/backup");
    let before = contents(&disk);
    let session = Session::lock_with(Arc::new(disk.clone()), Path::new("/log"), places).unwrap();
    let found = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    assert!(found.loss.is_nothing(), "{found:#?}");
    session.apply(&found, &[]).unwrap();
    drop(session);
    let records = check(&disk, &found, "a backup");
    assert!(records.keys().copied().eq(0..70));
    undo(&disk, &before, "a backup");
}

/// Somebody appended new records to a copy of the log. The original log has other records with the
/// same offsets. A repair of the original log must not use the records of the copy.
#[test]
fn records_of_a_diverged_copy_are_not_used() {
    let disk = load("closed");
    let other = disk.fork();
    let log = open(&disk);
    for offset in 70..160 {
        log.append(content(offset)).unwrap();
    }
    log.close().unwrap();
    let log = open(&other);
    log.truncate_back(69).unwrap();
    for _ in 69..160 {
        log.append(b"written by the copy, and by nobody else").unwrap();
    }
    log.close().unwrap();
    let id = store_at(&disk, 4).id;
    assert!(other.read_file(store(id)).is_some());
    disk.remove_file(store(id)).unwrap();
    disk.write_file(path("found"), other.read_file(store(id)).unwrap()).unwrap();
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert!(!plan.loss.is_nothing(), "{plan:#?}");
    assert!(plan.unknown.iter().any(|line| line.starts_with("found ")), "{:?}", plan.unknown);
    let records = check(&disk, &plan, "a copy");
    assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)));
}

#[test]
fn an_undo_restores_the_lock_file() {
    for lock in [None, Some(&b"4711\n"[..])] {
        let disk = load("head-zeroed-sealed");
        let _ = disk.remove_file(path("LOCK"));
        if let Some(lock) = lock {
            disk.write_file(path("LOCK"), lock).unwrap();
        }
        repair(&disk, Basis::Manifest, None).unwrap();
        session(&disk).undo().unwrap();
        assert_eq!(disk.read_file(path("LOCK")).as_deref(), lock);
    }
}

/// During a repair, moving one of the files fails. In an old version, this repair could not be
/// finished, and it could not be undone. Now the repair undoes itself.
#[test]
fn a_repair_rolls_back_if_a_file_cannot_be_moved() {
    for nth in 2..20 {
        let disk = load("head-zeroed-sealed");
        let before = contents(&disk);
        // The first rename puts the journal in place. So begin with the second rename.
        disk.inject(Fault::Error { operation: Operation::Rename, nth, error: FaultError::Io });
        let Err(error) = repair(&disk, Basis::Manifest, None) else {
            assert!(nth > 5);
            return;
        };
        assert!(
            matches!(&error, Error::RepairRefused { why } if why.contains("nothing was changed")),
            "{error}"
        );
        assert_eq!(pending(&disk, Path::new("/log")).unwrap(), None, "rename {nth}");
        assert!(contents(&disk) == before, "rename {nth}");
    }
    panic!("the repair has too many renames");
}

#[test]
fn stores_that_were_copied_as_text_are_restored() {
    for (log, id) in [("closed", 1), ("closed", 3), ("unclean", 2), ("unclean", 3)] {
        let disk = load(log);
        let bytes = disk.read_file(store(id)).unwrap();
        let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
        disk.write_file(store(id), lines.join(&b"\r\n"[..])).unwrap();
        let plan = whole(&disk, &format!("{log}, store {id}"));
        assert!(plan.causes.contains(&Cause::TextCopy { id }), "{:?}", plan.causes);
    }
}

/// Inserting bytes into a store shifts the later records. In the last store of a crashed log, these
/// records look like an unfinished write.
#[test]
fn records_after_inserted_bytes_are_found() {
    for (log, nth) in [("closed", 0), ("unclean", 2)] {
        for count in 1..=9 {
            let disk = load(log);
            let at = store_at(&disk, nth);
            let mut bytes = disk.read_file(path(&at.name)).unwrap();
            let position = at.frames[2].position as usize + 20;
            bytes.splice(position..position, vec![b'x'; count]);
            disk.write_file(path(&at.name), bytes).unwrap();
            whole(&disk, &format!("{log}, {count} bytes"));
        }
    }
}

/// The last records of a store are replaced with zeros. Only a copy of the store shows that they
/// existed.
#[test]
fn the_last_records_are_found_in_a_newer_copy() {
    let disk = load("unclean");
    let at = store_at(&disk, 2);
    disk.copy_file(path(&at.name), path("newer")).unwrap();
    disk.zero(path(&at.name), at.frames[2].position..at.end_of_frames()).unwrap();
    whole(&disk, "a newer copy");
}

/// A closed log is copied. Then each of the two logs appends to its existing store, so the two
/// stores have the same epoch.
#[test]
fn later_records_of_a_diverged_copy_with_the_same_epoch_are_not_used() {
    let disk = load("closed");
    let other = disk.fork();
    let log = open(&other);
    for _ in 0..3 {
        log.append(b"copy").unwrap();
    }
    log.close().unwrap();
    let log = open(&disk);
    log.append(content(70)).unwrap();
    let disk = after(&disk, Loss::LoseAll);
    drop(log);
    for at in take_apart(&other).stores {
        disk.write_file(path(&format!("copy{}", at.id)), other.read_file(path(&at.name)).unwrap()).unwrap();
    }
    assert_eq!(repair(&disk, Basis::Manifest, None).unwrap().offsets, 0..71);
}

#[test]
fn a_store_that_was_cut_after_a_header_loses_nothing() {
    let disk = load("closed");
    let (at, bytes) = (store_at(&disk, 1), disk.read_file(store(2)).unwrap());
    let (first, second) = bytes.split_at(at.frames[5].position as usize + 16);
    disk.remove_file(store(2)).unwrap();
    disk.write_file(path("xaa"), first).unwrap();
    disk.write_file(path("xab"), second).unwrap();
    let plan = whole(&disk, "two pieces");
    let listed: Vec<u64> = plan.recovered.iter().flat_map(|found| found.offsets.clone()).collect();
    assert_eq!(listed, at.frames.iter().filter_map(|frame| frame.offset).collect::<Vec<_>>());
}

/// All files were converted to UTF-8, so no head is intact. The repair must still find the log's
/// uuid in these files.
#[test]
fn a_log_that_was_saved_as_utf8_is_restored() {
    let disk = load("closed");
    for name in disk.file_names("/log") {
        let text: String = disk.read_file(path(&name)).unwrap().into_iter().map(char::from).collect();
        disk.write_file(path(&name), text.as_bytes()).unwrap();
    }
    whole(&disk, "UTF-8");
}

#[test]
fn traces_of_a_later_segment_make_the_end_unknown() {
    for has_records in [false, true] {
        let disk = load("closed");
        if has_records {
            disk.write_file(path("found"), &disk.read_file(store(3)).unwrap()[1024..]).unwrap();
            disk.remove_file(path(&names::index(3))).unwrap();
        }
        disk.remove_file(store(3)).unwrap();
        disk.remove_file(path("MANIFEST")).unwrap();
        let plan = plan(&session(&disk).survey(Basis::Manifest).unwrap(), None).unwrap();
        assert!(plan.loss.open_from.is_some(), "{plan:#?}");
    }
}

/// `sed -i` has changed the length of two records in each store.
#[test]
fn edited_stores_lose_only_the_edited_records() {
    let cases = [false, true].into_iter().flat_map(|one| [(one, false), (one, true)]);
    for (has_manifest, has_copy) in cases {
        for (log, length) in ["closed", "unclean"].into_iter().flat_map(|log| (0..20).map(move |n| (log, n)))
        {
            let name = format!("{log}, {length} bytes, manifest {has_manifest}, copy {has_copy}");
            let disk = load(log);
            let mut edited = Vec::new();
            for at in take_apart(&disk).stores.iter().filter(|at| at.frames.len() > 7) {
                let mut bytes = disk.read_file(path(&at.name)).unwrap();
                if has_copy {
                    disk.write_file(path(&format!("{}.bak", at.name)), &bytes).unwrap();
                }
                for frame in [&at.frames[4], &at.frames[0]] {
                    let start = frame.position as usize + 17;
                    bytes.splice(start..start + 9, vec![b'x'; length]);
                    edited.extend(frame.offset.filter(|_| !has_copy));
                }
                disk.write_file(path(&at.name), bytes).unwrap();
            }
            if !has_manifest {
                disk.remove_file(path("MANIFEST")).unwrap();
            }
            let plan = repair(&disk, Basis::Manifest, None).unwrap();
            let kept: Vec<u64> = check(&disk, &plan, &name).into_keys().collect();
            assert_eq!(kept, (0..70).filter(|offset| !edited.contains(offset)).collect::<Vec<_>>(), "{name}");
        }
    }
}
