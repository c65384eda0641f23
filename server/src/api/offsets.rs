//! Answers the requests that commit, read and delete the offsets of groups.
//!
//! Invariant: an offset that cannot be read has an error code of its own. Without it, a client could
//! take -1 for "nothing is committed".

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use super::groups::{code, named};
use super::{Caller, Hangup, distinct};
use crate::groups::classic::Claim;
use crate::groups::modern::group::CommitKind;
use crate::groups::{Committed, Offset, pending};
use crate::protocol::codes::{self, Answer, Code};
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::security::rights::Operation;
use crate::support::limits::COMMIT_METADATA_BYTES;
use crate::topics::topic::Topic;

/// What a fetch gets if this node cannot read the offsets. After `NOT_COORDINATOR`, librdkafka never asks
/// again, and leaves the partitions unread. So every node answers a fetch, or asks for another attempt.
const FETCH_AGAIN: Code = codes::COORDINATOR_LOAD_IN_PROGRESS;

/// The name of a topic, and the topic if it exists. This node must lead the registry, or have caught up.
pub(super) async fn find(
    caller: &Caller<'_>,
    operation: Operation,
    name: &str,
    id: Option<Uuid>,
) -> Result<(String, Option<Topic>), Code> {
    let topics = &caller.broker.topics;
    let found = topics.name_of(name, id).await.and_then(|name| {
        caller.on_topic(operation, &name)?;
        topics.known(&name).map(|it| (name, it))
    });
    found.map_err(|refusal| match refusal.code {
        code @ (codes::UNKNOWN_TOPIC_ID | codes::TOPIC_AUTHORIZATION_FAILED) => code,
        _ => codes::NOT_COORDINATOR,
    })
}

/// The name and the id of the topic that has this partition.
pub(super) fn with_partition(
    found: &Result<(String, Option<Topic>), Code>,
    partition: i32,
) -> Result<(String, i64), Code> {
    match found {
        Ok((name, Some(topic))) if topic.has(partition) => Ok((name.clone(), topic.id)),
        Ok(_) => Err(codes::UNKNOWN_TOPIC_OR_PARTITION),
        Err(code) => Err(*code),
    }
}

/// The partitions of a commit.
pub(super) struct Wishes {
    /// The valid ones.
    pub offsets: Vec<Offset>,
    /// A partition has its own error here, or none.
    topics: Vec<OffsetCommitResponseTopic>,
}

/// An error of the group comes before that of too much metadata.
fn reaches_group(partition: &OffsetCommitResponsePartition) -> bool {
    [codes::NONE, codes::OFFSET_METADATA_TOO_LARGE].contains(&partition.error_code)
}

impl Wishes {
    pub async fn check(
        caller: &Caller<'_>,
        allowed: Result<(), Code>,
        group: &str,
        wanted: Vec<OffsetCommitRequestTopic>,
    ) -> Wishes {
        let entered = async {
            allowed?;
            caller.on_group(Operation::Read, group)?;
            caller.broker.groups.enter().await
        };
        let (entered, mut offsets, mut topics) = (entered.await, Vec::new(), Vec::new());
        let millis = caller.broker.registry.now_millis();
        for OffsetCommitRequestTopic { name, topic_id, partitions } in wanted {
            let found = async {
                entered?;
                find(caller, Operation::Read, &name, topic_id).await
            }
            .await;
            let mut take = |wish: OffsetCommitRequestPartition| {
                let (partition, metadata) =
                    (wish.partition_index, wish.committed_metadata.unwrap_or_default());
                let (name, topic) = with_partition(&found, partition)?;
                let (offset, epoch) = (wish.committed_offset, wish.committed_leader_epoch.max(-1));
                let fits = metadata.len() <= COMMIT_METADATA_BYTES;
                let committed = Committed { topic, offset, millis, metadata, epoch };
                fits.then(|| offsets.push(Offset { topic: name, partition, committed }))
                    .ok_or(codes::OFFSET_METADATA_TOO_LARGE)
            };
            let partitions = partitions.into_iter().map(|wish| OffsetCommitResponsePartition {
                partition_index: wish.partition_index,
                error_code: code(&take(wish)),
            });
            topics.push(OffsetCommitResponseTopic { name, topic_id, partitions: partitions.collect() });
        }
        Wishes { offsets, topics }
    }

    pub fn has_partitions(&self) -> bool {
        self.topics.iter().flat_map(|topic| &topic.partitions).any(reaches_group)
    }

    pub fn answer(mut self, stored: Result<(), Code>) -> Vec<OffsetCommitResponseTopic> {
        for partition in self.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.error_code =
                stored.err().filter(|_| reaches_group(partition)).unwrap_or(partition.error_code);
        }
        self.topics
    }
}

/// Queues the commit, so that the next one can share its sync. The returned future waits for it.
pub async fn begin_commit(
    caller: &Caller<'_>,
    request: OffsetCommitRequest,
) -> impl Future<Output = OffsetCommitResponse> + Send + use<> {
    let wishes = Wishes::check(caller, Ok(()), &request.group_id, request.topics).await;
    let claim = Claim {
        group: request.group_id,
        generation: request.generation_id_or_member_epoch,
        member: request.member_id,
        instance: request.group_instance_id,
        protocol: None,
    };
    let kind = if caller.header.version >= 9 { CommitKind::Plain } else { CommitKind::Classic };
    let storing = wishes.has_partitions().then(|| caller.broker.groups.commit(&claim, &wishes.offsets, kind));
    let knows_missing_groups = caller.header.version >= 9;
    async move {
        let stored = match async { storing.unwrap_or(Err(codes::NONE))?.await }.await {
            Err(codes::GROUP_ID_NOT_FOUND) if !knows_missing_groups => Err(codes::ILLEGAL_GENERATION),
            stored => stored,
        };
        OffsetCommitResponse { topics: wishes.answer(stored), ..Default::default() }
    }
}

/// The offsets of a group, by topic and partition. Each has whether a transaction may still change it.
type Known = BTreeMap<String, BTreeMap<i32, (Option<Committed>, bool)>>;

fn known(caller: &Caller<'_>, group: &str, is_stable: bool) -> Answer<Known> {
    let mut all = Known::new();
    // These come first. A transaction that completes in between then shows in both lists, and not in neither.
    for pending in if is_stable { pending::of_group(&caller.broker.registry, group)? } else { Vec::new() } {
        all.entry(pending.topic).or_default().insert(pending.partition, (None, true));
    }
    for Offset { topic, partition, committed } in caller.broker.groups.known_offsets(group)? {
        all.entry(topic).or_default().entry(partition).or_default().0 = Some(committed);
    }
    Ok(all)
}

pub async fn fetch(caller: &Caller<'_>, request: OffsetFetchRequest) -> Result<OffsetFetchResponse, Hangup> {
    // No one answer suits a node that is cut off. franz-go looks for another coordinator only after a code,
    // and Java only without a connection.
    let caught_up = caller.broker.registry.catch_up().await;
    let has_failed_before = caller.has_missed_majority.swap(caught_up.is_err(), Ordering::Relaxed);
    let current = match caught_up {
        Err(refusal) if has_failed_before => return Err(Hangup(refusal.message)),
        outcome => outcome.map_err(|_| FETCH_AGAIN),
    };
    if caller.header.version < 8 {
        let OffsetFetchRequest { group_id, topics, .. } = request;
        let wanted = OffsetFetchRequestGroup { group_id, topics, ..Default::default() };
        let only = fetch_group(caller, wanted, request.require_stable, current).await;
        return Ok(OffsetFetchResponse {
            topics: only.topics,
            error_code: only.error_code,
            ..Default::default()
        });
    }
    let mut groups = Vec::new();
    for group in distinct(request.groups, |group| group.group_id.clone()) {
        groups.push(fetch_group(caller, group, request.require_stable, current).await);
    }
    Ok(OffsetFetchResponse { groups, ..Default::default() })
}

/// Without `wanted`, gives all offsets of the group.
async fn fetch_group(
    caller: &Caller<'_>,
    OffsetFetchRequestGroup { group_id, member_id, member_epoch, topics: wanted }: OffsetFetchRequestGroup,
    is_stable: bool,
    current: Result<(), Code>,
) -> OffsetFetchResponseGroup {
    let allowed = caller.on_group(Operation::Describe, &group_id).and(current);
    // Only version 1 has no other place for the error than the partitions.
    if let (Err(error_code @ codes::GROUP_AUTHORIZATION_FAILED), 2..) = (allowed, caller.header.version) {
        return OffsetFetchResponseGroup { group_id, topics: Vec::new(), error_code };
    }
    if allowed.is_ok()
        && let Err(error_code) =
            caller.broker.groups.may_fetch_offsets(&group_id, member_id.as_deref(), member_epoch).await
    {
        return OffsetFetchResponseGroup { group_id, topics: Vec::new(), error_code };
    }
    let all = allowed.and_then(|()| known(caller, &group_id, is_stable).map_err(|_| FETCH_AGAIN));
    let (error_code, all) = (code(&all), all.unwrap_or_default());
    let everything =
        all.iter().filter(|(name, _)| caller.rights.sees(name)).filter_map(|(name, partitions)| {
            let committed =
                partitions.iter().filter_map(|(index, (committed, _))| Some((*index, committed.as_ref()?)));
            let topic_id = Some(Topic::uuid_of(committed.clone().next()?.1.topic));
            Some(OffsetFetchRequestTopic {
                name: name.clone(),
                topic_id,
                partition_indexes: committed.map(|(index, _)| index).collect(),
            })
        });
    let (mut topics, mut seen) = (Vec::new(), BTreeSet::new());
    for OffsetFetchRequestTopic { name, topic_id, partition_indexes } in
        wanted.unwrap_or_else(|| everything.collect())
    {
        let found = async {
            allowed?;
            let found = find(caller, Operation::Describe, &name, topic_id).await;
            found.map_err(|code| if code == codes::NOT_COORDINATOR { FETCH_AGAIN } else { code })
        }
        .await;
        let committed = found.as_ref().ok().and_then(|(name, _)| all.get_key_value(name));
        let partition = |partition_index| {
            let (name, committed) =
                committed.and_then(|(name, all)| Some((name, all.get(&partition_index)?))).unzip();
            let (committed, error_code) = match committed {
                Some((_, true)) => (None, codes::UNSTABLE_OFFSET_COMMIT),
                known => (known.and_then(|(committed, _)| committed.as_ref()), error_code),
            };
            // A repeated partition gets no metadata, or a small request could ask for a huge answer.
            let is_first = seen.insert((name, partition_index));
            OffsetFetchResponsePartition {
                partition_index,
                committed_offset: committed.map_or(-1, |it| it.offset),
                committed_leader_epoch: committed.map_or(-1, |it| it.epoch),
                metadata: Some(
                    committed.filter(|_| is_first).map(|it| it.metadata.clone()).unwrap_or_default(),
                ),
                error_code: found.as_ref().err().copied().unwrap_or(error_code),
            }
        };
        let partitions = partition_indexes.into_iter().map(partition).collect();
        topics.push(OffsetFetchResponseTopic { name, topic_id, partitions });
    }
    OffsetFetchResponseGroup { group_id, topics, error_code }
}

pub async fn delete(caller: &Caller<'_>, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    match delete_offsets(caller, request).await {
        Ok(topics) => OffsetDeleteResponse { topics, ..Default::default() },
        Err(error_code) => OffsetDeleteResponse { error_code, ..Default::default() },
    }
}

async fn delete_offsets(
    caller: &Caller<'_>,
    request: OffsetDeleteRequest,
) -> Result<Vec<OffsetDeleteResponseTopic>, Code> {
    caller.on_group(Operation::Delete, &request.group_id)?;
    named(&request.group_id)?;
    caller.broker.groups.catch_up().await?;
    let (mut topics, mut wanted) = (Vec::new(), Vec::new());
    for OffsetDeleteRequestTopic { name, partitions } in request.topics {
        let found = find(caller, Operation::Read, &name, None).await;
        let partitions = partitions.into_iter().map(|OffsetDeleteRequestPartition { partition_index }| {
            let known =
                with_partition(&found, partition_index).map(|(name, _)| wanted.push((name, partition_index)));
            OffsetDeleteResponsePartition { partition_index, error_code: code(&known) }
        });
        topics.push(OffsetDeleteResponseTopic { partitions: partitions.collect(), name });
    }
    let subscribed = caller.broker.groups.delete_offsets(&request.group_id, &wanted).await?;
    let kept = topics.iter_mut().filter(|topic| subscribed.contains(&topic.name));
    for partition in kept.flat_map(|topic| &mut topic.partitions).filter(|it| it.error_code == codes::NONE) {
        partition.error_code = codes::GROUP_SUBSCRIBED_TO_TOPIC;
    }
    Ok(topics)
}
