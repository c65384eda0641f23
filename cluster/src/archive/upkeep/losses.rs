//! What a lost object costs, and which losses the cluster has dealt with. All is pure.
//!
//! Invariant: a loss counts as handled only once a journal has dropped each stream that needs its object.

use std::collections::BTreeSet;

use crate::archive::bucket::{Folder, Name};
use crate::archive::journal::{Head, Piece, encoded};
use crate::archive::reading::index::{Archive, Fault, Flaw};
use crate::format::codec::{Malformed, Reader};
use crate::format::messages::inquiry::Wire;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// After more lost objects than this, all logs are uploaded again, and their names can be forgotten.
pub(in crate::archive) fn most_losses() -> usize {
    small_in_tests(16, 256)
}

#[derive(Debug, Clone)]
pub(in crate::archive) enum Cost {
    /// None for a journal without bundles, which costs only moments.
    Pieces(Vec<Piece>),
    /// The object may have listed pieces of any stream below this number.
    StreamsBelow(u64),
}

#[derive(Debug, Clone)]
pub(in crate::archive) struct Loss {
    pub(in crate::archive) name: Name,
    pub(in crate::archive) why: Flaw,
    pub(in crate::archive) cost: Cost,
}

impl Loss {
    /// Of a journal, a page or a checkpoint.
    pub(super) fn of_index(archive: &Archive, name: Name, why: Flaw) -> Loss {
        let end = match name.folder {
            Folder::Journal => archive.journal_after(name.number),
            _ => archive.checkpoint.journal,
        };
        Loss { name, why, cost: Cost::StreamsBelow(end) }
    }

    /// All that the archive has met so far.
    pub(super) fn all_of(archive: &Archive) -> Vec<Loss> {
        let loss = |(name, Fault { why, pieces }): (Name, Fault)| match pieces.is_empty() {
            true => Loss::of_index(archive, name, why),
            false => Loss { name, why, cost: Cost::Pieces(pieces.into_values().flatten().collect()) },
        };
        archive.faults().into_iter().map(loss).collect()
    }
}

encoded! {
    #[derive(Default)]
    struct Handled {
        /// No later moment needs a stream below this number, so no journal below it either.
        floor: u64,
        /// The names of the other lost objects.
        objects: Vec<String>,
    }
}

impl Handled {
    pub(super) fn names(&self, name: Name) -> bool {
        self.objects.contains(&name.to_string())
    }

    fn covers(&self, loss: &Loss) -> bool {
        let is_below_floor = match &loss.cost {
            Cost::Pieces(pieces) => !pieces.is_empty() && pieces.iter().all(|it| it.stream < self.floor),
            Cost::StreamsBelow(end) => *end <= self.floor,
        };
        is_below_floor || self.names(loss.name)
    }

    /// The keys of the logs whose later moments need the lost object.
    pub(in crate::archive) fn victims(&self, loss: &Loss, head: &Head) -> BTreeSet<String> {
        match &loss.cost {
            // Another piece of a known bundle can rot later, so its name excuses nothing.
            Cost::Pieces(pieces) => {
                pieces.iter().filter(|it| head.needs(it)).map(|it| it.key.clone()).collect()
            }
            Cost::StreamsBelow(_) if self.covers(loss) || broken(Rule::LostJournalsRestartLogs) => {
                BTreeSet::new()
            }
            Cost::StreamsBelow(end) => {
                head.tails.iter().filter(|(_, tail)| tail.stream < *end).map(|(key, _)| key.clone()).collect()
            }
        }
    }

    /// Whether the loss is reported, and no later moment needs its object.
    pub(in crate::archive) fn is_healed(&self, loss: &Loss, head: &Head) -> bool {
        self.covers(loss) && self.victims(loss, head).is_empty()
    }

    pub(in crate::archive) fn has_room_for(&self, losses: &[Loss]) -> bool {
        self.objects.len() + losses.len() <= most_losses()
    }

    pub(in crate::archive) fn add(&mut self, loss: &Loss) {
        match loss.cost {
            Cost::StreamsBelow(end) => self.floor = self.floor.max(end),
            Cost::Pieces(_) if self.names(loss.name) => {}
            Cost::Pieces(_) => self.objects.push(loss.name.to_string()),
        }
    }
}
