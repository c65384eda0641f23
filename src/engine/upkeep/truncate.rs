//! Truncates a log at the front or at the back, or resets it.
//!
//! Invariants: a truncation takes effect when its manifest edits are durable. Before writing these
//! edits, the log syncs the records that it keeps. The log deletes files only after the edits are
//! durable. It hides records from readers before it deletes their files. `truncate_back` starts a
//! new epoch.
//!
//! `truncate_back` usually creates no file: it shortens one segment and seals it. Repeated
//! truncations can leave many small segments at the end of the log. In that case, `truncate_back`
//! merges them into one new store.

use std::sync::Arc;

use crate::change::Truncation;
use crate::engine::shared::view::View;
use crate::engine::tail::{Active, Rolled};
use crate::engine::upkeep::lifecycle::{seal_of, times_of};
use crate::engine::upkeep::{Guard, Upkeep};
use crate::engine::write::unsynced::WriteStage;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::{Failure, remove_if_present};
use crate::manifest::{Born, Edit, Epoch, History};
use crate::options::MAX_OFFSET;
use crate::recovery::{CopyPiece, copy_piece};
use crate::segment::bulk_writer::SegmentWriter;
use crate::segment::store::{self, Base, FIRST_FRAME, FIRST_RESERVE, Head, Origin, Store};
use crate::segment::{SealedEnd, Segment};
use crate::support::mutant::{self, Mutant};

/// When the log ends with at least this many small segments, `truncate_back` merges them.
const MANY_SMALL: usize = 4;
/// `truncate_back` merges at most `min(MOST_JOINED_BYTES, segment_bytes / 4)` bytes into one store.
pub(super) const MOST_JOINED_BYTES: u64 = 8 << 20;

/// The newest segments that `truncate_back` keeps.
struct Kept {
    /// The segments to seal or merge, in order.
    segments: Vec<Rolled>,
    /// The number of small segments at the end of `segments`.
    small: usize,
}

impl Upkeep {
    /// Returns an error if the offset of a truncation is invalid. The caller must hold the
    /// manifest's lock.
    pub(crate) fn check_truncation(&self, truncation: Truncation) -> Result<()> {
        let offsets = self.shared.view().front..self.shared.ends.next();
        match truncation {
            Truncation::Back(end) if end < offsets.start => Err(Error::out_of_range(end, offsets)),
            Truncation::Front(offset) if offset > offsets.end => Err(Error::out_of_range(offset, offsets)),
            Truncation::Reset(offset) if offset > MAX_OFFSET => Err(Error::InvalidOption {
                option: "reset_to",
                why: format!("{offset} is beyond the largest offset, {MAX_OFFSET}"),
            }),
            Truncation::Front(offset) if !mutant::on(Mutant::HoldIgnored) => self.check_holds(offset),
            Truncation::Front(_) => Ok(()),
            Truncation::Back(_) | Truncation::Reset(_) => self.writer.tail().check_end_may_move(),
        }
    }

    /// See [`Log::truncate_front`](crate::Log::truncate_front).
    pub(crate) fn truncate_front(
        &self,
        manifest: &mut Guard<'_>,
        offset: u64,
        edits: Vec<Edit>,
    ) -> Result<()> {
        if offset <= self.shared.view().front {
            return self.edit(manifest, edits);
        }
        // Commit the records below `offset` before removing them. Otherwise, a crash can move the
        // log's end back below `offset`, which is the log's new start.
        if offset > self.shared.durable_end() {
            self.writer.commit_now()?;
            if offset > self.shared.durable_end() {
                // A write failed and its records were removed, so `offset` is now after the end of
                // the log.
                return Err(Error::out_of_range(offset, self.shared.offsets()));
            }
        }
        self.drop_front(manifest, offset, edits)?;
        self.reclaim_after_truncation(manifest)
    }

    /// Removes the records below `offset`. These records must be durable. Removes the segments that
    /// become empty.
    pub(super) fn drop_front(
        &self,
        manifest: &mut Guard<'_>,
        offset: u64,
        mut edits: Vec<Edit>,
    ) -> Result<()> {
        if self.writer.tail().rolled().front().is_some_and(|rolled| rolled.end <= offset) {
            self.seal_rolled(manifest)?;
        }
        let state = manifest.state();
        let dropped: Vec<u64> =
            state.sealed().filter(|(_, _, seal)| seal.next_offset <= offset).map(|(id, _, _)| id).collect();
        edits.push(Edit::TruncateFront { offset });
        edits.extend(dropped.iter().map(|id| Edit::Drop { id: *id, quarantine: false }));
        if mutant::on(Mutant::FilesBeforeEdit) {
            self.shared.place.remove_files(&dropped);
        }
        if !mutant::on(Mutant::FrontWithoutEdit) {
            self.edit(manifest, edits)?;
        }
        self.shared.change_view(|view| {
            let mut view = View { front: offset, ..view.clone() };
            view.segments.retain(|segment| !dropped.contains(&segment.id));
            view.damaged.remove(0..offset);
            view.lost.remove(0..offset);
            view
        });
        if self.shared.view().segments.is_empty() {
            self.writer.forget_stores(&dropped);
        }
        self.let_go(manifest, &dropped);
        tracing::info!(offset, dropped = dropped.len(), "removed the oldest records");
        Ok(())
    }

    /// See [`Log::reset_to`](crate::Log::reset_to).
    pub(crate) fn reset_to(&self, manifest: &mut Guard<'_>, offset: u64, edits: Vec<Edit>) -> Result<()> {
        let epoch = Epoch { id: self.shared.options.disk.random(), start: offset };
        // The holds only decide about a warning, so an unreadable one must not stop the call.
        let outside = self.outside().all().unwrap_or_default();
        let (holds, end) = (self.holds_with(outside), self.shared.ends.next());
        self.restart(manifest, epoch, edits, || Ok(()))?;
        for (position, consumer) in holds.into_iter().filter(|(position, _)| *position < end) {
            tracing::warn!(directory = %self.shared.place.directory.display(), consumer, offsets = ?(position..end),
                "reset_to has removed records that a consumer holds");
        }
        Ok(())
    }

    /// Removes all records, and begins `epoch`. `check` runs while appends wait, and can refuse.
    pub(super) fn restart(
        &self,
        manifest: &mut Guard<'_>,
        epoch: Epoch,
        mut edits: Vec<Edit>,
        check: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let offset = epoch.start;
        let dropped = self.writer.while_written(|stage| {
            check().map_err(Failure::Refused)?;
            self.leave_journal(manifest, stage)?;
            let dropped: Vec<u64> = self.shared.view().segments.iter().map(|segment| segment.id).collect();
            edits.extend(drops(&dropped));
            edits.extend([Edit::Epoch(epoch), Edit::TruncateFront { offset }]);
            let _room = manifest.make_room(&edits)?;
            self.writer.readers_leave(offset);
            self.append_edits(manifest, edits).map_err(|failure| Failure::Unknown(failure.into_error()))?;
            self.writer.tail().restart(epoch, offset, None);
            self.shared.change_view(|_| View::empty(offset, &manifest.state().history));
            self.shared.ends.set_next(offset);
            self.shared.ends.set_written(offset);
            self.shared.ends.set_durable(offset);
            self.shared.truncations.note(offset);
            Ok(dropped)
        })?;
        self.let_go(manifest, &dropped);
        tracing::info!(offset, "removed all records, and set a new first offset");
        Ok(())
    }

    /// Asks the background task to delete the `dropped` segments and to create new spare segments.
    /// The manifest edits must already be durable.
    pub(super) fn let_go(&self, manifest: &mut Guard<'_>, dropped: &[u64]) {
        self.removal.add(dropped);
        manifest.restock();
        self.keep_ballast(manifest);
        self.writer.tail().set_ballast(manifest.has_ballast());
        self.shared.report_segments();
        self.shared.tasks.keep.demand();
    }

    /// See [`Log::truncate_back`](crate::Log::truncate_back).
    pub(crate) fn truncate_back(&self, manifest: &mut Guard<'_>, end: u64, edits: Vec<Edit>) -> Result<()> {
        if end >= self.shared.ends.next() {
            return self.edit(manifest, edits);
        }
        let dropped = self.writer.while_written(|stage| {
            self.leave_journal(manifest, stage)?;
            self.cut_back(manifest, stage, end, edits)
        })?;
        self.let_go(manifest, &dropped);
        tracing::info!(end, dropped = dropped.len(), "truncated the back");
        Ok(())
    }

    /// Removes the records at or after offset `end`. Returns the ids of the dropped segments.
    fn cut_back(
        &self,
        manifest: &mut Guard<'_>,
        stage: &WriteStage,
        end: u64,
        mut edits: Vec<Edit>,
    ) -> Result<Vec<u64>, Failure> {
        let epoch = Epoch { id: self.shared.options.disk.random(), start: end };
        let view = self.shared.view_to_keep();
        let Kept { mut segments, small } = self.kept(&view, end).map_err(Failure::Refused)?;
        let is_cut = |id: u64| view.segments.iter().any(|segment| segment.id == id && segment.base >= end);
        let mut dropped: Vec<u64> =
            view.segments.iter().map(|segment| segment.id).filter(|id| is_cut(*id)).collect();

        let joined = segments.split_off(segments.len() - small);
        let is_joined = |store: &Store| joined.iter().any(|kept| kept.segment.id == store.id());
        self.writer.sync_written(stage, |store| !is_cut(store.id()) && !is_joined(store))?;
        // If the edits do not fit into the manifest, the manifest must be rewritten. In that case,
        // do not merge small segments until the next truncation. Doing both in one call needs too
        // many syncs.
        let has_room = manifest.has_room_for(&edits, dropped.len() + segments.len() + small);
        let joins = small >= MANY_SMALL && has_room;
        let copy = if joins { self.join(manifest, &view, &joined, epoch)? } else { None };
        if copy.is_some() {
            self.sync_directory()?;
            dropped.extend(joined.iter().map(|kept| kept.segment.id));
            dropped.extend(self.writer.tail().spares().iter().map(|spare| spare.id()));
        } else {
            self.writer.sync_written(stage, is_joined)?;
            segments.extend(joined);
        }
        segments.retain(|kept| kept.segment.sealed != Some(kept.sealed_end()));
        edits.extend(drops(&dropped));
        let mut sealed = Vec::new();
        for kept in &segments {
            let before = manifest.state().segments.get(&kept.segment.id).and_then(|state| state.seal);
            let times = before.map_or_else(|| times_of(kept), |seal| (seal.first_millis, seal.last_millis));
            let seal = seal_of(kept, times);
            self.write_index_of(&kept.segment, seal, false)?;
            edits.push(Edit::Seal { id: kept.segment.id, seal });
            sealed.push(self.sealed_segment(&kept.segment, seal).map_err(Failure::Refused)?);
        }
        if let Some(copy) = &copy {
            let born = Some(Born { durable_end: end, length: copy.position });
            edits.push(Edit::Create { id: copy.segment.id, base: Some(copy.segment.base), born });
        }
        if !mutant::on(Mutant::EpochKept) {
            edits.push(Edit::Epoch(epoch));
        }

        let _room = manifest.make_room(&edits)?;
        self.writer.readers_leave(end);
        // Readers have already seen the truncation, but it is not on disk yet. So any error here
        // must poison the log.
        if !mutant::on(Mutant::BackWithoutEdit) {
            let appended = self.append_edits(manifest, edits);
            appended.map_err(|failure| Failure::Unknown(failure.into_error()))?;
        }
        let history = Arc::new(manifest.state().history.clone());
        self.publish_cut(end, &history, &dropped, &sealed, copy.as_ref().map(|copy| &copy.segment));
        self.writer.tail().restart(epoch, end, copy);
        self.shared.ends.set_all(end);
        // `readers_leave` has already reported the truncation, but a reader may have loaded an old
        // segment since then. So report the truncation again.
        self.shared.truncations.note(end);
        Ok(dropped)
    }

    /// Updates the readers' `View` after a truncation. Each segment in `sealed` replaces its old
    /// version in the view.
    fn publish_cut(
        &self,
        end: u64,
        history: &Arc<History>,
        dropped: &[u64],
        sealed: &[Arc<Segment>],
        copy: Option<&Arc<Segment>>,
    ) {
        self.shared.change_view(|view| {
            let mut view = View { history: history.clone(), ..view.clone() };
            view.segments.retain(|segment| !dropped.contains(&segment.id));
            for fresh in sealed {
                for segment in view.segments.iter_mut().filter(|segment| segment.id == fresh.id) {
                    *segment = fresh.clone();
                }
            }
            view.segments.extend(copy.cloned());
            view.damaged.remove(end..u64::MAX);
            view.lost.remove(end..u64::MAX);
            view
        });
    }

    /// Finds the segments that `truncate_back(end)` must seal or merge.
    fn kept(&self, view: &View, end: u64) -> Result<Kept> {
        let most = MOST_JOINED_BYTES.min(self.shared.options.segment_bytes / 4);
        let mut kept = Kept { segments: Vec::new(), small: 0 };
        let mut bytes = 0;
        for segment in view.segments.iter().rev().skip_while(|segment| segment.base >= end) {
            let shape = self.shape(segment, end)?;
            bytes += shape.length.saturating_sub(FIRST_FRAME);
            let is_small = kept.small == kept.segments.len()
                && bytes <= most
                && self.may_share_store(view, segment.base, end);
            if !is_small && segment.sealed == Some(shape.sealed_end()) {
                break;
            }
            kept.small += usize::from(is_small);
            kept.segments.push(shape);
        }
        kept.segments.reverse();
        Ok(kept)
    }

    /// Computes the new end offset and length of `segment`. `end` is the log's end after the
    /// truncation.
    pub(super) fn shape(&self, segment: &Arc<Segment>, end: u64) -> Result<Rolled> {
        let whole = match segment.sealed {
            Some(SealedEnd { next_offset, length }) => Some((next_offset, length)),
            None => {
                let tail = self.writer.tail();
                let rolled = tail.rolled().iter().find(|rolled| rolled.segment.id == segment.id);
                let active = tail.active().filter(|active| active.segment.id == segment.id);
                rolled
                    .map(|rolled| (rolled.end, rolled.length))
                    .or(active.map(|active| (tail.next_offset(), active.position)))
            }
        };
        let (end, length) = match whole {
            Some((whole_end, length)) if whole_end <= end => (whole_end, length),
            _ => (end, segment.position_after(end)?),
        };
        Ok(Rolled { segment: segment.clone(), end, length })
    }

    /// Copies small segments into a new store, and syncs the store. On failure, returns `None` and
    /// leaves the small segments unchanged. Only a failed sync is an error.
    pub(super) fn join(
        &self,
        manifest: &Guard<'_>,
        view: &View,
        kept: &[Rolled],
        epoch: Epoch,
    ) -> Result<Option<Active>, Failure> {
        let (Some(first), Some(last)) = (kept.first(), kept.last()) else { return Ok(None) };
        // Do not copy truncated records.
        let base = first.segment.base.max(view.front);
        let offsets = base..last.end;
        if offsets.is_empty() || view.damaged.count_in(&offsets) > 0 || view.lost.count_in(&offsets) > 0 {
            return Ok(None);
        }
        let id = manifest.state().last_id.saturating_add(1);
        match self.copy(id, Base { offset: base, epoch: epoch.id }, kept) {
            Ok(copy) => Ok(Some(copy)),
            Err(error) if error.is_failed_sync() => Err(Failure::Unknown(error)),
            Err(error) => {
                self.shared.upkeep_failed("merging small segments", &error);
                // Delete the unfinished copy. The manifest does not list it yet.
                let _ = remove_if_present(
                    self.shared.place.disk.as_ref(),
                    &self.shared.place.path(&names::store(id)),
                );
                Ok(None)
            }
        }
    }

    fn copy(&self, id: u64, base: Base, kept: &[Rolled]) -> Result<Active> {
        let (disk, directory) = (self.shared.place.disk.as_ref(), &self.shared.place.directory);
        Store::clear_place(disk, directory, id)?;
        let head = Head {
            version: store::FORMAT_VERSION,
            origin: Origin::Copy,
            uuid: self.shared.place.uuid,
            id,
            created_millis: disk.now_millis(),
        };
        let bytes: u64 = kept.iter().map(|kept| kept.length.saturating_sub(FIRST_FRAME)).sum();
        let removed = kept.first().and_then(|first| first.segment.bytes_before(base.offset));
        let bytes = bytes.saturating_sub(removed.unwrap_or(0));
        let store = Store::create_unsynced(disk, directory, head, bytes + FIRST_RESERVE.min(bytes))?;
        let mut writer = SegmentWriter::new(store.with_map_bytes(self.shared.options.segment_bytes), base);
        for Rolled { segment, end, length } in kept.iter().filter(|kept| kept.end > base.offset) {
            let from = segment.base.max(base.offset);
            let start = if from == segment.base { FIRST_FRAME } else { segment.position_after(from)? };
            let ordinal =
                |offset: u64| u32::try_from(offset.saturating_sub(segment.base)).unwrap_or(u32::MAX);
            if from == base.offset {
                writer.begin_at(segment.written_at(ordinal(from), true).ok().flatten());
            }
            let piece = CopyPiece {
                id: segment.id,
                positions: start..*length,
                ordinals: ordinal(from)..ordinal(*end),
                end: *end,
            };
            copy_piece(&mut writer, disk, directory, &self.shared.place.uuid, &piece)?;
        }
        writer.flush()?;
        let position = writer.length();
        writer.sync_file(disk)?;
        let (store, index) = writer.publish();
        let store = Arc::new(store);
        let segment =
            Segment::with_memory_index(self.shared.place.clone(), base.offset, store.clone(), index, None);
        Ok(Active { segment: Arc::new(segment), store, position })
    }
}

pub(super) fn drops(ids: &[u64]) -> impl Iterator<Item = Edit> + '_ {
    ids.iter().map(|id| Edit::Drop { id: *id, quarantine: false })
}
