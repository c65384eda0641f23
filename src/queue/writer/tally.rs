//! Counts the bytes that make upkeep due. All functions are pure.
//!
//! Invariant: a count may be too high, but never too low. Then work comes early, and is never forgotten.

use super::plan::CHECKPOINT_EVERY_BYTES;
use crate::queue::stored::replay::Replayed;

/// The bytes that have gathered since some work was last done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gathered {
    Bytes(u64),
    /// The work is due, whatever it has to wait for.
    Overdue,
}

impl Gathered {
    const NOTHING: Gathered = Gathered::Bytes(0);

    fn add(&mut self, more: u64) {
        if let Gathered::Bytes(bytes) = self {
            *bytes = bytes.saturating_add(more);
        }
    }

    fn subtract(&mut self, less: u64) {
        if let Gathered::Bytes(bytes) = self {
            *bytes = bytes.saturating_sub(less);
        }
    }

    fn reaches(self, least: u64) -> bool {
        match self {
            Gathered::Bytes(bytes) => bytes >= least,
            Gathered::Overdue => true,
        }
    }
}

/// What has happened since the last look for space.
pub(super) struct Look {
    /// How much the jobs have shrunk.
    pub(super) freed_bytes: u64,
    /// Whether that is more than the log has grown.
    pub(super) is_shrinking: bool,
}

#[derive(Debug)]
pub(super) struct Tally {
    /// The bytes that were appended or became useless since space was last looked for.
    untidy: Gathered,
    /// The same, since the queue last tried to win back its reserve.
    untried: Gathered,
    /// The space of all jobs when space was last looked for.
    earlier_job_bytes: u64,
    /// At most this much of the log is useless. It is `u64::MAX` before the first whole pass.
    useless_bytes: u64,
    /// What this call has appended.
    call_bytes: u64,
    since_checkpoint: u64,
    since_listing: Gathered,
    /// Whether the state has something that no record shows.
    is_checkpoint_overdue: bool,
}

impl Tally {
    /// Nothing is known of a queue that was just opened, so all work on its space is due.
    pub(super) fn after(replayed: &Replayed) -> Tally {
        let has_met_damage = !replayed.unreadable.is_empty() || replayed.missing.is_some();
        Tally {
            untidy: Gathered::Overdue,
            untried: Gathered::Overdue,
            earlier_job_bytes: 0,
            useless_bytes: u64::MAX,
            call_bytes: 0,
            since_checkpoint: replayed.bytes,
            // Without a new listing, each opening would meet that damage again.
            since_listing: if has_met_damage { Gathered::Overdue } else { Gathered::Bytes(replayed.bytes) },
            is_checkpoint_overdue: replayed.checkpoint.is_none()
                || has_met_damage
                || replayed.foreign.is_some(),
        }
    }

    /// Counts a record of `bytes`, with which `useless_bytes` of the log have become useless.
    pub(super) fn count_record(&mut self, bytes: u64, useless_bytes: u64) {
        self.count_useless(useless_bytes);
        self.untidy.add(bytes.max(useless_bytes));
        self.untried.add(bytes.max(useless_bytes));
        self.call_bytes += bytes;
    }

    pub(super) fn count_useless(&mut self, bytes: u64) {
        self.useless_bytes = self.useless_bytes.saturating_add(bytes);
    }

    pub(super) fn most_useless_bytes(&self) -> u64 {
        self.useless_bytes
    }

    pub(super) fn note_whole_pass(&mut self) {
        self.useless_bytes = 0;
    }

    pub(super) fn call_bytes(&self) -> u64 {
        self.call_bytes
    }

    pub(super) fn end_call(&mut self) {
        self.call_bytes = 0;
    }

    /// Makes the next look for space due at once.
    pub(super) fn demand_look(&mut self) {
        self.untidy = Gathered::Overdue;
    }

    pub(super) fn is_look_due(&self, every_bytes: u64) -> bool {
        self.untidy.reaches(every_bytes)
    }

    /// `job_bytes` is the space of all jobs now.
    pub(super) fn begin_look(&mut self, job_bytes: u64) -> Look {
        let freed_bytes = self.earlier_job_bytes.saturating_sub(job_bytes);
        let is_shrinking = !self.untidy.reaches(freed_bytes.saturating_mul(2));
        self.earlier_job_bytes = job_bytes;
        self.untidy = Gathered::NOTHING;
        Look { freed_bytes, is_shrinking }
    }

    /// Whether it pays to try again to win back the reserve.
    pub(super) fn is_try_due(&self, every_bytes: u64) -> bool {
        self.untried.reaches(every_bytes)
    }

    pub(super) fn note_try(&mut self) {
        self.untried = Gathered::NOTHING;
    }

    /// The parts of a listing do not count towards the next one, or one listing could be the reason for another.
    pub(super) fn count_for_checkpoint(&mut self, bytes: u64, is_part: bool) {
        self.since_checkpoint += bytes;
        self.since_listing.add(if is_part { 0 } else { bytes });
    }

    pub(super) fn demand_checkpoint(&mut self) {
        self.is_checkpoint_overdue = true;
    }

    pub(super) fn is_checkpoint_overdue(&self) -> bool {
        self.is_checkpoint_overdue
    }

    pub(super) fn is_checkpoint_far_back(&self) -> bool {
        self.since_checkpoint >= CHECKPOINT_EVERY_BYTES
    }

    pub(super) fn has_news_for_checkpoint(&self) -> bool {
        self.is_checkpoint_overdue || self.since_checkpoint > 0
    }

    pub(super) fn note_checkpoint(&mut self) {
        self.since_checkpoint = 0;
        self.is_checkpoint_overdue = false;
    }

    pub(super) fn demand_listing(&mut self) {
        self.since_listing = Gathered::Overdue;
    }

    /// Counts only an eighth of these copies. Listings would use up the little space that their move frees.
    pub(super) fn postpone_listing(&mut self, copied_bytes: u64) {
        self.since_listing.subtract(copied_bytes / 8 * 7);
    }

    pub(super) fn is_listing_due(&self, every_bytes: u64) -> bool {
        self.since_listing.reaches(every_bytes)
    }

    pub(super) fn note_listing(&mut self) {
        self.since_listing = Gathered::NOTHING;
    }
}
