//! Replaces the expired journals with a checkpoint, and deletes what no moment needs any more.
//!
//! Invariant: a checkpoint lists only objects of the one before, of later journals, or with its own number.
//! So what one has dropped stays garbage, however late and however often it is deleted. Checkpoints are never
//! deleted, so that of two prunings at once only one succeeds.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::TryStreamExt;

use super::audit::inventory_of;
use super::expiry::Expiry;
use super::losses::Loss;
use super::rewriter::Rewriter;
use crate::archive::bucket::{Folder, Name, Objects};
use crate::archive::journal::{Checkpoint, Journal, seal};
use crate::archive::reading::index::Archive;
use crate::support::compaction::millis;

/// S3 deletes this many objects with one request.
const DELETIONS: usize = 1000;

pub(in crate::archive) struct Pruning<'a> {
    pub(in crate::archive) objects: &'a Objects,
    pub(in crate::archive) expiry: Expiry,
    /// Garbage stays this long, because a restore may be reading it.
    pub(in crate::archive) pause: Duration,
    /// Whether no later moment needs a lost object. Any other loss stops the pruning.
    pub(in crate::archive) is_healed: &'a (dyn Fn(&Loss) -> bool + Sync),
}

impl Pruning<'_> {
    /// Returns the losses that have stopped it.
    pub(in crate::archive) async fn run(&self) -> io::Result<Vec<Loss>> {
        let mut archive = Archive::at_checkpoint(self.objects.clone()).await?;
        let journals = archive.list_journals().await?;
        self.prune(&archive, &journals).await?;
        let losses = self.open_losses(&archive);
        // What another pruning has deleted is no loss.
        if !losses.is_empty() && archive.is_outdated().await? {
            return Ok(Vec::new());
        }
        Ok(losses)
    }

    fn open_losses(&self, archive: &Archive) -> Vec<Loss> {
        let mut losses = Loss::all_of(archive);
        losses.retain(|loss| !(self.is_healed)(loss));
        losses
    }

    /// `journals` has the number and the time of each.
    async fn prune(&self, archive: &Archive, journals: &[(u64, u64)]) -> io::Result<()> {
        let Some((_, now)) = journals.last() else { return Ok(()) };
        if let Some((number, then)) = archive.pruned {
            // A checkpoint from a clock that was far ahead must not stop all prunings.
            if now.abs_diff(then) < millis(self.pause) / 2 {
                return Ok(());
            }
            self.delete_garbage(archive, number).await?;
        }
        let Some(last) = self.expiry.last_expired(journals) else { return Ok(()) };
        let Some((journal, Journal { head: Some(head), .. })) = archive.back_to_head(last).await?.pop()
        else {
            return Ok(());
        };
        if journal <= archive.checkpoint.journal || !self.open_losses(archive).is_empty() {
            return Ok(());
        }
        debug_assert!(journal <= last, "the checkpoint would drop a moment that has not expired");
        let name = Folder::Checkpoints.name(archive.pruned.map_or(0, |(number, _)| number + 1));
        let pages = Rewriter::new(archive, name.number).run(journal, &head).await?;
        debug_assert!(
            pages.iter().all(|page| page.number == name.number),
            "an earlier pruning may delete a page"
        );
        if self.open_losses(archive).is_empty() {
            self.objects.create(name, seal(&self.objects.path(name), &Checkpoint { journal, pages })).await?;
        }
        Ok(())
    }

    async fn delete_garbage(&self, archive: &Archive, checkpoint: u64) -> io::Result<()> {
        let first = archive.checkpoint.journal;
        let mut needed: BTreeSet<Name> =
            archive.bundles(first).map_ok(|bundle| bundle.name).try_collect().await?;
        needed.extend(&archive.checkpoint.pages);
        // The bundles of a page that cannot be read would look like garbage.
        if !self.open_losses(archive).is_empty() {
            return Ok(());
        }
        let ends = [
            (Folder::Bundles, first),
            (Folder::Kept, checkpoint + 1),
            (Folder::Journal, first),
            (Folder::Inventories, inventory_of(first)),
        ];
        for (folder, end) in ends {
            self.delete_from(folder, |name| name.number < end && !needed.contains(&name)).await?;
        }
        self.delete_jumps_before(first).await
    }

    /// The last of these markers stays. The oldest moments may still have the times of that wrong clock.
    async fn delete_jumps_before(&self, journal: u64) -> io::Result<()> {
        let mut expired = self.objects.numbers(Folder::Jumps, 0).await?;
        expired.retain(|(number, _)| *number < journal);
        match expired[..] {
            [_, .., (last, _)] => self.delete_from(Folder::Jumps, |name| name.number < last).await,
            _ => Ok(()),
        }
    }

    async fn delete_from(&self, folder: Folder, is_garbage: impl Fn(Name) -> bool) -> io::Result<()> {
        assert_ne!(folder, Folder::Checkpoints, "a late pruning could write that checkpoint again");
        let mut listed = self.objects.list(folder, 0);
        let mut garbage = Vec::new();
        while let Some((name, _)) = listed.try_next().await? {
            if is_garbage(name) {
                garbage.push(self.objects.path(name));
            }
            if garbage.len() == DELETIONS {
                self.objects.bucket.delete(std::mem::take(&mut garbage)).await?;
            }
        }
        if garbage.is_empty() {
            return Ok(());
        }
        self.objects.bucket.delete(garbage).await
    }
}

/// Prunes as a deposed coordinator does, which has not noticed that yet.
///
/// # Errors
/// Fails if the bucket does.
#[cfg(feature = "_sim")]
pub async fn prune_as_rival(archive: &Archive, keep: Duration) -> io::Result<()> {
    let expiry = Expiry { keep, longest_step: keep };
    let pruning = Pruning { objects: &archive.objects, expiry, pause: Duration::ZERO, is_healed: &|_| false };
    pruning.run().await.map(drop)
}
