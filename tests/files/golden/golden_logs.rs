//! Creates the golden logs. Each golden log is an example of one state that the files of a log can
//! have.
//!
//! This module runs only with `STONELOG_BLESS=logs`. Normal test runs use the committed files. The
//! logs are small: they have few records, in segments of 4 KiB. The module `golden_damage` damages
//! these logs.

use stonelog::Log;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::JournalInternals;
use stonelog::internals::SimInternals;
use stonelog::internals::manifest::Edit;
use stonelog::internals::names;
use stonelog::internals::recovery::StoreFindings;
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME, Origin};

use super::forge::{self, MANIFEST, findings, manifest_frames, rewrite, rewrite_raw, without_room};
use super::golden_damage::*;
use testkit::common::{
    DIRECTORY, FrameAt, StoreAt, after, append, append_batch, manual, open, options, path, save, serve,
    stores, take_apart,
};

/// The name of a golden log, and the function that creates it.
type Maker = (&'static str, fn() -> SimDisk);

/// All golden logs, by name.
#[allow(clippy::too_many_lines, reason = "a table with one row for each log")]
pub fn all() -> Vec<(&'static str, SimDisk)> {
    let makers: &[Maker] = &[
        // Healthy logs.
        ("unfinished-beginning", unfinished_beginning),
        ("begun", begun),
        ("begun-closed", begun_closed),
        ("closed", closed_whole),
        ("closed-truncated", truncated),
        ("closed-many-small", many_small),
        ("cut-back-often", cut_back_often),
        ("cut-back-crashed", cut_back_crashed),
        ("unclean", unclean),
        ("unclean-with-mark", unclean_with_mark),
        ("unclean-batches", unclean_batches),
        ("snapshots", with_snapshots),
        ("snapshot-proves-records", || {
            let disk = with_snapshots();
            disk.truncate(path(&store_at(&disk, 0).name), FIRST_FRAME).unwrap();
            disk
        }),
        // A log with a shared journal, which is in the folder `shared`.
        ("journal-power-cut", with_journal),
        ("journal-missing", || {
            let disk = with_journal();
            for name in disk.file_names(path("shared")) {
                disk.remove_file(path(&format!("shared/{name}"))).unwrap();
            }
            disk
        }),
        // Logs with a torn write.
        ("torn-frame", torn_frame),
        ("torn-batch", torn_batch),
        ("torn-garbage", torn_garbage),
        ("torn-garbage-to-quarantine", torn_in_second),
        ("several-unsealed", several_unsealed),
        ("recovery-crashed", recovery_crashed),
        ("recovery-crashed-copy-attests", leftover_copy_attests),
        ("born-copy", born_copy),
        ("born-copy-alone", born_copy_alone),
        ("born-copy-damaged", || {
            let disk = born_copy_alone();
            let born = take_apart(&disk).stores.iter().position(|store| store.born.is_some()).unwrap();
            damaged(disk, born, 3, Blow::Payload)
        }),
        ("manifest-torn", manifest_torn),
        // Logs that were already damaged when they were last opened.
        ("damaged-standing", damaged_standing),
        // Somebody has restored the original bytes, for example from a backup. But the log stays
        // marked as damaged until `log-repair` repairs it.
        ("damaged-standing-healed", || {
            let disk = damaged_standing();
            let name = store_at(&unclean(), 2).name;
            let frame = store_at(&unclean(), 2).frames[3].clone();
            disk.flip_bit(path(&name), frame.position + 18, 2).unwrap();
            disk
        }),
        ("lost-range", lost_range),
        ("quarantine", quarantine),
        ("stray-files", stray_files),
        ("unnamed-leftovers", unnamed_leftovers),
        // Damaged frames.
        ("frame-crc-sealed", || damaged(closed(), 0, 7, Blow::Payload)),
        ("frame-crc-active-closed", || damaged(closed(), 2, 3, Blow::Payload)),
        ("frame-crc-unclean", || damaged(unclean(), 2, 3, Blow::Payload)),
        ("frame-crc-last-unproven", frame_crc_last),
        ("frame-header-unclean", || damaged(unclean(), 2, 3, Blow::Header)),
        ("frame-length-beyond-end", || damaged(unclean(), 2, 3, Blow::Length)),
        ("frame-ordinal", frame_ordinal),
        ("frame-zeros", || damaged(unclean(), 2, 3, Blow::Zeros)),
        ("watermark-proves-records", watermark_proves_records),
        ("watermark-proves-an-edit", watermark_proves_an_edit),
        ("damaged-at-the-end", damaged_at_the_end),
        ("repaired", || repaired(zeroed(closed(), 0, 1536..2048))),
        ("sector-zeroed-sealed", || zeroed(closed(), 0, 1536..2048)),
        ("sector-zeroed-unclean", || zeroed(unclean(), 2, 1024..1536)),
        ("page-zeroed", page_zeroed),
        // Damaged stores.
        ("store-missing-sealed", || missing(closed(), 0)),
        ("store-missing-active-closed", || missing(closed(), 2)),
        ("store-missing-active-unclean", || missing(unclean(), 2)),
        ("store-missing-between-unsealed", missing_between),
        ("store-short-sealed", store_short),
        ("store-short-active-closed", store_short_active),
        ("store-cut-to-nothing", store_cut_to_nothing),
        ("store-cut-to-nothing-closed", || {
            let disk = closed();
            disk.truncate(path(&store_at(&disk, 2).name), 0).unwrap();
            disk
        }),
        ("store-of-another-log", foreign_store),
        ("stores-swapped", stores_swapped),
        ("head-zeroed-sealed", || zeroed(closed(), 0, 0..512)),
        ("head-zeroed-unclean", || zeroed(unclean(), 2, 0..512)),
        ("store-of-a-later-version", || {
            let disk = unclean();
            forge::head_of_version(&disk, id(&disk, 2), 2);
            disk
        }),
        ("seal-names-too-many", seal_names_too_many),
        ("no-store-for-proven-records", no_store),
        ("no-store-at-all", no_store_at_all),
        ("byte-inserted-unclean", || {
            let disk = unclean();
            let store = store_at(&disk, 2);
            let mut bytes = disk.read_file(path(&store.name)).unwrap();
            bytes.insert(store.frames[2].position as usize + 20, 0xee);
            disk.write_file(path(&store.name), bytes).unwrap();
            disk
        }),
        // Two accidents in one log.
        ("renamed-and-flipped", || renamed(damaged(closed(), 0, 4, Blow::Payload), 1)),
        ("exchanged-without-manifest", || {
            let disk = exchanged(unclean());
            disk.remove_file(path("MANIFEST")).unwrap();
            disk
        }),
        ("exchanged-and-head-zeroed", || zeroed(exchanged(closed()), 0, 0..512)),
        // Damaged bases.
        ("base-lost-recoverable", || zeroed(unclean(), 2, BASE_POSITION..FIRST_FRAME)),
        ("base-lost-unrecoverable", base_lost_unrecoverable),
        ("base-contradicts", base_contradicts),
        ("base-below-predecessor", base_below),
        // Damage in the manifest.
        ("manifest-head", || {
            let disk = closed();
            disk.flip_bit(path(MANIFEST), 20, 3).unwrap();
            disk
        }),
        ("manifest-short", || {
            let disk = closed();
            disk.truncate(path(MANIFEST), 1000).unwrap();
            disk
        }),
        ("manifest-middle-edit", manifest_middle),
        ("manifest-first-batch", || {
            let disk = unclean();
            rewrite(&disk, |_| {});
            disk.flip_bit(path(MANIFEST), 512 + 20, 0).unwrap();
            disk
        }),
        ("manifest-missing", || {
            let disk = closed();
            disk.remove_file(path(MANIFEST)).unwrap();
            disk
        }),
        ("manifest-later-version", || {
            let disk = closed();
            let edits: Vec<_> = forge::edits(&disk).iter().map(Edit::encode).collect();
            rewrite_raw(&disk, 2, &edits);
            disk
        }),
        ("manifest-lost-create", lost_create),
        ("manifest-unknown-edit", || {
            let disk = closed();
            let mut edits: Vec<_> = forge::edits(&disk).iter().map(Edit::encode).collect();
            edits.push(vec![99, 0, 1, 2, 3]);
            rewrite_raw(&disk, 1, &edits);
            disk
        }),
        ("manifest-contradicts-itself", || {
            let disk = closed();
            rewrite(&disk, |edits| edits.push(Edit::Drop { id: 1 << 40, quarantine: false }));
            disk
        }),
        ("manifest-bytes-behind-close", || {
            let disk = closed_whole();
            let end = manifest_frames(&disk).last().unwrap().1;
            disk.overwrite(path(MANIFEST), end, b"no edit at all").unwrap();
            disk
        }),
        ("bytes-behind-close", || {
            let disk = closed();
            let store = store_at(&disk, 2);
            disk.overwrite(path(&store.name), store.end_of_frames(), b"no frame at all, but bytes").unwrap();
            disk
        }),
        // Damaged indexes.
        ("index-missing", || {
            let disk = closed();
            disk.remove_file(path(&names::index(id(&disk, 0)))).unwrap();
            disk
        }),
        ("index-wrong", || {
            let disk = closed();
            disk.flip_bit(path(&names::index(id(&disk, 0))), 70, 1).unwrap();
            disk
        }),
        ("index-of-another-segment", || {
            let disk = closed();
            let (one, other) = (names::index(id(&disk, 0)), names::index(id(&disk, 1)));
            disk.swap_files(path(&one), path(&other)).unwrap();
            disk
        }),
        ("index-of-another-count", index_of_another_count),
    ];
    let made = |(name, make): &Maker| {
        let disk = make();
        without_reserved_space(&disk);
        // That would write a MANIFEST without the link to a journal.
        if *name != "closed" && !name.starts_with("journal-") {
            without_room(&disk);
        }
        (*name, disk)
    };
    makers.iter().map(made).collect()
}

/// Removes the reserved space of the stores, which contains only zeros. So the files stay small.
/// The length of an unsealed store has no meaning, so this change does no harm.
fn without_reserved_space(disk: &SimDisk) {
    for store in stores(disk) {
        let bytes = disk.read_file(path(&store)).unwrap();
        let end = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1);
        let end = end.next_multiple_of(512).max(FIRST_FRAME);
        if end < bytes.len() as u64 {
            disk.truncate(path(&store), end).unwrap();
        }
    }
}

// ---- healthy and torn --------------------------------------------------------------------------

fn unfinished_beginning() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.write_file(path(names::LOCK), b"1000").unwrap();
    disk
}

pub fn begun() -> SimDisk {
    let disk = SimDisk::new(2);
    let log = open(&disk);
    let begun = after(&disk, Loss::LoseAll);
    drop(log);
    begun
}

fn begun_closed() -> SimDisk {
    let disk = SimDisk::new(2);
    open(&disk).close().unwrap();
    after(&disk, Loss::KeepAll)
}

/// Creates a log with 70 records in three segments. The last segment is active.
pub fn filled(seed: u64) -> (SimDisk, Log) {
    let disk = SimDisk::new(seed);
    let log = open(&disk);
    append(&log, 70);
    (disk, log)
}

fn closed_whole() -> SimDisk {
    let (disk, log) = filled(3);
    log.put_meta("vote", b"seven").unwrap();
    log.close().unwrap();
    after(&disk, Loss::KeepAll)
}

pub fn closed() -> SimDisk {
    let disk = closed_whole();
    without_room(&disk);
    disk
}

fn truncated() -> SimDisk {
    let disk = SimDisk::new(4);
    let log = open(&disk);
    for _ in 0..30 {
        log.append([b'f'; 112]).unwrap();
    }
    append(&log, 40);
    log.put_meta("vote", b"seven").unwrap();
    log.put_meta("gone", b"x").unwrap();
    log.remove_meta("gone").unwrap();
    log.truncate_front(5).unwrap();
    log.truncate_back(log.offsets().end - 4).unwrap();
    append(&log, 3);
    log.close().unwrap();
    after(&disk, Loss::KeepAll)
}

/// Creates a log with many records of different sizes. Their index needs more than one block.
fn many_small() -> SimDisk {
    let disk = SimDisk::new(15);
    let log = open(&disk);
    for number in 0..150_u8 {
        log.append(vec![number; usize::from(number % 14)]).unwrap();
    }
    log.close().unwrap();
    let disk = after(&disk, Loss::KeepAll);
    assert!(take_apart(&disk).stores.iter().any(|store| store.seal.is_some_and(|end| end > 64)));
    disk
}

/// Creates a log whose end was truncated several times. These truncations leave small segments. The
/// fourth truncation joins the small segments.
fn cut_back(truncations: u32) -> (SimDisk, Log) {
    let disk = SimDisk::new(16);
    let log = open(&disk);
    for _ in 0..truncations {
        for _ in 0..3 {
            log.append([b'c'; 30]).unwrap();
        }
        log.truncate_back(log.offsets().end - 1).unwrap();
    }
    (disk, log)
}

fn cut_back_often() -> SimDisk {
    let (disk, log) = cut_back(6);
    log.append([b'c'; 30]).unwrap();
    let left = after(&disk, Loss::LoseAll);
    drop(log);
    left
}

/// The power failed while the log was merging small segments into a new store. The new store has
/// frames, but no head.
fn cut_back_crashed() -> SimDisk {
    let (disk, log) = cut_back(3);
    log.append_batch([[b'c'; 30]; 3]).unwrap();
    disk.record_moments(true);
    log.truncate_back(log.offsets().end - 1).unwrap();
    let moments = disk.take_moments();
    drop(log);
    let left = moments.iter().flat_map(|moment| {
        let losses = (0..moment.disk.pending()).map(Loss::DropOne);
        losses.map(|loss| after(&moment.disk, loss))
    });
    let lost = |world: &SimDisk| {
        findings(world).unnamed.iter().any(|store| store.has_frames && store.head.is_none())
    };
    left.into_iter().find(lost).expect("some power cut leaves frames without their head")
}

pub fn unclean() -> SimDisk {
    let (disk, log) = filled(3);
    let unclean = after(&disk, Loss::LoseAll);
    drop(log);
    without_room(&unclean);
    unclean
}

/// After a power cut, only the journal has the last of these 12 records.
fn with_journal() -> SimDisk {
    let attempt = |seed| {
        let disk = SimDisk::new(seed);
        let journal = options(&disk).open_journal(path("shared")).unwrap();
        journal.share_always();
        let log = options(&disk).journal(&journal).open(DIRECTORY).unwrap();
        append(&log, 12);
        let disk = after(&disk, Loss::LoseAll);
        let has_last = |store: &String| {
            let last = testkit::common::content(11);
            disk.read_file(path(store)).unwrap().windows(last.len()).any(|bytes| bytes == last)
        };
        (!stores(&disk).iter().any(has_last)).then_some(disk)
    };
    (0..100).find_map(attempt).expect("no commit is shared")
}

fn unclean_with_mark() -> SimDisk {
    let disk = SimDisk::new(5);
    let log = open(&disk);
    append(&log, 9);
    let unclean = after(&disk, Loss::KeepAll);
    drop(log);
    unclean
}

/// In this log, each group has several records and batches. So the watermarks lag further behind
/// than in other logs.
fn unclean_batches() -> SimDisk {
    let disk = SimDisk::new(6);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    for _ in 0..4 {
        append(&log, 3);
        append_batch(&log, 4).unwrap();
        log.sync().unwrap();
    }
    append_batch(&log, 3).unwrap();
    log.sync().unwrap();
    let unclean = after(&disk, Loss::LoseAll);
    std::mem::forget(log);
    unclean
}

pub fn id(disk: &SimDisk, nth: usize) -> u64 {
    store_at(disk, nth).id
}

pub fn store_at(disk: &SimDisk, nth: usize) -> StoreAt {
    take_apart(disk).stores.remove(nth)
}

pub fn last_record(store: &StoreAt) -> FrameAt {
    store.frames.iter().rfind(|frame| frame.offset.is_some()).unwrap().clone()
}

fn torn_frame() -> SimDisk {
    let disk = unclean();
    let store = store_at(&disk, 2);
    let last = last_record(&store);
    disk.zero(path(&store.name), last.position + 20..last.padded_end).unwrap();
    disk
}

fn torn_batch() -> SimDisk {
    let disk = unclean_batches();
    let store = store_at(&disk, 1);
    let last = last_record(&store);
    disk.zero(path(&store.name), last.position..last.padded_end).unwrap();
    disk
}

fn torn_garbage() -> SimDisk {
    let disk = unclean();
    let store = store_at(&disk, 2);
    let noise: Vec<u8> = (0..200_u32).map(|n| (n * 151 + 7) as u8).collect();
    disk.overwrite(path(&store.name), store.end_of_frames() + 16, noise).unwrap();
    disk
}

/// The first write to a segment is incomplete, so no record of this segment survives. The store
/// moves to quarantine.
fn torn_in_second() -> SimDisk {
    let disk = SimDisk::new(7);
    let log = open(&disk);
    append(&log, 8);
    let unclean = after(&disk, Loss::LoseAll);
    drop(log);
    let prepared = store_at(&unclean, 1);
    assert!(prepared.frames.is_empty());
    unclean.overwrite(path(&prepared.name), FIRST_FRAME, b"half a frame, and no more of it").unwrap();
    unclean
}

/// The log crashed during a sync. The log had written to several segments, and no segment is
/// sealed.
pub fn several_unsealed() -> SimDisk {
    for step in 1..40 {
        let disk = SimDisk::new(8);
        let log = manual(&disk).open(DIRECTORY).unwrap();
        append(&log, 10);
        log.sync().unwrap();
        append(&log, 70);
        disk.crash_at_mutation(step);
        let _ = log.sync();
        let world = after(&disk, Loss::KeepAll);
        std::mem::forget(log);
        let unsealed =
            take_apart(&world).stores.into_iter().filter(|s| s.seal.is_none() && !s.frames.is_empty());
        if unsealed.count() >= 3 {
            return world;
        }
    }
    panic!("no crash leaves three unsealed segments");
}

pub fn recovery_crashed() -> SimDisk {
    crash_recovery_of(unclean)
}

/// A recovery was interrupted, and has left a copy. The copy says up to which offset the log was
/// durable. The recovery got this offset from frames that are now missing.
fn leftover_copy_attests() -> SimDisk {
    let disk = crash_recovery_of(torn_garbage);
    let store = store_at(&disk, 2);
    let records: Vec<_> = store.frames.iter().filter(|frame| frame.offset.is_some()).collect();
    let last_two = &records[records.len() - 2..];
    disk.zero(path(&store.name), last_two[0].position..last_two[1].padded_end).unwrap();
    disk
}

fn crash_recovery_of(crashed: fn() -> SimDisk) -> SimDisk {
    for step in (1..40).rev() {
        let world = crashed();
        world.crash_at_mutation(step);
        let opened = options(&world).open(DIRECTORY);
        if !world.has_crashed() {
            continue;
        }
        world.power_loss(Loss::KeepAll);
        drop(opened);
        let copy = |head: Option<stonelog::internals::store::Head>| {
            head.is_some_and(|head| head.origin == Origin::Copy)
        };
        let left =
            findings(&world).unnamed.into_iter().any(|u| copy(u.head) && u.has_frames && u.base.is_some());
        if left {
            return world;
        }
    }
    panic!("no crash leaves a copy");
}

/// The log crashed, was opened, and crashed again at once. The recovery copied a store. The first
/// MANIFEST edit for the copy proves how many records in the copy are durable.
fn born_copy_alone() -> SimDisk {
    let disk = unclean();
    let log = open(&disk);
    let again = after(&disk, Loss::LoseAll);
    drop(log);
    again
}

/// Like [`born_copy_alone`], but with more records.
pub fn born_copy() -> SimDisk {
    let disk = unclean();
    let log = open(&disk);
    append(&log, 4);
    let again = after(&disk, Loss::LoseAll);
    drop(log);
    let born = |s: &StoreFindings| s.head().is_some_and(|head| head.origin == Origin::Copy);
    assert!(findings(&again).segments.iter().any(|s| s.state.born.is_some() && born(&s.store)));
    again
}

pub fn manifest_torn() -> SimDisk {
    let (disk, log) = filled(9);
    log.put_meta("vote", b"seven").unwrap();
    log.put_meta("vote", b"eight").unwrap();
    let disk = after(&disk, Loss::LoseAll);
    drop(log);
    let last = *manifest_frames(&disk).last().unwrap();
    disk.zero(path(MANIFEST), last.0 + 8..last.1).unwrap();
    disk
}

// ---- opened before, with damage
// ------------------------------------------------------------------

fn damaged_standing() -> SimDisk {
    let disk = damaged(unclean(), 2, 3, Blow::Payload);
    let log = serve(&disk).unwrap();
    log.append(b"goes on").unwrap();
    log.close().unwrap();
    after(&disk, Loss::KeepAll)
}

fn lost_range() -> SimDisk {
    let disk = damaged_standing();
    rewrite(&disk, |edits| {
        let damaged = edits.iter().find_map(|edit| match edit {
            Edit::Damaged { offsets } => Some(offsets.clone()),
            _ => None,
        });
        edits.insert(edits.len() - 1, Edit::Lost { offsets: damaged.unwrap() });
    });
    disk
}

fn quarantine() -> SimDisk {
    let disk = torn_in_second();
    let log = open(&disk);
    assert!(!log.recovery().quarantined.is_empty(), "{}", log.recovery());
    append(&log, 2);
    log.close().unwrap();
    after(&disk, Loss::KeepAll)
}

fn stray_files() -> SimDisk {
    let disk = closed();
    disk.write_file(path("notes.txt"), b"an operator was here").unwrap();
    disk.write_file(path("1.store"), b"no name of Stonelog's").unwrap();
    disk.write_file(path("backup/MANIFEST"), b"neither").unwrap();
    disk
}

/// A log with extra files. These files belong to a removed segment, to a prepared segment, and to
/// unfinished indexes.
fn unnamed_leftovers() -> SimDisk {
    let (disk, log) = filled(10);
    let old = disk.fork();
    let first = names::store(id(&after(&old, Loss::KeepAll), 0));
    let bytes = disk.read_file(path(&first)).unwrap();
    log.truncate_front(40).unwrap();
    log.close().unwrap();
    let disk = after(&disk, Loss::KeepAll);
    assert!(!stores(&disk).contains(&first), "{first} is still there");
    disk.write_file(path(&first), bytes).unwrap();
    let index = first.replace("store", "index");
    disk.write_file(path(&index), b"of a segment that is no more").unwrap();
    disk.write_file(path(&format!("{index}.tmp")), b"half").unwrap();
    let last = names::id_of_store(stores(&disk).last().unwrap()).unwrap();
    disk.write_file(path(&names::store(last + 1)), vec![0; 4096]).unwrap();
    disk.write_file(path("MANIFEST.next"), b"half a manifest").unwrap();
    disk
}

/// A killed log with two snapshots and an outside consumer.
fn with_snapshots() -> SimDisk {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 12);
    save(&log, 4, false).unwrap();
    save(&log, 8, false).unwrap();
    let consumer = log.outside_consumer("ship").unwrap();
    consumer.hold(true).unwrap();
    consumer.commit(None, log.position(6)).unwrap();
    testkit::common::killed(&disk)
}
