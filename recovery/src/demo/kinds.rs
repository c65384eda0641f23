//! Defines the kinds of practice logs. Each kind has a name, a description, a list of expected
//! findings, and a function that damages the log.
//!
//! Most kinds have a single cause of damage. Only `many` and `two-accidents` have several causes.

use clap::ValueEnum;
use stonelog::DamagePolicy;
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME};
use stonelog::internals::{manifest, names};

use super::builder::{Builder, payload};
use crate::exit::Failure;

/// The number of records in an ordinary practice log. These records fill three segments.
const RECORDS: u64 = 72;
/// If a practice log is damaged in several places, it has this many records.
const MORE_RECORDS: u64 = 140;
/// The number of records in a large practice log. These records fill hundreds of segments.
const MANY_RECORDS: u64 = 12_000;

macro_rules! kinds {
    ($($variant:ident $name:literal $about:literal [$($code:literal),*],)*) => {
        /// The kind of a practice log.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
        pub(super) enum Kind {
            $(#[doc = $about] #[value(name = $name)] $variant,)*
        }

        impl Kind {
            /// The name on the command line.
            pub(super) const fn name(self) -> &'static str {
                match self {
                    $(Kind::$variant => $name,)*
                }
            }

            /// A description in one line.
            pub(super) const fn about(self) -> &'static str {
                match self {
                    $(Kind::$variant => $about,)*
                }
            }

            /// The codes of the findings that `check` reports for this kind of log. Each code
            /// appears once.
            pub(super) const fn codes(self) -> &'static [&'static str] {
                match self {
                    $(Kind::$variant => &[$($code),*],)*
                }
            }
        }
    };
}

kinds! {
    Clean "clean" "no damage, closed cleanly" [],
    Truncated "truncated" "no damage, but a truncation removed the oldest records" [],
    Killed "killed" "no damage, but the program was killed" ["N-UNCLEAN"],
    TornTail "torn-tail" "a crash interrupted the last append"
        ["W-TAIL-TORN", "N-UNCLEAN"],
    PowerCut "power-cut" "a power failure left the last records incomplete"
        ["W-TAIL-TORN", "N-UNCLEAN"],
    FlippedByte "flipped-byte" "one bit of a record is wrong" ["E-FRAME-CRC"],
    DamagedTail "damaged-tail" "after a crash, one bit of an acknowledged record is wrong"
        ["E-FRAME-CRC", "N-UNCLEAN"],
    Declared "declared" "one record is damaged, and the MANIFEST already lists this damage"
        ["E-FRAME-CRC"],
    ZeroedBlock "zeroed-block" "512 bytes of a store are zeros" ["E-FRAME-CRC"],
    Overwritten "overwritten" "another program wrote text into a store" ["E-FRAME-CRC"],
    ShortStore "short-store" "a store is too short" ["E-SEG-SHORT"],
    MissingStore "missing-store" "a store is missing" ["E-SEG-MISSING"],
    MissingActiveStore "missing-active-store" "after a crash, the newest store is missing"
        ["E-SEG-MISSING", "N-UNCLEAN"],
    SwappedStores "swapped-stores" "the names of two stores are swapped" ["E-HEAD", "E-FRAME-CRC", "E-SEG-SHORT"],
    HeadGone "head-gone" "the first 512 bytes of a store are zeros" ["E-HEAD"],
    BaseGone "base-gone" "bytes 512..1024 of a store are zeros; no record is lost" ["E-BASE"],
    IndexWrong "index-wrong" "an index is wrong; no record is lost" ["W-INDEX"],
    IndexMissing "index-missing" "an index is missing; no record is lost" ["W-INDEX-MISSING"],
    ManifestMissing "manifest-missing" "the MANIFEST is missing" ["E-MANIFEST-MISSING"],
    ManifestDamaged "manifest-damaged" "one bit of the MANIFEST is wrong" ["E-MANIFEST"],
    ManifestOutdated "manifest-outdated" "the MANIFEST was replaced by an old copy that lacks the latest entries"
        ["E-MANIFEST-EDIT", "W-TAIL-STRAY", "W-UNNAMED"],
    StrayFile "stray-file" "no damage, but one file does not belong to the log" ["N-STRANGE"],
    MovedStore "moved-store" "a store was moved into a subdirectory" ["E-SEG-MISSING", "W-UNNAMED"],
    MovedAway "moved-away" "the MANIFEST is missing, and all stores were renamed and moved"
        ["E-MANIFEST-MISSING", "W-UNNAMED"],
    ExchangedBlocks "exchanged-blocks" "blocks were swapped between two stores" ["E-FRAME-CRC"],
    FlippedBits "flipped-bits" "several records have a wrong bit" ["E-FRAME-CRC"],
    ForeignStore "foreign-store" "a store was replaced by a store of another log" ["E-HEAD", "E-FRAME-CRC"],
    ForeignManifest "foreign-manifest" "the MANIFEST was replaced by the MANIFEST of another log" ["E-HEAD", "E-FRAME-CRC", "W-INDEX"],
    OlderStore "older-store" "a store was replaced by an older copy" ["E-FRAME-ZEROS"],
    TwoAccidents "two-accidents" "one store was renamed; a second store was replaced by a file from another log"
        ["E-SEG-MISSING", "E-HEAD", "E-FRAME-CRC", "W-UNNAMED"],
    SplitStore "split-store" "a store was split into several files" ["E-SEG-MISSING", "W-UNNAMED", "N-STRANGE"],
    TextCopy "text-copy" "a text editor saved a store as UTF-8" ["E-HEAD", "E-FRAME-ZEROS"],
    Many "many" "damage in several places"
        ["E-FRAME-CRC", "E-SEG-MISSING", "W-INDEX-MISSING", "N-STRANGE"],
    Large "large" "hundreds of segments, and two damaged records" ["E-FRAME-CRC"],
}

impl Kind {
    /// All kinds, in the same order as in the output of `demo --list`.
    pub(super) fn all() -> impl Iterator<Item = Kind> {
        Kind::value_variants().iter().copied()
    }

    /// Whether `explain` can show the damage.
    pub(super) fn is_explained(self) -> bool {
        !matches!(self, Kind::StrayFile | Kind::IndexMissing | Kind::ManifestMissing)
    }

    /// Writes the log and damages it.
    pub(super) fn make(self, builder: &mut Builder) -> Result<(), Failure> {
        match self {
            Kind::Clean => builder.closed(RECORDS),
            Kind::Truncated => truncated(builder),
            Kind::Killed => builder.killed(RECORDS),
            Kind::TornTail => torn_tail(builder),
            Kind::PowerCut => power_cut(builder),
            Kind::FlippedByte => builder.closed(RECORDS).and_then(|()| builder.flip_record(17)),
            Kind::DamagedTail => builder.killed(RECORDS).and_then(|()| builder.flip_record(66)),
            Kind::Declared => declared(builder),
            Kind::ZeroedBlock => builder.closed(RECORDS).and_then(|()| zeroed_sector(builder, 1)),
            Kind::Overwritten => builder.closed(RECORDS).and_then(|()| overwritten(builder, 1)),
            Kind::ShortStore => builder.closed(RECORDS).and_then(|()| short(builder, 17)),
            Kind::MissingStore => missing_store(builder),
            Kind::MissingActiveStore => missing_active_store(builder),
            Kind::SwappedStores => swapped_stores(builder),
            Kind::HeadGone => head_gone(builder),
            Kind::BaseGone => base_gone(builder),
            Kind::IndexWrong => index_wrong(builder),
            Kind::IndexMissing => index_missing(builder),
            Kind::ManifestMissing => builder
                .closed(RECORDS)
                .and_then(|()| builder.remove(manifest::FILE_NAME, "the file was removed")),
            Kind::ManifestDamaged => builder
                .closed(RECORDS)
                .and_then(|()| builder.flip(manifest::FILE_NAME, 512 + 20, None, "in the first entry")),
            Kind::ManifestOutdated => manifest_outdated(builder),
            Kind::StrayFile => stray_file(builder),
            Kind::MovedStore => moved_store(builder),
            Kind::MovedAway => moved_away(builder),
            Kind::ExchangedBlocks => exchanged_blocks(builder),
            Kind::FlippedBits => {
                builder.closed(RECORDS)?;
                [3, 17, 18, 41, 66].into_iter().try_for_each(|offset| builder.flip_record(offset))
            }
            Kind::ForeignStore => foreign_store(builder),
            Kind::ForeignManifest => builder
                .closed(RECORDS)
                .and_then(|()| builder.take_from_another_log(manifest::FILE_NAME, RECORDS)),
            Kind::OlderStore => older_store(builder),
            Kind::TwoAccidents => two_accidents(builder),
            Kind::SplitStore => split_store(builder),
            Kind::TextCopy => text_copy(builder),
            Kind::Many => many(builder),
            Kind::Large => large(builder),
        }
    }
}

/// Simulates an interrupted write. Overwrites the end of the log with zeros, starting in the middle
/// of the last record.
fn torn_tail(builder: &mut Builder) -> Result<(), Failure> {
    builder.killed(RECORDS)?;
    builder.lose_watermark()?;
    let last = builder.find(RECORDS - 1)?;
    let bytes = last.bytes();
    let half = (bytes.start + (bytes.end - bytes.start) / 2).next_multiple_of(8);
    // Also erase the 16-byte mark that follows the record. A mark is a frame without a record.
    let what = format!("the second half of record {} was not written", RECORDS - 1);
    builder.zero(&names::store(last.id), half..bytes.end + 16, Some(RECORDS - 1), &what)
}

/// Simulates a power cut between the write of a batch and its sync. The batch's first sector is
/// lost, but its other sectors reach the disk. A real disk can behave this way, because it may
/// write unsynced sectors in any order.
fn power_cut(builder: &mut Builder) -> Result<(), Failure> {
    let log = builder.open(DamagePolicy::Refuse)?;
    builder.append(&log, RECORDS - 6)?;
    log.append_batch((RECORDS - 6..RECORDS).map(payload))?;
    builder.append(&log, RECORDS)?;
    builder.crash(log);
    builder.lose_watermark()?;
    let first = builder.find(RECORDS - 6)?;
    let last = builder.find(RECORDS - 1)?;
    let name = names::store(first.id);
    let start = first.bytes().start;
    let what = "these bytes were never written to the disk";
    builder.zero(&name, start..(start + 8).next_multiple_of(512), Some(RECORDS - 6), what)?;
    // A mark (a frame without a record) follows the batch. Erase the mark, as if it never reached
    // the disk.
    builder.put(&name, last.bytes().end, &[0; 16])
}

/// Replaces a store file with an outdated copy. The copy was made while the store was still
/// growing.
fn older_store(builder: &mut Builder) -> Result<(), Failure> {
    let log = builder.open(DamagePolicy::Refuse)?;
    builder.append(&log, RECORDS / 2)?;
    let name = names::store(builder.id(1)?);
    let old = builder.read(&name)?;
    builder.append(&log, RECORDS)?;
    builder.close(&log)?;
    builder.write(&name, &old)?;
    builder.note(
        &name,
        None,
        None,
        format!("this file was replaced by an old copy, from when the log had {} records", RECORDS / 2),
    );
    Ok(())
}

fn zeroed_sector(builder: &mut Builder, nth: usize) -> Result<(), Failure> {
    let name = names::store(builder.id(nth)?);
    builder.zero(&name, 2048..2560, None, "these bytes were overwritten with zeros")
}

fn overwritten(builder: &mut Builder, nth: usize) -> Result<(), Failure> {
    const TEXT: &[u8] = b"Dear diary, today I found a file that nobody seemed to need, and wrote into it. ";
    let name = names::store(builder.id(nth)?);
    let text = TEXT.repeat(5);
    let start = 1500;
    builder.put(&name, start, &text)?;
    builder.note(&name, Some(start..start + text.len() as u64), None, "another program wrote text here");
    Ok(())
}

fn short(builder: &mut Builder, offset: u64) -> Result<(), Failure> {
    let found = builder.find(offset)?;
    let what = format!("the file now ends in the middle of record {offset}");
    builder.cut(&names::store(found.id), found.frame.position + 21, &what)
}

fn many(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(MORE_RECORDS)?;
    builder.flip_record(3)?;
    builder.flip_record(11)?;
    zeroed_sector(builder, 1)?;
    let name = names::store(builder.id(2)?);
    builder.remove(&name, "the file was removed")?;
    let index = names::index(builder.id(0)?);
    builder.remove(&index, "the file was removed")?;
    overwritten(builder, 2)?;
    builder.write("shopping-list.txt", b"apples, pears, a cake\n")?;
    builder.note("shopping-list.txt", None, None, "this file was added, and does not belong to the log");
    Ok(())
}

fn truncated(builder: &mut Builder) -> Result<(), Failure> {
    let log = builder.open(DamagePolicy::Refuse)?;
    builder.append(&log, RECORDS)?;
    log.truncate_front(35)?;
    builder.close(&log)
}

fn declared(builder: &mut Builder) -> Result<(), Failure> {
    builder.killed(RECORDS)?;
    builder.flip_record(66)?;
    let log = builder.open(DamagePolicy::Serve)?;
    builder.append(&log, RECORDS + 10)?;
    builder.close(&log)
}

fn missing_store(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    builder.remove(&name, "the file was removed")
}

fn missing_active_store(builder: &mut Builder) -> Result<(), Failure> {
    builder.killed(RECORDS)?;
    let name = names::store(builder.id(2)?);
    builder.remove(&name, "the file was removed")
}

fn swapped_stores(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let (one, other) = (names::store(builder.id(0)?), names::store(builder.id(1)?));
    builder.rename(&one, "swapped")?;
    builder.rename(&other, &one)?;
    builder.rename("swapped", &other)?;
    builder.note(&one, None, None, format!("this file was swapped with {other}"));
    Ok(())
}

fn head_gone(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    builder.zero(&name, 0..BASE_POSITION, None, "the first 512 bytes were overwritten with zeros")
}

fn base_gone(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    let what = "these bytes were overwritten with zeros";
    builder.zero(&name, BASE_POSITION..FIRST_FRAME, None, what)
}

fn index_wrong(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::index(builder.id(0)?);
    builder.flip(&name, 70, None, "in an entry")
}

fn index_missing(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::index(builder.id(0)?);
    builder.remove(&name, "the file was removed")
}

fn manifest_outdated(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let old = builder.read(manifest::FILE_NAME)?;
    let log = builder.open(DamagePolicy::Refuse)?;
    builder.append(&log, 2 * RECORDS)?;
    builder.close(&log)?;
    builder.write(manifest::FILE_NAME, &old)?;
    builder.note(manifest::FILE_NAME, None, None, "this file was replaced by an older MANIFEST");
    Ok(())
}

fn stray_file(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    builder.write("shopping-list.txt", b"apples, pears, a cake\n")?;
    builder.note("shopping-list.txt", None, None, "this file was added, and does not belong to the log");
    Ok(())
}

fn moved_store(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    builder.relocate(&name, &format!("old-disk/{name}"))
}

fn moved_away(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    builder.remove(manifest::FILE_NAME, "the file was removed")?;
    for id in builder.stores()? {
        builder.relocate(&names::store(id), &format!("moved/S{id}.BAK"))?;
        builder.remove(&names::index(id), "the file was removed")?;
    }
    Ok(())
}

fn exchanged_blocks(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let (one, other) = (names::store(builder.id(0)?), names::store(builder.id(1)?));
    builder.exchange((&one, 2048), (&other, 2560), 512)
}

fn foreign_store(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    builder.take_from_another_log(&name, RECORDS)
}

fn two_accidents(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let (one, other) = (names::store(builder.id(0)?), names::store(builder.id(1)?));
    builder.relocate(&one, "orders.old")?;
    builder.write("backup.tmp", &builder.read(&other)?)?;
    builder.take_from_another_log(&other, RECORDS)
}

fn large(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(MANY_RECORDS)?;
    builder.flip_record(1_717)?;
    builder.flip_record(9_090)
}

fn split_store(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    for (number, part) in builder.read(&name)?.chunks(1001).enumerate() {
        builder.write(&format!("upload.part{number}"), part)?;
    }
    builder.remove(&name, "the file was split into upload.part*, and then removed")
}

fn text_copy(builder: &mut Builder) -> Result<(), Failure> {
    builder.closed(RECORDS)?;
    let name = names::store(builder.id(1)?);
    let text: String = builder.read(&name)?.into_iter().map(char::from).collect();
    builder.write(&name, text.as_bytes())?;
    builder.note(&name, None, None, "an editor saved this file as UTF-8");
    Ok(())
}
