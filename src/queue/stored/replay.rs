//! Builds the state of a queue from its log: from the last whole listing, or else from the start.
//!
//! Invariant: each id is accounted for afterwards. A job that the records no longer show counts as lost, and
//! if damage may hide more, `uncounted_losses` says so.

use super::foreign::ForeignRecords;
use super::read::{self, Scan, Scanned};
use super::record::{Event, Totals};
use super::state::State;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::options::MAX_OFFSET;
use crate::support::mutant::{self, Mutant};

#[derive(Debug, Default)]
pub(crate) struct Replayed {
    pub(crate) state: State,
    /// The offset of the newest checkpoint, with or without a listing.
    pub(crate) checkpoint: Option<u64>,
    /// The size of the records after the listing.
    pub(crate) bytes: u64,
    /// The number of records that could not be read.
    pub(crate) unreadable: u64,
    /// Those of them after the last record that shows how many jobs were pushed.
    unreadable_at_end: u64,
    /// Whether the count of lost jobs may be too low.
    pub(crate) is_uncertain: bool,
    pub(crate) foreign: Option<ForeignRecords>,
    has_own_records: bool,
    /// The first id of the next part, while the replay's listing is not whole.
    unlisted_from: Option<u64>,
}

/// After this many damaged listings, a replay begins at the start.
const LISTINGS_TO_TRY: usize = 3;

pub(crate) fn replay(log: &Log) -> Result<Replayed> {
    let mut replayed = from_last_listing(log)?;
    if let Some(foreign) = replayed.foreign.filter(|_| !replayed.has_own_records) {
        let why =
            format!("no queue has written the record at offset {}. Open it as a Log", foreign.first_offset);
        return Err(Error::NotAQueue { directory: log.directory().to_path_buf(), why });
    }
    replayed.is_uncertain |= replayed.checkpoint.is_none() && !log.offsets().is_empty();
    replayed.count_losses();
    replayed.state.finish_replay();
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
            Scanned::Unreadable(records) => {
                replayed.unreadable += records;
                replayed.unreadable_at_end += records;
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
    fn apply(&mut self, event: &Event<'_>, offset: u64) {
        match event {
            Event::Job { header, .. } if !header.is_copy => self.unreadable_at_end = 0,
            Event::Checkpoint { listing, .. } => {
                if listing.is_some() {
                    self.unlisted_from = None;
                }
                // Its counts include the hidden records. A job that is back because its end is hidden
                // would then make up for one that is lost.
                self.is_uncertain |= self.unreadable > 1;
                self.unreadable_at_end = 0;
                self.checkpoint = Some(offset);
            }
            _ => {}
        }
        self.has_own_records = true;
        self.state.apply(event, offset);
    }

    fn count_losses(&mut self) {
        let accounted = self.state.accounted_ids();
        let totals = &mut self.state.totals;
        let missing = totals.next_id.saturating_sub(accounted);
        // Without a checkpoint, the missing ids include all jobs that were finished long ago.
        if self.checkpoint.is_some() && !mutant::on(Mutant::QueueLossUncounted) {
            totals.lost += missing;
        } else {
            totals.finished += missing;
        }
        // These jobs are back in the queue, and will end once more.
        let mut returned = accounted.saturating_sub(totals.next_id);
        for count in [&mut totals.finished, &mut totals.dropped, &mut totals.lost] {
            let part = returned.min(*count);
            *count -= part;
            returned -= part;
        }
        // The last records may have been pushes. Their ids must not be used again, because workers may have
        // seen them, and because a repair can bring the records back.
        let skipped = self.unreadable_at_end.min(MAX_OFFSET.saturating_sub(totals.next_id));
        totals.next_id += skipped;
        totals.finished = totals.finished.saturating_add(skipped);
        self.is_uncertain |= self.unreadable_at_end > 0;
    }
}
