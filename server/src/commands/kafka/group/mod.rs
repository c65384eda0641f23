//! `stonelogd group`. This file lists the groups, and reads their offsets.
//!
//! Invariant: a list comes from the coordinator. Any other node lists nothing, without an error.

mod delete;
mod describe;
mod reset;

use std::collections::BTreeMap;

use serde_json::json;

use super::answers::check;
use super::cluster::{Cluster, Receiver};
use super::output::{Action, Output, With, table};
use crate::commands::remote::Target;
use crate::protocol::messages::*;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Lists the groups, with their states
    List(With<List>),
    /// Shows the members of a group, and its offset and lag in each partition
    Describe(With<describe::Describe>),
    /// Moves the offsets of a group without members. Shows them first, and asks
    Reset(With<reset::Reset>),
    /// Deletes groups that have no members, with their offsets. Shows them first, and asks
    Delete(With<delete::Delete>),
}

impl Command {
    pub async fn run(self) -> Result<(), String> {
        match self {
            Command::List(command) => command.run().await,
            Command::Describe(command) => command.run().await,
            Command::Reset(command) => command.run().await,
            Command::Delete(command) => command.run().await,
        }
    }
}

#[derive(clap::Args)]
pub struct List {}

impl Action for List {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let states = states(&mut Cluster::connect(target).await?).await?;
        let rows = Vec::from_iter(states.iter().map(|(name, state)| json!({ "name": name, "state": state })));
        output.say(&table(&["name", "state"], &rows))?;
        output.set("groups", rows);
        Ok(())
    }
}

/// The state of each group that the user may see.
async fn states(cluster: &mut Cluster<'_>) -> Result<BTreeMap<String, String>, String> {
    let request = ListGroupsRequest::default();
    let code_of = |it: &ListGroupsResponse| it.error_code;
    let answer = cluster.list_at_coordinator(("ListGroups", 4, &request), code_of).await?;
    Ok(answer.groups.into_iter().map(|group| (group.group_id, group.group_state)).collect())
}

/// The committed offsets of a group, by topic and partition.
async fn committed(cluster: &mut Cluster<'_>, group: &str) -> Result<BTreeMap<(String, i32), i64>, String> {
    let request = OffsetFetchRequest { group_id: group.to_string(), topics: None, ..Default::default() };
    let codes_of = |it: &OffsetFetchResponse| vec![it.error_code];
    let answer = cluster.ask(Receiver::Coordinator, ("OffsetFetch", 7, &request), codes_of).await?;
    let in_group = |why| format!("group {group:?}: {why}");
    check(answer.error_code, None).map_err(in_group)?;
    let mut offsets = BTreeMap::new();
    for topic in answer.topics {
        for it in topic.partitions {
            check(it.error_code, None).map_err(in_group)?;
            if it.committed_offset >= 0 {
                offsets.insert((topic.name.clone(), it.partition_index), it.committed_offset);
            }
        }
    }
    Ok(offsets)
}

fn no_such_group(group: &str) -> String {
    format!("there is no group {group:?} that this user may see. Run `stonelogd group list`")
}
