//! Builds the state of a queue from its log: from the last whole listing, or else from the start.
//!
//! Invariant: each id is accounted for afterwards. A job that the records no longer show counts as lost, and so
//! does one in a gap of the log. If damage may hide more, `uncounted_losses` says so.

use std::ops::Range;

use super::foreign::ForeignRecords;
use super::losses::{Counts, Losses, OpenLosses};
use super::missing::{self, Gap, MissingJobs};
use super::read::{self, Scan, Scanned};
use super::record::{Event, Totals};
use super::state::State;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::manifest::OffsetRanges;
use crate::options::MAX_OFFSET;
use crate::support::mutant::{self, Mutant};

#[derive(Debug, Default)]
pub(crate) struct Replayed {
    pub(crate) state: State,
    /// The offset of the newest checkpoint, with or without a listing.
    pub(crate) checkpoint: Option<u64>,
    /// The size of the records after the listing.
    pub(crate) bytes: u64,
    /// The records that could not be read.
    pub(crate) unreadable: OffsetRanges,
    /// How many of them are after the last record that shows how many jobs were pushed.
    unreadable_at_end: u64,
    /// Whether the count of lost jobs may be too low.
    pub(crate) is_uncertain: bool,
    /// The losses that are new. The counts of `state` include their jobs.
    pub(crate) missing: Option<MissingJobs>,
    pub(crate) losses: Losses,
    /// The ids that unreadable records may have pushed, and that no later record has ended.
    hidden_ids: OffsetRanges,
    /// Whether it has once known each job, before it met any unreadable record.
    has_known_all: bool,
    pub(crate) foreign: Option<ForeignRecords>,
    has_own_records: bool,
    /// The first id of the next part, while the replay's listing is not whole.
    unlisted_from: Option<u64>,
}

/// After this many damaged listings, a replay begins at the start.
const LISTINGS_TO_TRY: usize = 3;

pub(crate) fn replay(log: &Log) -> Result<Replayed> {
    replay_without(log, &OffsetRanges::default())
}

/// Like [`replay`], for a caller who has read all records, and has found those in `damaged` unreadable.
pub(crate) fn replay_without(log: &Log, damaged: &OffsetRanges) -> Result<Replayed> {
    let engine = log.engine()?;
    let replayed = replay_visible(log, damaged)?;
    let hides_records = log.recovery().valid_end > log.offsets().end || engine.has_unproven_records();
    if replayed.missing.is_none() || !hides_records {
        return Ok(replayed);
    }
    // After a power cut, or while a write replaces its mark, a reader lacks the proof of the last commit. That
    // commit can have the copies of deleted jobs. It is durable then, because a queue syncs before it deletes.
    drop(replayed);
    let offset = log.offsets().start;
    engine.show_written_records()?;
    if engine.lacks_a_store() {
        return Err(Error::out_of_range(offset, log.offsets()));
    }
    replay_visible(log, damaged)
}

fn replay_visible(log: &Log, damaged: &OffsetRanges) -> Result<Replayed> {
    // Another process can move jobs, and delete their segment, after the replay has ended.
    let front = log.offsets().start;
    let mut replayed = from_last_listing(log)?;
    if let Some(foreign) = replayed.foreign.filter(|_| !replayed.has_own_records) {
        let why =
            format!("no queue has written the record at offset {}. Open it as a Log", foreign.first_offset);
        return Err(Error::NotAQueue { directory: log.directory().to_path_buf(), why });
    }
    // A restore can end between the first record, which is never a job, and the first checkpoint.
    replayed.is_uncertain |= replayed.checkpoint.is_none() && log.offsets().end > 1;
    replayed.state.finish_replay();

    let mut gaps = log.gaps()?;
    damaged.iter().chain(replayed.unreadable.iter()).for_each(|offsets| gaps.damaged.insert(offsets));
    gaps.lost.iter().for_each(|offsets| gaps.damaged.remove(offsets));
    let gap = match gaps.damaged.iter().next() {
        Some(first) => Gap::Damaged(first.start),
        None if gaps.lost.is_empty() => Gap::BeforeStart,
        None => Gap::GivenUp,
    };
    let mut absent = gaps.damaged.clone();
    gaps.lost.iter().for_each(|offsets| absent.insert(offsets));
    absent.insert(0..front);
    let ids = missing::ids_within(log, &replayed.state, &absent)?;
    let mut missing = replayed.count_losses(gap, &ids);
    missing.offsets = gaps.damaged;
    let counts = Counts::of(&replayed.state.totals);
    let stored = Counts { jobs: counts.jobs.saturating_sub(missing.jobs), ..counts };
    replayed.losses = Losses::read(log, &replayed.state, stored)?;
    let is_news = missing.jobs > 0 || replayed.is_uncertain;
    replayed.missing = is_news.then_some(missing);
    Ok(replayed)
}

fn from_last_listing(log: &Log) -> Result<Replayed> {
    let mut end = u64::MAX;
    for _ in 0..LISTINGS_TO_TRY {
        let Some(start) = last_listing(log, end)? else { break };
        let replayed = replay_from(log, Some(start))?;
        if replayed.unlisted_from.is_none() || mutant::on(Mutant::QueueHalfCheckpointTrusted) {
            return Ok(replayed);
        }
        end = start;
    }
    replay_from(log, None)
}

fn replay_from(log: &Log, listing_offset: Option<u64>) -> Result<Replayed> {
    let start = listing_offset.unwrap_or(log.offsets().start);
    let mut scan = Scan::new(log, start..u64::MAX);
    let mut replayed = Replayed { unlisted_from: listing_offset.map(|_| 0), ..Replayed::default() };
    while let Some(scanned) = scan.next()? {
        let record = match scanned {
            Scanned::Record(record) => record,
            Scanned::Unreadable(offsets) => {
                replayed.unreadable_at_end += offsets.end - offsets.start;
                replayed.unreadable.insert(offsets);
                continue;
            }
        };
        let offset = record.offset();
        match read::decode(log, &record)? {
            Some(Event::Part { ids, is_last, items }) if replayed.unlisted_from == Some(ids.start) => {
                replayed.state.apply_part(&ids, items).ok_or_else(|| read::too_new(log, offset))?;
                replayed.unlisted_from = (!is_last).then_some(ids.end);
                continue;
            }
            // A part is missing.
            Some(Event::Part { .. }) if replayed.unlisted_from.is_some() => break,
            // This one has seen the last part, which the replay has not.
            Some(Event::Checkpoint { totals, .. })
                if replayed.unlisted_from.is_some() && totals.listing_offset == listing_offset =>
            {
                break;
            }
            Some(event) => replayed.apply(&event, offset),
            None => ForeignRecords::add(&mut replayed.foreign, offset),
        }
        if offset > start {
            replayed.bytes += record.len() as u64;
        }
    }
    replayed.state.totals.listing_offset = listing_offset;
    Ok(replayed)
}

/// Where the last listing begins that was whole before `end`. `None` if the log no longer has it.
fn last_listing(log: &Log, end: u64) -> Result<Option<u64>> {
    let front = log.offsets().start;
    let mut end = log.readable_before(end);
    while end > front {
        let offset = end - 1;
        if let Some(record) = read::record_at(log, offset)? {
            match read::decode(log, &record)? {
                Some(Event::Checkpoint { listing: Some(_), .. }) => return Ok(Some(offset)),
                Some(Event::Checkpoint {
                    totals: Totals { most_tracked: Some(_), listing_offset, .. },
                    ..
                }) => {
                    return Ok(listing_offset.filter(|start| (front..offset).contains(start)));
                }
                Some(Event::Part { ids, .. })
                    if ids.start == 0 && mutant::on(Mutant::QueueHalfCheckpointTrusted) =>
                {
                    return Ok(Some(offset));
                }
                _ => {}
            }
        }
        end = log.readable_before(offset);
    }
    Ok(None)
}

impl Replayed {
    /// Whether the count of lost jobs may be too low, and no repair can settle that.
    pub(crate) fn is_uncertain_for_good(&self) -> bool {
        self.is_uncertain && self.missing.as_ref().is_none_or(|missing| !missing.may_be_more)
    }

    /// The losses that an opening would leave to be dismissed.
    pub(crate) fn open_losses(&self) -> OpenLosses {
        let mut counts = Counts::of(&self.state.totals);
        let awaited = self.missing.as_ref().filter(|missing| missing.await_repair());
        counts.jobs = counts.jobs.saturating_sub(awaited.map_or(0, |missing| missing.jobs));
        counts.uncounted += u64::from(self.is_uncertain_for_good());
        self.losses.open(counts)
    }

    fn apply(&mut self, event: &Event<'_>, offset: u64) {
        let before = self.state.totals;
        let had_checkpoint = self.checkpoint.is_some();
        let unreadable_before = self.unreadable_at_end;
        match event {
            Event::Job { header, .. } if !header.is_copy => self.unreadable_at_end = 0,
            Event::Checkpoint { listing, .. } => self.note_checkpoint(listing.is_some(), offset),
            _ => {}
        }
        self.has_own_records = true;
        self.state.apply(event, offset);

        let totals = &mut self.state.totals;
        if unreadable_before > 0 {
            let first_possible = totals.next_id.saturating_sub(unreadable_before.saturating_add(1));
            self.hidden_ids.insert(before.next_id.max(first_possible)..totals.next_id);
            // An opening has skipped the ids for which there are too few records: this checkpoint's, or a hidden one.
            let skipped = first_possible.saturating_sub(before.next_id);
            match event {
                _ if !had_checkpoint || skipped == 0 => {}
                Event::Checkpoint { .. } => {
                    self.hidden_ids.insert(before.next_id..before.next_id + unreadable_before);
                }
                _ => totals.finished = totals.finished.saturating_add(skipped),
            }
        }
        match event {
            Event::End { ids, .. } => self.hidden_ids.remove(ids.clone()),
            // One from before a repair lacks the space of the jobs that were missing then.
            Event::Checkpoint { listing: None, .. } if self.has_known_all => {
                totals.job_bytes = totals.job_bytes.max(before.job_bytes);
                totals.largest_bytes = totals.largest_bytes.max(before.largest_bytes);
            }
            _ => {}
        }
    }

    fn note_checkpoint(&mut self, has_listing: bool, offset: u64) {
        if has_listing {
            self.unlisted_from = None;
        }
        let knows_all = self.checkpoint.is_some() && self.unaccounted_ids() == 0;
        self.has_known_all |= knows_all && self.unreadable.is_empty();
        // Its counts include the hidden records. A job that is back because its end is hidden
        // would then make up for one that is lost.
        self.is_uncertain = self.is_uncertain || self.unreadable.count() > 1;
        self.unreadable_at_end = 0;
        self.checkpoint = Some(offset);
    }

    fn unaccounted_ids(&self) -> u64 {
        self.state.totals.next_id.saturating_sub(self.state.accounted_ids())
    }

    /// Takes the jobs with `unreadable_ids` out of the state, and gives each id its count.
    fn count_losses(&mut self, gap: Gap, unreadable_ids: &OffsetRanges) -> MissingJobs {
        // Without a checkpoint, the unknown ids include all jobs that were finished long ago. One from before a
        // repair lacks the ends that were unreadable then.
        let has_seen_each_job = self.has_known_all && self.unreadable.is_empty();
        if self.checkpoint.is_none() || has_seen_each_job {
            self.state.totals.finished += self.unaccounted_ids();
        }
        let mut missing = MissingJobs::none(gap);
        missing.ids = self.unknown_hidden_ids();
        missing.take_from(&mut self.state, unreadable_ids);
        missing.jobs = self.unaccounted_ids();
        if mutant::on(Mutant::QueueLossUncounted) {
            self.state.totals.finished += std::mem::take(&mut missing.jobs);
        }
        self.state.totals.lost += missing.jobs;
        self.uncount_returned_jobs();
        missing.skipped_ids = self.skip_ids_of_last_records();
        // Each replay comes to the same result, for as long as the queue writes no listing.
        missing.may_be_more = missing.await_repair() && self.unreadable.count() > 1;
        self.is_uncertain |= missing.may_be_more;
        missing
    }

    fn unknown_hidden_ids(&self) -> OffsetRanges {
        let mut unknown = self.hidden_ids.clone();
        for hidden in self.hidden_ids.iter() {
            let known = self.state.items_from(hidden.start).map(|item| item.ids());
            known.take_while(|ids| ids.start < hidden.end).for_each(|ids| unknown.remove(ids));
        }
        unknown
    }

    /// These jobs are back in the queue, and will end once more.
    fn uncount_returned_jobs(&mut self) {
        let mut returned = self.state.accounted_ids().saturating_sub(self.state.totals.next_id);
        let totals = &mut self.state.totals;
        for count in [&mut totals.finished, &mut totals.dropped, &mut totals.lost] {
            let part = returned.min(*count);
            *count -= part;
            returned -= part;
        }
    }

    /// The last records may have been pushes. Their ids must not be used again, because workers may have seen
    /// them, and because a repair can bring the records back.
    fn skip_ids_of_last_records(&mut self) -> Range<u64> {
        let totals = &mut self.state.totals;
        let skipped = self.unreadable_at_end.min(MAX_OFFSET.saturating_sub(totals.next_id));
        totals.next_id += skipped;
        totals.finished = totals.finished.saturating_add(skipped);
        self.is_uncertain |= self.unreadable_at_end > 0;
        totals.next_id - skipped..totals.next_id
    }
}
