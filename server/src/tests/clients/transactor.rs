//! A transactional producer, in either protocol. It also crashes, repeats old requests, and wakes as a zombie.
//!
//! Invariant: it asks for a commit only after all its writes were acknowledged. After any failure, it begins
//! as a new instance.

use std::collections::BTreeMap;

use tokio::time::sleep;

use super::batch::encode;
use super::connection::{Answered, Client, Partition, SILENCE, checked, with};
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::tests::dice::{below, chance, millis, pick};
use crate::tests::judge::model::Shared;
use crate::tests::judge::model::transactions::Outcome;

/// Each is a transactional id, a group, and the start of keys. The first uses the classic protocol.
pub const NAMES: [char; 2] = ['t', 'u'];
const REFUSALS: [i16; 3] =
    [codes::PRODUCER_FENCED, codes::INVALID_TXN_STATE, codes::INVALID_PRODUCER_ID_MAPPING];

#[derive(Default)]
struct Instance {
    id: i64,
    epoch: i16,
    sequences: BTreeMap<(Uuid, i32), i32>,
    /// The number of its transaction in the model.
    number: usize,
}

pub struct Transactor {
    pub client: Client,
    name: char,
    model: Shared,
    coordinator: String,
    instance: Option<Instance>,
    /// Requests of earlier epochs, which the network can deliver again.
    old_batch: Option<(String, ProduceRequest)>,
    old_end: Option<EndTxnRequest>,
}

impl Transactor {
    pub fn new(name: char, mut client: Client, model: Shared) -> Transactor {
        client.is_classic = name == NAMES[0];
        Transactor {
            client,
            name,
            model,
            coordinator: String::new(),
            instance: None,
            old_batch: None,
            old_end: None,
        }
    }

    /// Runs one transaction.
    pub async fn work(&mut self) -> Answered<()> {
        let all = self.client.metadata().await?.partitions;
        self.coordinator = self.client.coordinator(1).await?;
        let mut own = match self.instance.take() {
            Some(own) => own,
            None => self.init().await?,
        };
        self.write(&mut own, &all).await?;
        match below(12) {
            0 => return Ok(()),
            1 => {
                let mut zombie = std::mem::replace(&mut own, self.init().await?);
                self.write(&mut own, &all).await?;
                let _ = self.send(&mut zombie, &pick(&all).ok_or(SILENCE)?).await;
                let _ = self.end(&mut zombie, true).await;
            }
            2 | 3 => self.replay().await,
            4 | 5 => sleep(millis(100, 3000)).await,
            _ => {}
        }
        self.finish(own, !chance(3)).await
    }

    /// Writes one transaction, and aborts it. The inner error is that of the write.
    pub async fn abort_one(&mut self) -> Answered<Answered<()>> {
        let all = self.client.metadata().await?.partitions;
        self.coordinator = self.client.coordinator(1).await?;
        let mut own = self.init().await?;
        own.number = self.model.borrow_mut().begin();
        let sent = self.send(&mut own, all.first().ok_or(SILENCE)?).await;
        self.finish(own, false).await?;
        Ok(sent)
    }

    async fn init(&mut self) -> Answered<Instance> {
        let request = with!(InitProducerIdRequest {
            transactional_id: Some(self.name.into()),
            transaction_timeout_ms: 2500
        });
        let answer: InitProducerIdResponse =
            self.client.call(&self.coordinator, "InitProducerId", &request).await?;
        checked(answer.error_code)
            .map(|()| with!(Instance { id: answer.producer_id, epoch: answer.producer_epoch }))
    }

    async fn write(&mut self, own: &mut Instance, all: &[Partition]) -> Answered<()> {
        own.number = self.model.borrow_mut().begin();
        for _ in 0..1 + below(3) {
            let to = pick(all).ok_or(SILENCE)?;
            if self.client.is_classic {
                let topics = vec![TxnTopic { name: to.topic.clone(), partitions: vec![to.index] }];
                let request = AddPartitionsToTxnRequest {
                    transactional_id: self.name.into(),
                    producer_id: own.id,
                    producer_epoch: own.epoch,
                    topics,
                };
                let answer: TxnPartitionsResponse =
                    self.client.call(&self.coordinator, "AddPartitionsToTxn", &request).await?;
                checked(answer.topics[0].partitions[0].error_code)?;
            }
            self.send(own, &to).await?;
        }
        if chance(3) { Ok(()) } else { self.add_offset(own, &all[0]).await }
    }

    async fn send(&mut self, own: &mut Instance, to: &Partition) -> Answered<()> {
        let new = |_| {
            let mut model = self.model.borrow_mut();
            let record = model.send(to, format!("{}{}", self.name, below(6)), (!chance(8)).then_some(20));
            model.include(own.number, record.number);
            record
        };
        let (records, sequence) =
            (Vec::from_iter((0..1 + below(3)).map(new)), own.sequences.entry((to.id, to.index)).or_default());
        let batch = encode(&records, own.id, Some(own.epoch), *sequence);
        *sequence += records.len() as i32;
        let partition_data = vec![PartitionProduceData { index: to.index, records: batch }];
        let topic_data =
            vec![TopicProduceData { name: to.topic.clone(), topic_id: Some(to.id), partition_data }];
        let request = ProduceRequest {
            transactional_id: Some(self.name.into()),
            acks: -1,
            timeout_ms: 3000,
            topic_data,
        };
        let first = match self.produce(&to.leader, &request).await {
            Ok(first) => first,
            Err(_) => self.produce(&to.leader, &request).await?,
        };
        let offsets = records.iter().map(|record| record.number).zip(first..);
        self.model.borrow_mut().transactions[own.number].records.extend(offsets);
        self.old_batch.get_or_insert((to.leader.clone(), request));
        Ok(())
    }

    async fn produce(&mut self, to: &str, request: &ProduceRequest) -> Answered<i64> {
        let answer: ProduceResponse = self.client.call(to, "Produce", request).await?;
        let answer = &answer.responses[0].partition_responses[0];
        checked(answer.error_code).map(|()| answer.base_offset)
    }

    async fn add_offset(&mut self, own: &Instance, of: &Partition) -> Answered<()> {
        let (name, producer_id, producer_epoch) = (self.name, own.id, own.epoch);
        if self.client.is_classic {
            let request = AddOffsetsToTxnRequest {
                transactional_id: name.into(),
                producer_id,
                producer_epoch,
                group_id: name.into(),
            };
            let answer: AddOffsetsToTxnResponse =
                self.client.call(&self.coordinator, "AddOffsetsToTxn", &request).await?;
            checked(answer.error_code)?;
        }
        let committed_metadata = Some(own.number.to_string());
        let partitions =
            vec![with!(TxnOffsetCommitRequestPartition { partition_index: of.index, committed_metadata })];
        let topics =
            vec![TxnOffsetCommitRequestTopic { name: of.topic.clone(), topic_id: Some(of.id), partitions }];
        let request = with!(TxnOffsetCommitRequest {
            transactional_id: name.into(),
            group_id: name.into(),
            producer_id,
            producer_epoch,
            topics
        });
        self.model.borrow_mut().transactions[own.number].offset = Some((name, of.id, of.index));
        let answer: TxnPartitionsResponse =
            self.client.call(&self.coordinator, "TxnOffsetCommit", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)
    }

    /// The classic protocol cannot tell a late request from a new one. That is KAFKA-17754.
    async fn replay(&mut self) {
        if let Some((to, request)) = self.old_batch.take().filter(|_| !self.client.is_classic) {
            let _ = self.produce(&to, &request).await;
        }
        if let Some(request) = self.old_end.take() {
            let _: Answered<EndTxnResponse> = self.client.call(&self.coordinator, "EndTxn", &request).await;
        }
    }

    async fn finish(&mut self, mut own: Instance, is_commit: bool) -> Answered<()> {
        let (model, number) = (self.model.clone(), own.number);
        let note = |outcome| std::mem::replace(&mut model.borrow_mut().transactions[number].outcome, outcome);
        note(if is_commit { Outcome::Unknown } else { Outcome::Hidden });
        match self.end(&mut own, is_commit).await {
            Ok(()) => self.instance = Some(own),
            Err(code) if REFUSALS.contains(&code) => assert_ne!(note(Outcome::Hidden), Outcome::Committed),
            Err(_) => {
                sleep(millis(50, 1500)).await;
                self.client.metadata().await?;
                self.coordinator = self.client.coordinator(1).await?;
                self.end(&mut own, is_commit).await?;
                self.instance = (!self.client.is_classic).then_some(own);
            }
        }
        Ok(())
    }

    async fn end(&mut self, own: &mut Instance, committed: bool) -> Answered<()> {
        let request = EndTxnRequest {
            transactional_id: self.name.into(),
            producer_id: own.id,
            producer_epoch: own.epoch,
            committed,
        };
        let answer: EndTxnResponse = self.client.call(&self.coordinator, "EndTxn", &request).await?;
        checked(answer.error_code)?;
        let mut model = self.model.borrow_mut();
        if committed && let Err(violation) = model.commit(own.number, "its commit succeeds") {
            model.violation.get_or_insert(violation);
        }
        if !self.client.is_classic {
            (*own, self.old_end) =
                (with!(Instance { id: answer.producer_id, epoch: answer.producer_epoch }), Some(request));
        }
        Ok(())
    }
}
