//! Stonelog's crash test drives the store with random votes, appends, truncations and purges.
//!
//! The judge is a model. After a crash, the store has exactly what the last finished call has left, or
//! what the interrupted call would have left.

use std::error::Error;
use std::io;

use fastrand::Rng;
use openraft::LogIdOptionExt;
use openraft::storage::RaftLogStorage;
use stonelog::Options;
use stonelog::disk::sim::{CrashFailure, CrashReport, CrashTest, Fault, Loss, Operation, SimDisk};
use stonelog::internals::JournalInternals;

use crate::disk::Controlled;
use crate::search;
use crate::support::*;

type Outcome = Result<(), Box<dyn Error>>;

#[derive(Debug, Clone)]
enum Call {
    Vote(Vote),
    Append(Vec<Entry>),
    TruncateAfter(Option<Id>),
    Purge(Id),
    Commit(Id),
    Reopen,
}

/// Each note has the number of a call.
#[derive(Debug, Clone, Copy)]
enum Note {
    Begun(usize),
    Confirmed(usize),
}

struct Script {
    calls: Vec<Call>,
    /// What the store holds before each call, and after the last.
    states: Vec<Contents>,
}

impl Script {
    /// Each kind of call comes at least once, in a random order.
    fn random(seed: u64) -> Script {
        let length = search::depth(seed, 9, 18);
        let mut random = Rng::with_seed(seed);
        let mut kinds: Vec<u8> = (0..length).map(|place| [0, 1, 2, 3, 4, 5, 1, 1, 1][place % 9]).collect();
        random.shuffle(&mut kinds);
        let mut script = Script { calls: Vec::new(), states: vec![Contents::default()] };
        let mut committed = None;
        for (term, kind) in (1..).zip(kinds) {
            let state = script.states.last().unwrap();
            let call = choose(kind, term, state, committed, &mut random);
            if let Call::Commit(id) | Call::Purge(id) = call {
                committed = committed.max(Some(id));
            }
            script.states.push(after(state.clone(), &call));
            script.calls.push(call);
        }
        script
    }

    fn run(&self, open: impl Fn() -> io::Result<Store>, mut note: impl FnMut(Note)) -> Outcome {
        let mut store = open()?;
        for (number, call) in self.calls.iter().enumerate() {
            note(Note::Begun(number));
            match call {
                Call::Vote(vote) => wait(store.save_vote(vote))?,
                Call::Append(entries) => append(&mut store, entries.clone())?,
                Call::TruncateAfter(last) => wait(store.truncate_after(*last))?,
                Call::Purge(id) => wait(store.purge(*id))?,
                Call::Commit(id) => wait(store.save_committed(Some(*id)))?,
                Call::Reopen => {
                    wait(store.close())?;
                    drop(store);
                    store = open()?;
                }
            }
            note(Note::Confirmed(number));
        }
        Ok(())
    }

    fn judge(&self, store: &mut Store, notes: &[Note]) -> Outcome {
        let allowed = match notes.last() {
            None => 0..=0,
            Some(Note::Begun(call)) => *call..=call + 1,
            Some(Note::Confirmed(call)) => call + 1..=call + 1,
        };
        let begun = &self.calls[..*allowed.end()];
        let found = Contents::of(store)?;
        if !self.states[allowed].contains(&found) {
            let ids: Vec<String> = found.entries.iter().map(|entry| entry.log_id.to_string()).collect();
            return Err(format!("a promise is broken: {:?}, {:?}, {ids:?}", found.vote, found.purged).into());
        }
        if let Some(committed) = wait(store.read_committed())? {
            assert!(begun.iter().any(|call| matches!(call, Call::Commit(id) if *id == committed)));
            assert!(Some(committed) <= found.last(), "the committed entry is missing");
        }
        Ok(())
    }
}

/// Chooses a call that openraft could make.
fn choose(kind: u8, term: u64, state: &Contents, committed: Option<Id>, random: &mut Rng) -> Call {
    let ids = state.entries.iter().map(|entry| entry.log_id);
    let open: Vec<Id> = ids.clone().filter(|id| Some(*id) > committed).collect();
    let end = state.last().next_index();
    match kind {
        0 => Call::Vote(Vote::new(term, random.u64(1..4))),
        2 if !open.is_empty() => {
            let lasts: Vec<Option<Id>> = [committed].into_iter().chain(open.into_iter().map(Some)).collect();
            Call::TruncateAfter(lasts[random.usize(..lasts.len() - 1)])
        }
        3 if state.entries.is_empty() || random.u8(..3) == 0 => Call::Purge(id(term, end + random.u64(..9))),
        3 => Call::Purge(random.choice(ids).unwrap()),
        4 if !open.is_empty() => Call::Commit(random.choice(open).unwrap()),
        5 => Call::Reopen,
        _ => {
            let first = if state.last().is_none() { random.u64(..3) } else { end };
            let indexes = first..first + random.u64(1..5);
            Call::Append(indexes.map(|index| entry(term, index, random.usize(..1200))).collect())
        }
    }
}

fn after(mut state: Contents, call: &Call) -> Contents {
    match call {
        Call::Vote(vote) => state.vote = Some(*vote),
        Call::Append(entries) => state.entries.extend_from_slice(entries),
        Call::TruncateAfter(last) => state.entries.retain(|entry| entry.log_id.index < last.next_index()),
        Call::Purge(id) => {
            state.entries.retain(|entry| entry.log_id.index > id.index);
            state.purged = Some(*id);
        }
        Call::Commit(_) | Call::Reopen => {}
    }
    state
}

fn open_alone(options: Options) -> io::Result<Store> {
    Store::open_with(DIRECTORY, options.segment_bytes(4 << 10))
}

fn open_in_journal(options: Options) -> io::Result<Store> {
    let journal = options.clone().open_journal("/journal")?;
    // A lone log would sync by itself.
    journal.share_always();
    open_alone(options.journal(&journal))
}

/// `program_options` can plant a fault. The restart has none.
fn crash(
    seed: u64,
    open: fn(Options) -> io::Result<Store>,
    program_options: impl Fn(&SimDisk) -> Options,
) -> Result<CrashReport, CrashFailure> {
    let script = Script::random(seed);
    CrashTest::new().seed(seed).max_runs(search::depth(seed, 1000, 2000)).try_run(
        |disk, notes| script.run(|| open(program_options(disk)), |note| notes.push(note)),
        |disk, notes| script.judge(&mut open(disk.options())?, notes),
    )
}

#[test]
fn no_crash_breaks_a_promise() {
    search::seeds(0..2, |seed| {
        let report = crash(seed, open_alone, SimDisk::options).unwrap_or_else(|failure| panic!("{failure}"));
        println!("seed {seed}: {report}");
    });
}

#[test]
fn no_crash_loses_what_only_a_journal_has() {
    search::seeds([100], |seed| {
        let report =
            crash(seed, open_in_journal, SimDisk::options).unwrap_or_else(|failure| panic!("{failure}"));
        println!("seed {seed}: {report}");
    });
}

/// Within its budget, the search above tries only a few faults. This tries each, with one crash.
#[test]
fn no_failed_sync_and_no_full_disk_breaks_a_promise() {
    let faults: [fn(u64) -> Fault; 4] = [
        Fault::sync_error,
        Fault::write_error,
        |nth| Fault::storage_full(Operation::Reserve, nth),
        |nth| Fault::storage_full(Operation::Create, nth),
    ];
    search::seeds([0], |seed| {
        let script = Script::random(seed);
        let mut failures = 0;
        for fault in faults.into_iter().flat_map(|fault| (1..=search::depth(seed, 40, 100)).map(fault)) {
            let disk = SimDisk::new(seed);
            disk.inject(fault);
            let mut notes = Vec::new();
            failures += u32::from(script.run(|| open(&disk), |note| notes.push(note)).is_err());
            disk.clear_faults();
            disk.power_loss(Loss::LoseAll);
            let judged = script.judge(&mut open(&disk).unwrap(), &notes);
            judged.unwrap_or_else(|error| panic!("seed {seed}, {fault:?}: {error}"));
        }
        if search::has_fixed_seeds() {
            assert!(failures > 40, "only {failures} faults have reached the program");
        }
    });
}

#[test]
fn the_search_finds_a_planted_missing_sync() {
    for file in [".store", "MANIFEST"] {
        let unsynced = |disk: &SimDisk| {
            let controlled = Controlled::new(disk);
            controlled.controls().unsynced = Some(file);
            controlled.options()
        };
        let failure = crash(0, open_alone, unsynced).expect_err(file).to_string();
        let lost = failure.split_once("These unsynced changes were lost").map(|(_, lost)| lost);
        assert!(lost.is_some_and(|lost| lost.contains(file)), "{failure}");
    }
}
