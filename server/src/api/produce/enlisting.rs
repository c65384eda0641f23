//! Makes sure that the coordinator knows each partition to which a transaction writes.
//!
//! Invariant: a partition's log and its next offset are taken before the registry is asked. So a marker or
//! a deletion that overtakes the answer also stops the batch.

use std::collections::BTreeMap;

use stonelog_cluster::ReplicatedLog;
use stonelog_cluster::kafka::{Claims, Enlisted};

use crate::api::Caller;
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::protocol::messages::ProduceRequest;
use crate::security::rights::{Operation, Resource};
use crate::transactions::enlisting::Writer;
use crate::transactions::metadata::ProducerIdAndEpoch;
use crate::transactions::stored::Target;

/// The first version of Produce that knows `TRANSACTION_ABORTABLE`, and the first that enlists by itself.
const ABORTABLE_VERSION: i16 = 11;
const KIP_890_VERSION: i16 = 12;

/// The partitions of a request's transactional batches.
#[derive(Default)]
pub struct Enlistments(BTreeMap<Target, Answer<(ReplicatedLog, Enlisted)>>);

fn instance_of(batch: &[u8]) -> Option<ProducerIdAndEpoch> {
    let (producer, epoch, _) = Claims::of(batch).ok().filter(|claims| claims.is_transactional)?.numbers?;
    Some(ProducerIdAndEpoch { id: producer.cast_signed(), epoch: epoch.try_into().ok()? })
}

impl Enlistments {
    /// Enlists all partitions with one change. An error concerns the whole request.
    pub async fn of(caller: &Caller<'_>, id: &str, request: &ProduceRequest) -> Answer<Enlistments> {
        let batches = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
        let instances: Vec<ProducerIdAndEpoch> =
            batches.filter_map(|batch| instance_of(&batch.records)).collect();
        let Some(instance) = instances.first().copied() else { return Ok(Enlistments::default()) };
        caller.rights.require(Operation::Write, Resource::Transaction(id))?;
        if instances.iter().any(|other| *other != instance) {
            return Err(Refusal::new(
                codes::INVALID_PRODUCER_ID_MAPPING,
                "the batches have different producers",
            ));
        }
        let (mut all, new) = Enlistments::find(caller, instance, request).await;
        if new.is_empty() {
            return Ok(all);
        }
        let (registry, version) = (&caller.broker.registry, caller.header.version);
        let now = Writer { registry, id, producer: instance, may_add: version >= KIP_890_VERSION }
            .enlist(&new)
            .await;
        for target in new {
            let Some(Ok((log, Enlisted { since, .. }))) = all.0.remove(&target) else { continue };
            let found = now.as_ref().map_err(|code| *code).and_then(|now| {
                let serial = now.enlisted.get(&target).ok_or(codes::TRANSACTION_ABORTABLE)?.serial;
                Ok((log, Enlisted { serial, since }))
            });
            all.0.insert(target, found.map_err(|code| refusal_of(code, version)));
        }
        Ok(all)
    }

    /// Also returns the partitions in which the transaction is not open yet.
    async fn find(
        caller: &Caller<'_>,
        instance: ProducerIdAndEpoch,
        request: &ProduceRequest,
    ) -> (Enlistments, Vec<Target>) {
        let (topics, mut all, mut new) = (&caller.broker.topics, BTreeMap::new(), Vec::new());
        for topic in &request.topic_data {
            let name = topics.name_of(&topic.name, topic.topic_id).await.ok();
            let Some(name) =
                name.filter(|name| caller.rights.allows(Operation::Write, Resource::Topic(name)))
            else {
                continue;
            };
            for batch in &topic.partition_data {
                let target = Target::Partition(name.clone(), batch.index);
                if instance_of(&batch.records).is_none() || all.contains_key(&target) {
                    continue;
                }
                let found = topics.led(&name, batch.index).await.and_then(|log| {
                    let (open, since) = log.open_transaction(instance.id.cast_unsigned())?;
                    let open = open.filter(|open| open.epoch.try_into() == Ok(instance.epoch));
                    new.extend(open.is_none().then(|| target.clone()));
                    Ok((log, Enlisted { serial: open.map_or(0, |open| open.serial), since }))
                });
                all.insert(target, found);
            }
        }
        (Enlistments(all), new)
    }

    pub fn get(&self, topic: &str, partition: i32) -> Answer<(ReplicatedLog, Enlisted)> {
        let found = self.0.get(&Target::Partition(topic.to_string(), partition)).cloned();
        found.unwrap_or_else(|| Err(refusal_of(codes::NOT_COORDINATOR, 0)))
    }
}

fn refusal_of(code: Code, version: i16) -> Refusal {
    let outside = "the partition is in no open transaction of this producer";
    let (code, why) = match code {
        codes::PRODUCER_FENCED => {
            (codes::INVALID_PRODUCER_EPOCH, "the transaction has ended, or a newer producer has its id")
        }
        codes::INVALID_PRODUCER_ID_MAPPING => {
            (code, "the transactional id has expired, or has another producer id")
        }
        codes::TRANSACTION_ABORTABLE if version < ABORTABLE_VERSION => (codes::INVALID_TXN_STATE, outside),
        codes::TRANSACTION_ABORTABLE => (code, outside),
        codes::POLICY_VIOLATION => {
            (code, "the transaction or the registry is too large. See the server's log")
        }
        codes::COORDINATOR_NOT_AVAILABLE => {
            (codes::STORAGE_ERROR, "the disk is full. Delete records, or add space")
        }
        _ => (codes::NOT_ENOUGH_REPLICAS, "the coordinator has not confirmed the transaction yet"),
    };
    Refusal::new(code, why)
}
