//! Writes two new logs. The salvaged log gets the records with known offsets. The second log,
//! called the *unplaced* log, gets the records with unknown offsets.
//!
//! This module writes each record once, even if the source has several copies. If the copies
//! differ, the copy from the newest segment wins, and the report lists a conflict. This module
//! never keeps a whole log in memory.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use super::found::Loose;
use super::importer::{Imported, Importer};
use super::place::{Placed, Salvage};
use super::records::Records;
use crate::disk::Disk;
use crate::error::Result;
use crate::manifest::OffsetRanges;
use crate::manifest::snapshots::is_list;
use crate::options::Options;
use crate::repair::files::watched::{Needed, Refusal};
use crate::repair::words;
use crate::support::mutant::{self, Mutant};

/// The maximum number of conflicts that the report lists. The report still counts all conflicts.
const MOST_LISTED: usize = 1000;

/// Two different records with the same offset.
#[derive(Debug, Clone)]
pub struct Conflict {
    /// The offset of both records.
    pub offset: u64,
    /// The record that was copied.
    pub kept: Spot,
    /// The record that was not copied.
    pub other: Spot,
}

/// Where a record was found.
#[derive(Debug, Clone, Copy)]
pub struct Spot {
    /// The number of the file, for [`Found::name`](super::Found::name).
    pub file: usize,
    /// The position of the record's frame.
    pub position: u64,
    /// The id of the record's segment.
    pub segment: u64,
}

/// The result of writing the salvaged log.
#[derive(Debug)]
pub struct Written {
    /// The new log.
    pub built: Imported,
    /// The offsets that the new log lacks, except those that the source had marked as lost.
    pub missing: OffsetRanges,
    /// The first conflicts.
    pub conflicts: Vec<Conflict>,
    /// The number of all conflicts.
    pub conflict_count: u64,
    /// Messages about read errors during the copy.
    pub failed: Vec<String>,
    /// The number of copied records that may never have been acknowledged.
    pub not_proven: u64,
}

/// The result of writing the unplaced log.
#[derive(Debug)]
pub struct Unplaced {
    /// The new log.
    pub built: Imported,
    /// The new offsets of each element of [`Placement::unplaced`](super::Placement::unplaced).
    pub offsets: Vec<Range<u64>>,
    /// Messages about read errors during the copy.
    pub failed: Vec<String>,
}

/// A read position in a group of consecutive records.
struct Cursor<'a> {
    placed: &'a Placed,
    records: Records,
}

impl Cursor<'_> {
    fn offset(&self) -> Option<u64> {
        let offset = self.placed.base.saturating_add(u64::from(self.records.ordinal()?));
        Some(offset).filter(|offset| *offset < self.placed.offsets.end)
    }
}

impl Salvage {
    /// Writes the salvaged log into `destination`. `source` reads the damaged files, and the disk in
    /// `options` writes the new log. Calls `on_record` for each record.
    ///
    /// # Errors
    /// The errors of [`Importer`]. A damaged record is not an error, but a read that the system refuses
    /// is.
    pub fn write_log(
        &self,
        source: &dyn Disk,
        options: &Options,
        destination: &Path,
        on_record: &dyn Fn(),
    ) -> Result<Written> {
        let (Salvage { found, placement, snapshots }, refusal) = (self, Refusal::default());
        let source = &refusal.watch(source, Needed::All);
        let options = options.clone().first_offset(placement.first_offset);
        let mut builder = Importer::begin(&options, destination, placement.offsets.start)?;
        if let Some(millis) = found.created_millis {
            builder.created_millis(millis);
        }
        let values = found.manifest.state().into_iter().flat_map(|state| &state.meta);
        for (key, value) in values.filter(|(key, value)| !is_list(key, value)) {
            builder.put_meta(key, value)?;
        }
        let (failed, conflicts) = (snapshots.copy(source, &placement.offsets, &mut builder)?, Vec::new());
        let mut merge =
            Merge { disk: source, salvage: self, failed, conflicts, conflict_count: 0, nanos: None };
        let mut not_proven = 0;
        // A truncation can have cut the batch before a store, without changing its frames.
        let bases: BTreeSet<u64> = placement.placed.iter().map(|placed| placed.base).collect();
        let is_cut = |offset: u64| bases.contains(&(offset + 1)) && !mutant::on(Mutant::SalvageJoinsBatches);
        let mut waiting = placement.placed.iter().peekable();
        let mut active: Vec<Cursor<'_>> = Vec::new();
        loop {
            refusal.check()?;
            let next = active.iter().filter_map(Cursor::offset).min();
            // Open a file only when its first record is needed.
            if let Some(placed) =
                waiting.next_if(|placed| next.is_none_or(|next| placed.offsets.start <= next))
            {
                active.extend(merge.open(placed));
                continue;
            }
            let Some(offset) = next else { break };
            if let Some((ends_batch, payload)) = merge.take(&mut active, offset) {
                on_record();
                merge.nanos.into_iter().for_each(|nanos| builder.written_at(nanos));
                builder.push(offset, ends_batch || is_cut(offset), &payload)?;
                not_proven += u64::from(offset >= placement.proven_end);
            }
            active.retain(|cursor| cursor.offset().is_some());
        }
        let Merge { failed, conflicts, conflict_count, .. } = merge;
        let built = builder.finish(placement.offsets.end)?;
        let mut missing = OffsetRanges::default();
        built.lost.iter().for_each(|range| missing.insert(range.clone()));
        placement.declared_lost.iter().for_each(|range| missing.remove(range));
        Ok(Written { built, missing, conflicts, conflict_count, failed, not_proven })
    }

    /// Like [`Salvage::write_log`], but for the records whose offsets are unknown. The records are
    /// sorted by file and position, and get new offsets.
    ///
    /// # Errors
    /// The same errors as [`Salvage::write_log`].
    pub fn write_unplaced(
        &self,
        source: &dyn Disk,
        options: &Options,
        destination: &Path,
        on_record: &dyn Fn(),
    ) -> Result<Unplaced> {
        let refusal = Refusal::default();
        let source = &refusal.watch(source, Needed::All);
        let mut builder = Importer::begin(options, destination, 0)?;
        let (mut next, mut failed, mut offsets) = (0u64, Vec::new(), Vec::new());
        for Loose { piece, .. } in &self.placement.unplaced {
            let start = next;
            let mut records = Records::open(source, &self.found, piece);
            while let Some(reader) = records.as_mut().ok().filter(|reader| reader.ordinal().is_some()) {
                let read = match reader.payload() {
                    Ok(payload) => {
                        on_record();
                        // Write each record as a separate batch, because the batches in the source
                        // may be incomplete.
                        builder.push(next, true, &payload)?;
                        next += 1;
                        reader.advance()
                    }
                    Err(error) => Err(error),
                };
                records = read.and(records);
            }
            refusal.check()?;
            if let Err(error) = records {
                let name = self.found.name(piece.file);
                failed.push(format!("{name} from byte {} on: {error}", piece.run.positions.start));
            }
            offsets.push(start..next);
        }
        Ok(Unplaced { built: builder.finish(0)?, offsets, failed })
    }
}

struct Merge<'a> {
    disk: &'a dyn Disk,
    salvage: &'a Salvage,
    failed: Vec<String>,
    conflicts: Vec<Conflict>,
    conflict_count: u64,
    /// The latest record timestamp so far.
    nanos: Option<u64>,
}

impl<'a> Merge<'a> {
    /// Opens a file, and skips to the first record that must be copied.
    fn open(&mut self, placed: &'a Placed) -> Option<Cursor<'a>> {
        let found = &self.salvage.found;
        let opened = Records::open(self.disk, found, &placed.piece).and_then(|mut records| {
            let first = placed.offsets.start.saturating_sub(placed.base);
            while records.ordinal().is_some_and(|ordinal| u64::from(ordinal) < first) {
                records.advance()?;
            }
            Ok(records)
        });
        match opened {
            Ok(records) => Some(Cursor { placed, records }),
            Err(error) => {
                let (records, name) = (words::records(&placed.offsets), found.name(placed.piece.file));
                self.failed.push(format!("{records} in {name} cannot be read ({error})"));
                None
            }
        }
    }

    /// Reads all copies of the record at `offset`, and returns one of them.
    fn take(&mut self, active: &mut Vec<Cursor<'a>>, offset: u64) -> Option<(bool, Vec<u8>)> {
        let alone = active.len() == 1;
        let wanted = !self.salvage.placement.declared_lost.contains(offset);
        let mut kept: Option<(bool, Vec<u8>, Spot)> = None;
        let mut ended = Vec::new();
        for (index, cursor) in active.iter_mut().enumerate() {
            if cursor.offset() != Some(offset) {
                continue;
            }
            if wanted {
                let Placed { segment, piece, .. } = cursor.placed;
                let place = Spot { file: piece.file, position: cursor.records.position(), segment: *segment };
                match cursor.records.payload().and_then(|bytes| Ok((cursor.records.ends_batch()?, bytes))) {
                    Ok((ends_batch, bytes)) => match &mut kept {
                        None => kept = Some((ends_batch, bytes, place)),
                        Some((_, other, _)) if *other == bytes => {}
                        Some(other) => {
                            let mut loser = place;
                            if loser.segment > other.2.segment {
                                std::mem::swap(&mut loser, &mut other.2);
                                (other.0, other.1) = (ends_batch, bytes);
                            }
                            self.conflict_count += 1;
                            if self.conflicts.len() < MOST_LISTED {
                                self.conflicts.push(Conflict { offset, kept: other.2, other: loser });
                            }
                        }
                    },
                    Err(error) if self.failed.len() < MOST_LISTED => {
                        self.failed.push(format!(
                            "record {offset} at byte {} of {} cannot be read ({error})",
                            place.position,
                            self.salvage.found.name(place.file)
                        ));
                    }
                    Err(_) => {}
                }
                self.nanos = self.nanos.max(cursor.records.nanos());
            }
            if cursor.records.advance().is_err() {
                ended.push(index);
            }
            if !alone {
                cursor.records.rest();
            }
        }
        for index in ended.into_iter().rev() {
            let cursor = active.remove(index);
            let rest = offset..cursor.placed.offsets.end;
            let name = self.salvage.found.name(cursor.placed.piece.file);
            self.failed.push(format!("{} in {name} cannot be read any more", words::records(&rest)));
        }
        kept.map(|(ends_batch, bytes, _)| (ends_batch, bytes))
    }
}
