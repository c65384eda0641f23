//! `group reset`.
//!
//! Invariant: it changes only a group without members. The coordinator checks that again, with the commit.

use std::collections::BTreeSet;

use serde_json::json;

use super::{committed, no_such_group, states};
use crate::commands::kafka::answers::check;
use crate::commands::kafka::cluster::{Cluster, Receiver};
use crate::commands::kafka::output::{Action, Consent, Output, counted, table};
use crate::commands::kafka::position::PositionFlags;
use crate::commands::remote::Target;
use crate::groups::classic::Phase;
use crate::protocol::codes::Code;
use crate::protocol::messages::*;

#[derive(clap::Args)]
pub struct Reset {
    /// The group's id
    group: String,
    /// Only this topic. Repeat it for more [default: each topic in which the group has offsets]
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    to: PositionFlags,
    #[command(flatten)]
    consent: Consent,
}

impl Action for Reset {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("is_changed", false);
        let position = self.to.required()?;
        let mut cluster = Cluster::connect(target).await?;
        let exists = self.check_state(&mut cluster).await?;
        let old = committed(&mut cluster, &self.group).await?;
        let mut names = BTreeSet::from_iter(&self.topics);
        if names.is_empty() {
            names.extend(old.keys().map(|(topic, _)| topic));
        }
        if names.is_empty() {
            return Err(format!("the group {:?} has no offsets. Name a topic with --topic", self.group));
        }

        let mut rows = Vec::new();
        let mut topics = Vec::new();
        for name in names {
            let mut partitions = Vec::new();
            for (partition, new) in self.to.locate(&mut cluster, name, position).await? {
                let old = old.get(&(name.clone(), partition));
                let lag = new.bounds.end() - new.offset;
                rows.push(json!({ "topic": name, "partition": partition, "old": old, "new": new.offset, "lag": lag }));
                partitions.push(OffsetCommitRequestPartition {
                    partition_index: partition,
                    committed_offset: new.offset,
                    ..Default::default()
                });
            }
            topics.push(OffsetCommitRequestTopic { name: name.clone(), topic_id: None, partitions });
        }
        let what = if exists { "moves the offsets of" } else { "creates the group" };
        let plan = table(&["topic", "partition", "old", "new", "lag"], &rows);
        let count = counted(rows.len(), "offset");
        output.set("partitions", rows);
        let question = "Go on? Its consumers would skip or repeat records.";
        output.confirm(&format!("This {what} {:?}:\n{plan}", self.group), question, &self.consent)?;

        self.commit(&mut cluster, topics, output).await?;
        output.say(&format!("Set {count}.\n"))
    }
}

impl Reset {
    /// Returns whether the group exists. With `--topic`, a new group can get its first offsets.
    async fn check_state(&self, cluster: &mut Cluster<'_>) -> Result<bool, String> {
        match states(cluster).await?.get(&self.group) {
            Some(state) if state == Phase::Empty.name() => Ok(true),
            Some(_) => Err(format!("the group {:?} has members. Stop them first", self.group)),
            None if self.topics.is_empty() => Err(no_such_group(&self.group)),
            None => Ok(false),
        }
    }

    async fn commit(
        &self,
        cluster: &mut Cluster<'_>,
        topics: Vec<OffsetCommitRequestTopic>,
        output: &mut Output,
    ) -> Result<(), String> {
        let request = OffsetCommitRequest { group_id: self.group.clone(), topics, ..Default::default() };
        let codes_of = |it: &OffsetCommitResponse| -> Vec<Code> {
            it.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code).collect()
        };
        let answer = cluster.ask(Receiver::Coordinator, ("OffsetCommit", 8, &request), codes_of).await?;
        let is_changed = codes_of(&answer).into_iter().any(|code| check(code, None).is_ok());
        output.set("is_changed", is_changed);
        let others = if is_changed { ". Other offsets are set: run `stonelogd group describe`" } else { "" };
        for topic in answer.topics {
            for it in topic.partitions {
                check(it.error_code, None).map_err(|why| format!("topic {:?}: {why}{others}", topic.name))?;
            }
        }
        Ok(())
    }
}
