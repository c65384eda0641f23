//! `stonelogd consume`: prints records. It joins no group, and stores no position.
//!
//! Invariant: it prints only committed records, and skips none in silence. A pipe or a file gets no line that
//! would be read as another record.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, IsTerminal, Write};
use std::time::Duration;

use bytes::Bytes;
use stonelog_cluster::kafka::{FetchedBatch, OwnedRecord, decode_batches};
use tokio::time::Instant;

use super::answers::{Failed, all_of, in_partition};
use super::cluster::{Cluster, ForLeaders};
use super::lines;
use super::output::{counted, note, shown};
use super::position::{Position, PositionFlags, committed_ends, first_offsets, known, next_offsets};
use crate::archive::text::time;
use crate::commands::archive::readable;
use crate::commands::remote::Target;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::support::system::print_error;

/// A round ends when all leaders have answered, so each waits only briefly for records.
const WAIT_MILLIS: i32 = 200;
const PARTITION_BYTES: i32 = 1 << 20;
/// `--follow` looks this often for new partitions.
const REFRESH: Duration = Duration::from_secs(5);
/// How a person sees a null.
const NULL: &str = "(null)";

#[derive(clap::Args)]
pub struct Consume {
    /// The topic's name. Without --offset or --time, the command begins at its start
    topic: String,
    #[command(flatten)]
    from: PositionFlags,
    /// Begins this many offsets before the end of each partition
    #[arg(long, value_name = "NUMBER", conflicts_with_all = ["offset", "time"])]
    last: Option<u32>,
    /// Waits for new records, instead of stopping at the end
    #[arg(long)]
    follow: bool,
    /// Stops after this many records
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// Prints the key and this text before each value
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["details", "json"])]
    key_separator: Option<String>,
    /// Also prints the partition, the offset, the time, the key and the headers
    #[arg(long, conflicts_with = "json")]
    details: bool,
    /// Prints each record whole, as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// The offsets that are still to be read in one partition.
type Unread = std::ops::Range<i64>;

impl Consume {
    pub async fn run(self) -> Result<(), String> {
        self.read().await.map_err(|why| readable(&why))
    }

    async fn read(&self) -> Result<(), String> {
        let position = self.from.position()?.unwrap_or(Position::Start);
        let mut cluster = Cluster::connect(&self.target).await?;
        let id = cluster.topic(&self.topic).await?.topic_id;
        let mut unread = BTreeMap::new();
        for (partition, it) in self.from.locate(&mut cluster, &self.topic, position).await? {
            let end = *it.bounds.end();
            let start = self.last.map_or(it.offset, |last| it.offset.max(end - i64::from(last)));
            unread.insert(partition, start..if self.follow { i64::MAX } else { end });
        }
        self.note_open_transactions(&mut cluster, &Vec::from_iter(unread.keys().copied())).await;

        let mut printer = Printer { flags: self, left: self.count.unwrap_or(u64::MAX) };
        let mut refreshed = Instant::now();
        let mut wait_millis = 0;
        loop {
            unread.retain(|_, offsets| !offsets.is_empty());
            if unread.is_empty() || printer.left == 0 {
                return Ok(());
            }
            let before = unread.clone();
            self.fetch(&mut cluster, &mut unread, wait_millis, &mut printer).await?;
            // An idle leader must not slow down the others.
            wait_millis = if unread == before { WAIT_MILLIS } else { 0 };
            if self.follow && refreshed.elapsed() >= REFRESH {
                let topic = cluster.topic(&self.topic).await?;
                if topic.topic_id != id {
                    return Err(format!("the topic {:?} was deleted, and created again", self.topic));
                }
                for partition in self.from.partitions(&topic)? {
                    unread.entry(partition).or_insert(0..i64::MAX);
                }
                refreshed = Instant::now();
            }
        }
    }

    async fn note_open_transactions(&self, cluster: &mut Cluster<'_>, partitions: &[i32]) {
        // In this order, a record that arrives in between does not look held back.
        let written = next_offsets(cluster, &self.topic, partitions).await;
        let committed = committed_ends(cluster, &self.topic, partitions).await;
        let is_held =
            |it: &&i32| known(&committed, **it).is_some_and(|end| Some(end) < known(&written, **it));
        let held = partitions.iter().filter(is_held).count();
        if held > 0 {
            let held = counted(held, "partition");
            note(&format!(
                "an open transaction holds back records in {held}. Run `stonelogd transaction list`"
            ));
        }
    }

    /// Asks each leader once, and prints what it sends.
    async fn fetch(
        &self,
        cluster: &mut Cluster<'_>,
        unread: &mut BTreeMap<i32, Unread>,
        wait_millis: i32,
        printer: &mut Printer<'_>,
    ) -> Result<(), String> {
        let wanted = Fetch { topic: &self.topic, unread, wait_millis };
        let outcomes = cluster.ask_leaders(&wanted, Vec::from_iter(unread.keys().copied())).await;
        let mut first_error = None;
        for ((partition, outcome), offsets) in outcomes.into_iter().zip(unread.values_mut()) {
            let done = match outcome {
                Ok(fetched) => printer.print_all(partition, fetched, offsets),
                Err(failed) if failed.code == codes::OFFSET_OUT_OF_RANGE => {
                    self.skip_removed(cluster, partition, offsets).await
                }
                Err(failed) => Err(in_partition(&self.topic, partition, &failed)),
            };
            first_error = first_error.or(done.err());
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Retention or a trim can overtake the reader.
    async fn skip_removed(
        &self,
        cluster: &mut Cluster<'_>,
        partition: i32,
        offsets: &mut Unread,
    ) -> Result<(), String> {
        let firsts = all_of(&self.topic, first_offsets(cluster, &self.topic, &[partition]).await)?;
        let Some(first) = firsts.into_values().find(|first| *first > offsets.start) else {
            let why =
                format!("it ends before offset {} now. It was restored, or created again", offsets.start);
            return Err(in_partition(
                &self.topic,
                partition,
                &Failed { code: codes::OFFSET_OUT_OF_RANGE, why },
            ));
        };
        let skipped = format!("{} to {}", offsets.start, first - 1);
        print_error(&format!(
            "stonelogd: partition {partition}: the offsets {skipped} were removed meanwhile\n"
        ));
        offsets.start = first;
        Ok(())
    }
}

struct Fetched {
    records: Bytes,
    aborted: Vec<AbortedTransaction>,
}

struct Fetch<'a> {
    topic: &'a str,
    unread: &'a BTreeMap<i32, Unread>,
    wait_millis: i32,
}

impl ForLeaders for Fetch<'_> {
    const API: (&'static str, i16) = ("Fetch", 11);
    type Request = FetchRequest;
    type Response = FetchResponse;
    type Item = Fetched;

    fn topic(&self) -> &str {
        self.topic
    }

    fn request(&self, partitions: &[i32]) -> FetchRequest {
        let wanted = |partition: &i32| {
            Some(FetchPartition {
                partition: *partition,
                fetch_offset: self.unread.get(partition)?.start,
                partition_max_bytes: PARTITION_BYTES,
                ..Default::default()
            })
        };
        let partitions = partitions.iter().filter_map(wanted).collect();
        FetchRequest {
            max_wait_ms: self.wait_millis,
            min_bytes: 1,
            isolation_level: READ_COMMITTED,
            topics: vec![FetchTopic { topic: self.topic.to_string(), topic_id: None, partitions }],
            ..Default::default()
        }
    }

    fn split(response: FetchResponse) -> Vec<(i32, Code, Fetched)> {
        let fetched = |it: FetchablePartitionResponse| {
            let records = it.records.0.into_iter().next().unwrap_or_default();
            (
                it.partition_index,
                it.error_code,
                Fetched { records, aborted: it.aborted_transactions.unwrap_or_default() },
            )
        };
        response.responses.into_iter().flat_map(|topic| topic.partitions).map(fetched).collect()
    }
}

/// Finds the batches of aborted transactions within one answer.
struct AbortFilter {
    later: Vec<AbortedTransaction>,
    /// The producers whose aborted transaction has begun, and has had no marker yet.
    open: BTreeSet<i64>,
}

impl AbortFilter {
    /// Call this for each batch, in their order.
    fn is_visible(&mut self, batch: &FetchedBatch) -> bool {
        let begun = self.later.extract_if(.., |it| it.first_offset < batch.next_offset);
        self.open.extend(begun.map(|it| it.producer_id));
        match batch.transaction {
            None => !batch.is_marker,
            Some(producer) if batch.is_marker => {
                self.open.remove(&producer);
                false
            }
            Some(producer) => !self.open.contains(&producer),
        }
    }
}

struct Printer<'a> {
    flags: &'a Consume,
    /// The number of records that it may still print.
    left: u64,
}

impl Printer<'_> {
    /// Moves `offsets` past all that it has got.
    fn print_all(&mut self, partition: i32, fetched: Fetched, offsets: &mut Unread) -> Result<(), String> {
        let is_terminal = std::io::stdout().is_terminal();
        let mut filter = AbortFilter { later: fetched.aborted, open: BTreeSet::new() };
        for batch in decode_batches(fetched.records) {
            let batch =
                batch.map_err(|why| format!("partition {partition}, offset {}: {why}", offsets.start))?;
            let is_visible = filter.is_visible(&batch);
            let wanted = batch.records.iter().filter(|(offset, _)| is_visible && offsets.contains(offset));
            let mut text = Vec::new();
            for (offset, record) in wanted.take(usize::try_from(self.left).unwrap_or(usize::MAX)) {
                let line = self.line(partition, *offset, record);
                if !is_terminal && let Some(what) = self.lost_in(record, &line) {
                    self.write(&text)?;
                    return self.refuse(partition, *offset, what);
                }
                text.extend(if is_terminal { shown(line).into_bytes() } else { line });
                text.push(b'\n');
                self.left -= 1;
            }
            self.write(&text)?;
            offsets.start = offsets.start.max(batch.next_offset);
        }
        Ok(())
    }

    fn lost_in(&self, record: &OwnedRecord, line: &[u8]) -> Option<&'static str> {
        if self.flags.json || self.flags.details {
            return None;
        }
        lines::lost_in_text(record, line, self.flags.key_separator.as_deref())
    }

    /// Fails, unless the reader has left before this record.
    fn refuse(&self, partition: i32, offset: i64, what: &str) -> Result<(), String> {
        if self.left == 0 {
            return Ok(());
        }
        Err(format!(
            "partition {partition}, offset {offset}: the record has {what}, which a line of text cannot keep. \
             Use --json"
        ))
    }

    fn line(&self, partition: i32, offset: i64, record: &OwnedRecord) -> Vec<u8> {
        let key = record.key.as_deref().unwrap_or(NULL.as_bytes());
        let value = record.value.as_deref().unwrap_or(NULL.as_bytes());
        match &self.flags.key_separator {
            Some(separator) => [key, separator.as_bytes(), value].concat(),
            None if self.flags.json => {
                lines::to_json(&self.flags.topic, partition, offset, record).into_bytes()
            }
            None if self.flags.details => details(partition, offset, record).into_bytes(),
            None => value.to_vec(),
        }
    }

    fn write(&mut self, text: &[u8]) -> Result<(), String> {
        match std::io::stdout().write_all(text) {
            // A program such as `head` has seen enough.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {
                self.left = 0;
                Ok(())
            }
            written => written.map_err(|error| format!("cannot print: {error}")),
        }
    }
}

fn details(partition: i32, offset: i64, record: &OwnedRecord) -> String {
    let part = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(NULL.to_string(), shown);
    let written = record.timestamp.and_then(|millis| millis.try_into().ok()).map_or("-".to_string(), time);
    let mut line = format!("{partition}:{offset}  {written}  key={}", part(&record.key));
    for (name, value) in &record.headers {
        line += &format!("  header:{}={}", shown(name), part(value));
    }
    format!("{line}  value={}", part(&record.value))
}
