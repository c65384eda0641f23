//! Tells in which term a record was written, and where the records of a term end.
//!
//! A reader that remembers the term of its last record can so find out whether a restore or
//! `start_alone` has replaced that record. Invariant: no answer makes it believe that without cause.
//! So in doubt, a record has the later term, and a term has the later end.

use std::io;

use crate::api::log::ReplicatedLog;
use crate::format::entry::Entry;
use crate::format::messages::inquiry::Query;
use crate::replica::compaction::view::View;
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::Store;
use crate::support::error::Result;
use crate::support::rules::{Rule, broken};

impl ReplicatedLog {
    /// The [term](ReplicatedLog::leader) in which the record at `offset` was written. For the next
    /// offset, it is the last term that has committed anything. For a deleted or damaged record, it
    /// can be a later term.
    ///
    /// # Errors
    /// See [`ReplicatedLog::read`].
    pub async fn term_at(&self, offset: u64) -> Result<u64> {
        self.anywhere(Query::TermAt(offset), || self.term_at_here(offset)).await
    }

    pub(crate) async fn term_at_here(&self, offset: u64) -> Result<u64> {
        let (_, now) = self.caught_up().await?;
        if offset >= now.next_offset {
            return Ok(last_term(now));
        }
        self.read_with(None, move |store, now| {
            let mut kept = None;
            // A piece that cannot be read only makes the term a later one.
            let _ =
                now.read(store, offset.max(now.first_offset), 0, |run| Ok(kept.replace(run.term).is_some()));
            if let Some(term) = kept {
                return Ok(term);
            }
            let entry = match store.search(offset, now.end)? {
                (index, None) => store.first_intact(index..now.end)?,
                (_, entry) => entry,
            };
            Ok(entry.as_ref().map_or(last_term(**now), term_of))
        })
        .await
    }

    /// Finds the last term up to `term` that has written to the log, and the offset after its
    /// records. If they are all deleted, returns `term` and the first offset. Returns `None` for a
    /// term that has not begun.
    ///
    /// Terms only rise, also through a restore, a repair or a deletion of the log, if the clock is right.
    ///
    /// # Errors
    /// See [`ReplicatedLog::read_latest`].
    pub async fn end_of_term(&self, term: u64) -> Result<Option<(u64, u64)>> {
        self.anywhere(Query::EndOfTerm(term), || self.end_of_term_here(term)).await
    }

    pub(crate) async fn end_of_term_here(&self, term: u64) -> Result<Option<(u64, u64)>> {
        let (_, now) = self.up_to_date().await?;
        if term >= last_term(now) {
            return Ok((term == last_term(now)).then_some((term, now.next_offset)));
        }
        self.read_with(None, move |store, now| end_of(store, now, term)).await.map(Some)
    }
}

pub(super) fn term_of(entry: &Entry) -> u64 {
    entry.log_id.committed_leader_id().term
}

fn last_term(now: Progress) -> u64 {
    now.leader.map_or(0, |leader| leader.term)
}

/// Two leaders can share a term, but the terms of the entries never fall.
fn end_of(store: &Store, now: &View, term: u64) -> io::Result<(u64, u64)> {
    let (mut indexes, mut found) = (store.indexes().start..now.end, term);
    while !indexes.is_empty() {
        let middle = indexes.start + (indexes.end - indexes.start) / 2;
        match store.first_intact(middle..indexes.end)? {
            Some(entry) if term_of(&entry) <= term => {
                (indexes.start, found) = (entry.log_id.index() + 1, term_of(&entry));
            }
            _ => indexes.end = middle,
        }
    }
    // A placeholder has the term of the entry after it, but its records may have had `term`.
    let mut next = store.first_intact(indexes.start..now.end)?;
    while let Some(lost) = next.take_if(|entry| entry.is_lost()) {
        next = store.first_intact(lost.log_id.index() + 1..now.end)?;
    }
    let end = next.map_or(now.next_offset, |entry| entry.first_offset);
    if indexes.start == store.indexes().start
        && !broken(Rule::SurvivorsEndTerms)
        && let Some(earlier) = first_survivor_after(store, now, term, end)
    {
        return Ok((term, earlier));
    }
    Ok(if end <= now.first_offset { (term, now.first_offset) } else { (found, end) })
}

/// The offset of the first survivor of compaction that a later term has written, if it is below `end`.
/// The entry with which that term began may be deleted.
fn first_survivor_after(store: &Store, now: &View, term: u64, end: u64) -> Option<u64> {
    let (mut offsets, mut found) = (now.first_offset..end.min(now.compacted), None);
    while !offsets.is_empty() {
        let (middle, mut next) = (offsets.start + (offsets.end - offsets.start) / 2, None);
        // A piece that cannot be read shows nothing, so the search goes on with the one after it.
        let starts = [middle].into_iter().chain(now.pieces(middle).iter().map(|piece| piece.end));
        for start in starts {
            if now.read(store, start, 0, |run| Ok(next.replace((run.term, run.offsets)).is_some())).is_ok() {
                break;
            }
        }
        match next {
            Some((its, run)) if its <= term => offsets.start = run.end,
            later => {
                (offsets.end, found) =
                    (middle, later.map(|(_, run)| run.start.max(now.first_offset)).or(found))
            }
        }
    }
    found.filter(|offset| *offset < end)
}
