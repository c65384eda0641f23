//! Checks the benchmark's client against kafka-producer-perf-test and kafka-consumer-perf-test.
//!
//! They run the row 1k-16k-10 with one client. Their JVM starts cold, and needs much of the processor.

use anyhow::{Context, Result, ensure};

use super::Turn;
use crate::servers::java;
use crate::system::output;

const RECORD_BYTES: usize = 1024;
const FLAGS: [&str; 2] = ["-Xmx512m", "-XX:+UseParallelGC"];

pub fn measure(turn: &mut Turn) -> Result<()> {
    let topic = turn.create(10, &[])?;
    let records = turn.bytes * 3 / 10 / RECORD_BYTES;
    let (count, gigabytes) = (records.to_string(), (records * RECORD_BYTES) as f64 / 1e9);
    let common =
        ["--bootstrap-server", topic.first_leader(), "--topic", &topic.name, "--num-records", &count];

    // With --record-size, the tool would spend most of its time on random bytes.
    let values = tempfile::NamedTempFile::new()?;
    let lines: Vec<_> = (0..1000).map(|number| crate::payload::event(number, RECORD_BYTES)).collect();
    std::fs::write(&values, lines.join(&b'\n'))?;
    let mut producer = java(turn.options, &FLAGS, "org.apache.kafka.tools.ProducerPerformance")?;
    producer.args(common).args(["--throughput", "-1", "--payload-file"]).arg(values.path());
    producer.args(["--command-property", "acks=all", "enable.idempotence=true", "linger.ms=5"]);
    let (text, cost) = turn.meter("produce", || output(&mut producer))?;
    let summary = text.lines().find_map(|line| line.strip_prefix(&format!("{count} records sent, ")));
    let rate = summary.and_then(|rest| rest.split(' ').next()?.parse::<f64>().ok());
    turn.put(
        "tool produce MB/s",
        rate.with_context(|| format!("no summary in: {text}"))? * RECORD_BYTES as f64 / 1e6,
    );
    turn.put("tool produce s/GB", cost.server_seconds / gigabytes);
    if turn.server == "kafka-sync" {
        return Ok(());
    }

    let mut consumer = java(turn.options, &FLAGS, "org.apache.kafka.tools.ConsumerPerformance")?;
    let (text, cost) = turn.meter("consume", || output(consumer.args(common)))?;
    // The last line has the number of records in field 4, and their rate without the rebalance in field 9.
    let field = |index: usize| {
        let field = text.lines().last().and_then(|line| line.split(", ").nth(index)?.parse::<f64>().ok());
        field.with_context(|| format!("no summary in: {text}"))
    };
    ensure!(field(4)? >= records as f64, "records are missing: {text}");
    turn.put("tool consume MB/s", field(9)? * RECORD_BYTES as f64 / 1e6);
    turn.put("tool consume s/GB", cost.server_seconds / gigabytes);
    Ok(())
}
