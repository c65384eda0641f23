//! What an operator does about lost jobs: pushes them again from a backup, or dismisses their loss.
//!
//! Invariant: the queue decides whether it lacks a job. So a command can be repeated, or run twice at once.

use std::collections::BTreeMap;

use super::Queue;
use super::request::{Reply, Request};
use super::stored::losses::OpenLosses;
use super::stored::record::{Event, Outcome};
use crate::error::Result;
use crate::manifest::OffsetRanges;
use crate::sharing::{Mode, now};

/// One round keeps about this much in memory.
const ROUND_BYTES: usize = 64 << 20;

/// Stores that an operator has dealt with all losses so far. No repair and no backup then brings their jobs back.
///
/// # Errors
/// See [`Job::ack`](super::Job::ack).
pub fn dismiss_losses(queue: &Queue) -> Result<()> {
    queue.handle.check_done(now(queue.handle.request(Request::DismissLosses, Mode::Blocking))?)
}

/// Collects freed jobs from the records of a backup, in rounds of a bounded size.
#[derive(Debug)]
pub struct Recovering {
    /// The jobs that no round has found, and that no record has ended.
    wanted: OffsetRanges,
    found: BTreeMap<u64, Vec<u8>>,
    found_bytes: usize,
}

impl Recovering {
    /// Looks for the jobs that a backup could bring back.
    pub fn new(losses: &OpenLosses) -> Recovering {
        Recovering { wanted: losses.freed_ids.clone(), found: BTreeMap::new(), found_bytes: 0 }
    }

    /// Takes a record of the queue. A round must get all those in [`OpenLosses::freed_offsets`], in any order.
    pub fn note(&mut self, record: &[u8]) {
        match Event::decode(record) {
            Ok(Event::Job { header, .. }) if self.wanted.contains(header.id) && !self.is_full() => {
                self.wanted.remove(header.id..header.id + 1);
                self.found_bytes += record.len();
                self.found.insert(header.id, record.to_vec());
            }
            // The damage had hidden that these jobs were over.
            Ok(Event::End { ids, outcome: Outcome::Finished | Outcome::Dropped, .. }) => {
                self.found.extract_if(ids.clone(), |_, _| true).for_each(drop);
                self.wanted.remove(ids);
            }
            _ => {}
        }
    }

    /// Whether this round takes no more jobs, so that another one must read the records again.
    pub fn is_full(&self) -> bool {
        self.found_bytes >= ROUND_BYTES
    }

    /// Whether any job has not been found so far.
    pub fn lacks_jobs(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Ends a round, and puts its jobs back into `queue`, oldest first. Returns how many the queue lacked.
    ///
    /// # Errors
    /// See [`Queue::push`]. A full queue refuses a job, and drops no other.
    pub fn push_into(&mut self, queue: &Queue) -> Result<u64> {
        self.found_bytes = 0;
        let mut jobs = 0;
        for record in std::mem::take(&mut self.found).into_values() {
            match now(queue.handle.request(Request::Recover(record), Mode::Blocking))? {
                Reply::Number(number) => jobs += number,
                _ => return Err(queue.handle.wrong_reply()),
            }
        }
        Ok(jobs)
    }
}
