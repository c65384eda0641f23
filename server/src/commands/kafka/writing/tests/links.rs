//! The speed on slow links, and the traffic that refusals cause.

use std::time::Duration;

use super::broker::{Broker, Event};
use super::{Command, Load, Run, run};
use crate::protocol::codes;

/// In bytes per second.
pub const KBIT_16: u32 = 2000;
const KBIT_64: u32 = 8000;
/// What a record of 200 bytes takes in a batch.
const SENT_BYTES: usize = 210;

fn jobs(records_each: u64) -> Load {
    Load::plain(1, records_each, 200)
}

pub fn behind_link(partitions: usize, fast_bytes: usize, speed: u32) -> Broker {
    let mut broker = Broker::new(partitions);
    broker.speeds.insert(fast_bytes, speed);
    broker.latency = Duration::from_millis(300);
    broker
}

fn assert_speed(run: &Run, bytes: usize, speed: u32) {
    let ideal = Duration::from_secs(bytes as u64) / speed;
    assert!(run.time < ideal * 5 / 4, "{:?} instead of {ideal:?}: {}", run.time, run.messages);
    assert!(!run.has_repetitions() && run.told.failed_line.is_none());
}

#[test]
fn records_arrive_at_about_the_speed_of_a_slow_link() {
    for command in [Command::Forward, Command::Produce] {
        for (partitions, speed) in [(1, KBIT_64), (1, KBIT_16), (24, KBIT_16)] {
            let run = run(command, jobs(2000), behind_link(partitions, 0, speed));
            assert_speed(&run, 2000 * SENT_BYTES, speed);
            assert_eq!(run.messages, "");
        }
    }
}

#[test]
fn a_fast_link_can_turn_slow_within_any_request() {
    for (partitions, fast_bytes) in [(1, 400_000), (1, 420_000), (2, 400_000), (24, 330_000), (24, 100_000)] {
        let run = run(Command::Forward, jobs(6000), behind_link(partitions, fast_bytes, KBIT_16));
        assert_speed(&run, 6000 * SENT_BYTES - fast_bytes, KBIT_16);
    }
}

#[test]
fn a_stored_batch_whose_answer_is_lost_passes_the_slow_link_whole() {
    let mut broker = behind_link(1, 125_000, KBIT_16);
    broker.events.extend([Event::Normal; 4].into_iter().chain([Event::AnswerLost]));
    assert_speed(&run(Command::Forward, jobs(4000), broker), 4000 * SENT_BYTES - 125_000, KBIT_16);
}

#[test]
fn a_large_job_gets_the_time_that_it_needs_or_the_log_names_the_limit() {
    let load = Load::plain(20, 1, 300_000);
    let mut kafka = behind_link(1, 0, KBIT_16);
    kafka.request_limit = None;
    assert_speed(&run(Command::Forward, load, kafka), 20 * 300_000, KBIT_16);
    let messages = run(Command::StoppedForward(200), load, behind_link(1, 0, KBIT_16)).messages;
    assert!(messages.contains("The link may be too slow"), "{messages}");
}

#[test]
fn a_slow_broker_still_gets_large_batches() {
    let mut broker = Broker::new(1);
    broker.latency = Duration::from_secs(3);
    let requests = run(Command::Forward, jobs(2000), broker).broker.requests;
    assert!(requests < 20, "{requests}");
}

#[test]
fn a_stop_on_a_slow_link_ends_after_the_batch() {
    let run = run(Command::StoppedForward(20), jobs(2000), behind_link(1, 0, KBIT_16));
    assert!(run.time.as_secs() <= 30 && !run.told.stored.is_empty(), "{:?}", run.time);
    assert_eq!(run.in_logs(), run.told.stored);
}

#[test]
fn refused_jobs_cause_linear_traffic() {
    for (step, names_records, most_copies) in
        [(1, true, 2), (1, false, 6), (2, true, 6), (7, false, 7), (100, true, 7)]
    {
        let mut broker = Broker::new(1);
        broker.names_records = names_records;
        broker.invalid.extend((0..1000).step_by(step).map(|number| (number, codes::INVALID_RECORD)));
        let Run { told, broker, .. } = run(Command::Forward, jobs(1000), broker);
        assert!(told.refused.iter().eq(broker.invalid.keys()));
        assert!(broker.traffic < most_copies * 1000 * SENT_BYTES, "each {step}: {}", broker.traffic);
    }
}

#[test]
fn batches_grow_again_when_the_topic_allows_it() {
    let mut broker = Broker::new(1);
    broker.events.extend([Event::Before(codes::MESSAGE_TOO_LARGE); 4]);
    let requests = run(Command::Forward, jobs(2000), broker).broker.requests;
    assert!(requests < 300, "{requests}");
}

#[test]
fn the_sender_remembers_a_small_limit_of_the_topic() {
    let mut broker = Broker::new(1);
    broker.max_message_bytes = Some(5000);
    let run = run(Command::Forward, Load { outboxes: 10, ..jobs(200) }, broker);
    assert_eq!(run.told.stored.len(), 2000);
    assert!(run.broker.traffic < 2000 * SENT_BYTES * 5 / 4, "{}", run.broker.traffic);
}
