//! Lost answers and each kind of refusal, in any order.
//!
//! The tests try each pair of the outcomes of a batch, or each triple with `STONELOG_FULL=1`, and
//! long random orders that also vary the codec. Each confirmed record must be stored, in order, and
//! each stored record must be reported. No batch of several records may exceed `--batch-bytes`.

use stonelog_cluster::sim::Stream;

use super::broker::{Broker, Event};
use super::{Command, Compression, Content, Load, Run, run};
use crate::protocol::codes;

/// After these, the same batch can still succeed.
const PASSING: [Event; 11] = [
    Event::Normal,
    Event::RequestLost,
    Event::AnswerLost,
    Event::Silence,
    Event::Late,
    Event::Before(codes::NOT_ENOUGH_REPLICAS),
    Event::Before(codes::TOPIC_AUTHORIZATION_FAILED),
    Event::Before(codes::UNKNOWN_TOPIC_OR_PARTITION),
    Event::After(codes::NOT_LEADER_OR_FOLLOWER),
    Event::After(codes::REQUEST_TIMED_OUT),
    Event::After(codes::STORAGE_ERROR),
];
const REFUSALS: [Event; 9] = [
    Event::Before(codes::MESSAGE_TOO_LARGE),
    Event::Before(codes::RECORD_LIST_TOO_LARGE),
    Event::Before(codes::INVALID_TIMESTAMP),
    Event::Before(codes::OUT_OF_ORDER_SEQUENCE_NUMBER),
    Event::FirstInvalid(codes::INVALID_TIMESTAMP),
    Event::FirstInvalid(codes::INVALID_RECORD),
    Event::LastInvalid(codes::INVALID_RECORD),
    Event::Fence(codes::UNKNOWN_PRODUCER_ID),
    Event::Fence(codes::INVALID_PRODUCER_EPOCH),
];

fn is_full() -> bool {
    std::env::var("STONELOG_FULL").is_ok_and(|value| value == "1")
}

fn one_by_one(command: Command, events: &[Event]) -> Run {
    let mut broker = Broker::new(1);
    broker.events.extend(events);
    run(command, Load::plain(4, 1, 8), broker)
}

fn check(events: &[Event], load: Load, partitions: usize, names_records: bool) {
    for command in [Command::Produce, Command::Forward] {
        let mut broker = Broker::new(partitions);
        broker.events.extend(events);
        broker.names_records = names_records;
        let run = run(command, load, broker);
        let mut after_fault = events.iter().skip_while(|it| !PASSING[1..].contains(it));
        // A lost answer also hides what has happened to the other batches of its request.
        let may_repeat = match partitions {
            1 => after_fault.any(|it| REFUSALS.contains(it)),
            _ => after_fault.next().is_some() && events.iter().any(|it| REFUSALS.contains(it)),
        };
        assert!(may_repeat || !run.has_repetitions(), "{events:?}, {load:?}: {:?}", run.broker.logs);
    }
}

#[test]
fn a_refusal_after_a_lost_answer_loses_no_later_job() {
    let run =
        one_by_one(Command::Forward, &[Event::AnswerLost, Event::FirstInvalid(codes::INVALID_TIMESTAMP)]);
    assert_eq!(run.broker.logs, [[0, 1, 2, 3]]);
    assert_eq!((run.told.refused, run.told.uncertain), ([0].into(), [0].into()));
}

#[test]
fn a_plain_refusal_leaves_no_doubt_and_produce_outlasts_lost_answers() {
    let refused = one_by_one(Command::Produce, &[Event::FirstInvalid(codes::INVALID_RECORD)]).told;
    assert_eq!((refused.failed_line, refused.uncertain.len()), (Some(0), 0));
    assert_eq!(one_by_one(Command::Produce, &PASSING[..6]).told.failed_line, None);
}

#[test]
fn each_short_order_of_faults_keeps_the_promises() {
    let all = [&PASSING[..], &REFUSALS].concat();
    let length = if is_full() { 3 } else { 2 };
    for order in 0..all.len().pow(length) {
        let events = Vec::from_iter((0..length).map(|place| all[order / all.len().pow(place) % all.len()]));
        check(&events, Load::plain(3, 1, 8), 1, true);
        // A producer that has stored something is treated differently.
        let later = [&[Event::Normal], &events[..]].concat();
        check(&later, Load::plain(3, 3, 8), 1, true);
    }
}

#[test]
fn long_random_orders_of_faults_keep_the_promises() {
    let all = [&PASSING[..], &PASSING[..5], &REFUSALS].concat();
    let codecs = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for seed in 0..if is_full() { 10_000 } else { 200 } {
        let numbers = Stream::new(seed, "faults");
        let below = |limit: usize| numbers.draw() as usize % limit;
        let kinds = Vec::from_iter((0..2 + below(5)).map(|_| all[below(all.len())]));
        let events = Vec::from_iter((0..3 + below(14)).map(|_| kinds[below(kinds.len())]));
        let load = Load {
            content: [Content::Zeros, Content::Noise, Content::Readings][below(3)],
            compression: if below(2) == 0 { Compression::None } else { codecs[below(codecs.len())] },
            ..Load::plain(3, 1 + below(12) as u64, [8, 1500][below(2)])
        };
        check(&events, load, 1 + below(3), below(2) == 0);
    }
}

#[test]
fn each_new_cause_of_an_outage_is_logged_once() {
    let in_turns = [Event::Before(codes::TOPIC_AUTHORIZATION_FAILED), Event::Before(codes::STORAGE_ERROR)];
    let messages =
        one_by_one(Command::Forward, &[vec![Event::Silence; 5], in_turns.repeat(50)].concat()).messages;
    for words in
        ["cannot forward", "no answer within", "lacks a permission", "disk is full", "forwarding again"]
    {
        assert_eq!(messages.matches(words).count(), 1, "{words}: {messages}");
    }
}

#[test]
fn a_stop_tries_for_30_seconds_to_finish_the_batch() {
    let finished = one_by_one(Command::StoppedForward(1), &[Event::Silence; 2]);
    assert_eq!((finished.told.stored, finished.broker.logs), ([0].into(), vec![vec![0]]));
    let frozen = one_by_one(Command::StoppedForward(1), &[Event::Silence; 100]);
    assert_eq!((frozen.time.as_secs(), frozen.told.stored.len()), (31, 0));
}
