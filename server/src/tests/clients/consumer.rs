//! A consumer, as Kafka's Java client is one: alone, or as a member of a group.
//!
//! Invariant: it moves its position only as a server says: by a fetch, by the end of an epoch, by a
//! committed offset, or to the start if its offset is out of range.

use std::collections::BTreeMap;

use super::connection::{Answered, Client, Partition, checked, with};
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::tests::judge::model::{Reader, Shared};

const GROUP: &str = "group";

#[derive(Clone, Copy, PartialEq)]
struct Position {
    offset: i64,
    /// That of the last batch.
    epoch: i32,
    /// The epoch of the leader that has confirmed the position.
    confirmed_in: i32,
    /// Whether it has read nothing since it went to the start.
    is_reset: bool,
}

const NOWHERE: Position = Position { offset: -1, epoch: -1, confirmed_in: -1, is_reset: true };

#[derive(Default)]
struct Membership {
    coordinator: String,
    id: String,
    generation: i32,
    /// It takes each partition whose index leaves the first number when divided by the second.
    share: Option<(u8, u8)>,
}

pub struct Consumer {
    pub client: Client,
    reader: Reader,
    model: Shared,
    member: Membership,
    positions: BTreeMap<(Uuid, i32), Position>,
}

impl Consumer {
    pub fn new(reader: Reader, client: Client, model: Shared) -> Consumer {
        Consumer { client, reader, model, member: Membership::default(), positions: BTreeMap::new() }
    }

    /// Reads its partitions to their ends. Returns whether those are all partitions.
    pub async fn work(&mut self) -> Answered<bool> {
        let known = self.client.metadata().await?;
        let (own, members) = if self.reader == Reader::Group { self.stay_member().await? } else { (0, 1) };
        let mut outcome = Ok(members == 1);
        for partition in known.partitions.iter().filter(|partition| partition.index as u8 % members == own) {
            outcome = self.read(partition).await.and(outcome);
        }
        outcome
    }

    async fn read(&mut self, from: &Partition) -> Answered<()> {
        let before = match self.positions.get(&(from.id, from.index)) {
            Some(position) => *position,
            None if self.reader == Reader::Group => self.committed(from).await?,
            None => NOWHERE,
        };
        let mut position = self.confirm(from, before).await?;
        let outcome = self.fetch_all(from, &mut position).await;
        // An offset from a reset has no epoch, so no server could confirm it later.
        let is_unread = position.is_reset && self.reader == Reader::Alone;
        self.positions.insert((from.id, from.index), if is_unread { NOWHERE } else { position });
        if self.reader == Reader::Group && position.offset >= 0 && position.offset != before.offset {
            self.commit(from, position).await?;
        }
        outcome
    }

    async fn fetch_all(&mut self, from: &Partition, position: &mut Position) -> Answered<()> {
        for _ in 0..100 {
            if position.offset < 0 {
                position.offset = self.client.offset(from, -2).await?;
            }
            let (batches, end) = match self.client.fetch(from, position.offset).await {
                Err(codes::OFFSET_OUT_OF_RANGE) => {
                    *position = NOWHERE;
                    continue;
                }
                fetched => fetched?,
            };
            for batch in batches {
                for (offset, record) in &batch.records {
                    self.model.borrow_mut().deliver(self.reader, *offset, record);
                }
                *position =
                    Position { offset: batch.next_offset, epoch: batch.epoch, is_reset: false, ..*position };
            }
            if position.offset >= end {
                return Ok(());
            }
        }
        Err(codes::REQUEST_TIMED_OUT)
    }

    /// Asks a new leader whether it has the records up to the position.
    async fn confirm(&mut self, of: &Partition, old: Position) -> Answered<Position> {
        let newest = old.epoch.max(old.confirmed_in);
        if of.epoch < newest {
            if self.model.borrow().may_have_lost_future_epoch(newest) {
                return Ok(NOWHERE);
            }
            return Err(codes::FENCED_LEADER_EPOCH);
        }
        let same = Position { confirmed_in: of.epoch, ..old };
        if old.epoch < 0 || old == same {
            return Ok(same);
        }
        let wanted = OffsetForLeaderPartition {
            partition: of.index,
            current_leader_epoch: of.epoch,
            leader_epoch: old.epoch,
        };
        let topics = vec![OffsetForLeaderTopic { topic: of.topic.clone(), partitions: vec![wanted] }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let answer: OffsetForLeaderEpochResponse =
            self.client.call(&of.leader, "OffsetForLeaderEpoch", &request).await?;
        let end = &answer.topics[0].partitions[0];
        checked(end.error_code)?;
        Ok(if end.end_offset < old.offset {
            Position { offset: end.end_offset, epoch: end.leader_epoch, ..same }
        } else {
            same
        })
    }

    async fn stay_member(&mut self) -> Answered<(u8, u8)> {
        let member = &mut self.member;
        member.coordinator = self.client.coordinator(0).await?;
        if let Some(share) = member.share {
            let (generation_id, member_id) = (member.generation, member.id.clone());
            let request = with!(HeartbeatRequest { group_id: GROUP.into(), generation_id, member_id });
            let answer: HeartbeatResponse =
                self.client.call(&member.coordinator, "Heartbeat", &request).await?;
            if answer.error_code == codes::NONE {
                return Ok(share);
            }
        }
        (member.share, self.positions) = Default::default();
        for _ in 0..3 {
            match self.join().await {
                Err(codes::MEMBER_ID_REQUIRED) => {}
                Err(codes::UNKNOWN_MEMBER_ID) => self.member.id.clear(),
                joined => return joined,
            }
        }
        Err(codes::UNKNOWN_MEMBER_ID)
    }

    async fn join(&mut self) -> Answered<(u8, u8)> {
        let member = &mut self.member;
        let request = with!(JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: 6000,
            rebalance_timeout_ms: 1000,
            member_id: member.id.clone(),
            protocol_type: "simulation".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "modulo".into(), metadata: Vec::new() }],
        });
        let joined: JoinGroupResponse = self.client.call(&member.coordinator, "JoinGroup", &request).await?;
        (member.id, member.generation) = (joined.member_id, joined.generation_id);
        checked(joined.error_code)?;
        let count = joined.members.len() as u8;
        let assign = |(own, other): (u8, JoinGroupResponseMember)| SyncGroupRequestAssignment {
            member_id: other.member_id,
            assignment: vec![own, count],
        };
        let request = with!(SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: member.generation,
            member_id: member.id.clone(),
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            assignments: (0..).zip(joined.members).map(assign).collect(),
        });
        let synced: SyncGroupResponse = self.client.call(&member.coordinator, "SyncGroup", &request).await?;
        checked(synced.error_code)
            .map(|()| *member.share.insert((synced.assignment[0], synced.assignment[1])))
    }

    async fn committed(&mut self, of: &Partition) -> Answered<Position> {
        let found = self.client.committed(&self.member.coordinator, GROUP, of).await?;
        Ok(Position { offset: found.committed_offset, epoch: found.committed_leader_epoch, ..NOWHERE })
    }

    async fn commit(&mut self, of: &Partition, position: Position) -> Answered<()> {
        let partitions = vec![with!(OffsetCommitRequestPartition {
            partition_index: of.index,
            committed_offset: position.offset,
            committed_leader_epoch: position.epoch,
        })];
        let request = with!(OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.member.generation,
            member_id: self.member.id.clone(),
            topics: vec![with!(OffsetCommitRequestTopic { topic_id: Some(of.id), partitions })],
        });
        let answer: OffsetCommitResponse =
            self.client.call(&self.member.coordinator, "OffsetCommit", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)
    }
}
