//! A member of a group that reads the topics `a` and `b`, with either protocol. It owns partitions and commits,
//! but fetches nothing.
//!
//! Invariant: it tells the judge that it has given a partition up before it tells the coordinator.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::connection::{Answered, Client, Partition, checked, with};
use crate::groups::consumers::{self, NamedPartitions};
use crate::protocol::codec::Writer;
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::tests::dice::{pick, random};
use crate::tests::judge::owners::{Places, SharedOwners};
use crate::tests::story::is_default;

pub const TOPICS: [&str; 2] = ["a", "b"];
pub const SESSION: Duration = Duration::from_secs(6);
const GROUP: &str = "members";

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Kind {
    /// Such a member is eager: it gives up all partitions before it joins.
    #[serde(skip_serializing_if = "is_default")]
    pub is_classic: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub is_static: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub has_pattern: bool,
    /// Such a member acts on an assignment only after its next heartbeat, as a busy client does.
    #[serde(skip_serializing_if = "is_default")]
    pub is_slow: bool,
}

pub struct Member {
    name: char,
    kind: Kind,
    client: Client,
    owners: SharedOwners,
    /// It asks for another one only after an error.
    coordinator: Option<String>,
    id: String,
    /// Or its generation.
    epoch: i32,
    owned: Places,
    /// Its newest assignment.
    told: Places,
    /// Whether the coordinator has answered a heartbeat with all that this member has to say.
    has_told_all: bool,
    /// The partitions at the last join of a classic member.
    known: Vec<Partition>,
}

impl Member {
    pub fn new(name: char, kind: Kind, client: Client, owners: SharedOwners) -> Member {
        owners.borrow_mut().release(name);
        let id = if kind.is_classic { String::new() } else { format!("{name}-{:x}", random()) };
        let owned = Places::new();
        Member {
            name,
            kind,
            client,
            owners,
            coordinator: None,
            id,
            epoch: 0,
            owned,
            told: Places::new(),
            has_told_all: false,
            known: Vec::new(),
        }
    }

    /// Sends one heartbeat. Returns how long to wait for the next one.
    pub async fn beat(&mut self) -> Duration {
        let beaten = if self.kind.is_classic { self.beat_classic().await } else { self.beat_modern().await };
        beaten.unwrap_or_else(|code| {
            self.has_told_all = false;
            match code {
                codes::FENCED_MEMBER_EPOCH | codes::ILLEGAL_GENERATION | codes::REBALANCE_IN_PROGRESS => {
                    self.release()
                }
                codes::UNKNOWN_MEMBER_ID | codes::FENCED_INSTANCE_ID => self.begin_again(),
                codes::MEMBER_ID_REQUIRED => {}
                _ => self.coordinator = None,
            }
            Duration::from_millis(300)
        })
    }

    fn release(&mut self) {
        self.owned.clear();
        self.told.clear();
        self.epoch = 0;
        self.owners.borrow_mut().release(self.name);
    }

    fn begin_again(&mut self) {
        self.release();
        if self.kind.is_classic {
            self.id.clear();
        }
    }

    fn instance(&self) -> Option<String> {
        self.kind.is_static.then(|| self.name.to_string())
    }

    async fn coordinator(&mut self) -> Answered<String> {
        if self.coordinator.is_none() {
            self.client.metadata().await?;
            self.coordinator = Some(self.client.coordinator(0).await?);
        }
        Ok(self.coordinator.clone().unwrap())
    }

    fn heartbeat(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let member_id = self.id.clone();
        with!(ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id,
            member_epoch,
            instance_id: self.instance()
        })
    }

    async fn beat_modern(&mut self) -> Answered<Duration> {
        let to = self.coordinator().await?;
        let mut request = self.heartbeat(self.epoch);
        if !self.has_told_all {
            let owned = self
                .owned
                .iter()
                .map(|(id, index)| PartitionsOfTopic { topic_id: *id, partitions: vec![*index] });
            request.topic_partitions = Some(owned.collect());
            request.rebalance_timeout_ms = 60_000;
            let names = TOPICS.into_iter().filter(|_| !self.kind.has_pattern);
            request.subscribed_topic_names = Some(names.map(String::from).collect());
            request.subscribed_topic_regex =
                Some(if self.kind.has_pattern { "[ab]" } else { "" }.to_string());
        }
        let sent = Instant::now();
        let answer: ConsumerGroupHeartbeatResponse =
            self.client.call(&to, "ConsumerGroupHeartbeat", &request).await?;
        checked(answer.error_code)?;
        self.epoch = answer.member_epoch;
        let before = self.owned.clone();
        let told_before = self.told.clone();
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.iter();
            self.told =
                topics.flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index))).collect();
        }
        self.owned = if self.kind.is_slow { told_before } else { self.told.clone() };
        self.owners.borrow_mut().confirm(self.name, &self.owned, sent + SESSION);
        self.has_told_all = self.owned == before && self.owned == self.told;
        let interval = Duration::from_millis(answer.heartbeat_interval_ms.cast_unsigned().into());
        Ok(if self.has_told_all || self.kind.is_slow { interval } else { Duration::ZERO })
    }

    async fn beat_classic(&mut self) -> Answered<Duration> {
        let to = self.coordinator().await?;
        let mut listed = self.client.metadata().await?.partitions;
        listed.retain(|partition| TOPICS.contains(&partition.topic.as_str()));
        let is_same =
            listed.iter().map(|it| (it.id, it.index)).eq(self.known.iter().map(|it| (it.id, it.index)));
        let sent = if self.has_told_all && is_same {
            let sent = Instant::now();
            let request = HeartbeatRequest {
                group_id: GROUP.into(),
                generation_id: self.epoch,
                member_id: self.id.clone(),
                group_instance_id: self.instance(),
            };
            checked(self.client.call::<HeartbeatResponse>(&to, "Heartbeat", &request).await?.error_code)?;
            sent
        } else {
            self.release();
            self.known = listed;
            self.join_classic(&to).await?
        };
        self.has_told_all = true;
        self.owners.borrow_mut().confirm(self.name, &self.owned, sent + SESSION);
        Ok(Duration::from_secs(1))
    }

    /// Returns when it has asked for its partitions.
    async fn join_classic(&mut self, to: &str) -> Answered<Instant> {
        let mut metadata = Writer::default();
        metadata.i16(0).array(TOPICS, |out, topic| out.string(topic)).i32(-1);
        let request = with!(JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: SESSION.as_millis() as i32,
            rebalance_timeout_ms: SESSION.as_millis() as i32,
            member_id: self.id.clone(),
            group_instance_id: self.instance(),
            protocol_type: consumers::KIND.into(),
            protocols: vec![JoinGroupRequestProtocol { name: "roundrobin".into(), metadata: metadata.0 }],
        });
        // A join waits for the others.
        self.client.patience += SESSION;
        let joined = self.client.call::<JoinGroupResponse>(to, "JoinGroup", &request).await;
        self.client.patience -= SESSION;
        let joined = joined?;
        if [codes::NONE, codes::MEMBER_ID_REQUIRED].contains(&joined.error_code) {
            self.id.clone_from(&joined.member_id);
        }
        checked(joined.error_code)?;
        self.epoch = joined.generation_id;
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance(),
            assignments: self.assignments(&joined.members),
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
        };
        let sent = Instant::now();
        let synced: SyncGroupResponse = self.client.call(to, "SyncGroup", &request).await?;
        checked(synced.error_code)?;
        let assigned = consumers::assignment(&synced.assignment).unwrap();
        let is_assigned = |it: &&Partition| {
            assigned.iter().any(|(topic, all)| *topic == it.topic && all.contains(&it.index))
        };
        self.owned = self.known.iter().filter(is_assigned).map(|it| (it.id, it.index)).collect();
        Ok(sent)
    }

    /// Only a leader gets the `members`.
    fn assignments(&self, members: &[JoinGroupResponseMember]) -> Vec<SyncGroupRequestAssignment> {
        let assign = |(place, member): (usize, &JoinGroupResponseMember)| {
            let share = self.known.iter().skip(place).step_by(members.len());
            let share: NamedPartitions = share.map(|it| (it.topic.clone(), vec![it.index])).collect();
            let assignment = consumers::encode_assignment(&member.metadata, &share);
            SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment }
        };
        members.iter().enumerate().map(assign).collect()
    }

    /// Commits one of the partitions that it believes to own.
    pub async fn commit(&mut self) -> Answered<()> {
        let Some(place) = pick(&Vec::from_iter(self.owned.iter().copied())) else { return Ok(()) };
        let to = self.coordinator().await?;
        let partitions =
            vec![with!(OffsetCommitRequestPartition { partition_index: place.1, committed_offset: -1 })];
        let request = with!(OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.instance(),
            topics: vec![with!(OffsetCommitRequestTopic { topic_id: Some(place.0), partitions })],
        });
        let owner = self.owners.borrow().other_owner(self.name, place);
        let answer: OffsetCommitResponse = self.client.call(&to, "OffsetCommit", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)?;
        self.owners.borrow_mut().accept_commit(self.name, place, owner);
        Ok(())
    }

    /// Tries once. Otherwise its session ends by itself.
    pub async fn leave(&mut self) -> Answered<()> {
        self.owners.borrow_mut().forget(self.name);
        let to = self.coordinator().await?;
        if !self.kind.is_classic {
            let request = self.heartbeat(if self.kind.is_static { -2 } else { -1 });
            return self
                .client
                .call::<ConsumerGroupHeartbeatResponse>(&to, "ConsumerGroupHeartbeat", &request)
                .await
                .map(drop);
        }
        let members = vec![with!(MemberIdentity { member_id: self.id.clone() })];
        let request = with!(LeaveGroupRequest { group_id: GROUP.into(), members });
        self.client.call::<LeaveGroupResponse>(&to, "LeaveGroup", &request).await.map(drop)
    }
}
