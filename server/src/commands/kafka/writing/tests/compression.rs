//! Compressed batches: their size on the wire, and the speed that they gain. `orders` has their faults.

use std::time::Duration;

use clap::ValueEnum;

use super::broker::{Broker, Event};
use super::links::{KBIT_16, behind_link};
use super::{BATCH_BYTES, Command, Compression, Content, Load, run};
use crate::commands::kafka::writing::packing::MOST_PLAIN_BYTES;
use crate::protocol::codes;

fn jobs(records_each: u64, content: Content) -> Load {
    Load { content, compression: Compression::Zstd, ..Load::plain(1, records_each, 200) }
}

#[test]
fn five_times_as_many_readings_pass_a_slow_link() {
    let time = |compression| {
        let load = Load { compression, ..jobs(4000, Content::Readings) };
        run(Command::Forward, load, behind_link(1, 0, KBIT_16)).time
    };
    let [plain, compressed] = [Compression::None, Compression::Zstd].map(time);
    assert!(5 * compressed < plain, "{compressed:?} against {plain:?}");
}

#[test]
fn each_codec_fills_its_batches_up_to_the_limit() {
    for &compression in Compression::value_variants().iter().filter(|it| **it != Compression::None) {
        let load = Load { compression, ..jobs(5000, Content::Readings) };
        let broker = run(Command::Forward, load, Broker::new(1)).broker;
        assert!(broker.traffic < 5000 * 100, "{compression:?}: {}", broker.traffic);
        let largest = broker.largest_batch;
        assert!(largest > BATCH_BYTES as usize * 3 / 4, "{compression:?}: {largest}");
    }
}

#[test]
fn the_pace_follows_the_bytes_on_the_wire_while_the_ratio_changes() {
    for (command, fast_bytes) in [(Command::Forward, 0), (Command::Forward, 100_000), (Command::Produce, 0)] {
        let run = run(command, jobs(6000, Content::Changing), behind_link(1, fast_bytes, KBIT_16));
        // Half of the records are noise.
        let ideal = Duration::from_secs(3000 * 210 - fast_bytes as u64) / KBIT_16;
        assert!(run.time < ideal * 5 / 4, "{command:?}: {:?} instead of {ideal:?}", run.time);
        assert_eq!(run.messages, "");
    }
}

#[test]
fn noise_takes_no_more_bytes_than_without_compression() {
    let traffic = |compression| {
        let load = Load { compression, outboxes: 20, ..jobs(1, Content::Noise) };
        run(Command::Forward, load, Broker::new(1)).broker.traffic
    };
    for &compression in Compression::value_variants() {
        assert_eq!(traffic(compression), traffic(Compression::None), "{compression:?}");
    }
}

#[test]
fn a_batch_stays_small_enough_to_decompress() {
    let load = Load { record_bytes: 100_000, ..jobs(150, Content::Zeros) };
    let largest = run(Command::Forward, load, Broker::new(1)).broker.largest_unpacked;
    assert!((MOST_PLAIN_BYTES / 2..MOST_PLAIN_BYTES).contains(&largest), "{largest}");
}

#[test]
fn a_topic_that_limits_the_decompressed_size_gets_all_records() {
    let mut broker = Broker::new(1);
    broker.max_message_bytes = Some(50_000);
    broker.stores_uncompressed = true;
    let run = run(Command::Forward, jobs(4000, Content::Readings), broker);
    assert_eq!(run.told.stored.len(), 4000);
    assert!(run.broker.traffic < 4000 * 100, "{}", run.broker.traffic);
}

#[test]
fn a_refused_codec_is_named_and_sets_no_job_aside() {
    let mut broker = Broker::new(1);
    broker.events.extend([Event::Before(codes::UNSUPPORTED_COMPRESSION_TYPE); 3]);
    let run = run(Command::Forward, jobs(10, Content::Readings), broker);
    assert_eq!(run.told.stored.len(), 10);
    assert!(run.messages.contains("--compression"), "{}", run.messages);
}

#[test]
fn a_record_that_is_too_large_to_decompress_goes_uncompressed() {
    for command in [Command::Forward, Command::Produce] {
        let mut broker = Broker::new(1);
        broker.max_decompressed_bytes = Some(100);
        let run = run(command, jobs(20, Content::Zeros), broker);
        assert_eq!(run.broker.logs, [Vec::from_iter(0..20)]);
    }
}
