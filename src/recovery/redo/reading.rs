//! Reads the parts in a shared journal, from its log and from the file `PARTS`. It takes no lock.
//!
//! `Log` cannot do this: a reader sees only the records that are proven durable, and after a power cut
//! the last acknowledged ones have no proof. A record that was never acknowledged does no harm, because
//! it has the same bytes as the write to its store.
//!
//! Invariant: the log is read first, because a checkpoint moves parts from there to `PARTS`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::fate::Coverage;
use super::layout::{self, Layout};
use super::part::{Found, Part, Wanted};
use super::{frames, parts_file};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::frame::Seed;
use crate::format::names;
use crate::format::scan::Extent;
use crate::manifest;
use crate::recovery::assessment::{DamageKind, Verdict};
use crate::recovery::findings::Findings;
use crate::segment::store::FIRST_FRAME;

/// A busy journal can delete a store before a reader has it. The reader then begins again.
const MOST_ATTEMPTS: usize = 64;
/// A journal has far fewer bytes. A directory with more is not read into memory.
const MOST_BYTES: u64 = 1 << 30;

/// What a journal has.
#[derive(Default)]
pub(crate) struct Contents {
    /// By member.
    pub(crate) parts: BTreeMap<u64, Part>,
    /// The members whose coverage is that in `PARTS`, which no repair of the log can change.
    pub(crate) set_aside: BTreeSet<u64>,
    /// The uuid of the journal's log, and the offset at which a recovery ends it.
    pub(crate) valid_end: Option<([u8; 16], u64)>,
    /// Whether a part has records that a recovery removes: after that offset, or in a dropped store.
    pub(crate) has_leftovers: bool,
    /// Whether the log lacks no record.
    is_intact: bool,
}

/// A missing journal has no parts.
///
/// # Errors
/// Fails if the system refuses a read, or if the journal changes faster than it can be read.
pub(crate) fn read(disk: &dyn Disk, directory: &Path, wanted: Wanted<'_>) -> Result<Contents> {
    let mut has_seen_loss = false;
    for _ in 0..MOST_ATTEMPTS {
        let layout = layout::find(disk, directory)?;
        let mut contents = read_log(disk, &layout, wanted)?;
        contents.add_set_aside(read_parts_file(disk, directory, wanted)?);
        let has_all = match wanted {
            Wanted::All => contents.is_intact && !layout.is_disturbed,
            Wanted::Only(members) => members.iter().all(|member| contents.parts.contains_key(member)),
        };
        if has_all && contents.parts.values().all(|part| part.coverage == Coverage::Complete) {
            return Ok(contents);
        }
        if layout.is_disturbed || has_changed(disk, &layout)? {
            continue;
        }
        // A read can fail once. Real damage is there twice.
        if has_seen_loss {
            return Ok(contents);
        }
        has_seen_loss = true;
    }
    Err(Error::Busy { path: directory.to_path_buf() })
}

fn has_changed(disk: &dyn Disk, layout: &Layout) -> Result<bool> {
    if !layout.has_manifest {
        return Ok(false);
    }
    let now = manifest::read_beside_writer(disk, &layout.findings.directory)?;
    Ok(now.state().is_some() && now.state() != layout.findings.manifest.state())
}

impl Contents {
    fn add_set_aside(&mut self, found: Found<'_>) {
        self.set_aside = found.joined().collect();
        // The file is complete before it gets its name, and its Joins come after all its writes.
        let end = found.end();
        for (member, mut part) in found.into_parts(Some(end)) {
            if let Some(in_log) = self.parts.get(&member) {
                let bytes_aside = part.bytes();
                part.add_all(member, in_log);
                self.has_leftovers |= part.bytes() > bytes_aside;
            }
            self.parts.insert(member, part);
        }
    }
}

fn read_parts_file<'a>(disk: &dyn Disk, directory: &Path, wanted: Wanted<'a>) -> Result<Found<'a>> {
    let mut found = Found::new(wanted);
    let extent =
        Extent { seed: parts_file::seed(), start: 0, end: u64::MAX, base: Some(0), ordinal_end: None };
    frames::read_file(disk, &directory.join(parts_file::NAME), extent, &mut |record, ordinal| {
        found.add(record, Some(ordinal.into()));
    })?;
    Ok(found)
}

fn read_log(disk: &dyn Disk, layout: &Layout, wanted: Wanted<'_>) -> Result<Contents> {
    let findings = &layout.findings;
    let (Some(state), Some(assessment)) = (findings.manifest.state(), &findings.assessment) else {
        return Ok(Contents::default());
    };
    let mut found = Found::new(wanted);
    for id in findings.listing.stores.keys() {
        read_store(disk, findings, Seed::of_segment(&state.uuid, *id), *id, &mut found)?;
    }

    let mut end = assessment.proven_end.max(assessment.valid_end).max(found.proven_end);
    // A power cut can leave a gap in the last commit, but no unreadable bytes.
    if assessment.damage.iter().any(|damage| damage.kind == DamageKind::Unreadable) {
        end = end.max(found.end());
    }
    let is_end_proven = layout.is_end_proven && found.bytes <= MOST_BYTES;
    let is_intact = is_end_proven && layout.has_manifest && found.intact_from(end) <= state.front;
    let has_leftovers = found.end() > assessment.valid_end;
    let joined: BTreeSet<u64> = found.joined().collect();
    let mut parts = found.into_parts(is_end_proven.then_some(end));
    if is_intact && matches!(wanted, Wanted::All) {
        // No Join is lost. So these are the last writes of logs that have left during a checkpoint.
        parts.retain(|member, _| joined.contains(member));
    }
    let valid_end = Some((state.uuid, assessment.valid_end));
    Ok(Contents { parts, set_aside: BTreeSet::new(), valid_end, has_leftovers, is_intact })
}

fn read_store(
    disk: &dyn Disk,
    findings: &Findings,
    seed: Seed,
    id: u64,
    found: &mut Found<'_>,
) -> Result<()> {
    let segment = findings.segments.iter().find(|segment| segment.id == id);
    let assessment = findings.assessment.as_ref();
    // A power cut can keep the first frames of a store, and lose its base sector. They are a torn write.
    if assessment.is_some_and(|it| it.verdict != Verdict::Damage && it.unplaced.contains(&id)) {
        return Ok(());
    }
    let base = segment.and_then(|segment| segment.base);
    let placed = assessment.and_then(|it| it.placed.iter().find(|placed| placed.id == id));
    // The offsets of a torn commit belong to the next store.
    let limit = placed.and_then(|placed| placed.limit).unwrap_or(u64::MAX);
    let end = segment.and_then(|segment| segment.state.seal).map_or(u64::MAX, |seal| seal.length);
    let extent = Extent { seed, start: FIRST_FRAME, end, base, ordinal_end: None };
    frames::read_file(disk, &findings.directory.join(names::store(id)), extent, &mut |record, ordinal| {
        let offset = base.map(|base| base.saturating_add(ordinal.into()));
        if found.bytes <= MOST_BYTES {
            found.add(record, offset.filter(|offset| *offset < limit));
        }
    })
}
