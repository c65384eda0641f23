//! `group describe`, for groups of both protocols.
//!
//! Invariant: a lag that cannot be read is unknown, and never 0.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{committed, no_such_group, states};
use crate::commands::kafka::answers::{check, only};
use crate::commands::kafka::cluster::{Cluster, Receiver};
use crate::commands::kafka::output::{Action, Output, counted, shown, table};
use crate::commands::kafka::position::{first_offsets, known, next_offsets};
use crate::commands::kafka::topic::DESCRIBING_PATIENCE;
use crate::commands::remote::Target;
use crate::groups::consumers::{self, NamedPartitions};
use crate::protocol::messages::*;

#[derive(clap::Args)]
pub struct Describe {
    /// The group's id
    group: String,
}

struct Described {
    state: String,
    protocol: &'static str,
    members: Vec<Member>,
}

struct Member {
    id: String,
    instance: Option<String>,
    client: String,
    host: String,
    partitions: NamedPartitions,
}

impl Member {
    fn to_json(&self) -> Value {
        let partitions: usize = self.partitions.iter().map(|(_, indexes)| indexes.len()).sum();
        let host = self.host.trim_start_matches('/');
        json!({ "id": self.id, "instance": self.instance, "client": self.client, "host": host, "partitions": partitions })
    }
}

impl Action for Describe {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let mut cluster = Cluster::connect(target).await?;
        if !states(&mut cluster).await?.contains_key(&self.group) {
            return Err(no_such_group(&self.group));
        }
        let group = match self.classic_group(&mut cluster).await? {
            Some(group) => group,
            None => self.consumer_group(&mut cluster).await?,
        };
        let partitions = self.partitions(&mut cluster, &group.members).await?;
        let mut lags = partitions.iter().map(|it| it.get("lag")?.as_i64());
        let lag = lags.try_fold(0_i64, |sum, lag| Some(sum.saturating_add(lag?)));
        let members = Vec::from_iter(group.members.iter().map(Member::to_json));

        let total = lag.map_or("unknown".to_string(), |lag| lag.to_string());
        let count = counted(members.len(), "member");
        output.say(&format!("{}, with {count}. The lag is {total}.\n", shown(&group.state)))?;
        if !partitions.is_empty() {
            let columns = ["topic", "partition", "offset", "next_offset", "lag", "client"];
            output.say(&format!("\n{}", table(&columns, &partitions)))?;
        }
        if !members.is_empty() {
            output.say(&format!("\n{}", table(&["client", "host", "partitions", "id"], &members)))?;
        }
        output.set("name", self.group.as_str());
        output.set("state", group.state);
        output.set("protocol", group.protocol);
        output.set("lag", lag);
        output.set("partitions", partitions);
        output.set("members", members);
        Ok(())
    }
}

impl Describe {
    /// `None` if the group has the other protocol.
    async fn classic_group(&self, cluster: &mut Cluster<'_>) -> Result<Option<Described>, String> {
        let request = DescribeGroupsRequest { groups: vec![self.group.clone()], ..Default::default() };
        let codes_of = |it: &DescribeGroupsResponse| it.groups.iter().map(|it| it.error_code).collect();
        let answer = cluster.ask(Receiver::Coordinator, ("DescribeGroups", 5, &request), codes_of).await?;
        let group = only(answer.groups)?;
        check(group.error_code, None)?;
        if group.group_state == "Dead" {
            return Ok(None);
        }
        let has_partitions = group.protocol_type == consumers::KIND;
        let member = |it: DescribedGroupMember| Member {
            partitions: consumers::assignment(&it.member_assignment)
                .filter(|_| has_partitions)
                .unwrap_or_default(),
            id: it.member_id,
            instance: it.group_instance_id,
            client: it.client_id,
            host: it.client_host,
        };
        let members = group.members.into_iter().map(member).collect();
        Ok(Some(Described { state: group.group_state, protocol: "classic", members }))
    }

    async fn consumer_group(&self, cluster: &mut Cluster<'_>) -> Result<Described, String> {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![self.group.clone()], ..Default::default() };
        let codes_of =
            |it: &ConsumerGroupDescribeResponse| it.groups.iter().map(|it| it.error_code).collect();
        let answer =
            cluster.ask(Receiver::Coordinator, ("ConsumerGroupDescribe", 0, &request), codes_of).await?;
        let group = only(answer.groups)?;
        check(group.error_code, group.error_message)?;
        let member = |it: DescribedConsumer| Member {
            partitions: it
                .assignment
                .topic_partitions
                .into_iter()
                .map(|it| (it.topic_name, it.partitions))
                .collect(),
            id: it.member_id,
            instance: it.instance_id,
            client: it.client_id,
            host: it.client_host,
        };
        let members = group.members.into_iter().map(member).collect();
        Ok(Described { state: group.group_state, protocol: "consumer", members })
    }

    /// One row for each partition that has an offset or an owner.
    async fn partitions(&self, cluster: &mut Cluster<'_>, members: &[Member]) -> Result<Vec<Value>, String> {
        let offsets = committed(cluster, &self.group).await?;
        let mut owners = BTreeMap::new();
        for member in members {
            for (topic, indexes) in &member.partitions {
                owners.extend(indexes.iter().map(|index| ((topic.clone(), *index), member)));
            }
        }
        let mut by_topic = BTreeMap::<&str, BTreeSet<i32>>::new();
        for (topic, partition) in offsets.keys().chain(owners.keys()) {
            by_topic.entry(topic).or_default().insert(*partition);
        }

        cluster.patience = DESCRIBING_PATIENCE;
        let mut rows = Vec::new();
        for (topic, partitions) in by_topic {
            let partitions = Vec::from_iter(partitions);
            // A classic member can name any topic. Its partitions then have no lag.
            let _ = cluster.topic(topic).await;
            let firsts = first_offsets(cluster, topic, &partitions).await;
            let nexts = next_offsets(cluster, topic, &partitions).await;
            for partition in partitions {
                let place = (topic.to_string(), partition);
                let offset = offsets.get(&place);
                let next = known(&nexts, partition);
                // Without a commit, all records count. Removed ones never do.
                let unread = known(&firsts, partition).map(|first| offset.map_or(first, |it| first.max(*it)));
                let owner = owners.get(&place);
                rows.push(json!({
                    "topic": topic,
                    "partition": partition,
                    "offset": offset,
                    "next_offset": next,
                    "lag": next.zip(unread).map(|(next, unread)| next.saturating_sub(unread).max(0)),
                    "client": owner.map(|member| &member.client),
                    "member": owner.map(|member| &member.id),
                }));
            }
        }
        Ok(rows)
    }
}
