//! More tests for promise G5. These tests check which evidence proves that a record was
//! acknowledged.
//!
//! These tests fail if:
//!
//! - an interrupted recovery has left a copy, and the next recovery ignores the base of this copy;
//! - the recovery ignores frames in a store that the manifest does not list;
//! - a frame counts as evidence although it does not say which records are durable.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use stonelog::Options;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Disk, OpenMode, OsDisk, read_exact_at, write_all_at};
use stonelog::internals::SimInternals;
use stonelog::internals::frame::{self, Kind, Lag, PayloadChecksum, Seed};
use stonelog::internals::scan::{Extent, Source, scan};
use stonelog::internals::store::{FIRST_FRAME, Head};

use testkit::common::{
    DIRECTORY, after, append, check, content, damage, files, killed, manual, open, options, path, take_apart,
};

/// The first recovery finds eight records that are proven to be durable. The only proof is a
/// watermark that exists only in the page cache. The recovery starts to copy the later records into
/// a new store with base offset 8, and then crashes. The crash loses the watermark. But the base of
/// the copy still proves that the eight records were durable.
#[test]
fn a_copy_left_by_a_crashed_recovery_proves_durability() {
    let mut leftovers = 0;
    for seed in 0..8 {
        let disk = SimDisk::new(seed);
        let log = manual(&disk).open(DIRECTORY).unwrap();
        append(&log, 8);
        log.sync().unwrap();
        append(&log, 6);
        disk.crash_mid_write(true);
        disk.crash_at_mutation(1);
        let _ = log.sync();
        let cached = killed(&disk);
        cached.record_moments(true);
        drop(options(&cached).open(DIRECTORY));
        for moment in cached.take_moments() {
            let world = after(&moment.disk, Loss::LoseAll);
            let rest = take_apart(&world);
            let named: Vec<&String> = rest.stores.iter().map(|store| &store.name).collect();
            let copy = testkit::common::stores(&world).into_iter().find(|name| !named.contains(&name));
            let base = copy.and_then(|copy| {
                let bytes = world.read_file(path(&copy))?;
                let base = bytes.get(520..528)?.try_into().map(u64::from_le_bytes).ok();
                base.filter(|_| bytes[512..520] == *b"STONBASE")
            });
            if base != Some(8) {
                continue;
            }
            leftovers += 1;
            assert_eq!(open(&world.fork()).offsets(), 0..8, "without damage it opens");
            let store = &rest.stores[0];
            let last = store.frames.iter().find(|frame| frame.offset == Some(7)).unwrap();
            world.flip_bit(path(&store.name), last.position + 16, 3).unwrap();
            let found = damage(options(&world).open(DIRECTORY));
            assert_eq!(found.offsets, Some(7..8));
            assert!(found.proof.unwrap().contains("left by an interrupted recovery"), "{seed}");
        }
    }
    assert!(leftovers > 0, "no recovery left a copy that proves anything");
}

/// The log adds a store to the manifest before it writes the first frame to this store. So if an
/// unlisted store has frames, the manifest has lost an edit.
#[test]
fn frames_in_an_unlisted_store_prove_a_lost_manifest_edit() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 5);
    let world = after(&disk, Loss::LoseAll);
    // Keep only the first edit of the MANIFEST. All removed edits are Create edits.
    let manifest = world.read_file(path("MANIFEST")).unwrap();
    let init = u32::from_le_bytes(manifest[516..520].try_into().unwrap()) & 0x0fff_ffff;
    let second = 512 + frame::frame_bytes(init);
    world.zero(path("MANIFEST"), second..manifest.len() as u64).unwrap();
    let before = files(&world);
    let found = damage(options(&world).open(DIRECTORY));
    assert_eq!(found.file, PathBuf::from(path("MANIFEST")));
    let mut now = files(&world);
    now.insert("LOCK".to_string(), before["LOCK"].clone());
    assert_eq!(now, before, "nothing was removed");
}

/// Some frames do not say which records are durable. Such a frame proves nothing about earlier
/// records. So a gap before such a frame counts as a torn write.
#[test]
fn a_frame_with_an_unknown_lag_does_not_prove_durability() {
    let disk = SimDisk::new(2);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 6);
    log.sync().unwrap();
    for lag in [Lag::NONE, Lag::between(6, 6)] {
        let world = after(&disk, Loss::LoseAll);
        let store = take_apart(&world).stores.remove(0);
        let bytes = world.read_file(path(&store.name)).unwrap();
        let head = Head::parse(&bytes).unwrap();
        let seed = Seed::of_segment(&head.uuid, head.id);
        // Simulate a crash during a long write. Record 6 is torn, and record 7 is complete.
        let payload = content(7);
        let header =
            frame::Header { kind: Kind::Record, timed: false, length: payload.len() as u32, ordinal: 7, lag };
        let mut frame = frame::encode_header(&header, PayloadChecksum::of(&payload), seed).to_vec();
        frame.extend(&payload);
        let end = store.frames.iter().rfind(|frame| frame.offset.is_some()).unwrap().padded_end;
        assert!(end > FIRST_FRAME);
        world.overwrite(path(&store.name), end, vec![0x55; 64]).unwrap();
        world.overwrite(path(&store.name), end + 64, &frame).unwrap();
        if lag == Lag::NONE {
            check(&open(&world), 0..6);
        } else {
            // With this `lag`, the frame of record 7 says which records are durable. So the frame
            // proves that record 6 was durable.
            let found = damage(options(&world).open(DIRECTORY));
            assert_eq!(found.offsets, Some(6..7));
        }
    }
}

/// Tests promise G5. A clean close proves that the last record was durable. This proof must still
/// exist after the log was opened again.
#[test]
fn the_durability_proof_of_a_clean_close_survives_reopening() {
    for records in [1, 5, 40] {
        let disk = SimDisk::new(records);
        let log = open(&disk);
        append(&log, records);
        log.close().unwrap();
        let log = open(&disk);
        let world = killed(&disk);
        drop(log);
        let store = take_apart(&world).stores.into_iter().rfind(|store| !store.frames.is_empty()).unwrap();
        let last = store.frames.iter().rfind(|frame| frame.offset == Some(records - 1)).unwrap();
        world.flip_bit(path(&store.name), last.position + 5, 1).unwrap();
        let found = damage(options(&world).open(DIRECTORY));
        assert_eq!(found.offsets, Some(records - 1..records));
    }
}

/// Tests promise G5. The last frame of a file comes after a gap. This frame ends with zeros, and
/// the rest of the file is zeros too. A scan must still find this frame.
#[test]
fn a_frame_that_ends_in_zeros_is_found_after_a_gap() {
    let seed = Seed::of_segment(&[7; 16], 1);
    let frame = |kind, ordinal, payload: &[u8]| {
        let header = frame::Header {
            kind,
            timed: false,
            length: payload.len() as u32,
            ordinal,
            lag: Lag::between(u64::from(ordinal), 0),
        };
        let header =
            if kind == Kind::Mark { frame::Header { lag: Lag::between(0, 0), ..header } } else { header };
        let mut bytes = frame::encode_header(&header, PayloadChecksum::of(payload), seed).to_vec();
        bytes.extend(payload);
        bytes.resize(bytes.len().next_multiple_of(8), 0);
        bytes
    };
    // Each entry has the frame after the gap, and the number of records that this frame proves to
    // be durable.
    let lasts = [
        (frame(Kind::Mark, 3, b""), 3),
        (frame(Kind::Record, 3, b""), 0),
        (frame(Kind::Record, 3, &[0; 100]), 0),
    ];
    for (last, durable) in lasts {
        for behind in [0, 8, 4096, 3 << 20] {
            let mut bytes = vec![0; FIRST_FRAME as usize];
            bytes.extend(frame(Kind::Record, 0, b"first"));
            bytes.extend(frame(Kind::Record, 1, b"second"));
            let gap = bytes.len() as u64;
            bytes.extend(vec![0; 64]);
            let at = bytes.len() as u64;
            bytes.extend(&last);
            bytes.resize(bytes.len() + behind, 0);
            let end = bytes.len() as u64;
            let extent = Extent { seed, start: FIRST_FRAME, end, base: Some(0), ordinal_end: None };
            let mut found = Vec::new();
            let outcome = scan(&bytes[..], &extent, |frame| found.push(frame.position));
            assert_eq!(found.last(), Some(&at), "{behind} zeros behind it");
            assert_eq!(outcome.broken.map(|broken| broken.position), Some(gap));
            assert_eq!(outcome.watermark.map(|mark| mark.relative), Some(durable));
        }
    }
}

/// Tests promise G5. On a real disk, the scan bypasses the page cache when it reads reserved space.
/// But a frame far after a gap might exist only in the page cache. The scan must still find this
/// frame.
#[test]
fn a_frame_after_reserved_space_is_found_on_a_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let options = || Options::new().segment_bytes(16 << 20);
    let log = options().open(dir.path().join("log")).unwrap();
    append(&log, 10);
    // Copy the files of the open log, as after a kill. In the copy, replace the last five records
    // with zeros. Then write the last record again, far after its old position.
    for far in [64, 5_000, 2 << 20, 5 << 20] {
        let world = dir.path().join(format!("{far}"));
        OsDisk.create_dir(&world).unwrap();
        for entry in OsDisk.list(&dir.path().join("log")).unwrap() {
            let from = OsDisk.open(&dir.path().join("log").join(&entry.name), OpenMode::Read).unwrap();
            let mut bytes = vec![0; entry.length as usize];
            read_exact_at(&*from, &mut bytes, 0).unwrap();
            let to = OsDisk.open(&world.join(&entry.name), OpenMode::CreateNew).unwrap();
            write_all_at(&*to, &bytes, 0).unwrap();
            let Some(head) = Head::parse(&bytes).filter(|_| entry.name.ends_with("1.store")) else {
                continue;
            };
            let seed = Seed::of_segment(&head.uuid, head.id);
            let end = bytes.len() as u64;
            let extent = Extent { seed, start: FIRST_FRAME, end, base: Some(0), ordinal_end: None };
            let mut frames = Vec::new();
            scan(&bytes[..], &extent, |frame| frames.push(frame));
            let records: Vec<_> = frames.iter().filter(|frame| frame.header.kind == Kind::Record).collect();
            let (fifth, last) = (records[5].position, records[9]);
            let (from, length) = (last.position as usize, last.header.frame_bytes() as usize);
            let zeros = vec![0; frames.last().unwrap().position as usize + 16 - fifth as usize];
            write_all_at(&*to, &zeros, fifth).unwrap();
            to.reserve(16 << 20).unwrap();
            write_all_at(&*to, &bytes[from..from + length], last.position + far).unwrap();
        }
        let found = damage(options().open(&world));
        assert_eq!(found.offsets.map(|offsets| offsets.start), Some(5), "{far} bytes behind");
    }
}

/// Tests promise G5. Before the search, a scan looks for the last byte that is not zero. Bytes that
/// are unreadable during this first step may be readable later. So the search must include these
/// bytes.
#[test]
fn temporarily_unreadable_bytes_are_searched_again() {
    struct FailsOnce<'a>(&'a [u8], AtomicBool);
    impl Source for FailsOnce<'_> {
        fn length(&self) -> u64 {
            self.0.len() as u64
        }

        fn read(&self, position: u64, buffer: &mut [u8]) -> std::io::Result<()> {
            let behind = position + buffer.len() as u64;
            // The first read covers the whole window, and fails. The next read covers only the last
            // page of the window, and fails too.
            if behind == self.length() && position > 0 && !self.1.load(Ordering::Relaxed) {
                self.1.store(buffer.len() <= 4096, Ordering::Relaxed);
                return Err(std::io::Error::other("not now"));
            }
            self.0.read(position, buffer)
        }
    }
    let seed = Seed::of_segment(&[7; 16], 1);
    let mut bytes = vec![0; 3 << 20];
    let header =
        frame::Header { kind: Kind::Mark, timed: false, length: 0, ordinal: 3, lag: Lag::between(0, 0) };
    let mark = frame::encode_header(&header, PayloadChecksum::of(b""), seed);
    let at = bytes.len() - 64;
    bytes[at..at + mark.len()].copy_from_slice(&mark);
    let end = bytes.len() as u64;
    let extent = Extent { seed, start: FIRST_FRAME, end, base: Some(0), ordinal_end: None };
    let outcome = scan(&FailsOnce(&bytes, AtomicBool::new(false)), &extent, |_| {});
    assert_eq!(outcome.watermark.map(|mark| mark.relative), Some(3));
    assert!(!outcome.unreadable.is_empty(), "nothing was unreadable");
}

/// Tests promise G5. The log writes a mark frame after the last record. This frame proves that the
/// record was durable. The log writes this frame even if the records fill the store completely.
#[test]
fn a_mark_follows_the_last_record_even_in_a_full_store() {
    // The first record has a different length in each run, so that at least one run fills the store
    // exactly.
    for first in (0..128).step_by(8) {
        let disk = SimDisk::new(1);
        let log = open(&disk);
        log.append(vec![7; first]).unwrap();
        for end in 2..=30 {
            log.append([7; 104]).unwrap();
            let left = after(&disk, Loss::KeepAll);
            left.remove_file(path("WATERMARK")).unwrap();
            let recovered = open(&left);
            assert_eq!(recovered.recovery().proven_end, end, "{}", recovered.recovery());
        }
    }
}
