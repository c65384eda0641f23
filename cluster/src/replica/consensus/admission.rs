//! Decides which proposals go into the next entry, and what the others are told. There is no I/O.
//!
//! Invariant: an answer that depends on the new entry, or that a deposed leader could get wrong in a
//! way that makes a client write twice, is *held* until that entry is committed.

use std::collections::BTreeMap;

use tokio::sync::oneshot;

use crate::format::codec::Malformed;
use crate::format::entry::Batch;
use crate::format::kafka::check::Checked;
use crate::format::kafka::codecs::Codec;
use crate::format::kafka::{self, Head};
use crate::format::messages::wire::{Answer, Proposed};
use crate::format::names;
use crate::format::operation::Operation;
use crate::format::parts::placement::Spread;
use crate::format::parts::senders::{Misfit, Sender, Sequence, misfit};
use crate::format::parts::transactions::{End, TRANSACTIONS_LEVEL};
use crate::format::payloads::{Attributes, Payloads};
use crate::format::state::{Catalogue, Known, Outcome, State};
use crate::replica::consensus::markers::Changed;
use crate::support::rules::{Rule, broken};

/// A queued operation, together with the channel for its answer.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) proposed: Proposed,
    pub(crate) answer: oneshot::Sender<Answer>,
}

/// Judges an operation that gives a node one more log, and may choose the nodes for it.
pub(crate) type Place = fn(&Catalogue, &mut Operation) -> Result<(), String>;

/// Restrictions on what the leader may append.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limits {
    /// Whether the cluster has no space for records.
    pub(crate) full: bool,
    /// See `Space::is_low`.
    pub(crate) low: bool,
    /// The highest format version that all members can read.
    pub(crate) level: u32,
    /// Whether `level` is only the lowest one, because the node has not read the catalogue.
    pub(crate) is_level_unknown: bool,
    pub(crate) term: u64,
    /// The leader's time, in milliseconds since the Unix epoch.
    pub(crate) millis: u64,
    pub(crate) place: Option<Place>,
}

impl Proposal {
    /// Whether [`Proposal::adapt`] has work to do.
    pub(crate) fn must_adapt(&self, limits: Limits) -> bool {
        let Proposed { operation, records, .. } = &self.proposed;
        let is_stamped = || Head::split(&records.data).is_ok_and(|(head, _)| head.is_log_append_time());
        matches!(operation, Operation::Kafka { .. }) && (operation.level() > limits.level || is_stamped())
    }

    /// Gives a Kafka batch the time of the append, if it asks for that. Turns it into a `Send` if a
    /// member could not read it.
    pub(crate) fn adapt(&mut self, limits: Limits) -> Result<(), Malformed> {
        let proposed = &mut self.proposed;
        let is_too_new = proposed.operation.level() > limits.level;
        let Operation::Kafka { sequence, records, ref mut latest, unpacked } = proposed.operation else {
            return Ok(());
        };
        let (head, body) = Head::split(&proposed.records.data)?;
        if head.is_log_append_time() {
            let stamped = Head { max_timestamp: limits.millis.cast_signed(), ..head };
            (proposed.records, *latest) = (Payloads::one(stamped.join(body)), stamped.highest());
        }
        if is_too_new {
            proposed.records = kafka::to_payloads(&proposed.records.data, unpacked)?;
            proposed.operation = Operation::Send { sequence, records, latest: *latest };
            proposed.compress = head.codec() != Some(Codec::Uncompressed);
        }
        Ok(())
    }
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
    /// How many of them the state does not know.
    new_senders: usize,
    transactions: Changed,
    /// The catalogue with the logs that the entry creates or places.
    catalogue: Option<Box<Catalogue>>,
    latest: Option<i64>,
}

enum Check {
    Append,
    /// The entry already contains this write. The value is the write's index in the entry.
    Same(usize),
    Answer(Answer),
    Hold(Answer),
}

fn refused(why: &str) -> Check {
    Check::Answer(Answer::Outcome(Outcome::Refused(why.to_string())))
}

/// Builds one entry from the proposals that the leader accepts. Answers all other proposals
/// immediately, unless the answer must be held.
pub(crate) fn gather(state: &State, proposals: Vec<Proposal>, limits: Limits) -> Gathered {
    let mut entry = Gathered { latest: state.latest, ..Gathered::default() };
    for Proposal { mut proposed, answer } in proposals {
        match entry.check(state, &mut proposed, limits) {
            Check::Answer(known) => drop(answer.send(known)),
            Check::Hold(known) => entry.held.push((known, answer)),
            Check::Same(operation) => entry.writers.push((operation, answer)),
            // Only now is it certain that this is no repetition.
            Check::Append if state.kept.policy.is_some() && lacks_key(&proposed) => {
                let why = "the log is compacted, so each record needs a key. Use ReplicatedLog::send";
                entry.held.push((Answer::Outcome(Outcome::Refused(why.to_string())), answer));
            }
            Check::Append => {
                let operation = entry.append(state, proposed, limits);
                entry.writers.push((operation, answer));
            }
        }
    }
    entry
}

/// The name of the log that `operation` creates.
fn created(operation: &Operation) -> Option<&str> {
    match operation {
        Operation::Create { log } => Some(log),
        Operation::Spread(spread) => match &**spread {
            Spread::Choose { log, .. } | Spread::Create { log, .. } => Some(log),
            _ => None,
        },
        _ => None,
    }
}

impl Gathered {
    fn next_offset(&self, state: &State) -> u64 {
        state.next_offset.saturating_add(u64::from(self.batch.records()))
    }

    fn append(&mut self, state: &State, mut proposed: Proposed, limits: Limits) -> usize {
        if let Operation::End(end) = &proposed.operation {
            self.transactions.end(**end, self.next_offset(state));
            self.batch.push(&proposed.operation, Payloads::default());
            proposed = Checked::marker(end, limits.millis.cast_signed()).propose();
        }
        if let Operation::Send { sequence, records, latest }
        | Operation::Kafka { sequence, records, latest, .. } = &mut proposed.operation
        {
            self.latest = self.latest.max(*latest);
            *latest = self.latest;
            if let Some(sequence) = *sequence {
                let clock = Operation::Clock { millis: limits.millis };
                if self.senders.is_empty() && clock.level() <= limits.level {
                    self.batch.push(&clock, Payloads::default());
                }
                let (offset, known) = (self.next_offset(state), state.senders.get(sequence.sender));
                self.new_senders +=
                    usize::from(known.is_none() && !self.senders.contains_key(&sequence.sender));
                let known = || known.cloned().unwrap_or_default();
                self.senders.entry(sequence.sender).or_insert_with(known).note(sequence, *records, offset);
            }
        }
        if let (Operation::Kafka { sequence: Some(sequence), .. }, Some(_)) =
            (&proposed.operation, proposed.enlisted)
            && let Ok(Some(begin)) =
                self.transactions.admit(&state.transactions, *sequence, &proposed, limits.level)
        {
            self.transactions.begin(&state.transactions, begin, self.next_offset(state));
            self.batch.push(&Operation::Begin(Box::new(begin)), Payloads::default());
        }
        if let Operation::Keep(keep) = &mut proposed.operation {
            keep.latest = self.latest;
        }
        self.batch.compress |= proposed.compress;
        let index = self.batch.push(&proposed.operation, proposed.records);
        if let Operation::Write { producer, number, .. } = proposed.operation {
            self.numbers.insert((producer, number), index);
        }
        index
    }

    fn check(&mut self, state: &State, proposed: &mut Proposed, limits: Limits) -> Check {
        let full = limits.full && !proposed.operation.may_use_reserve(limits.low);
        match proposed.operation {
            _ if proposed.term.is_some_and(|term| term != limits.term) => {
                Check::Answer(Answer::NotLeader(None))
            }
            // The coordinator has seen the level. This leader has just started, or a removed member still votes.
            _ if proposed.enlisted.is_some() && limits.level < TRANSACTIONS_LEVEL => {
                Check::Answer(Answer::Busy)
            }
            _ if proposed.operation.level() > limits.level && limits.is_level_unknown => refused(
                "the leader has not read the catalogue, which has the versions of the members. Try again. If \
                 this lasts, the node's status says why",
            ),
            _ if proposed.operation.level() > limits.level => refused(
                "a member runs an older version of Stonelog, which cannot read this data. Upgrade all members",
            ),
            Operation::Lost { .. } | Operation::Restate { .. } | Operation::RestatePart(_) => {
                refused("only a repair may write this")
            }
            Operation::Clock { .. } | Operation::Begin(_) => refused("only the leader may write this"),
            Operation::Keep(_) if proposed.term.is_none() => refused("only the leader may write this"),
            _ if proposed.operation.payloads() != proposed.records.count() => {
                refused("the records do not fit the operation")
            }
            Operation::Write { producer, number, .. } => {
                self.check_write(state, (producer, number), proposed.expected, full)
            }
            Operation::Send { sequence: Some(sequence), records, .. }
            | Operation::Kafka { sequence: Some(sequence), records, .. } => {
                self.check_send(state, (sequence, records), proposed, limits)
            }
            Operation::End(ref end) => self.check_end(state, end),
            _ if full => Check::Answer(Answer::NoSpace),
            _ => self.check_catalogue(state, proposed, limits),
        }
    }

    fn check_catalogue(&mut self, state: &State, proposed: &mut Proposed, limits: Limits) -> Check {
        match proposed.operation {
            Operation::Delete { ref mut log } if log.starts_with(names::EPOCH) => {
                // Only the deletion of an existing log counts. No node sees a log that lasts for less
                // than one entry, and every release can apply these two operations.
                let catalogue = self.catalogue.get_or_insert_with(|| Box::new(state.catalogue.clone()));
                let create = Operation::Create { log: log.clone() };
                *log = catalogue.key(log);
                self.batch.push(&create, Payloads::default());
                catalogue.perform(create);
                catalogue.perform(proposed.operation.clone());
                Check::Append
            }
            Operation::Delete { ref log } if proposed.expected.is_some() => {
                let deletions = &self.catalogue.as_deref().unwrap_or(&state.catalogue).deletions;
                match proposed.expected == Some(names::epoch(deletions, &names::claims(log))) {
                    true => Check::Append,
                    false => Check::Hold(Answer::Outcome(Outcome::Moved(None))),
                }
            }
            Operation::Create { .. } | Operation::Spread(_) => {
                let catalogue = self.catalogue.get_or_insert_with(|| Box::new(state.catalogue.clone()));
                let epoch = created(&proposed.operation).map(|log| names::epoch(&catalogue.deletions, log));
                if proposed.expected.is_some() && proposed.expected != epoch {
                    return Check::Hold(Answer::Outcome(Outcome::Moved(None)));
                }
                if let Some(Err(why)) = limits.place.map(|place| place(catalogue, &mut proposed.operation)) {
                    return refused(&why);
                }
                catalogue.perform(proposed.operation.clone());
                Check::Append
            }
            _ => Check::Append,
        }
    }

    fn check_end(&self, state: &State, end: &End) -> Check {
        let known = self.transactions.get(&state.transactions, end.producer);
        let written = Answer::Outcome(Outcome::Written(known.marked.saturating_sub(1)));
        match known.has_ended(end.decisions.serial) {
            true if known.marked <= state.next_offset => Check::Answer(written),
            true => Check::Hold(written),
            false => Check::Append,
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
        proposed: &Proposed,
        limits: Limits,
    ) -> Check {
        let known = self.senders.get(&sequence.sender).or_else(|| state.senders.get(sequence.sender));
        let misfit = match misfit(known, sequence, records) {
            Some(Misfit::Stranger) if proposed.resumes => None,
            Some(Misfit::Repeated(_))
                if broken(Rule::TransactionsDeduplicate) && proposed.enlisted.is_some() =>
            {
                None
            }
            Some(Misfit::OutOfOrder) => {
                Some(state.senders.find(sequence, records).map_or(Misfit::OutOfOrder, Misfit::Repeated))
            }
            misfit => misfit,
        };
        let open = state.transactions.first_open();
        match misfit {
            Some(Misfit::Repeated(first)) if first < state.next_offset => {
                Check::Answer(Answer::Outcome(Outcome::Written(first)))
            }
            Some(Misfit::Repeated(first)) => Check::Hold(Answer::Outcome(Outcome::Written(first))),
            _ if limits.full => Check::Answer(Answer::NoSpace),
            // A deposed leader lacks the newest batches of the sender.
            Some(misfit) => Check::Hold(Answer::Misfit(misfit)),
            None if known.is_none() && !state.senders.has_room(self.new_senders, limits.millis, open) => {
                Check::Answer(Answer::Misfit(Misfit::Crowded))
            }
            None => self
                .transactions
                .admit(&state.transactions, sequence, proposed, limits.level)
                .map_or_else(Check::Hold, |_| Check::Append),
        }
    }
}

/// The server has checked the records of a Kafka batch.
fn lacks_key(proposed: &Proposed) -> bool {
    let has_key = |record| Attributes::decode(record).is_some_and(|(attributes, _)| attributes.key.is_some());
    match proposed.operation {
        Operation::Write { .. } => true,
        Operation::Send { .. } => !proposed.records.iter().all(has_key),
        _ => false,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]
mod tests {
    use super::*;
    use crate::format::entry::Entry;
    use crate::format::ids::{LeaderId, LogId};
    use crate::format::kafka::check::{Rules, check};
    use crate::host::placement::layout::admit;
    use std::ops::Range;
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
        state.catalogue.logs = Arc::new((1..4096).map(|log| (log.to_string(), Default::default())).collect());
        let mut entry = Gathered::default();
        let refused = ["last", "last", "1", "extra"].map(|log| {
            let mut create = Proposed::alone(Operation::Create { log: log.to_string() });
            !matches!(
                entry.check(
                    &state,
                    &mut create,
                    Limits { level: 1, place: Some(admit), ..Limits::default() }
                ),
                Check::Append
            )
        });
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

    /// Appends one record of each sender in one entry. Returns the answers that need no entry.
    fn write(state: &mut State, senders: Range<u64>, level: u32, millis: u64) -> Vec<Answer> {
        let proposal = |sender| {
            let sequence = Some(Sequence { sender, epoch: 0, first: 0 });
            let operation = Operation::Send { sequence, records: 1, latest: None };
            let proposed = Proposed { records: Payloads::one(vec![0].into()), ..Proposed::alone(operation) };
            let (answer, receiver) = oneshot::channel();
            (Proposal { proposed, answer }, receiver)
        };
        let (proposals, answers): (Vec<_>, Vec<_>) = senders.map(proposal).unzip();
        let batch = gather(state, proposals, Limits { level, millis, ..Limits::default() }).batch;
        let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, state.end());
        let payload = openraft::EntryPayload::Normal(batch.finish());
        state.apply(&Entry { log_id, first_offset: state.next_offset, payload }).unwrap();
        answers.into_iter().filter_map(|mut answer| answer.try_recv().ok()).collect()
    }

    #[test]
    fn a_log_remembers_the_senders_of_the_last_hour_and_takes_only_so_many() {
        let (mut old, mut state) = (State::default(), State::default());
        write(&mut old, 0..4097, 4, 5);
        assert_eq!((old.senders.get(0), old.encode()[0]), (None, 3), "an older member must agree");

        let (hour, crowded) = (3_600_000, || Answer::Misfit(Misfit::Crowded));
        assert_eq!(write(&mut state, 0..2, 5, 0), []);
        assert_eq!(write(&mut state, 2..100_001, 5, 10), [crowded()]);
        let saved = state.encode();
        assert!(saved.len() < 5 << 20);
        assert!(State::decode(saved.into()).unwrap() == state);
        assert_eq!(write(&mut state, 1..2, 5, hour), [Answer::Outcome(Outcome::Written(1))]);
        assert_eq!(write(&mut state, 100_000..100_001, 5, hour), [crowded()]);
        assert_eq!(write(&mut state, 100_000..100_003, 5, hour + 1), [crowded()]);
        assert_eq!((state.next_offset, state.senders.get(1)), (100_002, None));
    }

    #[test]
    fn a_kafka_batch_gives_the_same_records_at_each_level() {
        let read = |level, is_log_append_time| {
            let sent = kafka::tests::batch(Codec::Zstd, Some((7, 0)), &[(9, "paid"), (5, "sent")]);
            let checked = check(&sent, &Rules { is_log_append_time, ..Rules::default() }).unwrap();
            let mut proposal = Proposal { proposed: checked.propose(), answer: oneshot::channel().0 };
            let limits = Limits { level, millis: 77, ..Limits::default() };
            assert_eq!(proposal.must_adapt(limits), level < 5 || is_log_append_time);
            proposal.adapt(limits).unwrap();
            let gathered = gather(&State::default(), vec![proposal], limits);
            let (operations, payloads) = gathered.batch.finish().unpack().unwrap();
            assert_eq!(operations.iter().map(Operation::level).max(), Some(if level < 5 { 3 } else { 5 }));
            let payloads = if level < 5 { payloads } else { kafka::to_payloads(&payloads.data, 99).unwrap() };
            let times =
                payloads.iter().map(|record| Attributes::decode(record).unwrap().0.timestamp.unwrap());
            (times.collect::<Vec<_>>(), gathered.latest, payloads.data.clone())
        };
        for (is_stamped, times, latest) in [(false, [9, 5], 9), (true, [77, 77], 77)] {
            let old = read(4, is_stamped);
            assert_eq!((&old.0[..], old.1), (&times[..], Some(latest)));
            assert_eq!(read(5, is_stamped), old);
        }
    }

    #[test]
    fn values_leave_the_last_of_the_reserve_to_deletions() {
        let put = |value| Operation::Put { conditions: Vec::new(), changes: vec![("a".to_string(), value)] };
        let limits = |low| Limits { full: true, low, level: 3, ..Limits::default() };
        assert_eq!(answer(put(Some(vec![1])), limits(false)), None);
        assert_eq!(answer(put(Some(vec![1])), limits(true)), Some(Answer::NoSpace));
        assert_eq!(answer(put(None), limits(true)), None);
    }
}
