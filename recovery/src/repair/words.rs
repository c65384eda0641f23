//! Tells the operator what caused the damage, and how a repair restores records.

use stonelog::internals::names;
use stonelog::internals::recovery::verdict::COPY_THEN_RENAME;
use stonelog::internals::repair::{Basis, Cause, How, Plan, Rebuilt, Recovered, Survey, Unusable};

use crate::output;

/// The maximum number of causes in a list. Further causes are only counted.
const MOST_CAUSES: usize = 3;
/// If at least this many bits are flipped, the text advises the operator to check the hardware.
const MANY_FLIPS: usize = 3;

/// What happened to the log, in one sentence.
pub(super) fn happened(plan: &Plan, survey: &Survey, basis: Basis) -> String {
    if basis == Basis::Stores {
        return "You asked to rebuild the MANIFEST from the stores.".to_string();
    }
    // The lost writes make intact stores look damaged.
    if survey.lacks_journal() && survey.rebuilt.is_none() {
        return format!(
            "The log's shared journal is missing or damaged. If it was moved, put it back first. {COPY_THEN_RENAME}."
        );
    }
    let mut clauses: Vec<String> = Vec::new();
    clauses.extend(survey.rebuilt.as_ref().map(manifest));
    clauses.extend(alike(&plan.causes));
    clauses
        .extend(plan.recovered_snapshots().map(|(at, _)| format!("the snapshot at offset {at} is damaged")));
    let more = clauses.len().saturating_sub(MOST_CAUSES);
    if more > 0 {
        clauses.truncate(MOST_CAUSES);
        clauses.push(format!("the log has {}", output::count(more as u64, "other problem")));
    }
    if !clauses.is_empty() {
        return output::capital(&clauses.join("; ")) + ".";
    }
    match survey.state() {
        Some(state) if !state.damaged.is_empty() => "Damaged records were found earlier.",
        Some(state) if state.closed.is_none() => "The log was not closed, for example because of a crash.",
        _ => "Some files of the log are outdated or missing.",
    }
    .to_string()
}

/// Describes the damage to the MANIFEST, as a part of a sentence.
fn manifest(rebuilt: &Rebuilt) -> String {
    if let Some(path) = &rebuilt.found_in {
        return format!("a MANIFEST was found in {}", output::escaped(path.as_bytes()));
    }
    let state = match &rebuilt.why {
        Unusable::Missing => "is missing",
        Unusable::Elsewhere => "is in another place",
        Unusable::Outdated => "is outdated: its latest entries are missing",
        Unusable::Ignored => "is ignored, as requested",
        Unusable::Damaged(what) => &format!("cannot be used ({what})"),
    };
    format!("the MANIFEST {state}")
}

/// Describes each cause of damage. Stores with the same kind of damage share one description.
fn alike(causes: &[Cause]) -> Vec<String> {
    let mut clauses = Vec::new();
    let groups = causes.chunk_by(|one, other| std::mem::discriminant(one) == std::mem::discriminant(other));
    for group in groups {
        let count = output::count(group.len() as u64, "store file");
        match group {
            [Cause::Damaged { .. }, _, ..] => clauses.push(format!("{count} are damaged")),
            [Cause::Missing { .. }, _, ..] => clauses.push(format!("{count} are missing")),
            [Cause::Misnamed { .. }, _, ..] => clauses.push(format!("{count} were moved or renamed")),
            [Cause::TextCopy { .. }, _, ..] => {
                clauses.push(format!("a program changed the encoding of {count}"))
            }
            group => clauses.extend(group.iter().map(clause)),
        }
    }
    clauses
}

/// Describes one cause of damage, as a part of a sentence.
fn clause(cause: &Cause) -> String {
    let store = |id: &u64| names::store(*id);
    match cause {
        Cause::OtherLog { id, uuid } => {
            format!("{} is a file of another log (uuid {})", store(id), output::uuid(uuid))
        }
        Cause::OlderCopy { id, end } => {
            format!("{} is an older copy, which ends at offset {end}", store(id))
        }
        Cause::Exchanged { ids } => match ids.as_slice() {
            [id] => format!("blocks of {} were exchanged", store(id)),
            ids => {
                let stores: Vec<String> = ids.iter().map(store).collect();
                format!("blocks of {} were exchanged", stores.join(" and "))
            }
        },
        Cause::Misplaced { of, within } if of == within => {
            format!("a block of {} is in the wrong place", store(of))
        }
        Cause::Misplaced { of, within } => {
            format!("a block that belongs to {} was found in {}", store(of), store(within))
        }
        Cause::Flipped { bits: 1, ids } => {
            format!("one bit in {} seems to be wrong", ids.iter().map(store).next().unwrap_or_default())
        }
        Cause::Flipped { bits, ids } => {
            format!("{bits} bits seem to be wrong in {}", output::count(ids.len() as u64, "store file"))
        }
        Cause::Misnamed { id, path } => {
            format!("{} was found in {}", store(id), output::escaped(path.as_bytes()))
        }
        Cause::TextCopy { id } => format!("a program changed the encoding of {}", store(id)),
        Cause::Shifted { id } => format!("bytes were inserted into {}, or removed from it", store(id)),
        Cause::Missing { id } => format!("{} is missing", store(id)),
        Cause::Damaged { id } => format!("{} is damaged", store(id)),
        _ => "the log has another kind of damage".to_string(),
    }
}

/// Returns warnings about problems outside this log: faulty hardware, or a store that belongs to
/// another log.
pub(super) fn warnings(plan: &Plan) -> Vec<String> {
    let mut warnings = Vec::new();
    for cause in &plan.causes {
        match cause {
            Cause::Flipped { bits, .. } if *bits >= MANY_FLIPS => warnings.push(
                "several bits seem to be wrong, so the memory or the disk controller may be faulty. Test this machine \
                 before you use it again. This machine may also have corrupted backups and other copied files"
                    .to_string(),
            ),
            Cause::OtherLog { id, uuid } => warnings.push(format!(
                "{} contains records of log {}. The repair keeps the file in repair/. If the other log \
                 needs this file, repair that log with --search and this directory",
                names::store(*id),
                output::uuid(uuid)
            )),
            _ => {}
        }
    }
    warnings
}

/// Describes how a repair restores records.
pub(crate) fn comes_back(recovered: &Recovered) -> String {
    let records = output::records(&recovered.offsets);
    match &recovered.how {
        How::Moved(path) => format!("{records} can be restored from {}", output::escaped(path.as_bytes())),
        How::Found(file, position) => {
            format!("{records} can be restored from {} (byte {position})", output::escaped_path(file.path()))
        }
        How::Hidden => format!("{records}: found at the correct position, after damaged data"),
        How::Joined { file, position, odds } => format!(
            "{records}: its missing part seems to be in {}, at byte {position}. {}",
            output::escaped_path(file.path()),
            risk(*odds)
        ),
        How::Reassembled { file, odds } => format!(
            "{records} can be reassembled from fragments, starting in {}. {}",
            output::escaped_path(file.path()),
            risk(*odds)
        ),
        How::Lone(found) => {
            let place = found.as_ref().map_or("its store".to_string(), |(file, position)| {
                format!("{} (byte {position})", output::escaped_path(file.path()))
            });
            format!(
                "{records} seems to be in {place}, but no neighbour confirms its offset. It could be a damaged record of another segment, and the chance of that is unknown"
            )
        }
        How::Corrected { position, odds } => format!(
            "{records} matches its checksum if one bit is flipped, at byte {position} of the store. {}",
            risk(*odds)
        ),
    }
}

fn risk(odds: u64) -> String {
    format!("The chance that this guess is wrong is 1 in {}", rounded(odds))
}

/// Whether any recovered bytes were found outside their original file or position.
pub(super) fn is_elsewhere(recovered: &Recovered) -> bool {
    !matches!(recovered.how, How::Hidden | How::Lone(None) | How::Corrected { .. })
}

/// Shortens a large number, for example to "4.7 million". Rounds down, so that the printed risk is
/// never too low.
fn rounded(odds: u64) -> String {
    match odds / 100_000 {
        0..10 => odds.to_string(),
        tenths => format!("{}.{} million", tenths / 10, tenths % 10),
    }
}
