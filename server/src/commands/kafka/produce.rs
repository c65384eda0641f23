//! `stonelogd produce`: an idempotent producer that reads standard input.
//!
//! Invariant: it sends a part of the input only after all lines before it are stored. So an error can say
//! where to go on.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Stdin};

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use stonelog_cluster::kafka::{OwnedRecord, Producer, encode_batch};

use super::answers::{Failed, check, in_partition};
use super::cluster::{Cluster, ForLeaders, Receiver, TIMEOUT_MILLIS};
use super::lines;
use super::output::{Action, Output, counted};
use super::position::choose_partitions;
use crate::commands::remote::Target;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::support::limits::REQUEST_BYTES;
use crate::support::system::{now_millis, random, spawn_blocking};

/// A part of the input has one line, and what has arrived with it, up to this size.
const PART_BYTES: usize = 256 << 10;
/// A request ends with the record that crosses this size.
const ROUND_BYTES: usize = 512 << 10;
/// What a record adds to a request beside its bytes, at most, if it has a batch of its own.
const OVERHEAD: usize = 128;
const RECORD_BYTES: usize = REQUEST_BYTES - 2 * ROUND_BYTES;
/// JSON can spell a byte with six.
const LINE_BYTES: usize = 6 * RECORD_BYTES;

#[derive(clap::Args)]
pub struct Produce {
    /// The topic's name. Its first use creates it, unless the node forbids that
    topic: String,
    /// The partition [default: by the key, as Kafka's Java client chooses it]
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
}

fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a header as NAME=VALUE")?;
    Ok((name.to_string(), value.to_string()))
}

impl Action for Produce {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("records", 0);
        let mut sender = Sender::start(target, &self.topic, self.partition).await?;
        let mut input = BufReader::with_capacity(PART_BYTES, std::io::stdin());
        let mut lines_done = 0;
        let mut stored = 0;
        loop {
            let reading = spawn_blocking(move || (read_part(&mut input), input));
            let (part, returned) = reading.await.map_err(|error| error.to_string())?;
            input = returned;
            let part = part.map_err(|why| format!("{why}. {}", progress(lines_done)))?;
            if part.is_empty() {
                return output.say(&format!("Stored {}.\n", counted(stored, "record")));
            }

            let Parsed { records, lines, fault } = self.parse(&part, lines_done == 0);
            let count = records.len();
            sender.send(records).await.map_err(|why| {
                format!(
                    "{why}. {}. The next {} may be stored too",
                    progress(lines_done),
                    counted(lines, "line")
                )
            })?;
            lines_done += lines;
            stored += count;
            output.set("records", stored);
            if let Some(why) = fault {
                return Err(format!("line {}: {why}. {}", lines_done + 1, progress(lines_done)));
            }
        }
    }
}

fn progress(lines: usize) -> String {
    format!("The command has stored {}", counted(lines, "line"))
}

/// Waits for one line, and adds those that have arrived with it. The part is empty at the end of the input.
fn read_part(input: &mut BufReader<Stdin>) -> Result<Vec<Vec<u8>>, String> {
    let mut part = Vec::new();
    loop {
        let mut line = Vec::new();
        let read = input.by_ref().take(LINE_BYTES as u64 + 1).read_until(b'\n', &mut line);
        if read.map_err(|error| format!("cannot read standard input: {error}"))? == 0 {
            return Ok(part);
        }
        if line.pop_if(|last| *last == b'\n').is_some() {
            line.pop_if(|last| *last == b'\r');
        }
        part.push(line);
        if !input.buffer().contains(&b'\n') {
            return Ok(part);
        }
    }
}

/// A part of the input, up to its first wrong line.
#[derive(Default)]
struct Parsed {
    records: Vec<OwnedRecord>,
    lines: usize,
    /// What is wrong with the next line.
    fault: Option<String>,
}

impl Produce {
    fn parse(&self, part: &[Vec<u8>], is_first_part: bool) -> Parsed {
        let mut parsed = Parsed::default();
        for line in part {
            let is_first_line = is_first_part && parsed.lines == 0;
            match self.parse_line(line, is_first_line) {
                Ok(record) => parsed.records.extend(record),
                Err(why) => return Parsed { fault: Some(why), ..parsed },
            }
            parsed.lines += 1;
        }
        parsed
    }

    fn parse_line(&self, line: &[u8], is_first: bool) -> Result<Option<OwnedRecord>, String> {
        let line = if is_first { without_byte_order_mark(line)? } else { line };
        match self.record_of(line) {
            Ok(record) => Ok(Some(record)),
            // Editors leave blank lines. One is a record only if it needs no key and no JSON.
            Err(_) if line.trim_ascii().is_empty() => Ok(None),
            Err(why) => Err(why),
        }
    }

    fn record_of(&self, line: &[u8]) -> Result<OwnedRecord, String> {
        let mut record = match self.json_input {
            true => lines::from_json(line)?,
            false => lines::from_text(line, self.key_separator.as_deref())?,
        };
        record.timestamp = record.timestamp.or_else(|| Some(now_millis()));
        record.key = record.key.or_else(|| self.record_key.clone().map(String::into_bytes));
        let headers = self.header.iter().cloned();
        record.headers.extend(headers.map(|(name, value)| (name.into_bytes(), Some(value.into_bytes()))));
        if record.bytes() > RECORD_BYTES {
            return Err(format!("a record can have at most {RECORD_BYTES} bytes"));
        }
        Ok(record)
    }
}

fn without_byte_order_mark(line: &[u8]) -> Result<&[u8], String> {
    if line.starts_with(&[0xff, 0xfe]) || line.starts_with(&[0xfe, 0xff]) {
        return Err("the input is UTF-16. Save it as UTF-8".to_string());
    }
    Ok(line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line))
}

struct Sender<'a> {
    cluster: Cluster<'a>,
    topic: &'a str,
    /// Those that may get records.
    partitions: Vec<i32>,
    /// The records without a key go to the same partition, and so keep their order.
    keyless: usize,
    producer: Producer,
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
}

impl<'a> Sender<'a> {
    async fn start(target: &'a Target, topic: &'a str, partition: Option<u16>) -> Result<Sender<'a>, String> {
        let mut cluster = Cluster::connect(target).await?;
        let partitions = choose_partitions(&cluster.topic_for_writing(topic).await?, partition)?;
        let request = InitProducerIdRequest::default();
        let codes_of = |it: &InitProducerIdResponse| vec![it.error_code];
        let answer = cluster.ask(Receiver::AnyNode, ("InitProducerId", 1, &request), codes_of).await?;
        check(answer.error_code, None).map_err(|why| format!("cannot write to {topic:?}: {why}"))?;
        let producer = Producer { id: answer.producer_id, epoch: answer.producer_epoch };
        let keyless = usize::from(random() as u16);
        Ok(Sender { cluster, topic, partitions, keyless, producer, sequences: BTreeMap::new() })
    }

    fn partition_of(&self, record: &OwnedRecord) -> Option<i32> {
        let number = record.key.as_deref().map_or(self.keyless, |key| (murmur2(key) & 0x7fff_ffff) as usize);
        self.partitions.get(number.checked_rem(self.partitions.len())?).copied()
    }

    async fn send(&mut self, records: Vec<OwnedRecord>) -> Result<(), String> {
        let mut waiting = BTreeMap::<i32, Vec<OwnedRecord>>::new();
        for record in records {
            let partition = self.partition_of(&record).ok_or("the topic has no partitions")?;
            waiting.entry(partition).or_default().push(record);
        }
        // The most records of one batch. It falls while the topic finds a batch too large.
        let mut most = usize::MAX;
        while !waiting.is_empty() {
            let batches = self.next_batches(&waiting, most);
            let wanted = Batches { topic: self.topic, batches: &batches };
            let outcomes = self.cluster.ask_leaders(&wanted, Vec::from_iter(batches.keys().copied())).await;
            for ((partition, outcome), (_, count)) in outcomes.into_iter().zip(batches.into_values()) {
                match outcome {
                    Ok(()) => {
                        self.advance(partition, count);
                        waiting.entry(partition).or_default().drain(..count);
                    }
                    Err(failed) if failed.code == codes::MESSAGE_TOO_LARGE && count > 1 => most = count / 2,
                    Err(failed) => return Err(in_partition(self.topic, partition, &explained(failed))),
                }
            }
            waiting.retain(|_, records| !records.is_empty());
        }
        Ok(())
    }

    /// The first of the waiting records, as far as they fit into one request.
    fn next_batches(
        &self,
        waiting: &BTreeMap<i32, Vec<OwnedRecord>>,
        most: usize,
    ) -> BTreeMap<i32, (Bytes, usize)> {
        let mut batches = BTreeMap::new();
        let mut bytes = 0;
        for (partition, records) in waiting {
            let mut count = 0;
            for record in records.iter().take(most) {
                if bytes >= ROUND_BYTES {
                    break;
                }
                bytes += record.bytes() + OVERHEAD;
                count += 1;
            }
            let Some(records) = records.get(..count).filter(|records| !records.is_empty()) else { break };
            let sequence = self.sequences.get(partition).copied().unwrap_or(0);
            batches.insert(*partition, (encode_batch(records, self.producer, sequence), count));
        }
        batches
    }

    /// Sequence numbers begin again at 0 after `i32::MAX`.
    fn advance(&mut self, partition: i32, count: usize) {
        let sequence = self.sequences.entry(partition).or_default();
        *sequence = sequence.wrapping_add(i32::try_from(count).unwrap_or(i32::MAX)) & i32::MAX;
    }
}

fn explained(failed: Failed) -> Failed {
    let why = match failed.code {
        codes::MESSAGE_TOO_LARGE => "a record is larger than the topic's max.message.bytes",
        codes::INVALID_RECORD => "a record is refused. In a compacted topic, each needs a key",
        codes::INVALID_TIMESTAMP => "the topic's message.timestamp configs refuse the time of a record",
        _ => return failed,
    };
    Failed { why: why.to_string(), ..failed }
}

struct Batches<'a> {
    topic: &'a str,
    /// Each with the number of its records.
    batches: &'a BTreeMap<i32, (Bytes, usize)>,
}

impl ForLeaders for Batches<'_> {
    const API: (&'static str, i16) = ("Produce", 8);
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    type Item = ();

    fn topic(&self) -> &str {
        self.topic
    }

    fn request(&self, partitions: &[i32]) -> ProduceRequest {
        let data = |index: &i32| {
            Some(PartitionProduceData { index: *index, records: self.batches.get(index)?.0.clone() })
        };
        let partition_data = partitions.iter().filter_map(data).collect();
        let topic_data =
            vec![TopicProduceData { name: self.topic.to_string(), topic_id: None, partition_data }];
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: TIMEOUT_MILLIS, topic_data }
    }

    fn split(response: ProduceResponse) -> Vec<(i32, Code, ())> {
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
        partitions.map(|it| (it.index, it.error_code, ())).collect()
    }
}

/// MurmurHash2 with Kafka's seed. So a key goes to the same partition as from the Java client.
fn murmur2(key: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ u32::try_from(key.len()).unwrap_or(u32::MAX);
    let (words, tail) = key.as_chunks::<4>();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ word >> 24).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    hash ^ hash >> 15
}
