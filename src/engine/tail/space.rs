//! Decides how much disk space the log reserves before it needs it.
//!
//! Invariant: the last spare segment stays large enough for the copy that a recovery makes.
//!
//! With `max_bytes`, each store has at most a *share* of that limit (see `Retention::share_bytes`).
//! Beyond the limit, the directory has at most five shares: a full segment that retention has not seen
//! yet, the active one, two spare ones, and the copy of a recovery. Their indexes are less than a sixth.

use std::sync::Arc;

use super::{Space, Tail};
use crate::disk::quota::{BLOCK_BYTES, in_blocks};
use crate::options::Options;
use crate::options::retention::most_uncommitted;
use crate::segment::store::{FIRST_FRAME, FIRST_RESERVE, Store};
use crate::support::mutant::{self, Mutant};

/// The number of spare segments that a growing log keeps ready.
const MOST_SPARES: usize = 3;
/// The number of spare segments that a log needs to begin a new segment.
const SPARES_TO_ROLL: usize = 2;
/// The initial number of spare segments. The log needs at least one spare segment to accept
/// records.
const FIRST_SPARES: usize = 1;
/// The maximum number of bytes to preallocate per spare segment. The log uses this value after it
/// has filled a quarter of a segment.
const SPARE_RESERVE: u64 = 16 << 20;
/// A small disk makes no segment smaller than this, because each new segment costs several syncs.
const SMALL_SEGMENT: u64 = 1 << 20;

/// The size of segments, and of the space that is reserved in them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sizes {
    /// The size at which a segment is full: the lowest of the three limits below.
    pub(super) segment_bytes: u64,
    by_options: u64,
    by_program: u64,
    by_disk: u64,
    /// See [`Options::save_space`].
    saves_space: bool,
    /// While the log saves space, a store may still grow by this much.
    least_step: u64,
    /// The most space for one store, if the log has `max_bytes`.
    share: Option<u64>,
    /// See [`Tail::set_tight`].
    tight_step: Option<u64>,
}

impl Sizes {
    pub(crate) fn of(options: &Options) -> Sizes {
        let share = options.retention.share_bytes();
        let by_options = options.segment_bytes.min(share.unwrap_or(u64::MAX));
        Sizes {
            segment_bytes: by_options,
            by_options,
            by_program: u64::MAX,
            by_disk: u64::MAX,
            saves_space: options.saves_space,
            least_step: FIRST_RESERVE,
            share,
            tight_step: None,
        }
    }

    /// Returns how much space must be reserved after `position`. The amount grows with the store's
    /// size, so a small log wastes little space.
    #[inline]
    pub(super) fn ahead(self, position: u64) -> u64 {
        if self.tight_step.is_some() {
            return 0;
        }
        (if self.saves_space { position / 16 } else { position }).clamp(16 << 10, 8 << 20)
    }

    /// The largest size to which a store may grow, if it must reach `end`.
    pub(super) fn most(self, end: u64) -> u64 {
        let step = if self.saves_space { (end / 8).max(self.least_step) } else { u64::MAX };
        let most = self.tight_step.map_or(end.saturating_add(step), |step| end.next_multiple_of(step));
        most.min(self.segment_bytes).max(end)
    }
}

impl Tail {
    /// The size at which the active segment is full.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.sizes.segment_bytes
    }

    /// See [`Log::limit_segments`](crate::Log::limit_segments).
    pub(crate) fn set_segment_bytes(&mut self, bytes: u64) {
        self.sizes.by_program = bytes;
        self.apply_limits();
    }

    /// With a `step`, the log reserves nothing ahead. Its files grow by that much, and it commits after that
    /// much. A queue that is short of space can then tell what the log needs.
    pub(crate) fn set_tight(&mut self, step: Option<u64>) {
        self.forget_leeway();
        self.sizes.tight_step = step;
    }

    /// Keeps segments much smaller than the free space. If one segment filled the disk, the log could
    /// free none of its records without the newest ones.
    pub(crate) fn fit_to_disk(&mut self, free_bytes: u64) {
        // Space that is already reserved stays usable: on a full disk, there is no other.
        let reserved = self.active.as_ref().map_or(0, |active| active.store.reserved());
        self.sizes.by_disk = (free_bytes.saturating_add(reserved) / 8).max(SMALL_SEGMENT).max(reserved);
        self.apply_limits();
    }

    /// The sync after each step of a store also writes metadata. So a queue takes few steps while both its
    /// size and its disk have much room.
    pub(crate) fn fit_steps_to_disk(&mut self, free_bytes: u64) {
        let largest_segment = self.sizes.by_options.min(free_bytes / 8);
        self.sizes.least_step = (largest_segment / 16).max(FIRST_RESERVE);
    }

    fn apply_limits(&mut self) {
        self.forget_leeway();
        self.sizes.segment_bytes = self.sizes.by_options.min(self.sizes.by_program).min(self.sizes.by_disk);
    }

    /// Makes new spare segments small again. Returns whether they were large.
    pub(crate) fn stop_growing(&mut self) -> bool {
        std::mem::take(&mut self.grows)
    }

    /// The space to reserve in the active segment, if it will soon need more.
    pub(crate) fn lacks_ahead(&self) -> Option<Space> {
        let active = self.active.as_ref()?;
        let (reserved, most) = (active.store.reserved(), self.sizes.most(active.position));
        let is_due = reserved < most && active.position + self.sizes.ahead(active.position) > reserved;
        is_due.then(|| Space { store: active.store.clone(), end: reserved + 1, most, or_commit: false })
    }

    /// Returns how many spare segments to create, and how many bytes to preallocate in each. Before
    /// the first append, the argument `needed` limits the number of spare segments. This saves
    /// space if a process opens many idle logs. After a log has filled a quarter of a segment, the
    /// number of spare segments rises.
    pub(crate) fn wants_spares(&self, needed: usize) -> (usize, u64) {
        let saves_space = self.sizes.saves_space || self.sizes.by_disk < self.sizes.by_options;
        let (spares, reserve) = match (self.grows, saves_space) {
            _ if self.sizes.tight_step.is_some() => (FIRST_SPARES, BLOCK_BYTES),
            (false, _) => (FIRST_SPARES, FIRST_RESERVE.min(self.sizes.segment_bytes)),
            (true, false) if self.sizes.share.is_some() => {
                (SPARES_TO_ROLL, SPARE_RESERVE.min(self.sizes.segment_bytes))
            }
            (true, false) => (MOST_SPARES, SPARE_RESERVE.min(self.sizes.segment_bytes)),
            (true, true) => (SPARES_TO_ROLL, self.least_spare()),
        };
        // If there is no active segment, one more spare segment is needed.
        let ahead = if self.accepted_records > 0 { spares + usize::from(self.active.is_none()) } else { 0 };
        (ahead.max(needed).saturating_sub(self.spares.len()), reserve.saturating_sub(FIRST_FRAME))
    }

    /// Crash recovery needs disk space to copy the newest records. On a full disk, recovery gets
    /// that space by deleting the last spare segment. This segment must therefore be large enough
    /// for the copy. If the segment is too small, this function returns how much space to
    /// preallocate.
    #[inline]
    pub(super) fn lacks_for_recovery(&self, bytes: u64) -> Option<Space> {
        let spare = self.spares.back()?;
        let needed = self.bytes_to_copy() + bytes;
        if needed <= spare.reserved() || mutant::on(Mutant::NoSpareKept) {
            return None;
        }
        // Reserve more than the needed space, so that the log rarely has to reserve again.
        const LEAST_STEP: u64 = 256 << 10;
        let most = needed + (if self.sizes.saves_space { needed / 8 } else { needed }).max(LEAST_STEP);
        let most = self.sizes.tight_step.map_or(most, |step| needed.next_multiple_of(step));
        let most = most.min(self.sizes.share.unwrap_or(u64::MAX)).max(needed);
        Some(Space { store: spare.clone(), end: needed, most, or_commit: self.appended })
    }

    /// Whether a commit must begin before a batch of `bytes`, so that a recovery's copy fits into a share.
    pub(super) fn needs_commit(&self, bytes: u64) -> bool {
        self.appended && bytes > self.bytes_until_commit()
    }

    pub(super) fn bytes_until_commit(&self) -> u64 {
        let most = self.sizes.tight_step.or(self.sizes.share.map(most_uncommitted));
        most.map_or(u64::MAX, |most| most.saturating_sub(self.exposed_bytes))
    }

    /// Whether a log with `max_bytes` has a full segment that retention has not seen yet.
    pub(super) fn awaits_retention(&self) -> bool {
        let is_behind = !self.rolled.is_empty() || self.retained_seals < self.seals;
        self.sizes.share.is_some() && is_behind && !mutant::on(Mutant::LimitUnawaited)
    }

    /// The number of seals so far, if the log has `max_bytes`, and retention has not seen them all.
    pub(crate) fn unretained_seals(&self) -> Option<u64> {
        Some(self.seals).filter(|seals| self.sizes.share.is_some() && self.retained_seals < *seals)
    }

    /// Notes that retention has run after this many seals, and that its files are deleted.
    pub(crate) fn note_retained(&mut self, seals: u64) {
        self.retained_seals = self.retained_seals.max(seals);
    }

    /// The size of the store that a recovery would need now for its copy of the newest records.
    pub(super) fn bytes_to_copy(&self) -> u64 {
        self.exposed_bytes + self.last_group_bytes + FIRST_FRAME
    }

    fn least_spare(&self) -> u64 {
        self.bytes_to_copy().max(FIRST_RESERVE.min(self.sizes.segment_bytes))
    }

    /// The size to which the spare segment `store` can shrink, if it is larger.
    pub(crate) fn shrunk_size(&self, store: &Arc<Store>) -> Option<u64> {
        let is_spare = self.spares.iter().any(|spare| Arc::ptr_eq(spare, store));
        let last = self.spares.back().filter(|last| last.reserved() >= self.bytes_to_copy());
        if self.sizes.tight_step.is_some() {
            let is_for_recovery = last.is_none_or(|last| Arc::ptr_eq(last, store));
            let size = if is_for_recovery { in_blocks(self.bytes_to_copy()) } else { BLOCK_BYTES };
            return (is_spare && store.reserved() > size).then_some(size);
        }
        let size = if Arc::ptr_eq(last?, store) { self.least_spare() } else { FIRST_RESERVE };
        (is_spare && store.reserved() > size + FIRST_RESERVE).then_some(size)
    }
}
