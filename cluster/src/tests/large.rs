//! States beyond the old limits: what earlier entries replay to, and the bytes of the state version 10.

use bytes::Bytes;
use openraft::EntryPayload;

use crate::format::entry::{Batch, Entry};
use crate::format::ids::{LeaderId, LogId};
use crate::format::operation::Operation;
use crate::format::parts::aborted::Aborted;
use crate::format::parts::restating::Part;
use crate::format::payloads::Payloads;
use crate::format::state::{Outcome, State};

/// Never edit this. A later release may compress in another way, but must read it.
const VERSION_10: &str = "\
    0a01010000000000000001000000000000000300000000000000000000000000000000000000000000000000000000000000\
    0000000000000000000000000000000000000000000000000000000000000000000000000000000000000001020000000c00\
    00000c000000010000006103000000070707d90700001c000000af0100000062d0070000070100ffffffffffffffbd600707\
    0707070700000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    0000000000000000000000000100000009000000000000000400000000000000050000000000000001020000003200000017\
    0000002209000100120107000608000f19000060000000000001320000001c00000022090001001201070023000308001c01\
    190090010000000000000001010000000500000074776f2070";

/// The entry goes through its encoding, as in a replay.
fn apply(state: &mut State, operation: &Operation) -> Outcome {
    let mut batch = Batch::default();
    batch.push(operation, Payloads::default());
    let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, state.end());
    let entry =
        Entry { log_id, first_offset: state.next_offset, payload: EntryPayload::Normal(batch.finish()) };
    state.apply(&Entry::decode(state.end(), entry.encode().into()).unwrap()).unwrap().remove(0)
}

fn put(name: &str, bytes: usize) -> Operation {
    Operation::Put { conditions: Vec::new(), changes: vec![(name.to_string(), Some(vec![7; bytes]))] }
}

#[test]
fn a_change_that_a_full_log_has_refused_stays_refused_in_a_replay() {
    let mut state = State::default();
    assert_eq!(apply(&mut state, &put("full", (32 << 20) - 36)), Outcome::Done);
    let snapshot = state.encode();
    assert_eq!(snapshot[0], 3, "an older member must read it");

    let mut replayed = State::decode(snapshot.into()).unwrap();
    assert!(matches!(apply(&mut replayed, &put("early", 0)), Outcome::Refused(_)));
    assert_eq!(apply(&mut replayed, &Operation::LiftLimit), Outcome::Done);
    assert_eq!(apply(&mut replayed, &put("late", 0)), Outcome::Done);
    let values = State::decode(replayed.encode().into()).unwrap().values;
    assert_eq!(Vec::from_iter(values.starting_with("").map(|(name, _)| name)), ["full", "late"]);
}

/// It has each new field.
pub(super) fn large_state() -> State {
    let mut state = State::default();
    apply(&mut state, &Operation::LiftLimit);
    apply(&mut state, &put("a", 3));
    apply(&mut state, &put("b", 2000));
    for last in 1..=5 {
        state.transactions.aborted.push(Aborted { producer: 9, first: last - 1, last, has_marker: true });
    }
    let part = Part::all_of(&Bytes::from_static(b"two parts"), 5).remove(0);
    apply(&mut state, &Operation::RestatePart(Box::new(part)));
    state
}

#[test]
fn a_stored_state_of_version_10_stays_readable() {
    let bytes = hex::decode(VERSION_10).unwrap();
    assert_eq!(State::decode(bytes.into()).unwrap(), large_state());
}

#[test]
fn the_parts_of_a_restate_outlive_a_checkpoint_between_them() {
    let mut wanted = State::default();
    apply(&mut wanted, &Operation::LiftLimit);
    apply(&mut wanted, &put("new", 100));
    let mut state = State::default();
    apply(&mut state, &put("old", 1));
    for part in Part::all_of(&wanted.encode().into(), 40) {
        assert!(state.values.get("old").is_some());
        state = State::decode(state.encode().into()).unwrap();
        apply(&mut state, &Operation::RestatePart(Box::new(part)));
    }
    assert_eq!(state.values, wanted.values);
}
