//! An idempotent producer.
//!
//! Invariant: it repeats a batch with the same numbers until it gets a final answer, even across a
//! recovery. Only then does it send the next batch to that partition.

use std::collections::BTreeMap;

use tokio::time::sleep;

use super::batch::{Record, encode};
use super::connection::{Answered, Client, Partition, checked, with};
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::tests::dice::{below, chance, millis, pick};
use crate::tests::judge::model::Shared;

/// What a producer sends to one partition.
#[derive(Default)]
struct Stream {
    id: Option<i64>,
    sequence: i32,
    unanswered: Vec<Record>,
}

pub struct Producer {
    pub client: Client,
    /// Its keys begin with this, so that the order of a key's records is known.
    name: char,
    model: Shared,
    streams: BTreeMap<(Uuid, i32), Stream>,
}

impl Producer {
    pub fn new(name: char, client: Client, model: Shared) -> Producer {
        Producer { client, name, model, streams: BTreeMap::new() }
    }

    /// Sends a few batches to any partitions.
    pub async fn work(&mut self) -> Answered<()> {
        let mut known = self.client.metadata().await?;
        for _ in 0..1 + below(5) {
            let Some(partition) = pick(&known.partitions) else { break };
            let record = |_| {
                (
                    below(if chance(8) { 1000 } else { 24 }),
                    (!chance(6)).then(|| if chance(8) { 400 } else { 20 }),
                )
            };
            if self.send(&partition, &Vec::from_iter((0..1 + below(6)).map(record))).await.is_err() {
                sleep(millis(50, 300)).await;
                known = self.client.metadata().await?;
            }
        }
        Ok(())
    }

    /// Each record is a key and the length of its value. An unanswered batch takes their place.
    pub async fn send(&mut self, to: &Partition, records: &[(usize, Option<usize>)]) -> Answered<()> {
        let stream = self.streams.entry((to.id, to.index)).or_default();
        if stream.id.is_none() {
            let request = InitProducerIdRequest::default();
            let answer: InitProducerIdResponse =
                self.client.call(&to.leader, "InitProducerId", &request).await?;
            stream.id = Some(checked(answer.error_code).map(|()| answer.producer_id)?);
        }
        if stream.unanswered.is_empty() {
            let new = |(key, length): &(usize, _)| {
                self.model.borrow_mut().send(to, format!("{}{key}", self.name), *length)
            };
            stream.unanswered = records.iter().map(new).collect();
        } else {
            stream.unanswered.iter().for_each(|record| self.model.borrow_mut().repeat(record.number));
        }
        let records = encode(&stream.unanswered, stream.id.unwrap(), None, stream.sequence);
        let partition_data = vec![PartitionProduceData { index: to.index, records }];
        let topic_data = vec![with!(TopicProduceData { topic_id: Some(to.id), partition_data })];
        let request = with!(ProduceRequest { acks: -1, timeout_ms: 3000, topic_data });
        let answer: ProduceResponse = self.client.call(&to.leader, "Produce", &request).await?;
        let answer = &answer.responses[0].partition_responses[0];
        match answer.error_code {
            codes::NONE => {
                for (offset, record) in (answer.base_offset..).zip(stream.unanswered.drain(..)) {
                    self.model.borrow_mut().acknowledge(record.number, offset);
                    stream.sequence += 1;
                }
            }
            codes::OUT_OF_ORDER_SEQUENCE_NUMBER => *stream = Stream::default(),
            _ => {}
        }
        checked(answer.error_code)
    }
}
