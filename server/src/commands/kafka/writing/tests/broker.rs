//! A model of two brokers with one topic, behind a link of any speed. It speaks Kafka's protocol.
//!
//! Invariant: as in Kafka, it checks the records first. Then it takes a batch for a repetition if the producer,
//! the sequence number and the length match, whatever the records are.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use stonelog_cluster::kafka::{Claims, decode_batches};
use tokio::io::AsyncReadExt;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use crate::net::frames;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::protocol::requests::{self, Request};
use crate::protocol::wire::Uuid;
use crate::support::system::{TcpListener, TcpStream};

const PORTS: [u16; 2] = [9092, 9093];
/// The lower byte of a batch's attributes.
const CODEC_BYTE: usize = 22;

/// What happens to one batch.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Event {
    Normal,
    RequestLost,
    AnswerLost,
    /// It is stored, and the connection stays open without an answer.
    Silence,
    /// The connection ends, and the batch arrives just after the next one.
    Late,
    /// An error, and nothing is stored.
    Before(Code),
    /// An error, although the batch is stored.
    After(Code),
    /// From now on, the topic refuses the first record with this code.
    FirstInvalid(Code),
    LastInvalid(Code),
    /// From now on, the partition refuses the producer with this code.
    Fence(Code),
}

#[derive(Clone)]
struct Batch {
    partition: i32,
    producer: u64,
    sequence: u32,
    numbers: Vec<u64>,
    /// The bytes of its records, without their framing.
    unpacked: usize,
    largest_record: usize,
    timestamps: Vec<i64>,
}

#[derive(Default)]
pub struct Broker {
    /// The numbers of the stored records, by partition.
    pub logs: Vec<Vec<u64>>,
    pub events: VecDeque<Event>,
    pub invalid: BTreeMap<u64, Code>,
    /// Whether a refusal lists the invalid records.
    pub names_records: bool,
    pub max_message_bytes: Option<usize>,
    /// As with `compression.type=uncompressed`, that limit applies after decompression too.
    pub stores_uncompressed: bool,
    /// Kafka's `max.decompressed.message.bytes`. It applies to each record of a compressed batch.
    pub max_decompressed_bytes: Option<usize>,
    /// `None` if the user may not read the configs.
    pub retention_millis: Option<i64>,
    /// The timestamp of each record in the last batch that had it.
    pub timestamps: BTreeMap<u64, i64>,
    /// Among the batches of several records: the most bytes on the wire, and the most after decompression.
    pub largest_batch: usize,
    pub largest_unpacked: usize,
    /// The records that the topic has refused alone, or by name.
    pub blamed: BTreeSet<u64>,
    /// The link's bytes per second, from this much traffic on.
    pub speeds: BTreeMap<usize, u32>,
    pub latency: Duration,
    /// Kafka has none.
    pub request_limit: Option<Duration>,
    pub traffic: usize,
    pub requests: usize,
    producers: i64,
    /// The first sequence number and the length of each batch, by partition and producer.
    streams: BTreeMap<(i32, u64), Vec<(u32, u32)>>,
    fenced: BTreeMap<(i32, u64), Code>,
    late: Option<Batch>,
}

pub type Shared = Rc<RefCell<Broker>>;

impl Broker {
    pub fn new(partitions: usize) -> Broker {
        let request_limit = Some(crate::support::limits::SLOW_CLIENT);
        Broker { logs: vec![Vec::new(); partitions], request_limit, ..Broker::default() }
    }

    pub async fn start(self) -> Shared {
        let shared = Rc::new(RefCell::new(self));
        let link = Rc::new(tokio::sync::Mutex::new(()));
        for port in PORTS {
            let listener = TcpListener::bind(([127, 0, 0, 1], port).into()).await.unwrap();
            let (shared, link) = (shared.clone(), link.clone());
            spawn_local(async move {
                while let Ok((socket, _)) = poll_fn(|context| listener.poll_accept(context)).await {
                    spawn_local(serve(shared.clone(), link.clone(), socket));
                }
            });
        }
        shared
    }

    fn metadata(&self) -> MetadataResponse {
        let broker = |(port, node_id): (u16, i32)| MetadataResponseBroker {
            node_id,
            host: "127.0.0.1".into(),
            port: port.into(),
            rack: None,
        };
        let partition = |index| MetadataResponsePartition {
            partition_index: index,
            leader_id: index % 2,
            ..Default::default()
        };
        let partitions = (0..self.logs.len() as i32).map(partition).collect();
        let topic = MetadataResponseTopic {
            name: Some("t".into()),
            topic_id: Uuid(1),
            partitions,
            ..Default::default()
        };
        let brokers = PORTS.into_iter().zip(0..).map(broker).collect();
        MetadataResponse { brokers, topics: vec![topic], ..Default::default() }
    }

    fn configs(&self) -> DescribeConfigsResponse {
        let config = |millis: i64| DescribeConfigsResourceResult {
            name: "retention.ms".into(),
            value: Some(millis.to_string()),
            ..Default::default()
        };
        let configs = Vec::from_iter(self.retention_millis.map(config));
        let error_code = if configs.is_empty() { codes::TOPIC_AUTHORIZATION_FAILED } else { codes::NONE };
        let results = vec![DescribeConfigsResult { error_code, configs, ..Default::default() }];
        DescribeConfigsResponse { results, ..Default::default() }
    }

    /// An error is the event that prevents the answer.
    fn answer(&mut self, frame: &Bytes) -> Result<Vec<Bytes>, Event> {
        self.requests += 1;
        assert!(self.requests < 100_000, "the sender makes no progress");
        let (header, request) = requests::decode(frame).unwrap();
        Ok(match request {
            Request::Metadata(_) => header.frame(&self.metadata()),
            Request::InitProducerId(_) => {
                self.producers += 1;
                header.frame(&InitProducerIdResponse { producer_id: self.producers, ..Default::default() })
            }
            Request::Produce(request) => {
                let answers =
                    Vec::from_iter(request.topic_data[0].partition_data.iter().map(|it| self.produce(it)));
                let partition_responses = answers.into_iter().collect::<Result<_, _>>()?;
                let responses = vec![TopicProduceResponse { partition_responses, ..Default::default() }];
                header.frame(&ProduceResponse { responses, ..Default::default() })
            }
            Request::DescribeConfigs(_) => header.frame(&self.configs()),
            _ => panic!("the model lacks {}", header.name()),
        })
    }

    fn produce(&mut self, data: &PartitionProduceData) -> Result<PartitionProduceResponse, Event> {
        let batch = Batch::of(data);
        let mut event = self.events.pop_front().unwrap_or(Event::Normal);
        if batch.numbers.len() > 1 {
            self.largest_batch = self.largest_batch.max(data.records.len());
            self.largest_unpacked = self.largest_unpacked.max(batch.unpacked);
        }
        let stored_bytes = if self.stores_uncompressed { batch.unpacked } else { data.records.len() };
        if self.max_message_bytes.is_some_and(|most| stored_bytes > most) {
            event = Event::Before(codes::MESSAGE_TOO_LARGE);
        }
        let is_compressed = data.records[CODEC_BYTE] & 7 != 0;
        if is_compressed && self.max_decompressed_bytes.is_some_and(|most| batch.largest_record > most) {
            return Ok(PartitionProduceResponse {
                index: data.index,
                error_code: codes::INVALID_RECORD,
                ..Default::default()
            });
        }
        self.timestamps.extend(batch.numbers.iter().zip(&batch.timestamps));
        let late = self.late.take();
        let outcome = self.apply(event, &batch);
        if let Some(late) = late {
            self.append(&late);
        }
        let mut answer =
            PartitionProduceResponse { index: data.index, error_code: outcome?, ..Default::default() };
        let is_invalid = [codes::INVALID_RECORD, codes::INVALID_TIMESTAMP].contains(&answer.error_code);
        let is_large = [codes::MESSAGE_TOO_LARGE, codes::RECORD_LIST_TOO_LARGE].contains(&answer.error_code);
        if (is_invalid || is_large) && batch.numbers.len() == 1 {
            self.blamed.extend(&batch.numbers);
        }
        for (number, batch_index) in
            batch.numbers.iter().zip(0..).filter(|_| is_invalid && self.names_records)
        {
            let Some(code) = self.invalid.get(number) else { continue };
            let why = if *code == codes::INVALID_RECORD { "no key" } else { "Timestamp out of range" };
            answer
                .record_errors
                .push(BatchIndexAndErrorMessage { batch_index, batch_index_error_message: Some(why.into()) });
            self.blamed.insert(*number);
        }
        Ok(answer)
    }

    fn apply(&mut self, event: Event, batch: &Batch) -> Result<Code, Event> {
        match event {
            Event::RequestLost => return Err(event),
            Event::Before(code) => return Ok(code),
            Event::Late => {
                self.late = Some(batch.clone());
                return Err(event);
            }
            Event::FirstInvalid(code) => self.invalid.extend(batch.numbers.first().map(|it| (*it, code))),
            Event::LastInvalid(code) => self.invalid.extend(batch.numbers.last().map(|it| (*it, code))),
            Event::Fence(code) => self.fenced.extend([((batch.partition, batch.producer), code)]),
            Event::Normal | Event::AnswerLost | Event::Silence | Event::After(_) => {}
        }
        let code = self.append(batch);
        match event {
            Event::AnswerLost | Event::Silence => Err(event),
            Event::After(code) => Ok(code),
            _ => Ok(code),
        }
    }

    fn append(&mut self, batch: &Batch) -> Code {
        let stream = (batch.partition, batch.producer);
        let invalid = batch.numbers.iter().filter_map(|number| self.invalid.get(number)).min();
        if let Some(code) = invalid.or(self.fenced.get(&stream)) {
            return *code;
        }
        let known = self.streams.entry(stream).or_default();
        let claim = (batch.sequence, batch.numbers.len() as u32);
        if known.iter().rev().take(5).any(|it| *it == claim) {
            return codes::NONE;
        }
        if known.last().is_some_and(|(first, length)| first + length != batch.sequence) {
            return codes::OUT_OF_ORDER_SEQUENCE_NUMBER;
        }
        known.push(claim);
        self.logs[batch.partition as usize].extend(&batch.numbers);
        codes::NONE
    }

    /// Counts the bytes, and returns the time that they take.
    fn carry(&mut self, bytes: usize) -> Option<Duration> {
        self.traffic += bytes;
        let (_, speed) = self.speeds.range(..self.traffic).next_back()?;
        Some(Duration::from_secs(bytes as u64) / *speed)
    }
}

impl Batch {
    fn of(data: &PartitionProduceData) -> Batch {
        let (producer, _, sequence) = Claims::of(&data.records).unwrap().numbers.unwrap();
        let records = Vec::from_iter(decode_batches(data.records.clone()).flat_map(|it| it.unwrap().records));
        let unpacked = records.iter().map(|(_, it)| it.bytes()).sum();
        let largest_record = records.iter().map(|(_, it)| it.bytes()).max().unwrap();
        let timestamps = records.iter().map(|(_, it)| it.timestamp.unwrap()).collect();
        let numbers =
            records.into_iter().map(|(_, it)| u64::from_le_bytes(*it.value.unwrap().first_chunk().unwrap()));
        Batch {
            partition: data.index,
            producer,
            sequence,
            numbers: numbers.collect(),
            unpacked,
            largest_record,
            timestamps,
        }
    }
}

/// Like a proxy with a large buffer, the link takes a whole request at once. All connections share its speed.
async fn serve(broker: Shared, link: Rc<tokio::sync::Mutex<()>>, mut socket: TcpStream) -> Option<()> {
    loop {
        let mut frame = vec![0; socket.read_u32().await.ok()? as usize];
        socket.read_exact(&mut frame).await.ok()?;
        let transfer = async {
            for packet in frame.chunks(1000) {
                let Some(time) = broker.borrow_mut().carry(packet.len()) else { continue };
                let _turn = link.lock().await;
                // The client may hang up meanwhile.
                timeout(time, socket.read_u8()).await.err()?;
            }
            Some(())
        };
        let limit = broker.borrow().request_limit.unwrap_or(Duration::MAX);
        timeout(limit, transfer).await.ok()??;
        let answer = broker.borrow_mut().answer(&frame.into());
        if answer == Err(Event::Silence) {
            socket.read_u8().await.ok()?;
        }
        let latency = broker.borrow().latency;
        sleep(latency).await;
        frames::write(&mut socket, &answer.ok()?).await.ok()?;
    }
}
