//! `topic trim` and `topic delete`.
//!
//! Invariant: they remove what they have shown. A trim names offsets, and a deletion names the topic's id.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::DESCRIBING_PATIENCE;
use crate::commands::kafka::answers::{all_of, check, only};
use crate::commands::kafka::cluster::{Cluster, ForLeaders, Receiver, TIMEOUT_MILLIS};
use crate::commands::kafka::output::{Action, Consent, Output, counted, listed, table};
use crate::commands::kafka::position::{
    Located, PositionFlags, choose_partitions, first_offsets, known, next_offsets,
};
use crate::commands::remote::Target;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;

#[derive(clap::Args)]
pub struct Trim {
    /// The topic's name
    topic: String,
    #[command(flatten)]
    before: PositionFlags,
    #[command(flatten)]
    consent: Consent,
}

impl Action for Trim {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("trimmed", Vec::<i32>::new());
        let position = self.before.required()?;
        let mut cluster = Cluster::connect(target).await?;
        let mut plan = self.before.locate(&mut cluster, &self.topic, position).await?;
        plan.retain(|_, it| it.offset > *it.bounds.start());

        let row = |(partition, Located { offset, bounds }): (&i32, &Located)| {
            let remaining = bounds.end() - offset;
            json!({ "partition": partition, "from": bounds.start(), "to": offset - 1, "remaining": remaining })
        };
        let rows = Vec::from_iter(plan.iter().map(row));
        let shown = table(&["partition", "from", "to", "remaining"], &rows);
        output.set("partitions", rows);
        if plan.is_empty() {
            return output.say("No record is before that.\n");
        }
        let text = format!("This removes the records at these offsets of {:?}:\n{shown}", self.topic);
        output.confirm(&text, "Remove them for good?", &self.consent)?;

        let wanted = DeleteRecords { topic: &self.topic, plan: &plan };
        let outcomes = cluster.ask_leaders(&wanted, plan.keys().copied().collect::<Vec<_>>()).await;
        let trimmed =
            Vec::from_iter(outcomes.iter().filter(|(_, it)| it.is_ok()).map(|(partition, _)| *partition));
        if !trimmed.is_empty() {
            output.say(&format!("Trimmed {}.\n", counted(trimmed.len(), "partition")))?;
        }
        output.set("trimmed", trimmed);
        if outcomes.values().any(|it| it.as_ref().is_err_and(|failed| failed.code == codes::POLICY_VIOLATION))
        {
            return Err(
                "a compacted topic cannot be trimmed. It needs cleanup.policy=compact,delete".to_string()
            );
        }
        all_of(&self.topic, outcomes).map(drop)
    }
}

struct DeleteRecords<'a> {
    topic: &'a str,
    plan: &'a BTreeMap<i32, Located>,
}

impl ForLeaders for DeleteRecords<'_> {
    const API: (&'static str, i16) = ("DeleteRecords", 2);
    type Request = DeleteRecordsRequest;
    type Response = DeleteRecordsResponse;
    type Item = ();

    fn topic(&self) -> &str {
        self.topic
    }

    fn request(&self, partitions: &[i32]) -> DeleteRecordsRequest {
        let wanted = |index: &i32| {
            Some(DeleteRecordsPartition { partition_index: *index, offset: self.plan.get(index)?.offset })
        };
        let partitions = partitions.iter().filter_map(wanted).collect();
        let topics = vec![DeleteRecordsTopic { name: self.topic.to_string(), partitions }];
        DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MILLIS }
    }

    fn split(response: DeleteRecordsResponse) -> Vec<(i32, Code, ())> {
        let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|it| (it.partition_index, it.error_code, ())).collect()
    }
}

#[derive(clap::Args)]
pub struct Delete {
    /// The names of the topics
    #[arg(value_name = "TOPIC", required = true)]
    topics: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

impl Action for Delete {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let mut planned = Vec::from_iter(BTreeSet::from_iter(self.topics.iter().map(String::as_str)));
        let mut deleted = Vec::new();
        output.set("planned", planned.clone());
        output.set("deleted", deleted.clone());

        let mut cluster = Cluster::connect(target).await?;
        let mut ids = Vec::new();
        let mut lines = Vec::new();
        for name in &planned {
            let topic = cluster.topic(name).await?;
            lines.push(format!("{name:?}: {}", contents(&mut cluster, name, &topic).await?));
            ids.push(topic.topic_id);
        }
        let topics = counted(planned.len(), "topic");
        let plan = format!("This deletes {topics}, with all records:\n{}", listed(lines.into_iter()));
        output.confirm(&plan, "Delete for good?", &self.consent)?;

        for id in ids {
            let name = planned.remove(0);
            delete(&mut cluster, id).await.map_err(|why| format!("topic {name:?}: {why}"))?;
            deleted.push(name);
            output.set("planned", planned.clone());
            output.set("deleted", deleted.clone());
            output.say(&format!("Deleted {name:?}.\n"))?;
        }
        Ok(())
    }
}

/// A damaged topic must be deletable too, so its offsets may stay unknown.
async fn contents(
    cluster: &mut Cluster<'_>,
    name: &str,
    topic: &MetadataResponseTopic,
) -> Result<String, String> {
    let partitions = choose_partitions(topic, None)?;
    let patience = std::mem::replace(&mut cluster.patience, DESCRIBING_PATIENCE);
    let firsts = first_offsets(cluster, name, &partitions).await;
    let nexts = next_offsets(cluster, name, &partitions).await;
    cluster.patience = patience;

    let span = |partition: &i32| Some(known(&nexts, *partition)?.saturating_sub(known(&firsts, *partition)?));
    let total =
        partitions.iter().try_fold(0_i64, |sum, partition| Some(sum.saturating_add(span(partition)?)));
    // Compaction and transactions leave offsets without records.
    let records = match total {
        Some(0) => "no records".to_string(),
        Some(total) => format!("up to {}", counted(total, "record")),
        None => "an unknown number of records".to_string(),
    };
    Ok(format!("{}, {records}", counted(partitions.len(), "partition")))
}

async fn delete(cluster: &mut Cluster<'_>, topic_id: Uuid) -> Result<(), String> {
    let topics = vec![DeleteTopicState { name: None, topic_id }];
    let request = DeleteTopicsRequest { topics, topic_names: Vec::new(), timeout_ms: TIMEOUT_MILLIS };
    let codes_of = |it: &DeleteTopicsResponse| it.responses.iter().map(|it| it.error_code).collect();
    let answer = cluster.ask(Receiver::AnyNode, ("DeleteTopics", 6, &request), codes_of).await?;
    let result = only(answer.responses)?;
    // It was listed, so an earlier attempt or another user has deleted it.
    if result.error_code == codes::UNKNOWN_TOPIC_ID {
        return Ok(());
    }
    check(result.error_code, result.error_message)
}
