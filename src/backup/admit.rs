//! Decides whether a log may follow the newest backup, and what the two have in common.
//!
//! Nothing here writes. Invariant: only records that were proven durable can cause a refusal. A
//! backup may also hold unsynced records, and a crash may legally remove or replace those.

use std::ops::Range;

use super::bytes::Bytes;
use super::part::{Copy, Part, overlap, part_of, parts};
use super::source::Origin;
use super::vault::Vault;
use crate::error::Result;
use crate::format::frame::HEADER_LENGTH;
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{self, Source};
use crate::manifest::State;
use crate::manifest::catalog::{Catalog, Piece};
use crate::segment::store::FIRST_FRAME;
use crate::support::mutant::{self, Mutant};

/// A comparison reads at least this many bytes at the end of a store, and a quick one reads no more.
/// They contain a timestamp, or records of one batch.
const SAMPLE_BYTES: u64 = 64 << 10;
/// A store up to this size is cheap to compare completely, which also reveals damage in it.
const SMALL_BYTES: u64 = 4 << 20;
/// The search for a time gives up after this many records, because a store need not have any.
const MOST_UNTIMED: usize = 1024;

/// What a log has in common with the newest backup.
#[derive(Debug, Default)]
pub(super) struct Common {
    /// Why the log must not follow the backup, unless the run is forced.
    pub(super) refusal: Option<String>,
    /// Whether that reason is that the log ends before the backup.
    pub(super) is_behind: bool,
    /// The backup's records below this offset still belong to the log.
    pub(super) agreed_end: u64,
    /// The last segment that ends in the same bytes on both sides. Its timestamps prove that the earlier
    /// segments have one origin too.
    pub(super) identical: Option<u64>,
    /// Whether the log lacks durable records of the backup, and no truncation of its own explains
    /// it.
    pub(super) is_unusual: bool,
}

/// Compares the log with `old`. `is_quick` trusts an earlier comparison of the same handle.
pub(super) fn compare(
    origin: &Origin<'_>,
    vault: &dyn Vault,
    old: &Catalog,
    is_quick: bool,
) -> Result<Common> {
    let mut common = by_manifests(&origin.capture.state, origin.capture.offsets().end, old);
    let state = &origin.capture.state;
    let mut last_read = None;
    for theirs in parts(&old.state).rev().filter(|part| part.uuid == state.uuid) {
        let (pieces, mut equal_end) = (old.pieces(theirs.id), theirs.base);
        if let Some(ours) = part_of(state, theirs.id).filter(|ours| ours.is_like(&theirs))
            && is_identical(vault, (&theirs, pieces), (&ours, &origin.bytes(&ours)?), is_quick)?
        {
            (common.identical, equal_end) = (Some(ours.id), ours.end.min(theirs.end));
        }
        // This includes the records below the backup's front, because a merge would take them for the log's.
        let offsets = equal_end.max(state.front)..theirs.end.min(common.agreed_end);
        if !offsets.is_empty() && common.refusal.is_none() && !mutant::on(Mutant::BackupUncompared) {
            let stored = theirs.read(vault.open(theirs.id, pieces)?.slice(0..theirs.length))?;
            if let Some(offset) = first_difference(origin, &stored, &offsets, &mut last_read)? {
                common.refusal = Some(format!(
                    "record {offset} differs between the log and the backup. The log was probably replaced by an \
                     older copy, and then got new records"
                ));
            }
        }
        if common.identical.is_some() {
            common.agreed_end = common.agreed_end.max(equal_end);
            break;
        }
    }
    if common.refusal.is_some() {
        (common.agreed_end, common.is_unusual) = (0, true);
    }
    Ok(common)
}

/// The part of the decision that needs no records. `end` is the log's end.
fn by_manifests(log: &State, end: u64, old: &Catalog) -> Common {
    let refused = |why: &str| Common { refusal: Some(why.to_string()), ..Common::default() };
    let epoch = old.state.history.current().id;
    if old.state.uuid != log.uuid {
        return refused("it contains backups of another log");
    }
    if !log.history.may_know(epoch) {
        return refused(
            "it contains backups of another copy of this log, and the two histories differ. That also happens \
             if the log was restored to a point before a truncation or before an earlier restore",
        );
    }
    // If the log has forgotten the epoch, nothing can be proved.
    let Some(valid_end) = log.history.holds_to(epoch) else { return Common::default() };
    let durable_end = old.offsets().end.min(old.state.copied.unwrap_or(u64::MAX));
    let agreed_end = durable_end.min(valid_end);
    if end < agreed_end && !mutant::on(Mutant::BackupOfOlderCopy) {
        let common = refused(&format!(
            "the log ends at offset {end}, but the backup has records up to {durable_end}, and the log has not \
             truncated them. The log is probably an older copy, or the arguments are swapped"
        ));
        return Common { is_behind: true, ..common };
    }
    let later = log.history.later().iter().rev().take_while(|later| later.id != epoch);
    let mut cuts = later.filter(|later| later.start < durable_end).peekable();
    // Releases that did not mark restored epochs are noticed only by their lower ids.
    let is_unusual =
        cuts.peek().is_some() && log.last_id < old.state.last_id || cuts.any(|it| it.is_restored());
    Common { refusal: None, is_behind: false, agreed_end, identical: None, is_unusual }
}

/// Compares `stored` with every segment of the log that has records in `offsets`. `last_read` saves
/// a second scan of a segment.
fn first_difference(
    origin: &Origin<'_>,
    stored: &Copy,
    offsets: &Range<u64>,
    last_read: &mut Option<Copy>,
) -> Result<Option<u64>> {
    let mut first = None;
    for part in parts(&origin.capture.state).rev().filter(|it| !overlap(&it.offsets(), offsets).is_empty()) {
        let copy = match last_read.take().filter(|copy| copy.part == part) {
            Some(copy) => copy,
            None => part.read(origin.bytes(&part)?)?,
        };
        first = stored.first_difference(&copy, offsets)?.or(first);
        *last_read = Some(copy);
    }
    Ok(first)
}

/// Returns the position of the last record with a time that both copies of a segment reach. Returns `None`
/// if only a scan could find it.
fn last_time(vault: &dyn Vault, stored: &Part, (other, bytes): (&Part, &Bytes)) -> Result<Option<u64>> {
    let Some(index) = vault.index(stored) else { return Ok(None) };
    let mut window = Window::new(bytes, bytes.length(), HEADER_LENGTH, Ahead::No);
    let shared = 0..stored.ordinal(stored.end.min(other.end));
    let found = shared.rev().take(MOST_UNTIMED).find_map(|ordinal| {
        let position = index.get(ordinal)?;
        let header = window.header(position).ok()?;
        (header.ordinal == ordinal && header.timed).then_some(position)
    });
    bytes.failure().map(|()| found)
}

/// Returns the start of the last piece that begins with a time, at `latest` or before. From there on, the
/// checksums of whole pieces suffice for a comparison, so it downloads nothing.
fn last_timed_piece((stored, pieces): (&Part, &[Piece]), bytes: &Bytes, latest: u64) -> Result<Option<u64>> {
    let ends = pieces.iter().scan(0u64, |end, piece| {
        *end = end.saturating_add(piece.length);
        Some(*end)
    });
    let starts: Vec<u64> = ends.take_while(|start| *start <= latest).collect();
    let end = stored.length.min(bytes.length());
    let is_timed = |start: &u64| scan::frame_at(bytes, stored.seed(), *start, end).is_ok_and(|it| it.timed);
    let found = starts.into_iter().rev().take(MOST_UNTIMED).find(is_timed);
    bytes.failure().map(|()| found)
}

/// Whether a stored segment and another copy of it have one origin, and the same bytes at the end of what
/// both have. Two histories that have parted before the last time differ in that time, so the comparison
/// may begin there.
pub(super) fn is_identical(
    vault: &dyn Vault,
    (stored, pieces): (&Part, &[Piece]),
    (other, bytes): (&Part, &Bytes),
    is_quick: bool,
) -> Result<bool> {
    let end = stored.length.min(other.length);
    if end <= FIRST_FRAME
        || bytes.length() < end
        || stored.end.cmp(&other.end) != stored.length.cmp(&other.length)
    {
        return Ok(false);
    }
    let sample_start = end.saturating_sub(SAMPLE_BYTES);
    let start = match is_quick {
        true => sample_start,
        false if end <= SMALL_BYTES => 0,
        false if vault.is_remote() => last_timed_piece((stored, pieces), bytes, sample_start)?.unwrap_or(0),
        false => last_time(vault, stored, (other, bytes))?.map_or(0, |position| position.min(sample_start)),
    };
    let theirs = vault.open(stored.id, pieces)?;
    let mut next = 0u64;
    for piece in pieces {
        let whole = next..next.saturating_add(piece.length);
        next = whole.end;
        let range = overlap(&whole, &(start..end));
        if range.is_empty() || is_quick && range.end < end {
            continue;
        }
        let ours = bytes.slice(range.clone());
        let is_equal = match piece.checksum.filter(|_| vault.is_remote() && range == whole) {
            Some(checksum) => ours.checksum()? == Some(checksum),
            None => ours.equals(&theirs.slice(range))?,
        };
        if !is_equal {
            return Ok(false);
        }
    }
    Ok(true)
}
