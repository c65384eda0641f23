//! Stores the results of all client calls, and checks them against the cluster's consistency
//! guarantees.
//!
//! The start and the end of each call get a logical timestamp. So the checks need no real clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use crate::Position;

/// Everything that the clients of all nodes saw.
#[derive(Debug, Default)]
pub(super) struct History(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The number of events that have happened so far.
    now: u64,
    /// The committed records, by offset. A record is added when a client reads it for the first
    /// time.
    log: BTreeMap<u64, String>,
    /// Clients have read all records below this offset.
    known: u64,
    appends: Vec<Append>,
    /// Linearizable reads of the log's end offset.
    ends: Vec<Call>,
    /// The linearizable calls that read or changed the consumer's position.
    positions: Vec<Call>,
    /// The consumer's moves, as a map from old position to new position.
    moves: BTreeMap<Option<u64>, u64>,
    /// The arguments of the last `pass_on` call.
    passed_on: Option<(Position, u64)>,
    /// The highest offset that was passed to `truncate_front`.
    truncated: u64,
    /// The first error that a check found.
    violation: Option<String>,
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The records are in the log. The first record has this offset.
    Appended(u64),
    /// The append was rejected. Its records will never appear in the log.
    Refused,
    /// The records may be in the log.
    Unknown,
}

#[derive(Debug)]
struct Append {
    start: u64,
    end: u64,
    records: Vec<String>,
    outcome: Outcome,
}

/// A call that reads or changes a monotonic value, such as the log's end offset.
#[derive(Debug, Clone, Copy)]
struct Call {
    start: u64,
    end: u64,
    /// The value before the call took effect.
    before: u64,
    /// The value after the call took effect.
    after: u64,
}

impl State {
    fn check(&mut self, holds: bool, why: impl FnOnce() -> String) {
        if !holds && self.violation.is_none() {
            self.violation = Some(why());
        }
    }

    fn tick(&mut self) -> u64 {
        self.now += 1;
        self.now
    }
}

impl History {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns the logical timestamp for a call that starts now.
    pub(super) fn start(&self) -> u64 {
        self.state().tick()
    }

    pub(super) fn appended(&self, start: u64, records: Vec<String>, outcome: Outcome) {
        let mut state = self.state();
        let end = state.tick();
        state.appends.push(Append { start, end, records, outcome });
    }

    /// Adds a linearizable read to the history. The read reported that the log ends at `offset`.
    pub(super) fn end(&self, start: u64, offset: u64) {
        let mut state = self.state();
        let end = state.tick();
        state.ends.push(Call { start, end, before: offset, after: offset });
    }

    /// Adds a linearizable read of the consumer's position to the history.
    pub(super) fn position(&self, start: u64, position: Option<u64>) {
        let mut state = self.state();
        let end = state.tick();
        let position = position.unwrap_or_default();
        state.positions.push(Call { start, end, before: position, after: position });
    }

    /// Notes in the history that the consumer moved from position `from` to position `to`.
    pub(super) fn moved(&self, start: u64, from: Option<u64>, to: u64) {
        let mut state = self.state();
        let end = state.tick();
        state.positions.push(Call { start, end, before: from.unwrap_or_default(), after: to });
        let next = *state.moves.entry(from).or_insert(to);
        state.check(next == to, || format!("the consumer moved from {from:?} to {next}, and also to {to}"));
    }

    /// Remembers that `node` returned `record` at `offset`.
    pub(super) fn read(&self, node: usize, offset: u64, record: &str) {
        let mut state = self.state();
        let known = state.log.entry(offset).or_insert_with(|| record.to_string()).clone();
        state.check(known == record, || {
            format!("offset {offset} is {record} on node {node}, but it was {known} before")
        });
        while state.log.contains_key(&state.known) {
            state.known += 1;
        }
    }

    /// Saves `position`, so that other clients can pass it to `catch_up`. The caller has seen all
    /// records below `end`.
    pub(super) fn pass_on(&self, position: Position, end: u64) {
        self.state().passed_on = Some((position, end));
    }

    pub(super) fn passed_on(&self) -> Option<(Position, u64)> {
        self.state().passed_on
    }

    /// Clients have read all records below this offset.
    pub(super) fn known(&self) -> u64 {
        self.state().known
    }

    /// The offset and the content of the last acknowledged record.
    pub(super) fn last_acknowledged(&self) -> Option<(u64, String)> {
        let state = self.state();
        state.appends.iter().rev().find_map(|append| match append.outcome {
            Outcome::Appended(offset) => Some((offset, append.records.first()?.clone())),
            _ => None,
        })
    }

    /// Remembers that a client is about to call `truncate_front(offset)`.
    pub(super) fn truncating(&self, offset: u64) {
        let mut state = self.state();
        state.truncated = state.truncated.max(offset);
    }

    /// Checks that `node` has removed only records that a client truncated. `first` is the log's
    /// first offset on that node.
    pub(super) fn first(&self, node: usize, first: u64) {
        let mut state = self.state();
        let truncated = state.truncated;
        state.check(first <= truncated, || {
            format!("the log of node {node} starts at {first}, but it was only truncated at {truncated}")
        });
    }

    pub(super) fn fail(&self, why: String) {
        self.state().check(false, || why);
    }

    pub(super) fn violation(&self) -> Option<String> {
        self.state().violation.clone()
    }

    /// The number of acknowledged records.
    pub(super) fn acknowledged(&self) -> usize {
        let appended = |append: &&Append| matches!(append.outcome, Outcome::Appended(_));
        self.state().appends.iter().filter(appended).map(|append| append.records.len()).sum()
    }

    /// A hash of all events. Equal histories have the same hash.
    pub(super) fn digest(&self) -> u32 {
        crc32fast::hash(format!("{:?}", self.state()).as_bytes())
    }

    /// Checks the whole history. The test must read all records below `end` before this call.
    pub(super) fn verdict(&self, end: u64) -> Result<(), String> {
        let mut state = self.state();
        if let Some(violation) = &state.violation {
            return Err(violation.clone());
        }
        let offsets = offsets(&state.log, end)?;
        let mut calls = state.ends.clone();
        let mut inside = BTreeSet::new();
        for append in &state.appends {
            if let Some(range) = place(append, &offsets, end)? {
                inside.extend(range.start + 1..range.end);
                // An unanswered append may take effect at any later time, so use `u64::MAX` as its
                // end time.
                let end = if append.outcome == Outcome::Unknown { u64::MAX } else { append.end };
                calls.push(Call { start: append.start, end, before: range.start, after: range.end });
            }
        }
        if let Some(call) = state.ends.iter().find(|call| inside.contains(&call.after)) {
            return Err(format!("{call:?} saw a part of a batch"));
        }
        in_order(calls)?;
        in_order(std::mem::take(&mut state.positions))
    }
}

/// Maps each record in `0..end` to its offset. Fails if an offset has no record, or if a record
/// exists twice.
fn offsets(log: &BTreeMap<u64, String>, end: u64) -> Result<BTreeMap<&str, u64>, String> {
    let mut offsets = BTreeMap::new();
    for expected in 0..end {
        let record = log.get(&expected).ok_or_else(|| format!("there is no record at offset {expected}"))?;
        if let Some(other) = offsets.insert(record.as_str(), expected) {
            return Err(format!("{record} is in the log twice, at {other} and at {expected}"));
        }
    }
    Ok(offsets)
}

/// Looks up the records of `append` in the log. Returns their offsets, or `None` if the records are
/// missing. Fails if the log contradicts the outcome that the client saw.
fn place(
    append: &Append,
    offsets: &BTreeMap<&str, u64>,
    end: u64,
) -> Result<Option<std::ops::Range<u64>>, String> {
    let found: Vec<Option<u64>> =
        append.records.iter().map(|record| offsets.get(record.as_str()).copied()).collect();
    let first = found.iter().flatten().min().copied();
    let range = first.map(|first| first..first + found.len() as u64);
    let whole = range.clone().is_none_or(|range| found.iter().copied().eq(range.map(Some)));
    let matches = match append.outcome {
        // This append happened after the test's final read. So the read must not contain these
        // records.
        Outcome::Appended(first) if first >= end => range.is_none(),
        Outcome::Appended(offset) => first == Some(offset),
        Outcome::Refused => first.is_none(),
        Outcome::Unknown => true,
    };
    if whole && matches {
        return Ok(range);
    }
    Err(format!("{:?}: the result was {:?}, but the offsets are {found:?}", append.records, append.outcome))
}

/// Checks the real-time order: if call A ended before call B started, B must see the changes of A.
fn in_order(mut calls: Vec<Call>) -> Result<(), String> {
    let mut ended = calls.clone();
    ended.sort_by_key(|call| call.end);
    calls.sort_by_key(|call| call.start);
    let (mut ended, mut least) = (ended.iter().peekable(), 0);
    for call in calls {
        while let Some(other) = ended.next_if(|other| other.end < call.start) {
            least = least.max(other.after);
        }
        if call.before < least {
            return Err(format!("{call:?} started after another call had returned {least}"));
        }
    }
    Ok(())
}

/// Creates a history of two events. A client appended the record `a` at offset 0, and a node
/// returned this record.
fn one_record(outcome: Outcome) -> History {
    let history = History::default();
    let start = history.start();
    history.read(1, 0, "a");
    history.appended(start, vec!["a".into()], outcome);
    history
}

#[test]
fn a_correct_history_passes() {
    for outcome in [Outcome::Appended(0), Outcome::Unknown] {
        let history = one_record(outcome);
        let start = history.start();
        history.end(start, 1);
        history.appended(start, vec!["b".into(), "c".into()], Outcome::Refused);
        history.moved(start, None, 5);
        history.position(history.start(), Some(5));
        assert_eq!(history.verdict(1), Ok(()));
    }
}

#[test]
fn every_violation_is_found() {
    let append = |history: &History, records: &[&str], outcome| {
        let start = history.start();
        history.appended(start, records.iter().map(ToString::to_string).collect(), outcome);
    };
    type Violation<'a> = (&'a str, u64, &'a dyn Fn(&History));
    let violations: [Violation<'_>; 12] = [
        ("an acknowledged record is missing", 1, &|history| append(history, &["b"], Outcome::Appended(0))),
        ("an offset is missing", 2, &|_| {}),
        ("a record exists twice", 2, &|history| history.read(1, 1, "a")),
        ("another node has another record", 1, &|history| history.read(2, 0, "b")),
        ("a refused record exists", 2, &|history| {
            history.read(1, 1, "b");
            append(history, &["b"], Outcome::Refused);
        }),
        ("half of a batch exists", 2, &|history| {
            history.read(1, 1, "b");
            append(history, &["b", "c"], Outcome::Unknown);
        }),
        ("a read returns an old end", 1, &|history| history.end(history.start(), 0)),
        ("a read sees half of a batch", 3, &|history| {
            history.read(1, 1, "b");
            history.read(1, 2, "c");
            let start = history.start();
            append(history, &["b", "c"], Outcome::Appended(1));
            history.end(start, 2);
        }),
        ("a read returns a record before its append starts", 2, &|history| {
            history.end(history.start(), 2);
            history.read(1, 1, "b");
            append(history, &["b"], Outcome::Unknown);
        }),
        ("a consumer moves twice from one position", 1, &|history| {
            let start = history.start();
            history.moved(start, None, 1);
            history.moved(start, None, 2);
        }),
        ("a read returns an old position", 1, &|history| {
            history.moved(history.start(), None, 1);
            history.position(history.start(), None);
        }),
        ("a node starts after records that nobody truncated", 1, &|history| history.first(1, 1)),
    ];
    for (what, end, violate) in violations {
        let history = one_record(Outcome::Appended(0));
        violate(&history);
        assert!(history.verdict(end).is_err(), "{what}");
    }
}
