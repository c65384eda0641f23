//! Reads all objects slowly, to find those whose content has changed.
//!
//! Invariant: it reports only what has failed its checksum twice. Missing objects are for the audit, because
//! a pruning may delete any object during the weeks that a pass can take.

use std::io;
use std::time::Duration;

use super::losses::{Cost, Loss};
use crate::archive::bucket::{Folder, Name, Objects};
use crate::archive::journal::{Bundle, Journal, Piece};
use crate::archive::reading::index::{Archive, Flaw, decode};
use crate::support::rules::{Rule, broken};
use crate::support::runtime::random;

/// The time that each request and each MiB takes at least.
#[derive(Debug, Clone, Copy)]
pub(in crate::archive) struct Budget {
    pub(in crate::archive) per_request: Duration,
    pub(in crate::archive) per_mebibyte: Duration,
}

/// One pass over all objects.
pub(in crate::archive) struct Scrub {
    archive: Archive,
    budget: Budget,
    /// The pages and the journals that are still due. The next one is the last.
    indexes: Vec<Name>,
    /// The bundles of the last of those that are still due.
    bundles: Vec<Bundle>,
}

impl Scrub {
    /// Plans a pass over the journals below `end`.
    pub(in crate::archive) async fn begin(objects: &Objects, end: u64, budget: Budget) -> io::Result<Scrub> {
        let archive = Archive::at_checkpoint(objects.clone()).await?;
        let journals = (archive.checkpoint.journal..end).map(|number| Folder::Journal.name(number));
        let mut indexes: Vec<Name> = archive.checkpoint.pages.iter().copied().chain(journals).collect();
        // Each new coordinator begins a pass, and no object must always come last.
        let start = usize::try_from(random() % (indexes.len() as u64 + 1)).unwrap_or(0);
        indexes.rotate_left(start);
        if broken(Rule::RottenObjectsNoticed) {
            indexes.clear();
        }
        Ok(Scrub { archive, budget, indexes, bundles: Vec::new() })
    }

    pub(in crate::archive) fn is_done(&self) -> bool {
        self.indexes.is_empty() && self.bundles.is_empty()
    }

    /// How long to wait before the next step, so that it stays within the budget.
    pub(in crate::archive) fn pause(&self) -> Duration {
        let kibibytes = self.bundles.last().map_or(0, |bundle| bundle.bytes() >> 10);
        let for_bytes =
            (self.budget.per_mebibyte / 1024).saturating_mul(kibibytes.try_into().unwrap_or(u32::MAX));
        self.budget.per_request.max(for_bytes)
    }

    /// Reads the next object. After an error, the next call reads the same one.
    pub(in crate::archive) async fn step(&mut self) -> io::Result<Option<Loss>> {
        if let Some(bundle) = self.bundles.last() {
            let loss = self.check_bundle(bundle).await?;
            self.bundles.pop();
            return Ok(loss);
        }
        let Some(name) = self.indexes.last().copied() else { return Ok(None) };
        let mut read = self.read_index(name).await?;
        if read == Err(Flaw::Damaged) {
            read = self.read_index(name).await?;
        }
        self.indexes.pop();
        match read {
            Ok(journal) => self.bundles = journal.bundles,
            Err(Flaw::Damaged) => return Ok(Some(Loss::of_index(&self.archive, name, Flaw::Damaged))),
            Err(_) => {}
        }
        Ok(None)
    }

    async fn read_index(&self, name: Name) -> io::Result<Result<Journal, Flaw>> {
        decode(&self.archive.objects.path(name), self.archive.objects.get(name).await?.as_ref())
    }

    async fn check_bundle(&self, bundle: &Bundle) -> io::Result<Option<Loss>> {
        let mut pieces = self.damaged_pieces(bundle).await?;
        // A bit can also flip on its way here.
        if !pieces.is_empty() {
            pieces = self.damaged_pieces(bundle).await?;
        }
        let is_lost = !pieces.is_empty();
        Ok(is_lost.then_some(Loss { name: bundle.name, why: Flaw::Damaged, cost: Cost::Pieces(pieces) }))
    }

    async fn damaged_pieces(&self, bundle: &Bundle) -> io::Result<Vec<Piece>> {
        let Some(content) = self.archive.objects.get(bundle.name).await? else { return Ok(Vec::new()) };
        let mut damaged = Vec::new();
        for (piece, place) in bundle.places() {
            let [start, end] = [place.start, place.end].map(|at| usize::try_from(at).unwrap_or(usize::MAX));
            if content.get(start..end).map(crc32fast::hash) != Some(piece.checksum) {
                damaged.push(piece.clone());
            }
        }
        Ok(damaged)
    }
}
