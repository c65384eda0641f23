//! Decides which unsynced changes survive a power loss.
//!
//! Invariants: changes to the same directory entry reach the disk in order. If a rename survives a
//! power loss, its target directory survives too, and so do the directories above that. Without them,
//! the renamed file would be unreachable. For the same reason, a directory is removed only after the
//! names in it, and directories move in order. All other changes are independent of each other,
//! because real disks can reorder them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::Range;

use super::Capabilities;
use super::change::{Change, Entry, Name};
use super::random::{Chance, scramble};

/// Selects the unsynced changes that survive a power loss. The disk keeps all pending changes in
/// one list. The oldest change has index 0. [`SimDisk::pending`](super::SimDisk::pending) returns
/// the number of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Loss {
    /// Keeps the first n changes.
    Prefix(usize),
    /// Loses the change at index n, and any directory change that depends on it. All other changes
    /// survive the power loss.
    DropOne(usize),
    /// Keeps only a part of change n, and all other changes. A write keeps some of its sectors. A
    /// truncation that shortens a file leaves the old length, with zeros from the new length to the end
    /// of that block of 4096 bytes. For any other change, acts like `DropOne`.
    TearOne(usize),
    /// Keeps or loses each change at random. The `u64` is the random seed. A write may be torn:
    /// some sectors survive, and others are lost. A directory change never survives without its
    /// dependencies: for example, a rename needs the file's creation. If appended bytes are lost,
    /// [`UnwrittenBytes`](super::UnwrittenBytes) decides what the file contains instead.
    Seeded(u64),
    /// Loses all unsynced changes.
    LoseAll,
    /// Keeps all unsynced changes.
    KeepAll,
}

/// The losses that a search tries: all changes, none, a random part for each of the `seeds`, and three
/// ways to lose each of the `changes`.
pub fn each_loss(changes: impl Iterator<Item = usize>, seeds: Range<u64>) -> impl Iterator<Item = Loss> {
    let of_one = |index| [Loss::Prefix(index), Loss::DropOne(index), Loss::TearOne(index)];
    [Loss::LoseAll, Loss::KeepAll].into_iter().chain(seeds.map(Loss::Seeded)).chain(changes.flat_map(of_one))
}

/// Which part of a change survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Keep {
    No,
    Whole,
    /// Each sector of a write is kept or lost separately. `spoilt` means that at least one sector
    /// is lost.
    Sectors {
        seed: u64,
        spoilt: bool,
    },
    /// A write loses its sectors `first..end`, counted from its first one. The file keeps its new length.
    Gap {
        first: usize,
        end: usize,
    },
    /// A truncation has zeroed the rest of its last block, but the file keeps its old length.
    ZeroedTail,
}

/// All that decides which changes can survive together.
pub(super) struct Unsynced<'a> {
    pub(super) pending: &'a [Change],
    pub(super) capabilities: Capabilities,
    pub(super) salt: u64,
    /// The parent of each directory whose own entry is durable. The parent's entry can still be pending.
    pub(super) durable_parents: BTreeMap<u64, u64>,
}

impl Unsynced<'_> {
    /// The directory, its parent, and so on, up to the first one whose entry is not durable.
    fn upwards(&self, directory: Option<u64>) -> impl Iterator<Item = u64> {
        let parents = &self.durable_parents;
        successors(directory, |id| parents.get(id).copied()).take(parents.len() + 1)
    }
}

pub(super) fn decide(loss: Loss, unsynced: &Unsynced<'_>) -> Vec<Keep> {
    let mut fates = choose(loss, unsynced);
    if unsynced.capabilities.replacement_persists_data {
        let kept: Vec<bool> = fates.iter().map(|fate| *fate == Keep::Whole).collect();
        let forced = data_of_replacements(unsynced.pending, &kept);
        for (fate, _) in fates.iter_mut().zip(forced).filter(|(_, is_forced)| *is_forced) {
            *fate = Keep::Whole;
        }
    }
    fates
}

/// Marks the writes that reach the disk before a `kept` rename by which their file replaces another. ext4
/// promises that only for blocks that it has not allocated yet. So the file must be new, and not preallocated.
pub(super) fn data_of_replacements(pending: &[Change], kept: &[bool]) -> Vec<bool> {
    let mut is_new = BTreeMap::new();
    let mut last_replacement = BTreeMap::new();
    for (index, (change, keep)) in pending.iter().zip(kept).enumerate() {
        match change {
            Change::Write { file, before, .. } => {
                is_new.entry(*file).or_insert(*before == 0);
            }
            Change::SetLength { file, .. } | Change::Reserve { file, .. } => {
                is_new.insert(*file, false);
            }
            Change::Rename { entry: Entry::File(file), replaced: Some(_), .. }
                if *keep && is_new.get(file) == Some(&true) =>
            {
                last_replacement.insert(*file, index);
            }
            _ => {}
        }
    }
    let rename_of = |change: &Change| last_replacement.get(&change.writes_to()?).copied();
    pending.iter().enumerate().map(|(index, change)| Some(index) < rename_of(change)).collect()
}

fn choose(loss: Loss, unsynced: &Unsynced<'_>) -> Vec<Keep> {
    let Unsynced { pending, salt, capabilities, .. } = unsynced;
    let whole = |keep: bool| if keep { Keep::Whole } else { Keep::No };
    let all_but = |one: usize| {
        let mut kept: Vec<bool> = (0..pending.len()).map(|index| index != one).collect();
        drop_dependents(unsynced, &mut kept);
        kept.into_iter().map(whole).collect::<Vec<_>>()
    };
    match loss {
        Loss::LoseAll => vec![Keep::No; pending.len()],
        Loss::KeepAll => vec![Keep::Whole; pending.len()],
        Loss::Prefix(count) => (0..pending.len()).map(|index| whole(index < count)).collect(),
        Loss::DropOne(one) => all_but(one),
        Loss::TearOne(one) => {
            let torn = match pending.get(one) {
                Some(Change::Write { .. }) => {
                    Keep::Sectors { seed: scramble(salt ^ scramble(one as u64)), spoilt: true }
                }
                Some(change) if change.zeroed_tail().is_some() && !capabilities.atomic_truncation => {
                    Keep::ZeroedTail
                }
                _ => return all_but(one),
            };
            (0..pending.len()).map(|index| if index == one { torn } else { Keep::Whole }).collect()
        }
        Loss::Seeded(seed) => seeded(seed, unsynced),
    }
}

fn seeded(seed: u64, unsynced: &Unsynced<'_>) -> Vec<Keep> {
    let pending = unsynced.pending;
    let mut chance = Chance::new(scramble(seed ^ 0x10_55));
    let mut decisions: Vec<Keep> = pending
        .iter()
        .map(|change| match (change, chance.below(4)) {
            (_, 0) => Keep::No,
            (_, 1) => Keep::Whole,
            // In half of the writes, each sector is kept or lost independently. The other writes
            // are kept or lost completely. Both cases are needed, because choosing per sector
            // almost always tears a large write.
            (Change::Write { .. }, _) => Keep::Sectors { seed: chance.next(), spoilt: false },
            (_, 2) => Keep::No,
            _ => Keep::Whole,
        })
        .collect();
    let mut kept: Vec<bool> = pending
        .iter()
        .zip(&decisions)
        .map(|(change, keep)| change.is_naming() && *keep != Keep::No)
        .collect();
    keep_foundations(unsynced, &mut kept);
    for ((decision, keep), change) in decisions.iter_mut().zip(kept).zip(pending) {
        if change.is_naming() && keep {
            *decision = Keep::Whole;
        }
    }
    decisions
}

/// If a change survives the power loss, its dependencies must survive too. This function marks
/// those dependencies in `kept`. For example, a file's rename depends on the file's creation.
pub(super) fn keep_foundations(unsynced: &Unsynced<'_>, kept: &mut [bool]) {
    let Unsynced { pending, capabilities, .. } = unsynced;
    let mut names = BTreeSet::new();
    let mut directories = BTreeSet::new();
    let mut removed = BTreeSet::new();
    let mut later_kept = false;
    let mut later_move_kept = false;
    for (change, keep) in pending.iter().zip(kept.iter_mut()).rev() {
        if !change.is_naming() {
            continue;
        }
        let created = match change {
            Change::Create { entry: Entry::Directory(id), .. } => Some(*id),
            _ => None,
        };
        let is_home = created.is_some_and(|id| directories.contains(&id));
        let in_order = capabilities.directory_operations_in_order && later_kept;
        let touched = change.names();
        let is_needed = touched.clone().any(|name| names.contains(name) || removed.contains(&name.0));
        let precedes_move = later_move_kept && change.moves_directory();
        if !*keep && !is_home && !in_order && !is_needed && !precedes_move {
            continue;
        }
        *keep = true;
        later_kept = true;
        names.extend(touched);
        directories.extend(unsynced.upwards(change.moves_into()));
        removed.extend(change.removes_directory());
        later_move_kept |= change.moves_directory();
        // This directory survives the power loss, so keep its parent directory too.
        if is_home && let Some((parent, _)) = change.names().next() {
            directories.extend(unsynced.upwards(Some(*parent)));
        }
    }
}

/// If a directory change was dropped, also drops the changes that depend on it.
fn drop_dependents(unsynced: &Unsynced<'_>, kept: &mut [bool]) {
    let Unsynced { pending, capabilities, .. } = unsynced;
    let mut names: BTreeSet<&Name> = BTreeSet::new();
    let mut directories = BTreeSet::new();
    let mut earlier_dropped = false;
    let mut earlier_move_dropped = false;
    for (change, keep) in pending.iter().zip(kept.iter_mut()) {
        if !change.is_naming() {
            continue;
        }
        let touched = change.names();
        let homeless = unsynced.upwards(change.moves_into()).any(|id| directories.contains(&id));
        let in_order = capabilities.directory_operations_in_order && earlier_dropped;
        let follows_name = touched.clone().any(|name| names.contains(name));
        let follows_move = earlier_move_dropped && change.moves_directory();
        let is_not_empty = change.removes_directory().is_some_and(|id| names.iter().any(|name| name.0 == id));
        let fallen = !*keep || homeless || in_order || follows_name || follows_move || is_not_empty;
        if let Change::Create { parent: (parent, _), entry: Entry::Directory(id) } = change
            && (fallen || unsynced.upwards(Some(*parent)).any(|id| directories.contains(&id)))
        {
            directories.insert(*id);
        }
        if fallen {
            *keep = false;
            earlier_dropped = true;
            earlier_move_dropped |= change.moves_directory();
            names.extend(touched);
        }
    }
}
