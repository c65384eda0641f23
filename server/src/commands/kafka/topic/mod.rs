//! `stonelogd topic`. This file has the subcommands that lose no record.
//!
//! Invariant: only `create` creates a topic. A name with a typo is an error for all others.

pub(super) mod configs;
mod removing;

use std::time::Duration;

use serde_json::{Value, json};

use super::answers::{check, only};
use super::cluster::{Cluster, Receiver, TIMEOUT_MILLIS};
use super::output::{Action, Output, With, counted, shown, table};
use super::position::{choose_partitions, first_offsets, known, next_offsets};
use crate::commands::remote::Target;
use crate::protocol::codes;
use crate::protocol::messages::*;

/// A description waits only this long for a partition without a leader.
pub const DESCRIBING_PATIENCE: Duration = Duration::from_secs(2);

#[derive(clap::Subcommand)]
pub enum Command {
    /// Lists the topics
    List(With<List>),
    /// Shows the partitions of a topic, with their nodes and offsets, and its configs
    Describe(With<Describe>),
    /// Creates a topic
    Create(With<Create>),
    /// Adds partitions. Afterwards, new records of a key can go to another partition
    AddPartitions(With<AddPartitions>),
    /// Changes the configs of a topic. Asks first if that can remove records
    SetConfig(With<configs::SetConfig>),
    /// Removes the records before an offset or a time. Shows them first, and asks
    Trim(With<removing::Trim>),
    /// Deletes topics, with their records. Shows them first, and asks
    Delete(With<removing::Delete>),
}

impl Command {
    pub async fn run(self) -> Result<(), String> {
        match self {
            Command::List(command) => command.run().await,
            Command::Describe(command) => command.run().await,
            Command::Create(command) => command.run().await,
            Command::AddPartitions(command) => command.run().await,
            Command::SetConfig(command) => command.run().await,
            Command::Trim(command) => command.run().await,
            Command::Delete(command) => command.run().await,
        }
    }
}

#[derive(clap::Args)]
pub struct List {}

impl Action for List {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let mut topics = Cluster::connect(target).await?.topics().await?;
        topics.sort_by(|one, other| one.name.cmp(&other.name));
        let row = |topic: &MetadataResponseTopic| {
            let replicas = topic.partitions.first().map(|first| first.replica_nodes.len());
            json!({ "name": topic.name, "partitions": topic.partitions.len(), "replicas": replicas })
        };
        let rows = Vec::from_iter(topics.iter().map(row));
        output.say(&table(&["name", "partitions", "replicas"], &rows))?;
        output.set("topics", rows);
        Ok(())
    }
}

#[derive(clap::Args)]
pub struct Describe {
    /// The topic's name
    topic: String,
    /// Also shows the configs that have their defaults
    #[arg(long)]
    all: bool,
}

impl Action for Describe {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let mut cluster = Cluster::connect(target).await?;
        let topic = cluster.topic(&self.topic).await?;
        let mut configs = configs::describe(&mut cluster, &self.topic, None).await?;

        cluster.patience = DESCRIBING_PATIENCE;
        let partitions = choose_partitions(&topic, None)?;
        let firsts = first_offsets(&mut cluster, &self.topic, &partitions).await;
        let nexts = next_offsets(&mut cluster, &self.topic, &partitions).await;
        let row = |it: &MetadataResponsePartition| {
            json!({
                "partition": it.partition_index,
                "leader": Some(it.leader_id).filter(|id| *id >= 0),
                "replicas": it.replica_nodes,
                "in_sync": it.isr_nodes,
                "first_offset": known(&firsts, it.partition_index),
                "next_offset": known(&nexts, it.partition_index),
            })
        };
        let rows = Vec::from_iter(topic.partitions.iter().map(row));
        output.say(&table(
            &["partition", "leader", "replicas", "in_sync", "first_offset", "next_offset"],
            &rows,
        ))?;
        output.set("name", self.topic.as_str());
        output.set("partitions", rows);

        configs.iter_mut().for_each(|configs| configs.retain(|it| self.all || it.is_notable()));
        let rows: Option<Vec<Value>> = configs.map(|all| all.iter().map(configs::Config::to_json).collect());
        match &rows {
            Some(rows) => output.say(&format!("\n{}", table(&["config", "value", "source"], rows)))?,
            None => output.say("\nThe configs need the permission DescribeConfigs.\n")?,
        }
        output.set("configs", rows);
        Ok(())
    }
}

#[derive(clap::Args)]
pub struct Create {
    /// The topic's name
    topic: String,
    /// The number of partitions [default: the node's --partitions]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The number of copies. 1 and 2 are raised to 3 [default: the node's, or every node]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Configs, such as retention.ms=604800000 or cleanup.policy=compact
    #[arg(value_name = "CONFIG=VALUE", value_parser = configs::parse_setting)]
    configs: Vec<(String, String)>,
    /// Succeeds if the topic exists, and leaves it as it is
    #[arg(long)]
    if_not_exists: bool,
}

impl Action for Create {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let config = |(name, value): &(String, String)| CreatableTopicConfig {
            name: name.clone(),
            value: Some(value.clone()),
        };
        let topic = CreatableTopic {
            name: self.topic.clone(),
            num_partitions: self.partitions.unwrap_or(-1),
            replication_factor: self.replication_factor.unwrap_or(-1),
            assignments: Vec::new(),
            configs: self.configs.iter().map(config).collect(),
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MILLIS, validate_only: false };
        let codes_of = |it: &CreateTopicsResponse| it.topics.iter().map(|it| it.error_code).collect();
        let mut cluster = Cluster::connect(target).await?;
        let answer = cluster.ask(Receiver::AnyNode, ("CreateTopics", 5, &request), codes_of).await?;
        let result = only(answer.topics)?;

        output.set("created", result.error_code == codes::NONE);
        if result.error_code == codes::TOPIC_ALREADY_EXISTS && self.if_not_exists {
            return output.say(&format!("The topic {} exists already.\n", shown(&self.topic)));
        }
        check(result.error_code, result.error_message)
            .map_err(|why| format!("topic {:?}: {why}", self.topic))?;
        // A user without DescribeConfigs is not told the shape.
        let mut shape = String::new();
        if result.num_partitions > 0 {
            let partitions = counted(result.num_partitions, "partition");
            shape = format!(", with {partitions} and {}", counted(result.replication_factor, "replica"));
        }
        output.say(&format!("Created the topic {}{shape}.\n", shown(&self.topic)))
    }
}

#[derive(clap::Args)]
pub struct AddPartitions {
    /// The topic's name
    topic: String,
    /// The number of partitions that it has afterwards
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(i32).range(1..))]
    total: i32,
}

impl Action for AddPartitions {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let topics =
            vec![CreatePartitionsTopic { name: self.topic.clone(), count: self.total, assignments: None }];
        let request = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MILLIS, validate_only: false };
        let codes_of = |it: &CreatePartitionsResponse| it.results.iter().map(|it| it.error_code).collect();
        let mut cluster = Cluster::connect(target).await?;
        let answer = cluster.ask(Receiver::AnyNode, ("CreatePartitions", 2, &request), codes_of).await?;
        let result = only(answer.results)?;
        // A repeated request, or a repeated command, finds its work done.
        let is_done = result.error_code == codes::INVALID_PARTITIONS
            && i32::try_from(cluster.topic(&self.topic).await?.partitions.len()) == Ok(self.total);
        if !is_done {
            check(result.error_code, result.error_message)
                .map_err(|why| format!("topic {:?}: {why}", self.topic))?;
        }
        output.set("partitions", self.total);
        output.say(&format!("The topic {} has {}.\n", shown(&self.topic), counted(self.total, "partition")))
    }
}
