//! Tells the records of committed transactions from those of open and aborted ones.
//!
//! Invariant: the outcomes are looked up after the read. If a pass or a truncation has overtaken the read by
//! then, the log may have forgotten an abort, so the read is repeated.

use std::ops::Range;

use crate::api::log::ReplicatedLog;
use crate::api::reads::record::{Record, Role};
use crate::api::reads::stored::Stored;
use crate::api::reads::wanted::Wanted;
use crate::format::messages::inquiry::Query;
use crate::format::parts::transactions::{Aborted, Outcomes};
use crate::support::error::{Error, Result};

/// What transactions make of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is committed, or belongs to no transaction.
    Valid,
    /// Its transaction or an earlier one is still open.
    Unstable,
    /// Its transaction is aborted.
    Aborted,
    /// It is the marker of a commit, or else of an abort.
    Marker(bool),
}

impl Fate {
    pub(crate) fn of(record: &Record, outcomes: &Outcomes) -> Fate {
        match record.role() {
            Role::Plain => Fate::Valid,
            Role::Marker(is_commit) => Fate::Marker(is_commit),
            Role::Transactional(producer) => match outcomes.of(producer, record.offset) {
                Some(true) => Fate::Valid,
                Some(false) => Fate::Aborted,
                None => Fate::Unstable,
            },
        }
    }

    /// A word for people. A valid record needs none.
    pub fn word(self) -> Option<&'static str> {
        match self {
            Fate::Valid => None,
            Fate::Unstable => Some("unstable"),
            Fate::Aborted => Some("aborted"),
            Fate::Marker(true) => Some("commit-marker"),
            Fate::Marker(false) => Some("abort-marker"),
        }
    }
}

/// What a Kafka consumer with `read_committed` gets.
#[derive(Debug, Default)]
pub struct Stable {
    /// Empty if the offsets below `next` have nothing for it.
    pub parts: Vec<Stored>,
    /// The consumer skips their batches.
    pub aborted: Vec<Aborted>,
    /// The offset after those that were read.
    pub next: u64,
}

impl ReplicatedLog {
    /// Reads the committed record at `offset` from this node's disk. If the record is damaged
    /// there, fetches it from another node.
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] if there is no record at `offset`, [`Error::Compacted`] if
    /// compaction has removed it, and [`Error::Lost`] if a repair has given it up. A record of a Kafka
    /// transaction is out of range while that is open, and [`Error::Hidden`] if it is aborted. Returns
    /// [`Error::Io`] if the record cannot be read. For other errors, see [`ReplicatedLog::offsets`].
    pub async fn read(&self, offset: u64) -> Result<Record> {
        loop {
            let record = self.anywhere(Query::Record(offset), || self.read_here(offset)).await?;
            let Some(outcomes) = self.outcomes_of(std::slice::from_ref(&record)).await? else { continue };
            return match Fate::of(&record, &outcomes) {
                Fate::Valid => Ok(record),
                Fate::Unstable => Err(self.not_yet_stable(offset).await),
                Fate::Aborted | Fate::Marker(_) => Err(Error::Hidden { offset }),
            };
        }
    }

    /// Reads the record at `offset`, and as many of the next ones as fit into about `bytes`. Each
    /// record counts with its attributes, and with 32 bytes more. Skips the records that compaction
    /// has removed, and those that are [hidden](Error::Hidden). Ends at an open Kafka transaction.
    ///
    /// # Errors
    /// See [`ReplicatedLog::read`]. The result is never empty: without a record, it is [`Error::OutOfRange`].
    pub async fn read_many(&self, mut offset: u64, bytes: usize) -> Result<Vec<Record>> {
        let mut valid = Vec::new();
        while valid.is_empty() {
            for (fate, record) in self.read_with_fates(offset, bytes).await? {
                offset = record.offset.saturating_add(1);
                match fate {
                    Fate::Valid => valid.push(record),
                    Fate::Unstable if valid.is_empty() => {
                        return Err(self.not_yet_stable(record.offset).await);
                    }
                    Fate::Unstable => break,
                    Fate::Aborted | Fate::Marker(_) => {}
                }
            }
        }
        Ok(valid)
    }

    /// The error for a record that an open transaction holds back.
    async fn not_yet_stable(&self, offset: u64) -> Error {
        match self.offsets().await {
            Ok(offsets) => Error::OutOfRange { offset, first: offsets.start, next: offset },
            Err(error) => error,
        }
    }

    pub(crate) async fn outcomes(&self, offsets: Range<u64>) -> Result<Outcomes> {
        self.anywhere(Query::Outcomes(offsets.clone()), || self.outcomes_here(offsets.clone())).await
    }

    pub(crate) async fn outcomes_here(&self, offsets: Range<u64>) -> Result<Outcomes> {
        let (group, _) = self.caught_up().await?;
        Ok(group.applied.state().outcomes(offsets))
    }

    /// The outcomes that decide about `records`. `None` if they must be read again.
    pub(crate) async fn outcomes_of(&self, records: &[Record]) -> Result<Option<Outcomes>> {
        let first = records.iter().find(|record| matches!(record.role(), Role::Transactional(_)));
        let Some((first, last)) = first.zip(records.last()) else { return Ok(Some(Outcomes::default())) };
        let outcomes = Box::pin(self.outcomes(first.offset..last.offset.saturating_add(1))).await?;
        Ok(Some(outcomes).filter(|outcomes| outcomes.offsets.start <= first.offset))
    }

    /// Like [`ReplicatedLog::read_many`], but hides nothing. Only `stonelogd` calls this.
    #[doc(hidden)]
    pub async fn read_with_fates(&self, offset: u64, bytes: usize) -> Result<Vec<(Fate, Record)>> {
        loop {
            let records = self.read_uncommitted(offset, bytes).await?;
            let Some(outcomes) = self.outcomes_of(&records).await? else { continue };
            return Ok(records.into_iter().map(|record| (Fate::of(&record, &outcomes), record)).collect());
        }
    }

    /// The offsets on this node, and the first one that an open transaction holds back. Only `stonelogd`
    /// calls this. The errors are those of [`ReplicatedLog::offsets`].
    #[doc(hidden)]
    pub async fn stable_offsets(&self) -> Result<(Range<u64>, u64)> {
        self.caught_up().await.map(|(_, now)| (now.offsets(), now.stable))
    }

    /// Like [`ReplicatedLog::read_stored`], with the same errors. [`Wanted::end`] must be stable.
    #[doc(hidden)]
    pub async fn read_stable(&self, mut wanted: Wanted) -> Result<Stable> {
        loop {
            let before = self.caught_up().await?.1.front();
            let mut parts = self.read_stored(wanted).await?;
            let next = parts.last().map_or(wanted.end, Stored::end);
            let outcomes = self.outcomes_here(wanted.offset..next).await?;
            if outcomes.offsets.start > wanted.offset.max(before) {
                continue;
            }
            // A client would hide the producer's later batches too, up to the end of the answer.
            let unmarked = outcomes.aborted.iter().filter(|aborted| !aborted.has_marker);
            if let Some(end) = unmarked.map(|aborted| aborted.last + 1).min().filter(|end| *end < next) {
                wanted.end = end;
                continue;
            }
            // Records that have left their batch have no producer, so no client could filter them.
            parts.retain_mut(|part| {
                let Stored::Records { records, .. } = part else { return true };
                records.retain(|record| Fate::of(record, &outcomes) == Fate::Valid);
                !records.is_empty()
            });
            let next = parts.last().map_or(next, Stored::end);
            return Ok(Stable { parts, aborted: outcomes.aborted, next });
        }
    }
}
