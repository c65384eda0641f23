//! Frees the space of removed records that are in the active segment, or beside a few kept records.
//!
//! The log deletes only sealed, whole files. So it seals such a segment early, or copies the kept
//! records into a new store. Invariants: no record and no offset changes. The truncation is durable
//! before this work begins, so a failure here only leaves space in use.

use crate::engine::shared::view::View;
use crate::engine::tail::Rolled;
use crate::engine::upkeep::truncate::{MOST_JOINED_BYTES, drops};
use crate::engine::upkeep::{Guard, Upkeep};
use crate::engine::write::unsynced::WriteStage;
use crate::error::Result;
use crate::manifest::file::Failure;
use crate::manifest::{Born, Edit};

/// Freeing costs several syncs. So removed records wait until they have this size.
fn worth_freeing(segment_bytes: u64) -> u64 {
    (segment_bytes / 2).clamp(32 << 10, 4 << 20)
}

/// Appends wait for a copy, so it must be small. It adds at most a third to the log's writes.
fn is_worth_copying(removed_bytes: u64, kept_bytes: u64) -> bool {
    kept_bytes <= MOST_JOINED_BYTES.min(removed_bytes / 3)
}

impl Upkeep {
    /// Frees what a truncation would, and the last segment of an empty log even if it is small.
    pub(crate) fn reclaim_all(&self) -> Result<()> {
        self.reclaim(&mut self.changing()?, 0)
    }

    pub(super) fn reclaim_after_truncation(&self, manifest: &mut Guard<'_>) -> Result<()> {
        self.reclaim(manifest, worth_freeing(self.shared.options.segment_bytes))
    }

    /// An empty log keeps its segment while that has at most `least_bytes`. Returns an error only if the
    /// log is poisoned, because no call may report success after a failed sync.
    fn reclaim(&self, manifest: &mut Guard<'_>, least_bytes: u64) -> Result<()> {
        let outcome = if !self.shared.offsets().is_empty() {
            self.free_first_segment(manifest)
        } else if self.shared.view().bytes() > least_bytes {
            self.seal_and_drop(manifest)
        } else {
            Ok(())
        };
        if let Err(error) = outcome {
            self.shared.upkeep_failed("freeing the space of removed records", &error);
        }
        self.shared.check_poison()
    }

    fn free_first_segment(&self, manifest: &mut Guard<'_>) -> Result<()> {
        let Some((removed, kept, is_sealed)) = self.removed_bytes(&self.shared.view_to_keep()) else {
            return Ok(());
        };
        let may_copy = is_worth_copying(removed, kept)
            && self.may_share_store(&self.shared.view_to_keep(), 0, self.shared.durable_end());
        if may_copy && self.move_kept(manifest, removed)? || is_sealed {
            return Ok(());
        }
        // The segment stops growing, so a later truncation passes its end.
        self.seal_and_drop(manifest)
    }

    /// The sizes of the removed and of the kept records, and whether the first segment is sealed.
    /// `None` if there is little to gain.
    fn removed_bytes(&self, view: &View) -> Option<(u64, u64, bool)> {
        let worth = worth_freeing(self.shared.options.segment_bytes);
        let first =
            view.segments.first().filter(|first| first.base < view.front && first.bytes() >= worth)?;
        // A long log frees whole segments soon enough, and need not load an index here.
        if view.bytes().saturating_sub(first.bytes()) > MOST_JOINED_BYTES {
            return None;
        }
        let removed = first.bytes_before(view.front).filter(|removed| *removed >= worth)?;
        Some((removed, view.bytes().saturating_sub(removed), first.sealed.is_some()))
    }

    /// Seals the active segment, and drops the segments that have only removed records.
    fn seal_and_drop(&self, manifest: &mut Guard<'_>) -> Result<()> {
        self.seal_active(manifest)?;
        let front = self.shared.view().front;
        if manifest.state().sealed().next().is_some_and(|(_, _, seal)| seal.next_offset <= front) {
            self.drop_front(manifest, front, Vec::new())?;
        }
        self.release_spare_space(manifest);
        Ok(())
    }

    /// A log that is truncated faster than it fills its segments needs no large spare segments.
    pub(super) fn release_spare_space(&self, manifest: &Guard<'_>) {
        let were_large = self.writer.tail().stop_growing();
        if were_large {
            self.shrink_spares(manifest);
        }
    }

    /// Replaces all segments by a copy of the kept records. Returns `false` if the log is as before,
    /// for example because the disk is full, or because a record is damaged.
    fn move_kept(&self, manifest: &mut Guard<'_>, removed: u64) -> Result<bool> {
        // Most of the syncing happens here, while appends still go on.
        self.writer.commit_now()?;
        let dropped = self.writer.while_written(|stage| self.replace_by_copy(manifest, stage, removed))?;
        self.shared.wake_followers();
        self.let_go(manifest, &dropped);
        Ok(!dropped.is_empty())
    }

    /// Returns the ids of the dropped segments.
    fn replace_by_copy(
        &self,
        manifest: &mut Guard<'_>,
        stage: &WriteStage,
        removed: u64,
    ) -> Result<Vec<u64>, Failure> {
        // `while_written` acknowledges all records, even if there is no copy.
        self.writer.sync_written(stage, |_| true)?;
        self.writer.prove_written(stage);
        let (view, end) = (self.shared.view_to_keep(), self.shared.ends.next());
        self.shared.ends.set_durable(end);
        let kept = view.segments_below(end).map(|(segment, _)| self.shape(segment, end));
        let kept: Vec<Rolled> = kept.collect::<Result<_>>().map_err(Failure::Refused)?;
        // The spare segments go too, because their ids are lower than that of the copy.
        let dropped: Vec<u64> = manifest.state().segments.keys().copied().collect();
        let mut edits: Vec<Edit> = drops(&dropped).collect();
        // The epoch stays, as in the copy of a recovery: all positions are still valid.
        let epoch = view.history.current();
        let is_possible = is_worth_copying(removed, view.bytes().saturating_sub(removed))
            && kept.last().is_some_and(|last| last.end == end)
            && manifest.has_room_for(&edits, 1);
        let Some(copy) = is_possible.then(|| self.join(manifest, &view, &kept, epoch)).transpose()?.flatten()
        else {
            return Ok(Vec::new());
        };
        self.sync_directory()?;
        let born = Some(Born { durable_end: end, length: copy.position });
        edits.push(Edit::Create { id: copy.segment.id, base: Some(copy.segment.base), born });
        self.append_edits(manifest, edits)?;
        self.shared.change_view(|view| View { segments: vec![copy.segment.clone()], ..view.clone() });
        let mut tail = self.writer.tail();
        tail.restart(epoch, end, Some(copy));
        tail.stop_growing();
        Ok(dropped)
    }
}
