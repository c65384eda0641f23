//! Stores the counts of a queue, and lists where its jobs are, so that an opening replays little.
//!
//! From version 5, a long listing comes in parts, between other calls. Each part has a range of ids as they are
//! at that time. Invariant: a checkpoint names a listing only together with its last part, or after that.

use std::ops::Range;

use super::Writer;
use super::plan::{self, CHECKPOINT_EVERY_BYTES};
use super::tally::Gathered;
use crate::error::Result;
use crate::format::queue::{segment_bytes, segment_exponent};
use crate::log::Ticket;
use crate::queue::stored::part;
use crate::queue::stored::record::{self, Event, Listing, Totals};
use crate::queue::stored::replay::Replayed;
use crate::support::mutant::{self, Mutant};

/// A long listing is due when other records have taken this many times its size.
const LISTING_SHARE: u64 = 8;
/// The same for a listing in parts. It is more compact, and ten times as many jobs must open as fast.
const PARTS_SHARE: u64 = 3;

/// A long listing that the next calls write.
#[derive(Debug, Clone)]
enum Parts {
    Due,
    Begun(Progress),
}

#[derive(Debug, Clone)]
struct Progress {
    first_offset: u64,
    /// Later ids need no part, because all their records follow the first one.
    unlisted_ids: Range<u64>,
}

/// When the last checkpoints were written.
pub(super) struct Checkpoints {
    /// The offset of the newest one. The log keeps it, because no other record has the counts.
    pub(super) offset: Option<u64>,
    bytes_since: u64,
    since_listing: Gathered,
    /// Whether the state has something that no record shows.
    pub(super) is_overdue: bool,
    parts: Option<Parts>,
}

impl Checkpoints {
    pub(super) fn after(replayed: &Replayed) -> Checkpoints {
        let has_met_damage = !replayed.unreadable.is_empty() || replayed.missing.is_some();
        Checkpoints {
            offset: replayed.checkpoint,
            bytes_since: replayed.bytes,
            // Without a new listing, each opening would meet that damage again.
            since_listing: if has_met_damage { Gathered::Overdue } else { Gathered::Bytes(replayed.bytes) },
            is_overdue: replayed.checkpoint.is_none() || has_met_damage || replayed.foreign.is_some(),
            parts: None,
        }
    }

    pub(super) fn is_far_back(&self) -> bool {
        self.bytes_since >= CHECKPOINT_EVERY_BYTES
    }

    pub(super) fn count(&mut self, event: &Event<'_>, bytes: u64) {
        self.bytes_since += bytes;
        // Otherwise, one listing could be the reason for the next.
        if !matches!(event, Event::Part { .. }) {
            self.since_listing.add(bytes);
        }
    }

    /// A listing that is under way would leave out the jobs that are now missing. One is due once they are lost.
    pub(super) fn abandon_listing(&mut self) {
        self.parts = None;
        self.since_listing = Gathered::Overdue;
    }

    /// Counts only an eighth of these copies. Listings would use up the little space that their move frees.
    pub(super) fn postpone_listing(&mut self, copied_bytes: u64) {
        self.since_listing.subtract(copied_bytes / 8 * 7);
    }

    /// The last record of `written` is a checkpoint.
    fn note(&mut self, written: &Ticket) {
        self.offset = Some(written.offsets().end - 1);
        self.bytes_since = 0;
        self.is_overdue = false;
    }
}

impl Writer {
    /// Stores the counts, and where the jobs are if that is cheap enough.
    pub(super) fn checkpoint(&mut self) -> Result<()> {
        if self.missing.is_some() && !mutant::on(Mutant::QueueMissingUnlisted) {
            return self.checkpoint_counts();
        }
        if !self.has_version_5() {
            return self.checkpoint_in_one_record();
        }
        let listing_bytes = self.state.listing_bytes();
        if listing_bytes <= self.plan().part_bytes() {
            return self.checkpoint_in_one_part();
        }
        let is_due = self.checkpoints.since_listing.reaches(listing_bytes.saturating_mul(PARTS_SHARE));
        if is_due && listing_bytes <= self.reserve.free_bytes() / 2 {
            self.checkpoints.parts.get_or_insert(Parts::Due);
        }
        self.checkpoint_counts()
    }

    fn checkpoint_in_one_record(&mut self) -> Result<()> {
        let listing_bytes = self.state.listing_bytes();
        let listed =
            |writer: &Writer| [writer.checkpoint_with(writer.state.totals, Some(writer.state.listing()))];
        let is_due = self.checkpoints.since_listing.reaches(listing_bytes.saturating_mul(LISTING_SHARE));
        let with_listing = if listing_bytes <= self.plan().part_bytes() {
            Some(self.append_essential(&listed(self))?)
        } else if is_due
            && listing_bytes <= self.settings.most_job_bytes()
            && self.has_room_for(listing_bytes)?
        {
            self.append_if_room(&listed(self), listing_bytes)?
        } else {
            None
        };
        let Some(ticket) = with_listing else { return self.checkpoint_counts() };
        self.checkpoints.since_listing = Gathered::NOTHING;
        self.note_listing(ticket.offsets().start, &ticket);
        Ok(())
    }

    fn checkpoint_in_one_part(&mut self) -> Result<()> {
        let Progress { first_offset, unlisted_ids } = self.new_listing();
        let (items, ids) = part::encode(self.state.items_from(0), unlisted_ids, u64::MAX);
        let part = Event::Part { ids, is_last: true, items: &items };
        let ticket = self.append_essential(&[part, self.checkpoint_naming(first_offset)])?;
        assert_eq!(ticket.offsets().start, first_offset, "the checkpoint names another record");
        self.checkpoints.since_listing = Gathered::NOTHING;
        self.note_listing(first_offset, &ticket);
        Ok(())
    }

    fn new_listing(&self) -> Progress {
        Progress { first_offset: self.log.offsets().end, unlisted_ids: 0..self.state.totals.next_id }
    }

    /// Goes on with a long listing, after a call that has appended `call_bytes`.
    pub(super) fn list_some(&mut self, call_bytes: u64) -> Result<()> {
        let enough = self.tally.call_bytes().saturating_add(plan::bytes_to_list(call_bytes));
        while self.checkpoints.parts.is_some() && self.tally.call_bytes() <= enough {
            self.append_part()?;
        }
        Ok(())
    }

    /// A long listing only speeds up the next opening. So it is given up if there is no room for it.
    fn append_part(&mut self) -> Result<()> {
        let mut progress = match self.checkpoints.parts.take() {
            None => return Ok(()),
            Some(Parts::Due) => {
                self.checkpoints.since_listing = Gathered::NOTHING;
                self.new_listing()
            }
            Some(Parts::Begun(progress)) => progress,
        };
        let unlisted = self.state.items_from(progress.unlisted_ids.start);
        let (items, ids) = part::encode(unlisted, progress.unlisted_ids.clone(), self.plan().part_bytes());
        progress.unlisted_ids.start = ids.end;
        let is_last = progress.unlisted_ids.is_empty();
        let mut events = vec![Event::Part { ids, is_last, items: &items }];
        events.extend(is_last.then(|| self.checkpoint_naming(progress.first_offset)));
        match self.append_if_room(&events, record::stored_bytes(items.len()))? {
            Some(ticket) if is_last => self.note_listing(progress.first_offset, &ticket),
            Some(_) => self.checkpoints.parts = Some(Parts::Begun(progress)),
            None => {}
        }
        Ok(())
    }

    fn note_listing(&mut self, first_offset: u64, written: &Ticket) {
        self.state.totals.listing_offset = Some(first_offset);
        self.checkpoints.parts = None;
        self.checkpoints.note(written);
    }

    fn checkpoint_naming(&self, listing_offset: u64) -> Event<'static> {
        self.checkpoint_with(Totals { listing_offset: Some(listing_offset), ..self.state.totals }, None)
    }

    fn checkpoint_with(&self, totals: Totals, listing: Option<Listing>) -> Event<'static> {
        let mut receipts: Vec<_> = self.state.receipts.values().copied().collect();
        if mutant::on(Mutant::QueueReceiptsUnlisted) {
            receipts.clear();
        }
        let mut totals = self.without_missing(totals);
        if !mutant::on(Mutant::QueueSegmentsUnstored) {
            let usual_bytes = segment_bytes(totals.max_bytes, totals.job_bytes);
            totals.segment_exponent = segment_exponent(self.reserve.segment_bytes(), usual_bytes);
        }
        Event::Checkpoint { totals, receipts, listing }
    }

    /// Stores only the counts.
    pub(super) fn checkpoint_counts(&mut self) -> Result<()> {
        let ticket = self.append_essential(&[self.checkpoint_with(self.state.totals, None)])?;
        self.checkpoints.note(&ticket);
        Ok(())
    }

    pub(super) fn checkpoint_if_due(&mut self) -> Result<()> {
        let is_due = self.checkpoints.is_overdue || self.checkpoints.is_far_back();
        if is_due { self.checkpoint() } else { Ok(()) }
    }

    /// It also finishes a long listing. Programs that make only a few calls would never get one otherwise.
    pub(super) fn checkpoint_if_changed(&mut self) -> Result<()> {
        if self.checkpoints.is_overdue || self.checkpoints.bytes_since > 0 {
            self.checkpoint()?;
        }
        while self.checkpoints.parts.is_some() {
            self.append_part()?;
        }
        Ok(())
    }
}
