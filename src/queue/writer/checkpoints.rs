//! Stores the counts of a queue, and lists where its jobs are, so that an opening replays little.
//!
//! A long listing comes in parts, between other calls. Each part has a range of ids as they are
//! at that time. Invariant: a checkpoint names a listing only together with its last part, or after that.

use std::ops::Range;

use super::ledger::Ledger;
use super::losses;
use super::plan;
use super::warnings::report;
use crate::error::Result;
use crate::format::queue::{segment_bytes, segment_exponent};
use crate::log::Ticket;
use crate::queue::stored::part;
use crate::queue::stored::record::{self, Event, Totals};
use crate::queue::stored::replay::Replayed;
use crate::support::mutant::{self, Mutant};

/// A long listing is due when other records have taken this many times its size.
const LISTING_SHARE: u64 = 3;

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

pub(super) struct Checkpoints {
    /// The offset of the newest one. The log keeps it, because no other record has the counts.
    offset: Option<u64>,
    parts: Option<Parts>,
}

impl Checkpoints {
    pub(super) fn after(replayed: &Replayed) -> Checkpoints {
        Checkpoints { offset: replayed.checkpoint, parts: None }
    }

    pub(super) fn newest_offset(&self) -> Option<u64> {
        self.offset
    }

    /// Stores the counts, and where the jobs are if that is cheap enough.
    pub(super) fn write(&mut self, ledger: &mut Ledger) -> Result<()> {
        if ledger.damage().has_missing() && !mutant::on(Mutant::QueueMissingUnlisted) {
            return self.write_counts(ledger);
        }
        let listing_bytes = ledger.state().listing_bytes();
        if listing_bytes <= ledger.plan().part_bytes() {
            return self.write_in_one_part(ledger);
        }
        let is_due = ledger.tally.is_listing_due(listing_bytes.saturating_mul(LISTING_SHARE));
        if is_due && listing_bytes <= ledger.reserve.free_bytes() / 2 {
            self.parts.get_or_insert(Parts::Due);
        }
        self.write_counts(ledger)
    }

    fn write_in_one_part(&mut self, ledger: &mut Ledger) -> Result<()> {
        let (first_offset, ticket) = with_one_part(ledger, Ledger::append_essential)?;
        assert_eq!(ticket.offsets().start, first_offset, "the checkpoint names another record");
        ledger.tally.note_listing();
        self.note_listing(ledger, first_offset, &ticket);
        Ok(())
    }

    /// Goes on with a long listing, after a call that has appended `call_bytes`.
    pub(super) fn list_some(&mut self, ledger: &mut Ledger, call_bytes: u64) -> Result<()> {
        let enough = ledger.tally.call_bytes().saturating_add(plan::bytes_to_list(call_bytes));
        while self.parts.is_some() && ledger.tally.call_bytes() <= enough {
            self.append_part(ledger)?;
        }
        Ok(())
    }

    pub(super) fn is_listing(&self) -> bool {
        self.parts.is_some()
    }

    /// A long listing only speeds up the next opening. So it is given up if there is no room for it.
    fn append_part(&mut self, ledger: &mut Ledger) -> Result<()> {
        self.abandon_listing_if_damaged(ledger);
        let mut progress = match self.parts.take() {
            None => return Ok(()),
            Some(Parts::Due) => {
                ledger.tally.note_listing();
                new_listing(ledger)
            }
            Some(Parts::Begun(progress)) => progress,
        };
        let unlisted = ledger.state().items_from(progress.unlisted_ids.start);
        let (items, ids) = part::encode(unlisted, progress.unlisted_ids.clone(), ledger.plan().part_bytes());
        progress.unlisted_ids.start = ids.end;
        let is_last = progress.unlisted_ids.is_empty();
        let mut events = vec![Event::Part { ids, is_last, items: &items }];
        events.extend(is_last.then(|| checkpoint_naming(ledger, progress.first_offset)));
        match ledger.append_if_room(&events, record::stored_bytes(items.len()))? {
            Some(ticket) if is_last => self.note_listing(ledger, progress.first_offset, &ticket),
            Some(_) => self.parts = Some(Parts::Begun(progress)),
            None => {}
        }
        Ok(())
    }

    fn note_listing(&mut self, ledger: &mut Ledger, first_offset: u64, written: &Ticket) {
        ledger.state_mut().totals.listing_offset = Some(first_offset);
        self.parts = None;
        self.note_written(ledger, written);
    }

    /// Stores only the counts.
    pub(super) fn write_counts(&mut self, ledger: &mut Ledger) -> Result<()> {
        let ticket = ledger.append_essential(&[checkpoint_with(ledger, ledger.state().totals)])?;
        self.note_written(ledger, &ticket);
        Ok(())
    }

    /// Appends `event` in one batch with the counts that hold after it.
    pub(super) fn write_with(&mut self, ledger: &mut Ledger, event: Event<'_>, totals: Totals) -> Result<()> {
        let ticket = ledger.append_essential(&[event, checkpoint_with(ledger, totals)])?;
        ledger.state_mut().totals = totals;
        self.note_written(ledger, &ticket);
        Ok(())
    }

    pub(super) fn write_if_due(&mut self, ledger: &mut Ledger) -> Result<()> {
        let is_due = ledger.tally.is_checkpoint_overdue() || ledger.tally.is_checkpoint_far_back();
        if is_due { self.write(ledger) } else { Ok(()) }
    }

    /// It also finishes a long listing. Programs that make only a few calls would never get one otherwise.
    pub(super) fn write_if_changed(&mut self, ledger: &mut Ledger) -> Result<()> {
        if ledger.tally.has_news_for_checkpoint() {
            self.write(ledger)?;
        }
        while self.parts.is_some() {
            self.append_part(ledger)?;
        }
        Ok(())
    }

    /// Makes it durable that damage may have cost more jobs than were counted.
    pub(super) fn note_uncounted_loss(&mut self, ledger: &mut Ledger) -> Result<()> {
        report!(ledger.warnings, error;
            "damage hides whether the queue has lost jobs, and how many. Check the disk. If the queue was \
             restored to a point, restore a whole backup instead");
        ledger.state_mut().totals.uncounted_losses = ledger.state().totals.uncounted_losses.saturating_add(1);
        ledger.tally.demand_checkpoint();
        self.write(ledger)?;
        ledger.log.sync()
    }

    /// A listing that is under way would leave out the jobs that are now missing. One is due once they are lost.
    fn abandon_listing_if_damaged(&mut self, ledger: &mut Ledger) {
        if ledger.damage().has_missing() {
            self.parts = None;
            ledger.tally.demand_listing();
        }
    }

    /// The last record of `written` is a checkpoint.
    fn note_written(&mut self, ledger: &mut Ledger, written: &Ticket) {
        self.offset = Some(written.offsets().end - 1);
        ledger.tally.note_checkpoint();
    }

    /// Gives up the missing jobs if damaged records are before `offset`.
    pub(super) fn accept_loss_before(&mut self, ledger: &mut Ledger, offset: u64) -> Result<()> {
        self.abandon_listing_if_damaged(ledger);
        let Some(missing) = ledger.damage_mut().take_before(offset) else { return Ok(()) };
        // The value comes first, because the checkpoint takes the last trace of these jobs away.
        ledger.losses.note_freed(&missing);
        if let Err(error) = losses::store_if_room(ledger).and_then(|()| self.write(ledger)) {
            ledger.damage_mut().put_back(missing);
            return Err(error);
        }
        report!(ledger.warnings, error, jobs = missing.jobs;
            "the queue gives up its damaged jobs, so no repair brings them back any more. Unless you have cleared \
             the queue or dismissed the loss, push them again from a backup with \
             log-repair queue recover");
        Ok(())
    }
}

/// Lists all jobs if that is cheap, also those that are about to be missing. A replay then begins after the
/// damaged records. Otherwise, it could not tell which pushes and ends they hide.
pub(super) fn list_before_loss(ledger: &mut Ledger) -> Result<()> {
    let bytes = ledger.state().listing_bytes();
    if ledger.damage().has_missing() || bytes > ledger.plan().part_bytes() {
        return Ok(());
    }
    let (first_offset, written) =
        with_one_part(ledger, |ledger, events| ledger.append_if_room(events, bytes))?;
    if written.is_some() {
        ledger.state_mut().totals.listing_offset = Some(first_offset);
    }
    Ok(())
}

/// Calls `append` with a whole listing and its checkpoint. Also returns the offset that this names.
fn with_one_part<T>(
    ledger: &mut Ledger,
    append: impl FnOnce(&mut Ledger, &[Event<'_>]) -> Result<T>,
) -> Result<(u64, T)> {
    let Progress { first_offset, unlisted_ids } = new_listing(ledger);
    let (items, ids) = part::encode(ledger.state().items_from(0), unlisted_ids, u64::MAX);
    let events = [Event::Part { ids, is_last: true, items: &items }, checkpoint_naming(ledger, first_offset)];
    Ok((first_offset, append(ledger, &events)?))
}

fn new_listing(ledger: &Ledger) -> Progress {
    Progress { first_offset: ledger.log.offsets().end, unlisted_ids: 0..ledger.state().totals.next_id }
}

fn checkpoint_naming(ledger: &Ledger, listing_offset: u64) -> Event<'static> {
    checkpoint_with(ledger, Totals { listing_offset: Some(listing_offset), ..ledger.state().totals })
}

fn checkpoint_with(ledger: &Ledger, totals: Totals) -> Event<'static> {
    let mut receipts: Vec<_> = ledger.state().receipts.all().collect();
    if mutant::on(Mutant::QueueReceiptsUnlisted) {
        receipts.clear();
    }
    let mut totals = ledger.damage().without_missing(totals);
    if !mutant::on(Mutant::QueueSegmentsUnstored) {
        let usual_bytes = segment_bytes(totals.max_bytes, totals.job_bytes);
        totals.segment_exponent = segment_exponent(ledger.reserve.segment_bytes(), usual_bytes);
    }
    Event::Checkpoint { totals, receipts, listing: None, settings: ledger.state().settings.clone() }
}
