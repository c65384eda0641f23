//! Decides which node uploads which log. All is pure.
//!
//! Invariant: a log gets at most one task in a round, so replicas add nothing to the bucket.

use std::collections::{BTreeMap, BTreeSet};

use super::messages::{Report, UploadTask};
use super::moments::Survey;
use crate::archive::journal::{Head, Journal, Piece, Tail};
use crate::support::seed::small_in_tests;

/// The tasks of each node, by its raft id.
pub(super) type UploadPlan = BTreeMap<u64, Vec<UploadTask>>;

pub(super) struct Planner<'a> {
    /// The number of the next journal.
    pub(super) journal: u64,
    pub(super) head: &'a Head,
    pub(super) survey: &'a Survey,
    /// The nodes whose last upload has failed. They get only what no other can do.
    pub(super) failed: &'a BTreeSet<u64>,
    /// The logs that no node has compared with their streams yet. One of the same length can still differ.
    pub(super) unchecked: &'a BTreeSet<String>,
}

impl Planner<'_> {
    pub(super) fn plan<'a>(&self, keys: impl Iterator<Item = &'a String>) -> UploadPlan {
        let mut plan = UploadPlan::new();
        for (raft, task) in keys.filter_map(|key| self.task_for(key)) {
            plan.entry(raft).or_default().push(task);
        }
        // An empty list of tasks shows whether a node has recovered.
        for raft in self.failed.iter().filter(|raft| self.survey.has_answer_of(**raft)) {
            plan.entry(*raft).or_default();
        }
        plan
    }

    /// Returns `None` if no node has anything new.
    fn task_for(&self, key: &str) -> Option<(u64, UploadTask)> {
        let tail = self.head.tails.get(key).copied();
        let archived_end = tail.map_or(0, |tail| tail.end);
        let leader = self.survey.leader(key).map(|leader| leader.raft);
        let wants_base = |copy: &Report| tail.is_some_and(|tail| self.wants_base(&tail, copy));

        let has_news = |(raft, copy): &(u64, &Report)| {
            // A follower may be behind the archive. A leader that is has another history.
            let leader_has_news = copy.end < archived_end || wants_base(copy) || self.unchecked.contains(key);
            copy.end > archived_end || Some(*raft) == leader && leader_has_news
        };
        let rank = |(raft, copy): &(u64, &Report)| {
            let continues_stream = copy.first <= archived_end;
            (!self.failed.contains(raft), continues_stream, Some(*raft) == leader, copy.end)
        };
        let (raft, copy) = self.survey.copies(key).filter(has_news).max_by_key(rank)?;
        let is_newest = Some(raft) == leader;
        Some((raft, UploadTask { key: key.to_string(), tail, wants_base: wants_base(copy), is_newest }))
    }

    /// A new base lets a restore skip deleted entries, and a pruning remove them. It can be large, so it is rare.
    fn wants_base(&self, tail: &Tail, copy: &Report) -> bool {
        let (base_first, base_end) = tail.base;
        let is_old = self.journal.saturating_sub(tail.base_journal) >= small_in_tests(3, 360);
        let is_due = is_old || tail.bytes >= 256 << 20;
        let has_purged_since = copy.first > base_first && copy.end >= base_end;
        let is_last_base_in_use = tail.needed == base_first;
        is_due && has_purged_since && is_last_base_in_use
    }
}

/// Where a log begins a new stream, nothing shows which of the two the journal's moments mean.
/// `dropped` has the keys of the logs whose streams a loss has ended.
pub(super) fn doubt_restarts(journal: &mut Journal, head: &Head, dropped: &BTreeSet<String>) {
    let is_restart =
        |piece: &&Piece| piece.is_base && (head.is_restart(piece) || dropped.contains(&piece.key));
    for piece in journal.bundles.iter().flat_map(|bundle| &bundle.pieces).filter(is_restart) {
        // A moment lists only changes. So the first one must repeat the mark that it would inherit.
        if let Some(first) = journal.moments.first_mut()
            && let Some(inherited) = head.marks.get(&piece.key)
        {
            first.changes.entry(piece.key.clone()).or_insert(Some(*inherited));
        }
        for moment in &mut journal.moments {
            if let Some(Some(mark)) = moment.changes.get_mut(&piece.key) {
                mark.is_sure = false;
            }
        }
    }
}
