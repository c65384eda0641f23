//! A program with one group and one transactional id. It writes no records, so the model need not know it.
//!
//! Invariant: each call is one attempt, and gives the first error that the program would get.

use super::connection::{Answered, Client, Partition, checked, with};
use crate::protocol::codes;
use crate::protocol::messages::*;

pub struct Program {
    pub client: Client,
    coordinator: String,
    /// Its group and its transactional id.
    name: String,
    member: String,
    generation: i32,
    producer: (i64, i16),
}

impl Program {
    pub fn new(client: Client) -> Program {
        Program {
            client,
            coordinator: String::new(),
            name: String::new(),
            member: String::new(),
            generation: -1,
            producer: (-1, -1),
        }
    }

    pub async fn connect(&mut self) -> Answered<()> {
        self.client.metadata().await?;
        self.coordinator = self.client.coordinator(0).await?;
        Ok(())
    }

    /// Starts again, with other ids.
    pub fn rename(&mut self, name: &str) {
        self.name = name.to_string();
        self.member.clear();
        self.generation = -1;
    }

    /// Joins as a new member, and takes an assignment.
    pub async fn join(&mut self, metadata: Vec<u8>, session_timeout_ms: i32) -> Answered<()> {
        let mut request = with!(JoinGroupRequest {
            group_id: self.name.clone(),
            session_timeout_ms,
            rebalance_timeout_ms: 200,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        });
        let mut joined: JoinGroupResponse =
            self.client.call(&self.coordinator, "JoinGroup", &request).await?;
        if joined.error_code == codes::MEMBER_ID_REQUIRED {
            request.member_id = joined.member_id;
            joined = self.client.call(&self.coordinator, "JoinGroup", &request).await?;
        }
        checked(joined.error_code)?;
        self.member = joined.member_id;
        self.generation = joined.generation_id;
        let request = with!(SyncGroupRequest {
            group_id: self.name.clone(),
            generation_id: self.generation,
            member_id: self.member.clone(),
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
        });
        checked(
            self.client.call::<SyncGroupResponse>(&self.coordinator, "SyncGroup", &request).await?.error_code,
        )
    }

    pub async fn commit(&mut self, of: &Partition, metadata: String) -> Answered<()> {
        let partition = with!(OffsetCommitRequestPartition {
            partition_index: of.index,
            committed_metadata: Some(metadata)
        });
        let request = with!(OffsetCommitRequest {
            group_id: self.name.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.member.clone(),
            topics: vec![with!(OffsetCommitRequestTopic {
                topic_id: Some(of.id),
                partitions: vec![partition]
            })],
        });
        let answer: OffsetCommitResponse =
            self.client.call(&self.coordinator, "OffsetCommit", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)
    }

    /// The metadata of its stable offset, if it has one.
    pub async fn committed(&mut self, of: &Partition) -> Answered<Option<String>> {
        let found = self.client.committed(&self.coordinator, &self.name, of).await?;
        Ok(found.metadata.filter(|_| found.committed_offset >= 0))
    }

    pub async fn init(&mut self) -> Answered<()> {
        let request = with!(InitProducerIdRequest {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: 9000
        });
        let answer: InitProducerIdResponse =
            self.client.call(&self.coordinator, "InitProducerId", &request).await?;
        checked(answer.error_code)?;
        self.producer = (answer.producer_id, answer.producer_epoch);
        Ok(())
    }

    pub async fn add_partition(&mut self, to: &Partition) -> Answered<()> {
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            topics: vec![TxnTopic { name: to.topic.clone(), partitions: vec![to.index] }],
        };
        let answer: TxnPartitionsResponse =
            self.client.call(&self.coordinator, "AddPartitionsToTxn", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)
    }

    pub async fn add_offset(&mut self, of: &Partition, metadata: String) -> Answered<()> {
        let partition = with!(TxnOffsetCommitRequestPartition {
            partition_index: of.index,
            committed_metadata: Some(metadata)
        });
        let topic = TxnOffsetCommitRequestTopic {
            name: of.topic.clone(),
            topic_id: Some(of.id),
            partitions: vec![partition],
        };
        let request = with!(TxnOffsetCommitRequest {
            transactional_id: self.name.clone(),
            group_id: self.name.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            topics: vec![topic],
        });
        let answer: TxnPartitionsResponse =
            self.client.call(&self.coordinator, "TxnOffsetCommit", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)
    }

    pub async fn commit_transaction(&mut self) -> Answered<()> {
        let request = EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            committed: true,
        };
        let answer: EndTxnResponse = self.client.call(&self.coordinator, "EndTxn", &request).await?;
        checked(answer.error_code)?;
        self.producer = (answer.producer_id, answer.producer_epoch);
        Ok(())
    }
}
