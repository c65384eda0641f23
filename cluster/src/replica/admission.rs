//! Decides which proposals go into the next entry, and what the others are told. There is no I/O.
//!
//! Invariant: an answer that depends on the new entry, or that a deposed leader could get wrong in a
//! way that makes a client write twice, is *held* until that entry is committed.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;

use crate::format::entry::Batch;
use crate::format::operation::Operation;
use crate::format::senders::{Misfit, Sender, Sequence, misfit};
use crate::format::state::{Known, MAX_LOGS, Outcome, State};
use crate::format::wire::{Answer, Proposed};

/// A queued operation, together with the channel for its answer.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) proposed: Proposed,
    pub(crate) answer: oneshot::Sender<Answer>,
}

/// Restrictions on what the leader may append.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limits {
    /// Whether the cluster has no space for records.
    pub(crate) full: bool,
    /// See `Space::is_low`.
    pub(crate) low: bool,
    /// The highest format version that all members can read.
    pub(crate) level: u32,
    pub(crate) term: u64,
}

/// The next entry, and who waits for it.
#[derive(Debug, Default)]
pub(crate) struct Gathered {
    pub(crate) batch: Batch,
    /// Each caller with the index of its operation in the entry.
    pub(crate) writers: Vec<(usize, oneshot::Sender<Answer>)>,
    /// Each caller with the answer that is true if the entry gets committed.
    pub(crate) held: Vec<(Answer, oneshot::Sender<Answer>)>,
    /// The index of each write, by its producer and number.
    numbers: BTreeMap<(u64, u64), usize>,
    /// The senders that the entry changes.
    senders: BTreeMap<u64, Sender>,
    created: BTreeSet<String>,
    latest: Option<i64>,
}

enum Check {
    Append,
    /// The entry already contains this write. The value is the write's index in the entry.
    Same(usize),
    Answer(Answer),
    Hold(Answer),
}

/// Builds one entry from the proposals that the leader accepts. Answers all other proposals
/// immediately, unless the answer must be held.
pub(crate) fn gather(state: &State, proposals: Vec<Proposal>, limits: Limits) -> Gathered {
    let mut entry = Gathered { latest: state.latest, ..Gathered::default() };
    for Proposal { proposed, answer } in proposals {
        match entry.check(state, &proposed, limits) {
            Check::Answer(known) => drop(answer.send(known)),
            Check::Hold(known) => entry.held.push((known, answer)),
            Check::Same(operation) => entry.writers.push((operation, answer)),
            Check::Append => {
                let operation = entry.append(state, proposed);
                entry.writers.push((operation, answer));
            }
        }
    }
    entry
}

impl Gathered {
    fn next_offset(&self, state: &State) -> u64 {
        state.next_offset.saturating_add(u64::from(self.batch.records()))
    }

    fn append(&mut self, state: &State, mut proposed: Proposed) -> usize {
        if let Operation::Send { sequence, records, latest } = &mut proposed.operation {
            self.latest = self.latest.max(*latest);
            *latest = self.latest;
            if let Some(sequence) = *sequence {
                let offset = self.next_offset(state);
                let known = || state.senders.get(sequence.sender).cloned().unwrap_or_default();
                self.senders.entry(sequence.sender).or_insert_with(known).note(sequence, *records, offset);
            }
        }
        self.batch.compress |= proposed.compress;
        let index = self.batch.push(&proposed.operation, proposed.records);
        if let Operation::Write { producer, number, .. } = proposed.operation {
            self.numbers.insert((producer, number), index);
        }
        index
    }

    fn check(&mut self, state: &State, proposed: &Proposed, limits: Limits) -> Check {
        let refused = |why: &str| Check::Answer(Answer::Outcome(Outcome::Refused(why.to_string())));
        let full = limits.full && !proposed.operation.may_use_reserve(limits.low);
        match proposed.operation {
            _ if proposed.term.is_some_and(|term| term != limits.term) => {
                Check::Answer(Answer::NotLeader(None))
            }
            _ if proposed.operation.level() > limits.level => refused(
                "a member runs an older version of Stonelog, which cannot read this data. Upgrade all members",
            ),
            Operation::Lost { .. } | Operation::Restate { .. } => refused("only a repair may write this"),
            Operation::Write { producer, number, .. } => {
                self.check_write(state, (producer, number), proposed.expected, full)
            }
            Operation::Send { sequence: Some(sequence), records, .. } => {
                self.check_send(state, (sequence, records), proposed.resumes, full)
            }
            _ if full => Check::Answer(Answer::NoSpace),
            _ if is_one_too_many(state, &mut self.created, &proposed.operation) => {
                refused(&format!("the cluster has {MAX_LOGS} logs, which is the limit. Delete a log first"))
            }
            _ => Check::Append,
        }
    }

    fn check_write(&self, state: &State, write: (u64, u64), expected: Option<u64>, full: bool) -> Check {
        if let Some(operation) = self.numbers.get(&write) {
            return Check::Same(*operation);
        }
        let next = self.next_offset(state);
        match state.known(write.0, write.1) {
            Known::Applied(first) => Check::Answer(Answer::Outcome(Outcome::Written(first))),
            Known::Unknown => Check::Answer(Answer::UnknownProducer),
            Known::TooMany => Check::Answer(Answer::Busy),
            Known::New if full => Check::Answer(Answer::NoSpace),
            Known::New if expected.is_none_or(|expected| expected == next) => Check::Append,
            // Until the entry is committed, an earlier attempt of this caller can still succeed.
            Known::New if next > state.next_offset => Check::Hold(Answer::Unexpected(next)),
            Known::New => Check::Answer(Answer::Unexpected(next)),
        }
    }

    fn check_send(
        &self,
        state: &State,
        (sequence, records): (Sequence, u32),
        resumes: bool,
        full: bool,
    ) -> Check {
        let known = self.senders.get(&sequence.sender).or_else(|| state.senders.get(sequence.sender));
        match misfit(known, sequence, records).filter(|misfit| !(resumes && *misfit == Misfit::Stranger)) {
            Some(Misfit::Repeated(first)) if first < state.next_offset => {
                Check::Answer(Answer::Outcome(Outcome::Written(first)))
            }
            Some(Misfit::Repeated(first)) => Check::Hold(Answer::Outcome(Outcome::Written(first))),
            _ if full => Check::Answer(Answer::NoSpace),
            // A deposed leader lacks the newest batches of the sender.
            Some(misfit) => Check::Hold(Answer::Misfit(misfit)),
            None => Check::Append,
        }
    }
}

/// Whether `operation` would create a log above the limit. `created` collects the new logs of this
/// entry. The leader checks this, because older members would apply the entry without a limit.
fn is_one_too_many(state: &State, created: &mut BTreeSet<String>, operation: &Operation) -> bool {
    let Operation::Create { log } = operation else { return false };
    let catalogue = &state.catalogue;
    let is_new = !catalogue.logs.contains_key(&catalogue.key(log)) && !created.contains(log);
    is_new && (catalogue.logs.len() + created.len() >= MAX_LOGS || !created.insert(log.clone()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::format::payloads::Payloads;
    use std::sync::Arc;

    const WRITE: Operation = Operation::Write { producer: 1, number: 0, confirmed: 0, records: 1 };

    /// Returns the leader's immediate answer, or `None` if the leader appends the operation.
    fn answer(operation: Operation, limits: Limits) -> Option<Answer> {
        let state = State::with_producer(1);
        let (sender, mut answer) = oneshot::channel();
        let records = Payloads::of(&vec![b"record"; operation.records() as usize]);
        let proposed = Proposed { records, ..Proposed::alone(operation) };
        let Gathered { writers, .. } = gather(&state, vec![Proposal { proposed, answer: sender }], limits);
        let answer = answer.try_recv().ok();
        assert_eq!(answer.is_none(), !writers.is_empty());
        answer
    }

    #[test]
    fn a_full_disk_allows_only_freeing_space_and_membership_changes() {
        let full = Limits { full: true, level: 1, ..Limits::default() };
        let commit = Operation::Commit { consumer: "billing".to_string(), expected: None, position: 1 };
        for refused in [WRITE, Operation::Register, commit] {
            assert_eq!(answer(refused, full), Some(Answer::NoSpace));
        }
        let taken = [
            Operation::TruncateFront { offset: 0 },
            Operation::Forget { consumer: "billing".to_string() },
            Operation::Leave { raft: 3 },
        ];
        for taken in taken {
            assert_eq!(answer(taken, full), None);
        }
        assert_eq!(answer(WRITE, Limits { full: false, level: 1, ..Limits::default() }), None);
    }

    #[test]
    fn a_log_above_the_limit_is_refused_even_within_one_entry() {
        let mut state = State::default();
        state.catalogue.logs =
            Arc::new((1..MAX_LOGS).map(|log| (log.to_string(), BTreeSet::new())).collect());
        let mut created = BTreeSet::new();
        let refused = ["last", "last", "1", "extra"]
            .map(|log| is_one_too_many(&state, &mut created, &Operation::Create { log: log.to_string() }));
        assert_eq!(refused, [false, false, false, true]);
    }

    #[test]
    fn nothing_is_appended_that_an_old_member_cannot_read() {
        let refused = answer(WRITE, Limits { full: false, level: 0, ..Limits::default() });
        assert!(matches!(refused, Some(Answer::Outcome(Outcome::Refused(why))) if why.contains("Upgrade")));
    }

    #[test]
    fn a_refusal_that_counts_uncommitted_records_waits_for_their_entry() {
        let proposal = |number| {
            let (answer, receiver) = oneshot::channel();
            let operation = Operation::Write { producer: 1, number, confirmed: 0, records: 1 };
            let records = Payloads::of(&[b"record"]);
            let proposed = Proposed { records, expected: Some(0), ..Proposed::alone(operation) };
            (Proposal { proposed, answer }, receiver)
        };
        let (first, mut second) = (proposal(0), proposal(1));
        let limits = Limits { full: false, level: 1, ..Limits::default() };
        let Gathered { writers, held, .. } =
            gather(&State::with_producer(1), vec![first.0, second.0], limits);
        assert_eq!((writers.len(), held.len(), &held[0].0), (1, 1, &Answer::Unexpected(1)));
        assert_eq!(second.1.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }

    #[test]
    fn a_repeated_write_is_appended_once_even_within_one_entry() {
        let state = State::with_producer(1);
        let proposal = || {
            let (answer, receiver) = oneshot::channel();
            let records = Payloads::of(&[b"record"]);
            (Proposal { proposed: Proposed { records, ..Proposed::alone(WRITE) }, answer }, receiver)
        };
        let (first, second) = (proposal(), proposal());
        let Gathered { batch, writers, .. } =
            gather(&state, vec![first.0, second.0], Limits { full: false, level: 1, ..Limits::default() });
        assert_eq!(batch.records(), 1);
        assert_eq!(writers.iter().map(|(operation, _)| *operation).collect::<Vec<_>>(), [0, 0]);
    }

    #[test]
    fn batches_of_one_sender_are_checked_against_each_other_and_refusals_wait() {
        let proposal = |first| {
            let sequence = Some(Sequence { sender: 7, epoch: 0, first });
            let operation = Operation::Send { sequence, records: 1, latest: Some(9 - i64::from(first)) };
            let proposed = Proposed { records: Payloads::of(&[[0]]), ..Proposed::alone(operation) };
            Proposal { proposed, answer: oneshot::channel().0 }
        };
        let limits = Limits { level: 3, ..Limits::default() };
        let gathered = gather(&State::default(), [1, 0, 1, 1, 3].map(proposal).into(), limits);
        let held: Vec<_> = gathered.held.into_iter().map(|(answer, _)| answer).collect();
        let repeated = Answer::Outcome(Outcome::Written(1));
        assert_eq!(held, [Answer::Misfit(Misfit::Stranger), repeated, Answer::Misfit(Misfit::OutOfOrder)]);
        assert_eq!((gathered.batch.records(), gathered.latest), (2, Some(9)));
    }

    #[test]
    fn values_leave_the_last_of_the_reserve_to_deletions() {
        let put = |value| Operation::Put { conditions: Vec::new(), changes: vec![("a".to_string(), value)] };
        let limits = |low| Limits { full: true, low, level: 3, term: 0 };
        assert_eq!(answer(put(Some(vec![1])), limits(false)), None);
        assert_eq!(answer(put(Some(vec![1])), limits(true)), Some(Answer::NoSpace));
        assert_eq!(answer(put(None), limits(true)), None);
    }
}
