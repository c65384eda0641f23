//! The requests of Kafka's admin client. Each goes to the node that has last given metadata.
//!
//! Invariant: an error never proves that a request had no effect.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::connection::{Answered, Client, Partition, checked, with};
use crate::protocol::messages::*;
use crate::protocol::wire::{Decode, Encode, Uuid};
use crate::tests::dice::chance;
use crate::tests::story::is_default;

const TOPIC: i8 = 2;
const GROUP: i8 = 3;
/// The user whom the rules concern. Each rule lets it describe one group.
pub const GUEST: &str = "guest";
pub const RETENTION_BYTES: usize = 6000;
pub const RETENTION_MILLIS: u64 = 1500;

/// What a topic removes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Cleanup {
    #[serde(skip_serializing_if = "is_default")]
    pub compacts: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub by_age: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub by_size: bool,
}

impl Cleanup {
    pub fn or(self, other: Cleanup) -> Cleanup {
        Cleanup {
            compacts: self.compacts | other.compacts,
            by_age: self.by_age | other.by_age,
            by_size: self.by_size | other.by_size,
        }
    }

    pub fn expires(self) -> bool {
        self.by_age || self.by_size
    }

    pub fn configs(self) -> impl Iterator<Item = (String, Option<String>)> {
        let policy = match (self.compacts, self.expires()) {
            (false, _) => "delete",
            (true, false) => "compact",
            (true, true) => "compact,delete",
        };
        let bytes = RETENTION_BYTES.to_string();
        let millis = RETENTION_MILLIS.to_string();
        let all = [
            ("cleanup.policy", policy),
            ("retention.ms", if self.by_age { &millis } else { "-1" }),
            ("retention.bytes", if self.by_size { &bytes } else { "-1" }),
            ("max.compaction.lag.ms", "1000"),
            ("delete.retention.ms", if chance(6) { "1500" } else { "2000" }),
        ];
        all.map(|(name, value)| (name.to_string(), Some(value.to_string()))).into_iter()
    }
}

fn rules_for(group: Option<&str>) -> AclFilter {
    let resource_name_filter = group.map(String::from);
    let any = with!(AclFilter { pattern_type_filter: 1, operation: 1, permission_type: 1 });
    AclFilter { resource_type_filter: GROUP, resource_name_filter, ..any }
}

impl Client {
    pub async fn ask<A: Decode>(&mut self, api: &str, request: &dyn Encode) -> Answered<A> {
        self.call(&self.known.clone(), api, request).await
    }

    /// With `lists` of replicas, both numbers must be -1.
    pub async fn create(
        &mut self,
        name: &str,
        (num_partitions, replication_factor): (i32, i16),
        lists: Vec<Vec<i32>>,
        cleanup: Cleanup,
    ) -> Answered<()> {
        let configs = cleanup.configs().map(|(name, value)| CreatableTopicConfig { name, value }).collect();
        let assign =
            |(partition_index, broker_ids)| CreatableReplicaAssignment { partition_index, broker_ids };
        let (name, assignments) = (name.to_string(), (0..).zip(lists).map(assign).collect());
        let topics = vec![CreatableTopic { name, num_partitions, replication_factor, assignments, configs }];
        let answer: CreateTopicsResponse =
            self.ask("CreateTopics", &with!(CreateTopicsRequest { topics })).await?;
        checked(answer.topics[0].error_code)
    }

    pub async fn grow(&mut self, name: &str, count: i32) -> Answered<()> {
        let topics = vec![with!(CreatePartitionsTopic { name: name.to_string(), count })];
        let request = with!(CreatePartitionsRequest { topics, timeout_ms: 10_000 });
        checked(
            self.ask::<CreatePartitionsResponse>("CreatePartitions", &request).await?.results[0].error_code,
        )
    }

    pub async fn delete(&mut self, topic_id: Uuid) -> Answered<()> {
        let topics = vec![DeleteTopicState { name: None, topic_id }];
        let request = with!(DeleteTopicsRequest { topics, timeout_ms: 10_000 });
        checked(self.ask::<DeleteTopicsResponse>("DeleteTopics", &request).await?.responses[0].error_code)
    }

    pub async fn trim(&mut self, of: &Partition, offset: i64) -> Answered<()> {
        let partitions = vec![DeleteRecordsPartition { partition_index: of.index, offset }];
        let topics = vec![DeleteRecordsTopic { name: of.topic.clone(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 10_000 };
        let answer: DeleteRecordsResponse = self.call(&of.leader, "DeleteRecords", &request).await?;
        checked(answer.topics[0].partitions[0].error_code)
    }

    pub async fn configure(&mut self, topic: &str, cleanup: Cleanup) -> Answered<()> {
        let configs = cleanup.configs().map(|(name, value)| AlterableConfig { name, value }).collect();
        let resources =
            vec![AlterConfigsResource { resource_type: TOPIC, resource_name: topic.to_string(), configs }];
        let answer: AlterConfigsResponse =
            self.ask("AlterConfigs", &with!(AlterConfigsRequest { resources })).await?;
        checked(answer.responses[0].error_code)
    }

    pub async fn cleanup(&mut self, topic: &str) -> Answered<Cleanup> {
        let resource_name = topic.to_string();
        let resources = vec![with!(DescribeConfigsResource { resource_type: TOPIC, resource_name })];
        let request = with!(DescribeConfigsRequest { resources });
        let result =
            self.ask::<DescribeConfigsResponse>("DescribeConfigs", &request).await?.results.remove(0);
        checked(result.error_code)?;
        let value =
            |name| result.configs.iter().find(|config| config.name == name).unwrap().value.clone().unwrap();
        let limits = |name| value("cleanup.policy").contains("delete") && value(name) != "-1";
        let compacts = value("cleanup.policy").contains("compact");
        Ok(Cleanup { compacts, by_age: limits("retention.ms"), by_size: limits("retention.bytes") })
    }

    /// Without `replicas`, this cancels a move.
    pub async fn reassign(&mut self, of: &Partition, replicas: Option<Vec<i32>>) -> Answered<()> {
        let partitions = vec![ReassignablePartition { partition_index: of.index, replicas }];
        let topics = vec![ReassignableTopic { name: of.topic.clone(), partitions }];
        let request = with!(AlterPartitionReassignmentsRequest { topics });
        let answer: AlterPartitionReassignmentsResponse =
            self.ask("AlterPartitionReassignments", &request).await?;
        checked(answer.error_code).and_then(|()| checked(answer.responses[0].partitions[0].error_code))
    }

    pub async fn grant(&mut self, group: &str) -> Answered<()> {
        let rule = AclCreation {
            resource_type: GROUP,
            resource_name: group.to_string(),
            resource_pattern_type: 3,
            principal: format!("User:{GUEST}"),
            host: "*".to_string(),
            operation: 8,
            permission_type: 3,
        };
        let answer: CreateAclsResponse =
            self.ask("CreateAcls", &CreateAclsRequest { creations: vec![rule] }).await?;
        checked(answer.results[0].error_code)
    }

    pub async fn revoke(&mut self, group: &str) -> Answered<()> {
        let request = DeleteAclsRequest { filters: vec![rules_for(Some(group))] };
        checked(self.ask::<DeleteAclsResponse>("DeleteAcls", &request).await?.filter_results[0].error_code)
    }

    /// Those of `groups` that this client may describe.
    pub async fn permitted(&mut self, groups: Vec<String>) -> Answered<BTreeSet<String>> {
        let request = with!(FindCoordinatorRequest { coordinator_keys: groups });
        let mut found = self.ask::<FindCoordinatorResponse>("FindCoordinator", &request).await?.coordinators;
        found.retain(|group| group.error_code != crate::protocol::codes::GROUP_AUTHORIZATION_FAILED);
        found.into_iter().map(|group| checked(group.error_code).map(|()| group.key)).collect()
    }
}
