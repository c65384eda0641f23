//! The planner and the stored form of placements, on catalogues without nodes.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::codec::Reader;
use crate::format::ids::{LeaderId, LogId};
use crate::format::operation::{LEVEL, Operation};
use crate::format::parts::ages::{Ages, Mark};
use crate::format::parts::placement::{Spread, Wish};
use crate::format::state::{Catalogue, Outcome, State};
use crate::host::placement::layout::{Layout, admit};
use crate::host::placement::planner::{Facts, plan};
use crate::support::runtime::random;
use crate::support::seed::seed;

fn perform(catalogue: &mut Catalogue, operation: impl Into<Operation>) -> Result<(), String> {
    let mut operation = operation.into();
    admit(catalogue, &mut operation)?;
    assert_eq!(catalogue.perform(operation), Outcome::Done);
    Ok(())
}

fn join(catalogue: &mut Catalogue, raft: u64, rack: &str, most_logs: u32) {
    let join = Operation::Join { member: raft, raft, address: String::new(), level: LEVEL, replaces: None };
    perform(catalogue, join).unwrap();
    perform(catalogue, Spread::Describe { raft, rack: rack.to_string(), most_logs }).unwrap();
}

fn create(catalogue: &mut Catalogue, number: u64) -> Result<(), String> {
    perform(catalogue, Spread::Choose { log: format!("part-{number}"), factor: 3, avoid: Vec::new() })
}

fn floor() -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 2 }, 3)
}

/// Follows the plans, and ends some moves after each. Returns the number of copies that were made.
fn settle(catalogue: &mut Catalogue, facts: &Facts) -> usize {
    let mut copies = 0;
    for _ in 0..1000 {
        let plan = plan(catalogue, facts);
        let is_done = plan.is_empty();
        plan.into_iter().for_each(|place| perform(catalogue, place).unwrap());
        let (placements, mut incoming) = (catalogue.placements.clone(), BTreeMap::<u64, usize>::new());
        let moving: Vec<_> = placements.iter().filter(|(_, it)| it.before.is_some()).collect();
        if is_done && moving.is_empty() {
            return copies;
        }
        for (key, placement) in moving {
            let new = placement.wish.nodes.iter().filter(|raft| !placement.is_complete_on(**raft));
            new.clone().for_each(|raft| *incoming.entry(*raft).or_default() += 1);
            if random().is_multiple_of(2) {
                copies += new.count();
                let arrive = Spread::Arrive { key: key.clone(), version: placement.version, floor: floor() };
                perform(catalogue, arrive).unwrap();
            }
        }
        assert!(incoming.values().all(|moves| *moves <= 2), "{incoming:?}");
    }
    panic!("the moves do not end");
}

fn spread(numbers: impl Iterator<Item = u32> + Clone) -> u32 {
    numbers.clone().max().unwrap() - numbers.min().unwrap()
}

#[test]
fn any_cluster_comes_to_rest_with_even_shares_and_few_moves() {
    for number in 0..super::sized(12, 300) {
        seed(number);
        let (mut catalogue, racks) = (Catalogue::default(), [1, 3][number as usize % 2]);
        let (first, logs) = (3 + random() % 3, 1 + random() % 60);
        let all = first + 1 + random() % 5;
        (1..=first).for_each(|raft| join(&mut catalogue, raft, &(raft % racks).to_string(), 1024));
        (0..logs).for_each(|log| create(&mut catalogue, log).unwrap());
        assert_eq!(settle(&mut catalogue, &Facts::default()), 0, "new logs begin in the right place");
        (first + 1..=all).for_each(|raft| join(&mut catalogue, raft, &(raft % racks).to_string(), 1024));
        let copies = settle(&mut catalogue, &Facts::default());
        let layout = Layout::of(&catalogue);
        let needed: u32 = (first + 1..=all).map(|raft| layout.copies(raft)).sum();
        assert!(
            copies <= needed as usize * 5 / 4 + 1,
            "seed {number}: {copies} copies, where {needed} would do"
        );
        assert!(spread((1..=all).map(|raft| layout.leads(raft))) <= 3, "seed {number}: {layout:?}");
        if all > 3 + racks {
            perform(&mut catalogue, Spread::Drain { raft: 1, is_leaving: true }).unwrap();
            settle(&mut catalogue, &Facts::default());
            assert_eq!(Layout::of(&catalogue).0[&1].held, 0);
        }
        let layout = Layout::of(&catalogue);
        for rack in 0..racks {
            let nodes = (1..=all).filter(|raft| raft % racks == rack && layout.stays(*raft));
            assert!(spread(nodes.map(|raft| layout.copies(raft))) <= 1, "seed {number}: {layout:?}");
        }
        for placement in catalogue.placements.values() {
            let zones: BTreeSet<u64> = placement.wish.nodes.iter().map(|raft| raft % racks).collect();
            assert_eq!((placement.holders.len(), zones.len() as u64), (3, racks), "seed {number}");
        }
    }
}

#[test]
fn a_node_that_is_down_full_or_small_gets_nothing_and_loses_nothing() {
    seed(1);
    let mut catalogue = Catalogue::default();
    (1..=3).for_each(|raft| join(&mut catalogue, raft, "", 1024));
    (0..12).for_each(|log| create(&mut catalogue, log).unwrap());
    (4..=6).for_each(|raft| join(&mut catalogue, raft, "", 1024));
    join(&mut catalogue, 7, "", 2);
    let sizes = catalogue.logs.keys().map(|key| (key.clone(), 100)).collect();
    let facts = Facts { down: [4].into(), full: [5].into(), room: [(6, 150)].into(), sizes };
    settle(&mut catalogue, &facts);
    assert_eq!([4, 5, 6, 7].map(|raft| Layout::of(&catalogue).copies(raft)), [0, 0, 0, 2]);
    let before = Layout::of(&catalogue).copies(1);
    settle(&mut catalogue, &Facts { down: [1].into(), ..Facts::default() });
    assert_eq!(Layout::of(&catalogue).copies(1), before);
}

#[test]
fn the_limit_of_logs_holds_for_each_node() {
    let mut catalogue = Catalogue::default();
    (1..=6).for_each(|raft| join(&mut catalogue, raft, "", if raft < 6 { 10 } else { 4 }));
    assert_eq!((0..99).take_while(|log| create(&mut catalogue, *log).is_ok()).count(), 18);
    let plain = perform(&mut catalogue, Operation::Create { log: "plain".to_string() });
    assert_eq!(plain.unwrap_err().split('.').next(), Some("node 1 has 10 logs, which is its limit"));
    create(&mut catalogue, 0).unwrap();
}

/// Bytes that a release has written. Never change them.
const OPERATIONS: &str = "\
    150201000000610100000001010000000200000000000000150700000000010000000000000015040100000061020000\
    000000000001010000000000000002000000000000000300000000000000150301000000610300000000000000010000\
    000101000000020000000000000015050100000072010000000000000009000000150600000000010000000000000001\
    160100000004000000000000000500000000000000";
const STATE: &str = "\
    070000000000000000000000000000000000000000000000000000000000000000000000000000000000000100000002\
    000000010000000000000001000000000000000100000061070000000200000000000000020000000000000001000000\
    610700000000000000010000000100000061010000000200000000000000000000000000000000000000000000000000\
    000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000000\
    000000000000000000000000000000000100000001000000000000000100000072090000000101000000010000006101\
    000000010100000002000000000000000101000000000100000001000000000000000200000001000000000000000200\
    000000000000040000000000000001010000000000000002000000000000000300000000000000010000000400000000\
    0000000500000000000000";

#[test]
fn stored_operations_and_states_of_level_7_stay_readable() {
    let wish = |nodes: &[u64]| Wish { factor: 1, is_pinned: true, nodes: nodes.to_vec() };
    let (log, ages) = (|| "a".to_string(), Ages([Mark { end: 4, millis: 5 }].into()));
    let spreads = [
        Spread::Create { log: log(), wish: wish(&[2]) },
        Spread::Gather { raft: 1 },
        Spread::Arrive { key: log(), version: 2, floor: floor() },
        Spread::Place { key: log(), version: 3, wish: wish(&[2]) },
        Spread::Describe { raft: 1, rack: "r".to_string(), most_logs: 9 },
        Spread::Drain { raft: 1, is_leaving: true },
    ];
    let operations: Vec<_> =
        spreads.map(Operation::from).into_iter().chain([Operation::Ages(ages.clone())]).collect();
    let (mut state, mut bytes) = (State::default(), Vec::new());
    for raft in 1..=2 {
        state.catalogue.perform(Operation::Join {
            member: raft,
            raft,
            address: log(),
            level: 7,
            replaces: None,
        });
    }
    for operation in &operations {
        operation.encode(&mut bytes);
        state.catalogue.perform(operation.clone());
    }
    state.ages = ages;
    assert_eq!((&*hex::encode(&bytes), &*hex::encode(state.encode())), (OPERATIONS, STATE));
    let mut reader = Reader::new(bytes.into());
    assert!(operations.iter().all(|operation| Operation::decode(&mut reader).as_ref() == Ok(operation)));
    assert_eq!(State::decode(state.encode().into()).unwrap(), state);
}
