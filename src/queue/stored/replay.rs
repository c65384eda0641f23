//! Builds the state of a queue from its log: from the last checkpoint with a listing, or else from the start.
//!
//! Invariant: each id is accounted for afterwards. A job that the records no longer show counts as lost, and
//! if damage may hide more, `uncounted_losses` says so.

use super::foreign::ForeignRecords;
use super::read::{self, Scan, Scanned};
use super::record::Event;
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
}

pub(crate) fn replay(log: &Log) -> Result<Replayed> {
    let start = last_listing(log)?.unwrap_or(log.offsets().start);
    let mut scan = Scan::new(log, start..u64::MAX);
    let mut replayed = Replayed::default();
    while let Some(scanned) = scan.next()? {
        match scanned {
            Scanned::Record(record) => {
                match read::decode(log, &record)? {
                    Some(event) => replayed.apply(&event, record.offset()),
                    None => ForeignRecords::add(&mut replayed.foreign, record.offset()),
                }
                if record.offset() > start {
                    replayed.bytes += record.len() as u64;
                }
            }
            Scanned::Unreadable(records) => {
                replayed.unreadable += records;
                replayed.unreadable_at_end += records;
            }
        }
    }
    if let Some(foreign) = replayed.foreign.filter(|_| !replayed.has_own_records) {
        let why =
            format!("no queue has written the record at offset {}. Open it as a Log", foreign.first_offset);
        return Err(Error::NotAQueue { directory: log.directory().to_path_buf(), why });
    }
    replayed.is_uncertain |= replayed.checkpoint.is_none() && !log.offsets().is_empty();
    replayed.count_losses();
    replayed.state.forget_reasons_without_jobs();
    Ok(replayed)
}

fn last_listing(log: &Log) -> Result<Option<u64>> {
    let front = log.offsets().start;
    let mut end = log.readable_before(u64::MAX);
    while end > front {
        let offset = end - 1;
        if let Some(record) = read::record_at(log, offset)?
            && let Some(Event::Checkpoint { listing: Some(_), .. }) = read::decode(log, &record)?
        {
            return Ok(Some(offset));
        }
        end = log.readable_before(offset);
    }
    Ok(None)
}

impl Replayed {
    fn apply(&mut self, event: &Event<'_>, offset: u64) {
        match event {
            Event::Job { header, .. } if !header.is_copy => self.unreadable_at_end = 0,
            Event::Checkpoint { .. } => {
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
