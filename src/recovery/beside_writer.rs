//! Inspects a log that another process may be writing.
//!
//! An inspection reads one file after the other, so a writer's work can look like damage: a store that
//! is gone or shorter, or a gap before newer frames. Waiting for a quiet moment could take for ever.
//! Invariant: this module inspects at most twice, and keeps only the damage that no writer explains.

use std::collections::BTreeSet;
use std::path::Path;

use super::findings::{Findings, StoreFindings};
use super::inspect::{Depth, inspect_as, list};
use super::plan::lost_edit;
use super::verdict::{DamageFound, Verdict};
use crate::disk::Disk;
use crate::error::Result;
use crate::manifest::{self, Reading, State};

/// The result of [`inspect_beside_writer`].
#[derive(Debug)]
pub struct Inspected {
    /// The files, as far as opening the log needs them.
    pub findings: Findings,
    /// Whether a writer has disturbed the inspection. The log may then have records that `findings`
    /// lacks, although they were durable before the call.
    pub is_disturbed: bool,
}

/// Like [`inspect`](super::inspect()) with [`Depth::Opening`], but reports no damage that is only the
/// work of a writer.
///
/// # Errors
/// The errors of [`inspect`](super::inspect()).
pub fn inspect_beside_writer(disk: &dyn Disk, directory: &Path) -> Result<Inspected> {
    let first = look(disk, directory)?;
    if first.is_disturbed || !seems_damaged(&first.findings) {
        return Ok(first);
    }
    // A frame looks damaged while it is being written. Real damage is at the same place twice.
    let first_damage = damage_of(&first.findings).to_vec();
    drop(first);
    let mut second = look(disk, directory)?;
    let was_there = |found: &DamageFound| first_damage.iter().any(|old| is_same_place(old, found));
    if !damage_of(&second.findings).iter().all(was_there) {
        keep_damage(&mut second.findings, was_there);
        second.is_disturbed = true;
    }
    Ok(second)
}

/// Inspects the log once, and then asks the MANIFEST whether its segments have changed meanwhile.
fn look(disk: &dyn Disk, directory: &Path) -> Result<Inspected> {
    // A store exists before the MANIFEST lists it. So in this order, the listing has each listed store
    // that was not dropped since.
    let mut reading = manifest::read_beside_writer(disk, directory)?;
    let mut listing = list(disk, directory)?;
    if matches!(reading, Reading::Absent) && listing.manifest {
        // A writer has just created the log.
        reading = manifest::read_beside_writer(disk, directory)?;
        listing = list(disk, directory)?;
    }
    let mut findings = inspect_as(disk, directory, listing, reading, Depth::Opening)?;
    let later = manifest::read_beside_writer(disk, directory)?;
    let (Reading::Whole { state: before, .. }, Reading::Whole { state: after, .. }) =
        (&findings.manifest, &later)
    else {
        return Ok(Inspected { findings, is_disturbed: false });
    };
    if has_same_segments(before, after) {
        return Ok(Inspected { findings, is_disturbed: false });
    }
    // A writer does not touch a sealed store while the MANIFEST lists it unchanged.
    let is_unchanged = |id, seal| after.segments.get(&id).is_some_and(|segment| segment.seal == Some(seal));
    let untouched: BTreeSet<u64> =
        before.sealed().filter(|(id, _, seal)| is_unchanged(*id, *seal)).map(|(id, ..)| id).collect();
    keep_damage(&mut findings, |found| untouched.contains(&found.id));
    findings.segments.retain(|segment| {
        after.segments.contains_key(&segment.id) || !matches!(segment.store, StoreFindings::Missing)
    });
    findings.unnamed.clear();
    Ok(Inspected { findings, is_disturbed: true })
}

/// Named values, and a truncation within a segment, do not change what the stores must contain.
fn has_same_segments(before: &State, after: &State) -> bool {
    before.segments == after.segments
        && before.last_id == after.last_id
        && before.history == after.history
        && before.closed == after.closed
}

fn seems_damaged(findings: &Findings) -> bool {
    let Reading::Whole { state, .. } = &findings.manifest else { return false };
    let verdict = findings.assessment.as_ref().map(|assessment| assessment.verdict);
    verdict == Some(Verdict::Damage) || lost_edit(findings, state).is_some()
}

fn damage_of(findings: &Findings) -> &[DamageFound] {
    findings.assessment.as_ref().map_or(&[], |assessment| &assessment.damage)
}

fn is_same_place(one: &DamageFound, other: &DamageFound) -> bool {
    (one.id, one.kind, one.position) == (other.id, other.kind, other.position)
}

/// Removes the damage for which `is_real` is false, and corrects the verdict.
fn keep_damage(findings: &mut Findings, is_real: impl Fn(&DamageFound) -> bool) {
    let Some(assessment) = &mut findings.assessment else { return };
    assessment.damage.retain(is_real);
    if assessment.damage.is_empty() {
        assessment.verdict = Verdict::Clean;
        assessment.valid_end = assessment.valid_end.max(assessment.proven_end);
    }
}
