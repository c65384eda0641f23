//! Tests forged files with valid checksums. An earlier version accepted each of these files.

use stonelog::internals::repair::{self, Basis, Session};

use super::*;
use testkit::fuzz;

/// According to a Close edit, a store had more records than the store can contain. An old version
/// needed gigabytes of memory to open this log (G9). Now the log compares the number of records
/// with the length of the store. If the number is too high, the log reports damage.
#[test]
fn a_close_edit_with_a_forged_count_is_damage() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, "r", 0..10);
    log.close().unwrap();
    drop(log);
    let found = manifest::read(&disk, Path::new(DIRECTORY)).unwrap();
    let Reading::Whole { state, generation, length, .. } = found else { panic!("{found:?}") };
    // The Close edit is the last frame. This frame has a header of 16 bytes, a payload of 18 bytes,
    // and padding. The last 8 bytes of the payload hold the record count.
    let mut bytes = disk.read_file(path("MANIFEST")).unwrap();
    let frame = &mut bytes[usize::try_from(length).unwrap() - 40..];
    let header = decode_header(frame[..16].try_into().unwrap()).unwrap();
    assert_eq!(header.length, 18);
    frame[26..34].copy_from_slice(&(u64::from(u32::MAX) - 1).to_le_bytes());
    let (sum, seed) = (PayloadChecksum::of(&frame[16..34]), Seed::of_manifest(&state.uuid, generation));
    frame[..16].copy_from_slice(&encode_header(&header, sum, seed));
    disk.write_file(path("MANIFEST"), bytes).unwrap();
    assert!(matches!(options(&disk).open(DIRECTORY), Err(Error::Damaged(_))));
}

/// Creates a closed log with one record, whose frame ends at byte 1112. Then replaces the
/// Close edit. The record consists of zeros, so it looks like reserved space.
fn closed_with(close: Close) -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    log.append([0; 64]).unwrap();
    log.close().unwrap();
    drop(log);
    let found = manifest::read(&disk, Path::new(DIRECTORY)).unwrap();
    let Reading::Whole { mut state, .. } = found else { panic!("{found:?}") };
    assert_eq!(state.closed.replace(close), Some(Close { length: 1112, next_offset: 1 }));
    let forged = fuzz::mutate::forge_manifest(&state.uuid, 9, &state.edits(), None);
    disk.write_file(path("MANIFEST"), forged).unwrap();
    let mut store = disk.read_file(path(FIRST_STORE)).unwrap();
    store.extend([0; 64]);
    disk.write_file(path(FIRST_STORE), store).unwrap();
    disk
}

fn closed_with_length(length: u64) -> SimDisk {
    closed_with(Close { length, next_offset: 1 })
}

fn keeps_old_and_new_records(disk: &SimDisk) {
    let check_all = |log: &Log| {
        assert_eq!(log.read(0).unwrap()[..], [0; 64]);
        assert_eq!(&log.read(2).unwrap()[..], b"r2");
        assert_eq!(log.records(..).map(Result::unwrap).count(), 3);
    };
    let log = open(disk);
    append(&log, "r", 1..3);
    check_all(&log);
    kill(disk, log);
    check_all(&open(disk));
}

/// The store length in a Close edit is not the end of the last record. An old version appended at
/// that position. Then either the old records or the new records could not be read.
#[test]
fn a_close_edit_with_a_wrong_length_is_not_trusted() {
    // A store of these lengths cannot contain the record.
    for length in [8, 1000] {
        assert!(is_damage(options(&closed_with_length(length)).open(DIRECTORY)));
    }
    for length in 1040..1200 {
        println!("length {length}");
        keeps_old_and_new_records(&closed_with_length(length));
    }
}

#[test]
fn a_close_edit_without_room_for_its_records_hides_no_record() {
    for length in (1000..1040).step_by(8) {
        let log = serve_or_not(&closed_with_length(length)).unwrap();
        assert_eq!(log.read(0).unwrap()[..], [0; 64], "length {length}");
    }
}

#[test]
fn a_too_short_close_edit_is_not_trusted_if_its_last_record_is_missing() {
    let disk = closed_with(Close { length: 1056, next_offset: 2 });
    assert!(is_damage(options(&disk).open(DIRECTORY)));
}

/// The MANIFEST points to valid frames at a position that is not a multiple of 8.
#[test]
fn a_refresh_reports_misaligned_frames_as_damage() {
    let disk = SimDisk::new(1);
    let uuid = killed_after(&disk, 0..3);
    let log = options(&disk).open_read_only(DIRECTORY).unwrap();
    let mut store = disk.read_file(path(FIRST_STORE)).unwrap();
    store.splice(1024..1024, [0; 4]);
    disk.write_file(path(FIRST_STORE), store).unwrap();
    let born = Some(manifest::Born { durable_end: 0, length: 1028 });
    let edits = [init_of(uuid), Edit::Create { id: 1, base: Some(0), born }];
    disk.write_file(path("MANIFEST"), fuzz::mutate::forge_manifest(&uuid, 9, &edits, None)).unwrap();
    assert!(is_damage(log.refresh()));
}

#[test]
fn a_repair_of_a_close_edit_with_a_wrong_length_loses_no_record() {
    for length in (1000..1200).step_by(4) {
        println!("length {length}");
        let disk = closed_with_length(length);
        let session = Session::lock(Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap();
        let plan = repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
        session.apply(&plan, &[]).unwrap();
        drop(session);
        keeps_old_and_new_records(&disk);
    }
}

// ---- forged manifests: only the checksums are valid --------------------------------------------

const UUID: [u8; 16] = *b"forged forged fo";

fn init(first_offset: u64, last_id: u64) -> Edit {
    Edit::Init { uuid: UUID, created_millis: 1, first_offset, last_id }
}

fn created(id: u64, base: Option<u64>) -> Edit {
    Edit::Create { id, base, born: None }
}

fn sealed(id: u64, next_offset: u64, length: u64) -> Edit {
    Edit::Seal { id, seal: Seal { next_offset, length, first_millis: 0, last_millis: 0 } }
}

/// Creates a disk that contains only a MANIFEST with the given edits.
fn forged(edits: &[Edit]) -> SimDisk {
    let disk = SimDisk::new(1);
    let bytes = fuzz::mutate::forge_manifest(&UUID, 1, edits, None);
    disk.write_file(path("MANIFEST"), bytes).unwrap();
    disk
}

fn is_damage<T: std::fmt::Debug>(outcome: Result<T, Error>) -> bool {
    matches!(outcome, Err(Error::Damaged(_)))
}

/// Tests promise G9. When an old version rebuilt an index, it reserved memory for the highest
/// possible number of records. The old version computed this number from the length in the
/// manifest, and not from the length of the file. For a length of 2^64 bytes, the old version
/// needed 32 GiB of memory, and the system killed the process.
#[test]
fn a_forged_seal_length_does_not_determine_the_index_size() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, "r", 0..1);
    log.close().unwrap();
    let store = disk.read_file(path(FIRST_STORE)).unwrap();
    let uuid = *store[16..32].first_chunk::<16>().unwrap();
    let end = u64::from(u32::MAX);
    let edits = [
        Edit::Init { uuid, created_millis: 1, first_offset: 0, last_id: 1 },
        created(1, Some(0)),
        sealed(1, end, u64::MAX),
    ];
    disk.write_file(path("MANIFEST"), fuzz::mutate::forge_manifest(&uuid, 9, &edits, None)).unwrap();
    let log = options(&disk).on_damage(DamagePolicy::Serve).open_read_only(DIRECTORY).unwrap();
    check(&log, "r", 0..1);
    assert!(is_damage(log.read(1)));
    assert!(is_damage(log.read(end - 1)));
    // The length of the store limits the number of records. The only frame in this store has 32
    // bytes, including a timestamp. The smallest possible frame has 16 bytes. So a store of this
    // length can hold at most two records.
    assert_eq!(store.len(), 1024 + 32);
    assert_eq!(log.readable_from(2), end, "nobody has to ask for each of them");
}

/// The manifest proves that a record exists, but no store contains this record. An old version
/// reported the record as out of range. Now the log reports the record as damaged.
#[test]
fn a_record_that_no_store_holds_is_damaged_and_not_out_of_range() {
    let born = Some(Born { durable_end: 10, length: 2000 });
    let disk = forged(&[init(0, 1), Edit::Create { id: 1, base: Some(0), born }]);
    let log = options(&disk).on_damage(DamagePolicy::Serve).open_read_only(DIRECTORY).unwrap();
    assert_eq!(log.offsets(), 0..10);
    assert!(is_damage(log.read(0)));
    assert!(is_damage(log.reader(9).next().map(|record| record.map(|record| record.offset()))));
    assert_eq!(log.readable_from(0), 10);
}

/// Tests promise G1. In an old version, the manifest could list `Damaged` and `Lost` ranges beyond
/// the end of the log. Later, new records got offsets in these ranges, and the log reported the new
/// records as damaged. Now opening the log removes such ranges.
#[test]
fn records_appended_at_offsets_once_marked_damaged_are_readable() {
    for range in [Edit::Damaged { offsets: 0..5 }, Edit::Lost { offsets: 0..5 }] {
        let disk = forged(&[init(0, 0), range]);
        // The offsets of lost records are never used again.
        for offset in 5..7 {
            let log = serve(&disk);
            append(&log, "r", offset..offset + 1);
            let read = |offset: u64| log.read(offset).unwrap().to_vec();
            assert!((5..=offset).all(|offset| read(offset) == format!("r{offset}").into_bytes()));
            log.close().unwrap();
        }
    }
}

/// If a manifest lists an offset first as damaged and then as lost, the offset counts as lost. So
/// the order of the ranges matters. An old version wrote all damaged ranges before all lost ranges.
/// So rewriting a manifest could change damaged offsets into lost offsets.
#[test]
fn a_rewritten_manifest_keeps_overlapping_damaged_and_lost_ranges() {
    let edits = [init(0, 0), Edit::Lost { offsets: 3..5 }, Edit::Damaged { offsets: 0..9 }];
    let state = State::fold(edits).unwrap();
    assert_eq!(State::fold(state.edits()), Ok(state));
}

/// An Epoch or a Drop can give a segment a new first offset or a new predecessor. An old version did
/// not check the result. It read such a manifest as intact, and could then not write the next one.
#[test]
fn an_epoch_or_a_drop_that_leaves_overlapping_segments_is_damage() {
    let after_a_seal = |rest: &[Edit]| {
        [&[init(0, 0), created(1, None), sealed(1, 61, 2000), created(2, None)], rest].concat()
    };
    let drop = Edit::Drop { id: 2, quarantine: false };
    for rest in [
        vec![Edit::Epoch(manifest::Epoch { id: 7, start: 57 })],
        vec![created(3, Some(9)), drop.clone()],
        vec![created(3, None), drop.clone(), sealed(3, 9, 2000)],
    ] {
        let reading = manifest::read(&forged(&after_a_seal(&rest)), Path::new(DIRECTORY)).unwrap();
        assert!(matches!(reading, Reading::Damaged(_)), "{rest:?}: {reading:?}");
    }
    let state = State::fold(after_a_seal(&[created(3, None), drop])).unwrap();
    assert_eq!(state.segments[&3].base, Some(61));
    assert_eq!(State::fold(state.edits()), Ok(state));
}

/// An old version accepted a Close edit with a wrong end. If this end was below the last sealed
/// segment, the log used some offsets twice. If this end was below the base of the store, reads
/// returned a wrong record. Now a log with such an edit does not open.
#[test]
fn a_close_edit_with_an_end_that_is_too_low_is_damage() {
    for edits in [
        vec![created(1, None), sealed(1, 2, 2000), Edit::Close(Close { length: 0, next_offset: 1 })],
        vec![created(1, Some(8)), Edit::Close(Close { length: 2000, next_offset: 7 })],
    ] {
        let disk = forged(&[vec![init(0, 1)], edits].concat());
        for policy in [DamagePolicy::Refuse, DamagePolicy::Serve] {
            assert!(is_damage(options(&disk).on_damage(policy).open(DIRECTORY)));
        }
    }
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, "r", 0..3);
    log.close().unwrap();
    let uuid = *disk.read_file(path(FIRST_STORE)).unwrap()[16..32].first_chunk::<16>().unwrap();
    let edits = [
        Edit::Init { uuid, created_millis: 1, first_offset: 0, last_id: 1 },
        created(1, Some(0)),
        Edit::Close(Close { length: 41, next_offset: 0 }),
    ];
    disk.write_file(path("MANIFEST"), fuzz::mutate::forge_manifest(&uuid, 9, &edits, None)).unwrap();
    assert!(is_damage(options(&disk).open(DIRECTORY)));
}

/// According to a forged manifest, a segment begins before the end of the previous segment. An old
/// version opened such a log, but then wrote a manifest that could not be read. Now such a log does
/// not open.
#[test]
fn a_segment_that_overlaps_the_previous_one_is_rejected() {
    let disk = forged(&[init(0, 2), created(1, None), sealed(1, 9, 2000), created(2, Some(8))]);
    assert!(is_damage(serve_or_not(&disk)));
}

fn serve_or_not(disk: &SimDisk) -> Result<Log, Error> {
    options(disk).on_damage(DamagePolicy::Serve).open(DIRECTORY)
}

/// A manifest can say that the highest possible segment id is already used. In an old version, the
/// next segment got an invalid id, and the log did not open again. Now such a log rejects appends.
#[test]
fn a_log_without_free_segment_ids_rejects_appends_and_reopens() {
    let disk = forged(&[init(0, 1 << 62)]);
    for _ in 0..2 {
        let log = serve_or_not(&disk).unwrap();
        assert!(is_damage(log.append("no place for it")));
        drop(log);
        disk.process_crash();
    }
}

/// Tests promise G9. An old version accepted any offset from disk, so the next offset could
/// overflow. Now there is an upper limit for offsets.
#[test]
fn a_stored_offset_above_the_maximum_is_rejected() {
    for first in [u64::MAX, u64::MAX - 1, (1 << 63) + 1] {
        let disk = forged(&[init(first, 0)]);
        let reading = manifest::read(&disk, Path::new(DIRECTORY)).unwrap();
        assert!(matches!(reading, Reading::Damaged(_)), "{reading:?}");
        assert!(is_damage(serve_or_not(&disk)));
    }
    // The offset `1 << 63` is also above the limit, `LARGEST_END`.
    assert!(is_damage(serve_or_not(&forged(&[init(1 << 63, 0)]))));
    let disk = forged(&[init(1 << 62, 0)]);
    let log = serve_or_not(&disk).unwrap();
    assert_eq!(log.append("far").unwrap(), 1 << 62);
    log.close().unwrap();
    assert_eq!(serve_or_not(&disk).unwrap().offsets(), 1 << 62..(1 << 62) + 1);
}

/// A manifest contains the same Seal edit twice. In an old version, the second edit split a lost
/// range into two ranges. Then some lost records were no longer marked as lost, and the log
/// reported them as missing.
#[test]
fn a_duplicate_seal_edit_does_not_change_a_lost_range() {
    let edits =
        [init(0, 0), Edit::Lost { offsets: 3..12 }, created(1, None), sealed(1, 8, 2000), sealed(1, 8, 2000)];
    let state = State::fold(edits).unwrap();
    assert!(state.lost.covers(&(3..12)));
}

/// After a clean close, an old version used the index file without a check. With a forged index,
/// some records could not be read. Now the log notices a wrong index, and scans the store once.
#[test]
fn a_wrong_index_of_the_active_segment_loses_no_record() {
    const INDEX: &str = "0000000000000001.index";
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, "r", 0..40);
    log.close().unwrap();
    let mut index = disk.read_file(path(INDEX)).unwrap();
    // Change bits in all entries. Then some entries point to another record, and some entries point
    // to no record.
    for byte in index.iter_mut().skip(64) {
        *byte ^= 0x15;
    }
    fuzz::mutate::reseal_index(&mut index);
    disk.write_file(path(INDEX), index).unwrap();
    let log = options(&disk).open_read_only(DIRECTORY).unwrap();
    check(&log, "r", 0..40);
    let log = open(&disk);
    check(&log, "r", 0..40);
    append(&log, "r", 40..44);
    check(&log, "r", 0..44);
}

/// Creates a log with these records, and kills the process. Returns the uuid of the log.
fn killed_after(disk: &SimDisk, records: Range<u64>) -> [u8; 16] {
    let log = open(disk);
    append(&log, "r", records);
    kill(disk, log);
    *disk.read_file(path(FIRST_STORE)).unwrap()[16..32].first_chunk::<16>().unwrap()
}

/// Tests promises G9 and G11. A forged Close edit says that no store is in use, but there is a
/// store with records. An old version deleted this store when it opened the log. Now the log scans
/// every store that has a base.
#[test]
fn a_forged_close_edit_without_a_store_removes_no_records() {
    for stated in [0, 3, 5] {
        let disk = SimDisk::new(1);
        let uuid = killed_after(&disk, 0..5);
        let edits = [
            init_of(uuid),
            Edit::Create { id: 1, base: Some(0), born: None },
            Edit::Close(Close { length: 0, next_offset: stated }),
        ];
        disk.write_file(path("MANIFEST"), fuzz::mutate::forge_manifest(&uuid, 9, &edits, None)).unwrap();
        check(&open(&disk), "r", 0..5);
    }
}

/// Tests promise G5. A store has records whose offsets belong to the next store. This is damage.
/// With `Serve`, an old version lost records of the first store. Now the log uses the frames to
/// find the end of the first store.
#[test]
fn an_overlapping_store_is_served_up_to_the_next_base() {
    let disk = SimDisk::new(1);
    let uuid = killed_after(&disk, 0..7);
    let edits = [
        init_of(uuid),
        Edit::Create { id: 1, base: Some(0), born: None },
        Edit::Create { id: 2, base: None, born: None },
        Edit::Create { id: 3, base: Some(4), born: None },
    ];
    disk.write_file(path("MANIFEST"), fuzz::mutate::forge_manifest(&uuid, 9, &edits, None)).unwrap();
    assert!(matches!(options(&disk).open(DIRECTORY), Err(Error::Damaged(_))));
    let log = options(&disk).on_damage(DamagePolicy::Serve).open(DIRECTORY).unwrap();
    for offset in 0..4 {
        assert_eq!(&log.read(offset).unwrap()[..], format!("r{offset}").as_bytes(), "{offset}");
    }
}

/// A prepared store is too short, and a Close edit says that no store is in use. In an old version,
/// the repair kept this store, and then the repaired log did not open. Now the repair checks the
/// length of the store.
#[test]
fn a_repair_does_not_keep_a_truncated_store() {
    let disk = SimDisk::new(1);
    let uuid = killed_after(&disk, 0..1);
    disk.truncate(path(FIRST_STORE), 60).unwrap();
    let edits = [init_of(uuid), created(1, Some(0)), Edit::Close(Close { length: 0, next_offset: 0 })];
    disk.write_file(path("MANIFEST"), fuzz::mutate::forge_manifest(&uuid, 9, &edits, None)).unwrap();
    assert!(is_damage(options(&disk).open(DIRECTORY)));
    let session = Session::lock(Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap();
    let plan = repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    session.apply(&plan, &plan.to_accept()).unwrap();
    drop(session);
    assert_eq!(open(&disk).offsets(), 0..0);
}

fn init_of(uuid: [u8; 16]) -> Edit {
    Edit::Init { uuid, created_millis: 1, first_offset: 0, last_id: 9 }
}

/// The MANIFEST of a copied log contains a Copied edit. When the copy is opened for writing for the
/// first time, it starts a new epoch. The original log does not know this epoch.
#[test]
fn a_copy_of_a_log_has_an_epoch_of_its_own() {
    let original = open(&forged(&[init(0, 0)]));
    let disk = forged(&[init(0, 0), Edit::Copied { end: 0 }]);
    let copy = open(&disk);
    copy.resume(original.position(0)).unwrap();
    let position = copy.position(0);
    assert!(matches!(original.resume(position).map(drop), Err(Error::PositionMismatch { .. })));
    copy.close().unwrap();
    drop(copy);
    assert_eq!(open(&disk).position(0), position, "only the first opening begins one");
}
