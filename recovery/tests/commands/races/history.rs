//! What a writer has done, and what a reader beside it must therefore deliver.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::recorder::Step;

/// Records by their offsets, or jobs by their ids.
pub type Items = BTreeMap<u64, Arc<[u8]>>;

/// The records or the jobs when a call has returned.
#[derive(Clone, Default)]
pub struct Contents {
    pub items: Items,
    /// The items below this number are acknowledged.
    pub acknowledged_end: u64,
    /// Those below this one survive a kill.
    pub written_end: u64,
    /// The items that were removed, but that a reader may still deliver.
    pub leaving: Items,
}

/// One call of the writer.
pub struct Call {
    pub name: String,
    pub steps: Range<usize>,
    pub records: Contents,
    /// `None` for a plain log.
    pub jobs: Option<Contents>,
    /// Whether a truncation has passed the newest snapshot.
    pub is_cut_off: bool,
}

pub struct History {
    pub writer: String,
    pub steps: Vec<Step>,
    /// The first one creates the log.
    pub calls: Vec<Call>,
}

/// What a reader promises to deliver.
#[derive(Clone, Copy, PartialEq)]
pub enum Promise {
    Records,
    Jobs,
    /// The jobs of a queue, or else the records, even if they are only written.
    Backup,
}

impl History {
    pub fn is_queue(&self) -> bool {
        self.calls[0].jobs.is_some()
    }

    /// The last call that had returned before `steps`, and all later ones that have begun in them.
    pub fn calls_around(&self, steps: &Range<usize>) -> &[Call] {
        let returned = self.calls.partition_point(|call| call.steps.end <= steps.start);
        let begun = self.calls.partition_point(|call| call.steps.start < steps.end);
        &self.calls[returned - 1..begun.max(returned)]
    }

    fn contents_around(&self, steps: &Range<usize>, promise: Promise) -> Vec<&Contents> {
        let calls = self.calls_around(steps).iter();
        calls
            .map(|call| call.jobs.as_ref().filter(|_| promise != Promise::Records).unwrap_or(&call.records))
            .collect()
    }

    /// The items that were acknowledged before `steps`, and that the writer has not removed in them.
    pub fn required(&self, steps: &Range<usize>, promise: Promise) -> Items {
        let contents = self.contents_around(steps, promise);
        let end =
            if promise == Promise::Backup { contents[0].written_end } else { contents[0].acknowledged_end };
        let stays = |id, bytes| contents.iter().all(|later| later.items.get(id) == Some(bytes));
        let kept = contents[0].items.range(..end).filter(|(id, bytes)| stays(*id, *bytes));
        kept.map(|(id, bytes)| (*id, bytes.clone())).collect()
    }

    /// Checks the result of a reader that has run while the writer took `steps`.
    pub fn judge(&self, steps: &Range<usize>, promise: Promise, delivered: &Items) -> Result<(), String> {
        self.check_complete(steps, promise, delivered)?;
        self.check_genuine(steps, promise, delivered)
    }

    pub fn check_complete(
        &self,
        steps: &Range<usize>,
        promise: Promise,
        delivered: &Items,
    ) -> Result<(), String> {
        let mut missing = self.required(steps, promise);
        missing.retain(|id, bytes| delivered.get(id) != Some(bytes));
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!("it lacks {:?}, and has {:?}", missing.keys(), delivered.keys()))
    }

    /// Checks that each delivered item has existed at some time in `steps`.
    pub fn check_genuine(
        &self,
        steps: &Range<usize>,
        promise: Promise,
        delivered: &Items,
    ) -> Result<(), String> {
        // The model knows only those records of a queue that were durable between two calls.
        if self.is_queue() && promise == Promise::Records {
            return Ok(());
        }
        let contents = self.contents_around(steps, promise);
        let known = || contents.iter().flat_map(|contents| [&contents.items, &contents.leaving]);
        match delivered.iter().find(|(id, bytes)| known().all(|items| items.get(id) != Some(bytes))) {
            Some((id, _)) => Err(format!("it has {id}, which did not exist with these bytes")),
            None => Ok(()),
        }
    }
}
