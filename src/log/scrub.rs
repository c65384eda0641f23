//! Reads the durable records at a limited rate, to find damage before a reader needs the records.
//!
//! A scrub bypasses the page cache if possible, because the cache can hide damage on the disk. A
//! scrub never reports damage in records that were truncated or marked as lost. After finding
//! damage, a scrub still checks the rest of the segment.

pub(super) mod mend;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::time::Duration;

use crate::disk::Background;
use crate::engine::{Core, CoreRef, View};
use crate::error::{Damage, Error, Result};
use crate::format::scan::{self, Extent, Source};
use crate::manifest::OffsetRanges;
use crate::recovery::{describe_gap, gaps};
use crate::segment::store::{FIRST_FRAME, Head, SECTOR, Store};
use crate::segment::{Segment, unless_refused};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::thread;

/// The default for [`Scrub::max_rate`], in bytes per second.
const DEFAULT_RATE: u64 = 32 << 20;

/// Reads every segment once, and returns any damage. See [`Log::scrub`](crate::Log::scrub).
///
/// A scrub reads past the page cache if possible. It changes nothing, and never reports an intact
/// record as damaged.
#[derive(Debug)]
#[must_use = "a scrub reads nothing until it is asked for damage"]
pub struct Scrub {
    core: CoreRef,
    /// The scrub has read all records below this offset.
    next: u64,
    /// The scrub reads no segment that begins at or after this offset.
    end: u64,
    rate: u64,
    bytes: u64,
    found: VecDeque<Damage>,
    has_failed: bool,
    /// Whether the last step has read the active segment. Without this, a busy log would have no end.
    has_caught_up: bool,
}

impl Scrub {
    pub(crate) fn new(core: CoreRef) -> Scrub {
        let (end, found) = (u64::MAX, VecDeque::new());
        Scrub {
            core,
            next: 0,
            end,
            rate: DEFAULT_RATE,
            bytes: 0,
            found,
            has_failed: false,
            has_caught_up: false,
        }
    }

    /// Starts the scrub at this offset. To continue an earlier scrub, pass the offset that
    /// [`Scrub::offset`] returned.
    pub fn starting_at(mut self, offset: u64) -> Scrub {
        self.next = offset;
        self
    }

    /// Ends the scrub after the segment that contains the record before `offset`.
    pub fn ending_at(mut self, offset: u64) -> Scrub {
        self.end = offset;
        self
    }

    /// Sets the maximum number of bytes that are read per second. The default is 32 MiB. Pass 0 to
    /// remove the limit.
    pub fn max_rate(mut self, bytes_per_second: u64) -> Scrub {
        self.rate = bytes_per_second;
        self
    }

    /// The scrub has read all records below this offset.
    pub fn offset(&self) -> u64 {
        self.next
    }

    /// The number of bytes that were read.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads the next segment, or returns `false` after the last one.
    fn read_next(&mut self) -> Result<bool> {
        let core = self.core.check()?;
        if std::mem::take(&mut self.has_caught_up) {
            return Ok(false);
        }
        let (ends, truncations) = (&core.shared.ends, core.shared.truncations.epoch());
        let durable_end = if mutant::on(Mutant::ScrubUnsealed) { ends.next() } else { ends.durable() };
        let view = core.shared.view_to_keep();
        let from = self.next.max(view.front);
        let next = with_ends(&view, durable_end).find(|(_, end)| *end > from);
        let Some((segment, end)) = next.filter(|(segment, _)| segment.base < self.end) else {
            return Ok(false);
        };
        let found = look(core, segment, from.max(segment.base)..end, self.rate)?;
        if let Some(damage) = found.first() {
            // The writer of a read-only log may have removed the segment, and then this call loads a
            // new view. If the MANIFEST cannot tell, the damage stands.
            core.reads.is_outdated(&view, &damage.clone().into())?;
        }
        self.has_caught_up = segment.sealed.is_none() && end == durable_end;

        // Discard the result if the segment was truncated during the scrub. Otherwise, the scrub
        // would report the removed records as damaged.
        let view = core.shared.view_to_keep();
        let same = view
            .segments
            .iter()
            .any(|now| now.id == segment.id && now.sealed.is_none_or(|sealed| sealed.next_offset >= end));
        if same && core.shared.truncations.lowest_since(truncations).is_none_or(|cut| cut >= end) {
            self.found.extend(found.iter().flat_map(|damage| still_wanted(damage, view.front, &view.lost)));
        }
        self.found.iter().for_each(|damage| tracing::warn!(%damage, "a scrub found damage"));
        let bytes = segment.bytes();
        core.shared.metrics.scrubbed(bytes, self.found.len());
        self.bytes += bytes;
        self.next = end;
        Ok(true)
    }
}

impl Iterator for Scrub {
    type Item = Result<Damage>;

    /// Reads segments until it finds damage. Returns `None` after the last segment. An error
    /// also ends the iteration.
    fn next(&mut self) -> Option<Result<Damage>> {
        loop {
            if let Some(damage) = self.found.pop_front() {
                return Some(Ok(damage));
            }
            if self.has_failed {
                return None;
            }
            match self.read_next() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => {
                    self.has_failed = true;
                    return Some(Err(error));
                }
            }
        }
    }
}

/// The segments with durable records, each with the offset after the last of them.
fn with_ends(view: &View, durable_end: u64) -> impl Iterator<Item = (&Segment, u64)> {
    view.segments_below(durable_end).map(|(segment, count)| {
        let durable = segment.base.saturating_add(u64::from(count));
        (&**segment, segment.sealed.map_or(durable, |sealed| sealed.next_offset))
    })
}

/// Reads one segment, and returns the damage in it. A missing record counts as damage if its offset
/// is in `wanted`.
fn look(core: &Core, segment: &Segment, wanted: Range<u64>, rate: u64) -> Result<Vec<Damage>> {
    let damage = |store: &Store, position, offsets, what: String| Damage {
        position: Some(position),
        offsets,
        ..Damage::of(&core.shared.place.directory, store.path(), what)
    };
    let store = match segment.store() {
        // The segment's file is missing.
        Err(Error::Damaged(damage)) => return Ok(vec![Damage { offsets: Some(wanted), ..*damage }]),
        store => store?,
    };
    let paced = Paced { store, rate: if core.shared.background == Background::Threads { rate } else { 0 } };
    let mut found = Vec::new();
    let mut head = [0; SECTOR];
    let refused = |error| Error::failed_read(store.path(), None, error);
    let read = unless_refused(&paced, |source| source.read(0, &mut head)).map_err(refused)?;
    let read = read.ok().and_then(|()| Head::parse(&head));
    if !read.is_some_and(|head| head.uuid == core.shared.place.uuid && head.id == segment.id) {
        found.push(damage(store, 0, None, "the header of the store is damaged".to_string()));
    }
    let extent = Extent {
        seed: store.seed(),
        start: FIRST_FRAME,
        end: segment.bytes(),
        base: Some(segment.base),
        ordinal_end: u32::try_from(wanted.end.saturating_sub(segment.base)).ok(),
    };
    let outcome = unless_refused(&paced, |source| scan::scan(source, &extent, |_| {})).map_err(refused)?;
    for gap in gaps(segment.base, &outcome.runs, wanted) {
        let (_, what) = describe_gap(outcome.broken, &gap);
        found.push(damage(store, gap.position, Some(gap.offsets), what));
    }
    Ok(found)
}

/// Returns `damage` without the records that were truncated or marked as lost.
fn still_wanted(damage: &Damage, front: u64, lost: &OffsetRanges) -> Vec<Damage> {
    let Some(offsets) = &damage.offsets else { return vec![damage.clone()] };
    let mut wanted = OffsetRanges::default();
    wanted.insert(offsets.clone());
    wanted.remove(0..front);
    lost.iter().for_each(|given_up| wanted.remove(given_up));
    wanted.iter().map(|offsets| Damage { offsets: Some(offsets), ..damage.clone() }).collect()
}

/// A store that is read at a limited speed.
struct Paced<'a> {
    store: &'a Store,
    /// The maximum number of bytes per second. The value 0 means no limit.
    rate: u64,
}

impl Source for Paced<'_> {
    fn length(&self) -> u64 {
        Source::length(self.store)
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        let outcome = self.store.read_past_cache(buffer, position);
        let nanos = (buffer.len() as u64).saturating_mul(1_000_000_000).checked_div(self.rate);
        if let Some(nanos) = nanos {
            thread::sleep(Duration::from_nanos(nanos));
        }
        outcome
    }
}
