//! `stonelogd produce`: writes the lines of standard input.
//!
//! Invariant: it sends a part of the input only after all lines before it are stored. So an error can say
//! where to go on.

use std::collections::BTreeMap;

use clap::builder::NonEmptyStringValueParser;

use super::input::{Input, Oddity, lines_of, without_byte_order_mark};
use super::outbox::Outbox;
use super::pace::Pace;
use super::packing::Compression;
use super::retention::Retention;
use super::sender::Sender;
use crate::commands::kafka::cluster::Cluster;
use crate::commands::kafka::lines;
use crate::commands::kafka::output::{Action, Output, Warning, counted};
use crate::commands::remote::Target;
use crate::support::system::{now_millis, random};

/// A message names this many ranges of lines.
const EXAMPLES: usize = 8;

#[derive(clap::Args)]
pub struct Produce {
    /// The topic's name. Its first use creates it, unless the node forbids that
    topic: String,
    /// The partition [default: the one in the JSON, or else by the key, as Kafka's Java client chooses it]
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u16>,
    /// The key of all records
    #[arg(long, value_name = "KEY", conflicts_with_all = ["key_separator", "json_input"])]
    record_key: Option<String>,
    /// Each line has a key, this text, and a value
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// A header for all records. Repeat it for more
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_header)]
    header: Vec<(String, String)>,
    /// Each line is a record in JSON, as `consume --json` prints it
    #[arg(long, conflicts_with = "key_separator")]
    json_input: bool,
    /// Compresses each batch of records
    #[arg(long, value_name = "CODEC", value_enum, default_value_t)]
    compression: Compression,
}

fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a header as NAME=VALUE")?;
    Ok((name.to_string(), value.to_string()))
}

/// The first line that is not stored, and why.
type Fault = (u64, String);

struct Run<'a> {
    flags: &'a Produce,
    sender: Sender<'a>,
    /// The number of the last line that was read.
    line: u64,
    oddities: BTreeMap<Oddity, Warning>,
}

impl Action for Produce {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("records", 0);
        let cluster = Cluster::connect(target).await?;
        let pace = Pace::for_steady_link();
        let sender =
            Sender::start(cluster, &self.topic, self.partition, random() as u16, pace, self.compression)
                .await?;
        let mut run = Run { flags: self, sender, line: 0, oddities: BTreeMap::new() };
        let mut retention = Retention::new(&self.topic);
        let mut input = Input::start()?;
        let mut stored = 0;
        loop {
            let mut outbox = Outbox::default();
            let mut fault = match input.next_part().await {
                Ok(part) if part.is_empty() => {
                    return output.say(&format!("Stored {}.\n", counted(stored, "record")));
                }
                Ok(part) => run.parse(&part, &mut outbox).err(),
                Err(why) => Some((run.line + 1, why)),
            };
            // stonelogd counts the age of a record from its arrival.
            if self.json_input && !run.sender.cluster.is_stonelogd {
                fault = cut_at_old_line(&mut retention, &mut run.sender.cluster, &mut outbox).await.or(fault);
            }
            let fault = send(&mut run.sender, &mut outbox).await.or(fault);
            stored += outbox.stored.len();
            output.set("records", stored);
            if let Some(fault) = fault {
                return Err(report(fault, &outbox, output));
            }
        }
    }
}

impl Run<'_> {
    /// Adds the lines up to the first wrong one.
    fn parse(&mut self, part: &[u8], outbox: &mut Outbox) -> Result<(), Fault> {
        let now_millis = now_millis();
        lines_of(part).try_for_each(|line| {
            self.line += 1;
            self.add(line, now_millis, outbox).map_err(|why| (self.line, why))
        })
    }

    fn add(&mut self, line: &[u8], now_millis: i64, outbox: &mut Outbox) -> Result<(), String> {
        let flags = self.flags;
        let line = if self.line == 1 { without_byte_order_mark(line)? } else { line };
        let parsed = match flags.json_input {
            true => lines::from_json(line),
            false => lines::from_text(line, flags.key_separator.as_deref()).map(|record| (record, None)),
        };
        // Valid JSON shows that the line was read rightly.
        if (!flags.json_input || parsed.is_err())
            && let Some(oddity) = Oddity::of(line)
        {
            self.oddities
                .entry(oddity)
                .or_default()
                .once(|| format!("line {} {}", self.line, oddity.words()));
        }
        let (mut record, named) = match parsed {
            // Editors leave blank lines. One is a record only if it needs no key and no JSON.
            Err(_) if line.trim_ascii().is_empty() => return Ok(()),
            parsed => parsed?,
        };
        record.timestamp = record.timestamp.or(Some(now_millis));
        record.key = record.key.or_else(|| flags.record_key.clone().map(String::into_bytes));
        let headers = flags.header.iter().cloned();
        record.headers.extend(headers.map(|(name, value)| (name.into_bytes(), Some(value.into_bytes()))));
        let named = named.filter(|_| flags.partition.is_none());
        outbox.add(self.sender.partition_of(&record, named)?, self.line, record)
    }
}

/// Removes the first line that Apache Kafka would delete early, and those after it.
pub(super) async fn cut_at_old_line(
    retention: &mut Retention<'_>,
    cluster: &mut Cluster<'_>,
    outbox: &mut Outbox,
) -> Option<Fault> {
    let cutoff = retention.cutoff(cluster, outbox.oldest_millis).await?;
    let line = outbox.first_before(cutoff)?;
    outbox.cut_from(line);
    let why = format!(
        "its timestamp is {retention}. Apache Kafka would delete it early. Raise retention.ms, or remove the field \
         `timestamp` from the lines"
    );
    Some((line, why))
}

/// After a refused line, it still sends those before it. It never sends a line that could then be stored twice.
pub(super) async fn send(sender: &mut Sender<'_>, outbox: &mut Outbox) -> Option<Fault> {
    let mut fault = None;
    while outbox.first_waiting().is_some() {
        let outcome = sender.round(outbox).await;
        fault = fault.into_iter().chain(outbox.refused.drain(..)).min();
        if let Err(why) = outcome {
            return fault.into_iter().chain(outbox.first_waiting().map(|line| (line, why))).min();
        }
        if let Some((line, _)) = &fault {
            outbox.cut_from(*line);
        }
    }
    fault
}

/// Partitions get their records at the same time, so lines after the fault can be stored too.
fn report((line, why): Fault, outbox: &Outbox, output: &mut Output) -> String {
    let later = ranges(outbox.stored.iter().copied().filter(|stored| *stored > line).collect());
    let uncertain = ranges(Vec::from_iter(outbox.uncertain()));
    let mut text =
        format!("line {line}: {why}. The command has stored {} before it", counted(line - 1, "line"));
    if !later.is_empty() {
        text += &format!(". These lines are stored too: {}", in_words(&later));
    }
    if !uncertain.is_empty() {
        text += &format!(". These lines may be stored: {}", in_words(&uncertain));
    }
    output.set("failed_line", line);
    output.set("later_lines", serde_json::json!(later));
    output.set("uncertain_lines", serde_json::json!(uncertain));
    text
}

/// The first and the last number of each run.
fn ranges(mut numbers: Vec<u64>) -> Vec<(u64, u64)> {
    numbers.sort_unstable();
    numbers
        .chunk_by(|one, next| one + 1 == *next)
        .filter_map(|run| Some((*run.first()?, *run.last()?)))
        .collect()
}

fn in_words(ranges: &[(u64, u64)]) -> String {
    let word = |(first, last): &(u64, u64)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let text = Vec::from_iter(ranges.iter().take(EXAMPLES).map(word)).join(", ");
    let more: u64 = ranges.iter().skip(EXAMPLES).map(|(first, last)| last - first + 1).sum();
    match ranges.last().filter(|_| more > 0) {
        Some((_, last)) => format!("{text}, and {more} more up to {last}"),
        None => text,
    }
}
