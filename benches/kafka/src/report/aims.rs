//! The aims of stonelogd, each against what was measured. An aim without figures is left out.

use std::ops::RangeBounds;

use super::tables::{LOADED, highest};
use super::{KAFKA, OWN, SYNCING, ratio};
use crate::plan::Shape;
use crate::results::{Results, number};

fn aim(
    title: &str,
    wanted: impl RangeBounds<f64>,
    values: impl IntoIterator<Item = Option<f64>>,
) -> Option<String> {
    let mut values: Vec<f64> = values.into_iter().flatten().collect();
    values.sort_by(f64::total_cmp);
    let (low, high) = (number(*values.first()?), number(*values.last()?));
    let verdict = match values.iter().filter(|value| wanted.contains(value)).count() {
        0 => "**no**".into(),
        met if met == values.len() => "yes".into(),
        met => format!("**in {met} of {} rows**", values.len()),
    };
    Some(format!("{title} | {} | {verdict}", if low == high { low } else { format!("{low} to {high}") }))
}

pub fn table(results: &Results) -> String {
    let lines =
        speed(results).into_iter().chain(costs(results)).chain(replicas(results)).chain(compaction(results));
    super::table("aim | measured | met", lines.flatten())
}

fn speed(results: &Results) -> Vec<Option<String>> {
    let ratios = |other, name, batch: Option<usize>| -> Vec<_> {
        let chosen = |row: &str| batch.is_none() || Shape::parse(row).is_ok_and(|shape| shape.batch == batch);
        let rows = results.rows_with(name).into_iter().filter(|(_, row)| chosen(row));
        rows.map(|(nodes, row)| ratio(results, other, nodes, row, name)).collect()
    };
    let wire = results.rows_with("wire").into_iter().map(|(nodes, row)| results.get(OWN, nodes, row, "wire"));
    vec![
        aim(
            "produce at least 2 times as fast as Kafka that syncs",
            2.0..,
            ratios(SYNCING, "produce MB/s", None),
        ),
        aim(
            "batches of 1 MiB: faster than Kafka's defaults",
            1.0..,
            ratios(KAFKA, "produce MB/s", Some(1 << 20)),
        ),
        aim(
            "batches of 16 KiB: at least 0.5 of Kafka's defaults",
            0.5..,
            ratios(KAFKA, "produce MB/s", Some(16 << 10)),
        ),
        aim(
            "consume faster than Kafka",
            1.0..,
            [ratios(KAFKA, "consume MB/s", None), ratios(KAFKA, "cold MB/s", None)].concat(),
        ),
        aim("send consumers the bytes that were produced, within 1 %", ..=1.01, wire),
        aim("an end-to-end p99 below that of Kafka that syncs", ..1.0, ratios(SYNCING, "p99 ms", None)),
    ]
}

fn costs(results: &Results) -> Vec<Option<String>> {
    let own = |row, name| results.get(OWN, 1, row, name);
    let batched = |name| -> Vec<_> {
        let rows = results.rows_with(name).into_iter();
        let rows = rows
            .filter(|(nodes, row)| *nodes == 1 && Shape::parse(row).is_ok_and(|shape| shape.batch.is_some()));
        rows.map(|(_, row)| own(row, name)).collect()
    };
    let growth = |name| {
        [("1k-16k-100", "1k-16k-1"), ("1k-1m-100", "1k-1m-1")]
            .map(|(many, one)| Some(own(many, name)? / own(one, name)?))
    };
    let loaded =
        highest(results, OWN, &LOADED).zip(highest(results, KAFKA, &LOADED)).map(|(own, kafka)| own / kafka);
    vec![
        aim("one node, batches: at most 1 s/GB in", ..=1.0, batched("produce s/GB")),
        aim("one node, batches: at most 0.4 s/GB out", ..=0.4, batched("consume s/GB")),
        aim("100 partitions: at most 1.5 times the s/GB of one, in", ..=1.5, growth("produce s/GB")),
        aim("100 partitions: at most 1.5 times the s/GB of one, out", ..=1.5, growth("consume s/GB")),
        aim("at most 20 MiB resident when idle", ..=20.0, [own("idle", "empty RSS MiB")]),
        aim(
            "at most 150 MiB resident with 1,000 idle partitions",
            ..=150.0,
            [own("idle", "1000 partitions RSS MiB")],
        ),
        aim("at most 0.1 of Kafka's private memory under load", ..=0.1, [loaded]),
    ]
}

fn replicas(results: &Results) -> Vec<Option<String>> {
    let own = |row, name| results.get(OWN, 3, row, name);
    let share = own("catch-up", "follower MB/s")
        .zip(own("catch-up", "scan MB/s"))
        .map(|(follower, scan)| follower / scan);
    vec![
        aim("a follower catches up at 0.5 of the speed of a scan", 0.5.., [share]),
        aim(
            "busy machine: at most 1 % of 1,000 first appends are refused",
            ..=1.0,
            [own("busy", "first refused").map(|count| count / 10.0)],
        ),
    ]
}

fn compaction(results: &Results) -> Vec<Option<String>> {
    let own = |row, name| results.get(OWN, 1, row, name);
    let slowed = own("pass", "p99 ms during")
        .zip(own("pass", "p99 ms before"))
        .map(|(during, before)| during / before);
    let segments = 3.0 * f64::from(64 << 20) / 1e6;
    let disk = own("updates", "disk MB")
        .zip(own("updates", "live MB"))
        .map(|(disk, live)| (disk - segments).max(0.0) / live);
    let keys = own("keys", "keys MiB").filter(|_| own("keys", "keys count") >= Some(1e7));
    vec![
        aim("compact in no more time than Kafka", ..=1.0, [ratio(results, KAFKA, 1, "pass", "pass s")]),
        aim("a pass raises a producer's p99 less than 2 times", ..2.0, [slowed]),
        aim("compact ten million keys within 256 MiB", ..=256.0, [keys]),
        aim("disk, less three segments: below 4 times the live data", ..4.0, [disk]),
    ]
}
