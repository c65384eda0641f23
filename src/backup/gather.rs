//! Brings the segments of a capture into a vault, and builds the state of the new backup.
//!
//! Most segments are kept, extended or copied. A segment with damage on either side is merged from
//! both copies. Invariants: every record is checked before it enters. An intact record of the
//! newest backup stays, even if the log has lost it. The front stays that of the capture.

use std::collections::BTreeMap;
use std::ops::Range;

use super::admit::{Common, is_identical};
use super::bytes::Bytes;
use super::part::{Copy, Part, merge, overlap, part_of, parts, within, without};
use super::report::Backup;
use super::snapshots::{original, part_of_snapshot};
use super::source::Origin;
use super::vault::{Addition, Trouble, Vault, damage};
use crate::error::Damage;
use crate::format::names;
use crate::format::scan::Source;
use crate::manifest::catalog::{Catalog, Piece, length_of};
use crate::manifest::snapshots::{self, Entry};
use crate::manifest::{OffsetRanges, State};
use crate::support::mutant::{self, Mutant};

/// A callback for progress. The arguments are `(finished_bytes, total_bytes)`.
pub(crate) type OnProgress<'a> = dyn FnMut(u64, u64) + 'a;

/// The new backup, before it is committed.
pub(super) struct Gathered {
    pub(super) state: State,
    pub(super) stores: BTreeMap<u64, Vec<Piece>>,
    pub(super) report: Backup,
    /// The first damage that was found in the log.
    pub(super) damage: Option<Damage>,
    /// Whether a store of the previous backup was replaced, and not just extended.
    pub(super) has_replaced: bool,
}

pub(super) struct Gatherer<'a> {
    pub(super) origin: &'a Origin<'a>,
    pub(super) vault: &'a mut dyn Vault,
    pub(super) old: Option<&'a Catalog>,
    pub(super) common: &'a Common,
    /// Whether to trust what an earlier round of the same handle has found.
    pub(super) is_quick: bool,
}

/// A segment of the previous backup.
#[derive(Clone, Copy)]
struct Stored<'a> {
    part: Part,
    pieces: &'a [Piece],
    state: &'a State,
}

impl<'a> Gatherer<'a> {
    pub(super) fn run(&mut self, on_progress: &mut OnProgress<'_>) -> Result<Gathered, Trouble> {
        let log = &self.origin.capture.state;
        let state = self.old.and_then(|old| with_lost_segments(log, &old.state, self.common.agreed_end));
        let state = state.unwrap_or_else(|| log.clone());
        let all: Vec<Part> = parts(&state).collect();
        let total = all.iter().map(|part| part.length).fold(0, u64::saturating_add);
        let (stores, report) = Default::default();
        let mut new = Gathered { state, stores, report, damage: None, has_replaced: false };
        let mut done = 0u64;
        on_progress(done, total);
        // The snapshots come first, because the log soon replaces them.
        snapshots::listed(log).iter().try_for_each(|entry| self.snapshot(entry, &mut new))?;
        for part in &all {
            let mut on_bytes = |bytes: u64| on_progress(done.saturating_add(bytes.min(part.length)), total);
            self.origin.open_from(part.id);
            let pieces = self.segment(*part, &mut new, &mut on_bytes)?;
            new.stores.insert(part.id, pieces);
            done = done.saturating_add(part.length);
            on_progress(done, total);
        }
        let marked = log.damaged.iter().find(|offsets| offsets.end > new.state.front);
        if let Some(offsets) = marked.filter(|_| new.damage.is_none() && !self.is_quick) {
            let what = "the MANIFEST marks these records as damaged".to_string();
            new.damage =
                Some(damage(&self.origin.place().path(crate::manifest::FILE_NAME), Some(offsets), what));
        }
        if new.state.journal.take().is_some() {
            let what = "the log's shared journal is missing or damaged, so its newest records can be missing";
            let manifest = self.origin.place().path(crate::manifest::FILE_NAME);
            new.damage = Some(damage(&manifest, None, what.to_string()));
        }
        let preserved = without(within(&log.lost, &(new.state.front..u64::MAX)), &new.state.lost);
        new.report.preserved = preserved.iter().collect();
        Ok(new)
    }

    /// Keeps or copies a snapshot. Takes it off the list if neither side has it intact.
    fn snapshot(&mut self, entry: &Entry, new: &mut Gathered) -> Result<(), Trouble> {
        let part = part_of_snapshot(new.state.uuid, entry);
        let stored = self.old.and_then(|old| old.stores.get(&entry.id));
        let pieces = match stored.filter(|pieces| self.vault.has(&part, pieces)) {
            Some(pieces) => self.vault.keep(&part, &|| Ok(None), &mut new.report).map(|()| pieces.clone())?,
            None => match original(self.origin, entry)? {
                Ok((bytes, checksum)) => {
                    let (kept, index, original) = Default::default();
                    let addition =
                        Addition { part, bytes: &bytes, kept, checksum, index, original, is_growing: false };
                    self.vault.put(&addition, &mut new.report, &mut |_| {})?
                }
                Err(_) if !self.origin.still_has(entry.id)? => {
                    return Err(Trouble::Changed);
                }
                Err(damage) => {
                    new.damage.get_or_insert(damage);
                    snapshots::retain(&mut new.state, |other| other != entry);
                    return Ok(());
                }
            },
        };
        new.stores.insert(entry.id, pieces);
        Ok(())
    }

    fn stored(&self, part: &Part) -> Option<Stored<'a>> {
        let old = self.old?;
        let stored = part_of(&old.state, part.id).filter(|stored| stored.is_like(part))?;
        Some(Stored { part: stored, pieces: old.pieces(part.id), state: &old.state })
    }

    fn segment(
        &mut self,
        part: Part,
        new: &mut Gathered,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Vec<Piece>, Trouble> {
        let origin = self.origin;
        let stored = self.stored(&part);
        let sound = stored.filter(|stored| self.is_sound(stored));
        let is_proven = self.common.identical.is_some_and(|id| part.id < id);
        if let Some(stored) = sound.filter(|stored| is_proven && stored.part.end == part.end) {
            self.vault.keep(&stored.part, &|| origin.file(&part), &mut new.report)?;
            new.take_over(&stored.part, &stored);
            return Ok(stored.pieces.to_vec());
        }
        let file = origin.file(&part)?;
        let bytes = origin.bytes_in(&part, file.clone())?;
        let is_growing = origin.capture.growing.contains(&part.id);
        let original = file.as_ref().filter(|_| !is_growing || mutant::on(Mutant::BackupTailLinked));
        let addition =
            Addition { part, bytes: &bytes, kept: &[], checksum: 0, index: None, original, is_growing };
        if let Some(stored) = sound.filter(|stored| !self.outruns(stored, &part))
            && (self.common.identical == Some(part.id)
                || is_identical(self.vault, (&stored.part, stored.pieces), (&part, &bytes), false)?)
            && let Some(pieces) = self.extend(&stored, &addition, new, on_bytes)?
        {
            new.take_over(&part, &stored);
            return Ok(pieces);
        }
        let copy = part.read(bytes.clone())?;
        let is_intact = self.damage_in(&copy, new)?.is_none() || mutant::on(Mutant::BackupUnchecked);
        if let (true, None, Some(checksum)) = (is_intact && copy.is_usable(), stored, copy.checksum) {
            new.state.damaged.remove(part.offsets());
            let addition = Addition { checksum, index: Some(&copy.index), ..addition };
            return self.put(&addition, new, on_bytes);
        }
        self.merge(copy, stored, new, on_bytes)
    }

    /// Whether the pieces exist, and lack no record that the log may have.
    fn is_sound(&self, stored: &Stored<'_>) -> bool {
        let (log, offsets) = (&self.origin.capture.state, stored.part.offsets());
        let offsets = overlap(&offsets, &(log.front..u64::MAX));
        let is_complete = stored.state.damaged.count_in(&offsets) == 0
            && without(within(&stored.state.lost, &offsets), &log.lost).is_empty()
            && stored.state.front <= log.front.max(stored.part.base);
        (is_complete || self.is_quick) && self.vault.has(&stored.part, stored.pieces)
    }

    /// Whether a forced run would keep a store with records past the log's end. No truncation
    /// explains those records, so a repair would take them for the log's own.
    fn outruns(&self, stored: &Stored<'_>, part: &Part) -> bool {
        self.common.refusal.is_some() && part.end < stored.part.end
    }

    /// Adds the bytes that follow an identical stored segment. Returns `None` if that is
    /// impossible.
    fn extend(
        &mut self,
        stored: &Stored<'_>,
        addition: &Addition<'_>,
        new: &mut Gathered,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Option<Vec<Piece>>, Trouble> {
        let (part, origin) = (&addition.part, self.origin);
        if part.length <= stored.part.length
            && (stored.pieces.len() == 1 || part.length < length_of(stored.pieces))
        {
            self.vault.keep(&stored.part, &|| origin.file(part), &mut new.report)?;
            return Ok(Some(stored.pieces.to_vec()));
        }
        // An earlier backup needs the bytes that follow the stored segment.
        if length_of(stored.pieces) != stored.part.length {
            return Ok(None);
        }
        let Some(checksum) = part.read_after(&stored.part, addition.bytes)? else { return Ok(None) };
        let addition = Addition { kept: stored.pieces, checksum, ..*addition };
        self.put(&addition, new, on_bytes).map(Some)
    }

    fn put(
        &mut self,
        addition: &Addition<'_>,
        new: &mut Gathered,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Vec<Piece>, Trouble> {
        let part = &addition.part;
        let pieces = match self.vault.put(addition, &mut new.report, on_bytes) {
            Err(Trouble::Changed) => self.origin.explain(part, part.base).and(Err(Trouble::Changed)),
            pieces => pieces,
        }?;
        new.has_replaced |=
            addition.kept.is_empty() && self.old.is_some_and(|old| old.stores.contains_key(&part.id));
        Ok(pieces)
    }

    /// Notes the damage in a store of the log. Returns the first damaged offset.
    fn damage_in(&self, copy: &Copy, new: &mut Gathered) -> Result<Option<u64>, Trouble> {
        let (log, part) = (&self.origin.capture.state, &copy.part);
        let wanted = overlap(&part.offsets(), &(new.state.front..u64::MAX));
        let offsets = without(within(&copy.missing(), &wanted), &log.lost).iter().next();
        if offsets.is_none() && (copy.has_sectors || log.lost.covers(&wanted)) {
            return Ok(None);
        }
        let offset = offsets.as_ref().map_or(part.base, |offsets| offsets.start);
        self.origin.explain(part, offset)?;
        let what = match (copy.bytes.length(), &offsets) {
            (0, _) => "the MANIFEST lists this store, but the file is missing or empty",
            (length, _) if length < part.length => "the store is shorter than the MANIFEST says",
            (_, Some(_)) => "the store has no intact frame there",
            (_, None) => "the first 1024 bytes of the store are damaged",
        };
        let path = self.origin.place().path(&names::store(part.id));
        new.damage.get_or_insert_with(|| damage(&path, offsets, what.to_string()));
        Ok(Some(offset))
    }

    /// Stores every record that is intact in the log or in the previous backup.
    fn merge(
        &mut self,
        ours: Copy,
        stored: Option<Stored<'_>>,
        new: &mut Gathered,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Vec<Piece>, Trouble> {
        let is_proven = self.common.identical.is_some_and(|id| ours.part.id <= id);
        let stored = stored.filter(|_| !mutant::on(Mutant::BackupGoodReplaced));
        let theirs = stored.map(|it| self.read(&it)).transpose()?;
        let usable_end = if is_proven { u64::MAX } else { self.common.agreed_end };
        let copies: Vec<(&Copy, u64)> =
            theirs.iter().map(|theirs| (theirs, usable_end)).chain([(&ours, u64::MAX)]).collect();
        let bytes = merge(&ours.part, &new.state, &copies);
        let merged = Part { length: bytes.length(), ..ours.part }.read(bytes)?;
        let (part, bytes) = (merged.part, &merged.bytes);
        let checksum = merged.checksum.ok_or(Trouble::Changed)?;
        new.mark(&part, &merged.missing());
        let is_growing = self.origin.capture.growing.contains(&part.id);
        let index = Some(&merged.index);
        let mut addition = Addition { part, bytes, kept: &[], checksum, index, original: None, is_growing };
        if let Some((stored, theirs)) = stored.zip(theirs).filter(|(_, theirs)| theirs.is_usable()) {
            let shared = 0..part.length.min(stored.part.length);
            let rest = bytes.slice(shared.end..part.length);
            let may_extend = match rest.length() {
                0 => !self.outruns(&stored, &part),
                _ => length_of(stored.pieces) == stored.part.length,
            };
            if may_extend && bytes.slice(shared.clone()).equals(&theirs.bytes.slice(shared))? {
                if rest.length() == 0 {
                    self.vault.keep(&stored.part, &|| self.origin.file(&part), &mut new.report)?;
                    return Ok(stored.pieces.to_vec());
                }
                (addition.kept, addition.checksum) =
                    (stored.pieces, rest.checksum()?.ok_or(Trouble::Changed)?);
            }
        }
        self.put(&addition, new, on_bytes)
    }

    fn read(&self, stored: &Stored<'_>) -> crate::error::Result<Copy> {
        let bytes: Bytes = self.vault.open(stored.part.id, stored.pieces)?;
        stored.part.read(bytes.slice(0..stored.part.length))
    }
}

impl Gathered {
    /// Describes a segment whose first bytes are those of `stored`. Its other records are intact.
    fn take_over(&mut self, part: &Part, stored: &Stored<'_>) {
        let mut missing = within(&stored.state.damaged, &part.offsets());
        within(&stored.state.lost, &part.offsets()).iter().for_each(|offsets| missing.insert(offsets));
        self.mark(part, &missing);
    }

    /// Describes a stored segment that lacks exactly the records `missing`.
    fn mark(&mut self, part: &Part, missing: &OffsetRanges) {
        let state = &mut self.state;
        if let Some(seal) = state.segments.get_mut(&part.id).and_then(|segment| segment.seal.as_mut()) {
            seal.length = part.length;
        }
        let missing = within(missing, &(state.front..u64::MAX));
        let damaged = without(missing.clone(), &state.lost);
        for marks in [&mut state.lost, &mut state.damaged] {
            marks.remove(part.offsets());
        }
        without(missing, &damaged).iter().for_each(|offsets| state.lost.insert(offsets));
        damaged.iter().for_each(|offsets| state.damaged.insert(offsets));
    }
}

/// A repair drops or shortens a segment whose records are lost. Returns `log` with those segments
/// as the backup `old` has them, or `None` if there are none.
fn with_lost_segments(log: &State, old: &State, agreed_end: u64) -> Option<State> {
    let mut state = None;
    for stored in parts(old).filter(|_| !log.lost.is_empty()) {
        let ours = part_of(log, stored.id);
        let start = ours.map_or(stored.base, |ours| ours.end).max(log.front);
        let lost: Range<u64> = start..stored.end.min(agreed_end);
        let is_free = || parts(log).all(|other| overlap(&other.offsets(), &(start..lost.end)).is_empty());
        if !lost.is_empty()
            && log.lost.covers(&lost)
            && ours.is_none_or(|it| it.is_like(&stored))
            && is_free()
        {
            let mut segment = old.segments.get(&stored.id)?.clone();
            segment.seal.as_mut()?.next_offset = lost.end;
            state.get_or_insert_with(|| log.clone()).segments.insert(stored.id, segment);
        }
    }
    state.filter(|state: &State| State::fold(state.edits()).is_ok())
}
