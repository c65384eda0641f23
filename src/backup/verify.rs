//! Reads every backup of a vault, or a share of them, and heals damaged stores from the log.
//!
//! Invariant: healing writes only the bytes that a piece had before. The piece's checksum proves
//! that. A piece without a checksum needs a log that a run would accept.

use std::collections::{BTreeMap, BTreeSet};

use super::admit;
use super::bytes::Bytes;
use super::gather::OnProgress;
use super::part::{Copy, Part, checksum_of, part_of, parts, patch, within, without};
use super::points::first_with_state;
use super::report::{Backup, Verified};
use super::snapshots::original;
use super::source::Origin;
use super::vault::{self, Access, Found, Location, Round, Trouble, Vault, damage};
use crate::error::{Damage, Error, Result};
use crate::format::scan::Source;
use crate::manifest::OffsetRanges;
use crate::manifest::catalog::{Catalog, Piece, length_of};
use crate::manifest::snapshot_file;
use crate::manifest::snapshots::{self, Entry};
use crate::options::Options;

/// Opening and decoding a catalog costs about as much as reading this many bytes.
pub(super) const CATALOG_BYTES: u64 = 32 << 10;

/// What a verification reads.
#[derive(Debug, Clone, Copy)]
pub(super) enum Scope {
    All,
    /// Looks only for changed bytes. What a backup has always lacked, its own run has reported.
    Share(Share),
}

/// Consecutive files of a backup directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Share {
    pub(super) start: Bookmark,
    /// The share ends with the file that exceeds this size.
    pub(super) bytes: u64,
    /// The pieces with this number need no check.
    pub(super) new_number: u64,
}

/// A file of a backup. A pass visits them in descending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Bookmark {
    /// The number in [`Bookmark::START`] means the newest backup, whichever that is by then.
    pub(super) number: u64,
    pub(super) id: u64,
}

impl Bookmark {
    pub(super) const START: Bookmark = Bookmark { number: u64::MAX, id: u64::MAX };
}

/// The result of a verification.
pub(super) struct Findings {
    pub(super) report: Verified,
    /// Where the next share begins, unless this one has reached the end.
    pub(super) next: Option<Bookmark>,
}

/// The result of reading one store.
struct Checked {
    part: Part,
    pieces: Vec<Piece>,
    missing: OffsetRanges,
    is_reported: bool,
}

struct Verifier<'a> {
    vault: Box<dyn Vault>,
    origin: Option<&'a Origin<'a>>,
    scope: Scope,
    /// The stores that were read, by segment id. Older backups mostly name the same bytes.
    checked: BTreeMap<u64, Vec<Checked>>,
    /// The snapshots that were read.
    snapshots: BTreeSet<(u64, Piece)>,
    /// How much of its share the verifier has used.
    spent_bytes: u64,
    report: Verified,
}

/// See [`Backups::verify`](crate::Backups::verify).
pub(super) fn verify(
    location: &dyn Location,
    options: &Options,
    origin: Option<&Origin<'_>>,
    on_progress: &mut OnProgress<'_>,
) -> Result<Verified> {
    // Reading takes long, so it holds no lock. Runs can go on meanwhile.
    let (vault, newest) = vault::open(location, options, Access::Read)?;
    if newest.backup.is_none() && newest.skipped.is_empty() {
        return Err(Error::NoLog { directory: vault.path().into() });
    }
    let found = find(vault, Scope::All, on_progress)?.report;
    match origin.filter(|_| !found.damage.is_empty()) {
        Some(origin) => Ok(heal(location, options, origin, Scope::All, on_progress)?.report),
        None => Ok(found),
    }
}

/// Only reads.
pub(super) fn find(
    vault: Box<dyn Vault>,
    scope: Scope,
    on_progress: &mut OnProgress<'_>,
) -> Result<Findings> {
    Verifier::new(vault, None, scope).run(on_progress)
}

/// Locks the vault, and heals what it finds.
pub(super) fn heal(
    location: &dyn Location,
    options: &Options,
    origin: &Origin<'_>,
    scope: Scope,
    on_progress: &mut OnProgress<'_>,
) -> Result<Findings> {
    let (mut vault, newest) = vault::open(location, options, Access::Change)?;
    let healed = vault.damage().filter(|_| newest.backup.is_some());
    vault.settle(newest.backup.as_ref())?;
    let mut verifier = Verifier::new(vault, Some(origin), scope);
    verifier.report.healed.extend(healed);
    let findings = verifier.run(on_progress)?;
    if let Some((_, mut catalog)) = newest.backup.filter(|_| !findings.report.healed.is_empty()) {
        verifier.vault.begin(&catalog.state, Round::default())?;
        if let Err(Trouble::Failed(error)) =
            verifier.vault.commit(&mut catalog, false, &mut Backup::default())
        {
            return Err(error);
        }
    }
    Ok(findings)
}

impl<'a> Verifier<'a> {
    fn new(vault: Box<dyn Vault>, origin: Option<&'a Origin<'a>>, scope: Scope) -> Verifier<'a> {
        Verifier {
            vault,
            origin,
            scope,
            checked: BTreeMap::new(),
            snapshots: BTreeSet::new(),
            spent_bytes: 0,
            report: Verified::default(),
        }
    }

    fn run(&mut self, on_progress: &mut OnProgress<'_>) -> Result<Findings> {
        self.report.damage.extend(self.vault.damage());
        let next = match self.scope {
            Scope::All => self.all(on_progress).map(|()| None),
            Scope::Share(share) => self.share(share),
        }?;
        Ok(Findings { report: std::mem::take(&mut self.report), next })
    }

    /// Returns the catalog of a backup, or notes its damage.
    fn catalog(&mut self, number: u64) -> Result<Option<Box<Catalog>>> {
        match self.vault.catalog(number)? {
            Found::Backup(catalog) => return Ok(Some(catalog)),
            Found::Damaged(damage) => self.report.damage.push(*damage),
            Found::Claim | Found::Gone => {}
        }
        Ok(None)
    }

    fn all(&mut self, on_progress: &mut OnProgress<'_>) -> Result<()> {
        let mut total = 0u64;
        for number in self.vault.numbers().to_vec().into_iter().rev() {
            let Some(catalog) = self.catalog(number)? else { continue };
            let unread =
                parts(&catalog.state).filter(|part| self.find(part, catalog.pieces(part.id)).is_none());
            total = unread.map(|part| part.length).fold(total, u64::saturating_add);
            // The last pieces first, because shipping soon replaces them.
            for part in parts(&catalog.state).rev() {
                self.store(number, &catalog, &part)?;
                on_progress(self.report.bytes, total);
            }
            for entry in snapshots::listed(&catalog.state) {
                catalog
                    .pieces(entry.id)
                    .iter()
                    .try_for_each(|piece| self.snapshot(number, &catalog, &entry, *piece))?;
            }
            if first_with_state(&catalog).is_none() {
                self.report.damage.push(without_snapshot(self.vault.path(), number, &catalog));
            }
            self.report.backups += 1;
        }
        Ok(())
    }

    /// Checks each file with the newest backup that names it. Returns where the next share begins,
    /// or `None` if the pass is complete.
    fn share(&mut self, share: Share) -> Result<Option<Bookmark>> {
        let mut numbers = self.vault.numbers().to_vec();
        let newest = numbers.last().copied();
        let done = numbers.split_off(numbers.partition_point(|number| *number <= share.start.number));
        let mut newer = done.first().map(|number| self.catalog(*number)).transpose()?.flatten();
        for number in numbers.into_iter().rev() {
            let place = if Some(number) == newest { Bookmark::START.number } else { number };
            self.spent_bytes += CATALOG_BYTES;
            let Some(catalog) = self.catalog(number)? else { continue };
            for (id, pieces) in catalog.stores.iter().rev() {
                let here = Bookmark { number: place, id: *id };
                if self.spent_bytes >= share.bytes && here < share.start {
                    return Ok(Some(here));
                }
                let file = first_number(pieces);
                let is_in_newer = newer.as_ref().is_some_and(|newer| first_number(newer.pieces(*id)) == file);
                if here <= share.start && !is_in_newer && file != Some(share.new_number) {
                    self.file(number, &catalog, *id)?;
                }
            }
            newer = Some(catalog);
        }
        Ok(None)
    }

    /// Checks the store or the snapshot `id` of backup `number`.
    fn file(&mut self, number: u64, catalog: &Catalog, id: u64) -> Result<()> {
        let pieces = catalog.pieces(id);
        self.spent_bytes = self.spent_bytes.saturating_add(length_of(pieces));
        let known = self.report.damage.len();
        if let Some(part) = part_of(&catalog.state, id) {
            self.store(number, catalog, &part)?;
        }
        if let Some(entry) = snapshots::listed(&catalog.state).iter().find(|entry| entry.id == id) {
            pieces.iter().try_for_each(|piece| self.snapshot(number, catalog, entry, *piece))?;
        }
        let stored_by = first_number(pieces).unwrap_or(number);
        let oldest = self.vault.numbers().iter().find(|other| **other >= stored_by);
        if let Some(damage) = self.report.damage.get_mut(known)
            && let Some(oldest) = oldest.filter(|oldest| **oldest < number)
        {
            damage.what += &format!(", and backup {oldest} is the oldest");
        }
        Ok(())
    }

    /// Checks one snapshot of backup `number`, and heals it if the log still has it.
    fn snapshot(&mut self, number: u64, catalog: &Catalog, entry: &Entry, piece: Piece) -> Result<()> {
        if !self.snapshots.insert((entry.id, piece)) {
            return Ok(());
        }
        let found =
            snapshot_file::damage_in(&self.vault.open(entry.id, &[piece])?, &catalog.state.uuid, entry)?;
        // Another process may have deleted the backup meanwhile.
        let (Some(damage), Found::Backup(_)) = (found, self.vault.catalog(number)?) else {
            return Ok(());
        };
        let damage = damage.advise(&format!("Backup {number} is the newest backup that needs it"));
        let healed = match self.origin.map(|origin| original(origin, entry)).transpose()? {
            Some(Ok((bytes, checksum))) => self.vault.heal(entry.id, piece, &bytes, checksum),
            _ => Err(Trouble::Changed),
        };
        match healed {
            Ok(()) => self.report.healed.push(damage),
            Err(Trouble::Failed(error)) => return Err(error),
            Err(_) => self.report.damage.push(damage),
        }
        Ok(())
    }

    /// Returns the index of a checked store that contains all bytes of `pieces`.
    fn find(&self, part: &Part, pieces: &[Piece]) -> Option<usize> {
        let is_in = |piece: &Piece, other: &Piece| match self.vault.is_remote() {
            true => piece == other,
            // A store in a directory grows in place.
            false => piece.number == other.number && piece.length <= other.length,
        };
        self.checked.get(&part.id)?.iter().position(|it| {
            let has_all =
                pieces.len() <= it.pieces.len() && pieces.iter().zip(&it.pieces).all(|(a, b)| is_in(a, b));
            it.part.is_like(part) && part.end <= it.part.end && has_all
        })
    }

    fn read(&self, part: &Part, pieces: &[Piece]) -> Result<(Copy, bool)> {
        let (bytes, expected) = (self.vault.open(part.id, pieces)?, checksum_of(pieces));
        let copy = part.read(if expected.is_some() { bytes } else { bytes.slice(0..part.length) })?;
        let is_unchanged =
            copy.is_usable() && expected.is_none_or(|expected| copy.checksum == Some(expected));
        Ok((copy, is_unchanged))
    }

    /// Checks one segment of backup `number`.
    fn store(&mut self, number: u64, catalog: &Catalog, part: &Part) -> Result<()> {
        let (state, pieces) = (&catalog.state, catalog.pieces(part.id));
        let needed = |missing: &OffsetRanges| without(within(missing, &(state.front..part.end)), &state.lost);
        let found = self.find(part, pieces).and_then(|index| self.checked.get(&part.id)?.get(index));
        if found.is_some_and(|found| found.is_reported || needed(&found.missing).is_empty()) {
            return Ok(());
        }
        let (mut copy, is_unchanged) = self.read(part, pieces)?;
        self.report.bytes = self.report.bytes.saturating_add(part.length);
        let offsets = needed(&copy.missing()).iter().next();
        let mut is_reported = false;
        // Another process may have deleted the backup meanwhile.
        if (!is_unchanged || offsets.is_some()) && matches!(self.vault.catalog(number)?, Found::Backup(_)) {
            let is_marked = is_unchanged && without(needed(&copy.missing()), &state.damaged).is_empty();
            let damage = described(number, &copy, offsets, is_marked);
            if !is_marked && self.heal(catalog, &copy)? {
                self.report.healed.push(damage);
                copy = self.read(part, pieces)?.0;
            } else if !is_marked || matches!(self.scope, Scope::All) {
                self.report.damage.push(damage);
                is_reported = true;
            }
        }
        let checked = Checked { part: *part, pieces: pieces.to_vec(), missing: copy.missing(), is_reported };
        self.checked.entry(part.id).or_default().push(checked);
        Ok(())
    }

    /// Returns whether the store is intact now.
    fn heal(&mut self, catalog: &Catalog, damaged: &Copy) -> Result<bool> {
        let (part, pieces) = (&damaged.part, catalog.pieces(damaged.part.id));
        let Some(origin) = self.origin.filter(|origin| origin.capture.state.uuid == part.uuid) else {
            return Ok(false);
        };
        let ours = origin.bytes(&Part { length: u64::MAX, ..*part })?;
        let length = if checksum_of(pieces).is_some() { length_of(pieces) } else { part.length };
        let candidates = [patch(damaged, &ours, length), ours];
        let mut next = 0u64;
        for piece in pieces {
            let range = next..next.saturating_add(piece.length).min(length);
            next = range.end;
            if piece.checksum.is_some() && damaged.bytes.slice(range.clone()).checksum()? == piece.checksum {
                continue;
            }
            let Some((bytes, checksum)) =
                self.original(catalog, part, piece, candidates.iter().map(|it| it.slice(range.clone())))?
            else {
                return Ok(false);
            };
            match self.vault.heal(part.id, *piece, &bytes, checksum) {
                Err(Trouble::Failed(error)) => return Err(error),
                Err(_) => return Ok(false),
                Ok(()) => {}
            }
        }
        Ok(self.read(part, pieces)?.1)
    }

    /// Returns the candidate that has the original bytes of `piece`, and its checksum.
    fn original(
        &self,
        catalog: &Catalog,
        part: &Part,
        piece: &Piece,
        candidates: impl Iterator<Item = Bytes>,
    ) -> Result<Option<(Bytes, u32)>> {
        for bytes in candidates {
            let Some(checksum) = bytes.checksum()? else { continue };
            let is_original = match piece.checksum {
                Some(expected) => expected == checksum && bytes.length() == piece.length,
                None => self.is_same_store(catalog, part, &bytes)?,
            };
            if is_original {
                return Ok(Some((bytes, checksum)));
            }
        }
        Ok(None)
    }

    /// Whether `bytes` are a complete store for `part`, from a log that continues the backup.
    fn is_same_store(&self, catalog: &Catalog, part: &Part, bytes: &Bytes) -> Result<bool> {
        let Some(origin) = self.origin else { return Ok(false) };
        let common = admit::compare(origin, self.vault.as_ref(), catalog, false)?;
        let is_listed = part_of(&origin.capture.state, part.id).is_some_and(|ours| ours.is_like(part));
        let copy = part.read(bytes.slice(0..part.length))?;
        let is_complete = copy.is_usable() && without(copy.missing(), &catalog.state.lost).is_empty();
        Ok(is_listed && common.agreed_end >= part.end && is_complete)
    }
}

/// In a directory, this number and the id identify a file.
fn first_number(pieces: &[Piece]) -> Option<u64> {
    pieces.first().map(|piece| piece.number)
}

fn without_snapshot(path: &std::path::Path, number: u64, catalog: &Catalog) -> Damage {
    let front = catalog.state.front;
    let what =
        format!("backup {number} begins at offset {front}, and has no snapshot of the earlier records");
    Damage::of(path, path, what).advise(
        "A program cannot load its state from it. Let the program save a snapshot, make a new backup, and prune \
         this one",
    )
}

fn described(number: u64, copy: &Copy, offsets: Option<std::ops::Range<u64>>, is_marked: bool) -> Damage {
    let what = match (copy.bytes.length(), &offsets) {
        _ if is_marked => "the log had this damage when the backup was made",
        (0, _) => "the store is missing or empty",
        (_, Some(_)) => "the store has no intact frame there",
        (_, None) => "the store differs from what the backup wrote",
    };
    damage(&copy.bytes.path, offsets, what)
        .advise(&format!("Backup {number} is the newest backup that needs it"))
}
