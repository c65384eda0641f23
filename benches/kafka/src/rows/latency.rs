//! A producer at a fixed rate, and the delay until a waiting consumer has each record.
//!
//! A delay counts from when the record was due, not from when it was sent. So a stall counts for
//! every record that it holds up.

use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::Turn;
use crate::client::batch::Builder;
use crate::client::consumer::Consumer;
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::Topic;
use crate::payload::event;
use crate::system::joined;

const PERIOD: Duration = Duration::from_millis(1);
const RECORD_BYTES: usize = 1024;
pub const KEY: &[u8] = b"paced";

pub fn measure(turn: &mut Turn) -> Result<()> {
    let topic = turn.create(1, &[])?;
    // The first sixth only warms up.
    let count = (3.0 * turn.seconds / PERIOD.as_secs_f64()) as usize + 6;
    let (mut consumer, begun) = (Consumer::open(&topic, &topic.leaders[0])?, Instant::now());
    let mut delays = Vec::new();
    std::thread::scope(|scope| {
        let producer = scope.spawn(|| paced(&topic, begun, |sent| sent >= count));
        while delays.len() < count {
            let before = delays.len();
            consumer.poll(|_, _, batch| {
                batch.records(|_, _, value| {
                    delays.push(millis_since_due(begun, delays.len()));
                    ensure!(value == event(delays.len() - 1, RECORD_BYTES), "a record has changed");
                    Ok(())
                })
            })?;
            if delays.len() == before && producer.is_finished() {
                break;
            }
        }
        joined(producer)
    })?;
    ensure!(delays.len() >= count, "acknowledged records do not arrive");
    turn.put("p50 ms", percentile(&mut delays[count / 6..], 50));
    turn.put("p99 ms", percentile(&mut delays[count / 6..], 99));
    Ok(())
}

fn millis_since_due(begun: Instant, record: usize) -> f64 {
    (begun + PERIOD * record as u32).elapsed().as_secs_f64() * 1e3
}

pub fn percentile(values: &mut [f64], percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

/// Sends records to partition 0 until `enough`, which gets their number, says so. Each batch has all
/// records that are due. Returns the milliseconds until each one was acknowledged.
pub fn paced(topic: &Topic, begun: Instant, enough: impl Fn(usize) -> bool) -> Result<Vec<f64>> {
    let mut producer =
        Producer::open(topic.first_leader(), &topic.name, Identity::new(topic.first_leader())?)?;
    let mut receive = producer.receiver()?;
    std::thread::scope(|scope| {
        // One more request is open in each of the two threads.
        let (open, requests) = sync_channel(IN_FLIGHT - 2);
        let receiver = scope.spawn(move || {
            let mut delays = Vec::new();
            for end in requests {
                receive()?;
                delays.extend((delays.len()..end).map(|record| millis_since_due(begun, record)));
            }
            Ok(delays)
        });
        loop {
            let (sent, mut builder) = (producer.sent_to(0), Builder::default());
            std::thread::sleep((PERIOD * sent as u32).saturating_sub(begun.elapsed()));
            let end = (begun.elapsed().div_duration_f64(PERIOD) as usize + 1).clamp(sent + 1, sent + 900);
            (sent..end).for_each(|record| builder.push(Some(KEY), &event(record, RECORD_BYTES)));
            producer.send([(0, &builder.finish(false)?)].into_iter())?;
            if open.send(end).is_err() || enough(end) {
                drop(open);
                return joined(receiver);
            }
        }
    })
}
