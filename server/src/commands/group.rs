//! The subcommands for consumer groups.
//!
//! Invariant: a deletion first shows its groups, and then needs a yes. It never deletes a group with members.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

use serde_json::json;
use tokio::time::sleep;

use super::client::Client;
use super::remote::{Target, print, print_json};
use crate::groups::classic::Phase;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::support::system::print_error;

const GROUPS_PER_REQUEST: usize = 1000;
/// A longer list shows only this many of its groups.
const EXAMPLES: usize = 10;
/// The command looks this often for the coordinator, once a second.
const ATTEMPTS: usize = 15;
const NO_COORDINATOR: &str = "the groups have no coordinator at the moment. Run `stonelogd status`";
const RETRIABLE: [Code; 2] = [codes::NOT_COORDINATOR, codes::COORDINATOR_NOT_AVAILABLE];

#[derive(clap::Subcommand)]
pub enum Command {
    /// Deletes groups that have no members, with their offsets. Shows them first, and asks
    Delete(Delete),
}

#[derive(clap::Args)]
pub struct Delete {
    /// The ids of the groups
    #[arg(value_name = "GROUP", required_unless_present = "prefix", conflicts_with = "prefix")]
    groups: Vec<String>,
    /// Takes each group whose id begins with this text. Those with members stay
    // An unset variable of a script must not delete all groups.
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Does not ask
    #[arg(long)]
    yes: bool,
    /// Prints the result as one JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: Target,
}

/// What has become of the chosen groups.
#[derive(Default)]
struct Outcome {
    /// Those that the command would delete, and has not deleted.
    planned: Vec<String>,
    deleted: Vec<String>,
    /// Each with the error that keeps it.
    kept: BTreeMap<String, Code>,
}

fn reason(code: Code) -> String {
    match code {
        codes::NON_EMPTY_GROUP => "it has members".to_string(),
        codes::GROUP_ID_NOT_FOUND => "there is no such group".to_string(),
        codes::GROUP_AUTHORIZATION_FAILED => "this user may not delete it".to_string(),
        code => format!("the node answers with Kafka's error {code}"),
    }
}

fn counted(count: usize) -> String {
    format!("{count} group{}", if count == 1 { "" } else { "s" })
}

fn listed(lines: impl ExactSizeIterator<Item = String>) -> String {
    let more = lines.len().saturating_sub(EXAMPLES);
    let mut text = String::from_iter(lines.take(EXAMPLES).map(|line| format!("  {line}\n")));
    if more > 0 {
        text += &format!("  and {more} more. --json lists them\n");
    }
    text
}

/// Connects to the coordinator, and lists the groups that the user may see.
async fn list(target: &Target) -> Result<(Client, Vec<ListedGroup>), String> {
    for _ in 0..ATTEMPTS {
        if let Some(mut client) = Client::to_coordinator(target).await? {
            let answer: ListGroupsResponse =
                client.call("ListGroups", 4, &ListGroupsRequest::default()).await?;
            // Any other node lists nothing, without an error.
            if answer.error_code == codes::NONE && client.is_coordinator().await? {
                return Ok((client, answer.groups));
            }
        }
        sleep(Duration::from_secs(1)).await;
    }
    Err(NO_COORDINATOR.to_string())
}

fn confirm() -> Result<(), String> {
    if !std::io::stdin().is_terminal() {
        return Err("nothing is deleted. To delete these groups, add --yes".to_string());
    }
    print_error("Delete them? Their consumers would lose their places. [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).map_err(|error| format!("cannot read the answer: {error}"))?;
    let is_yes = ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str());
    if is_yes { Ok(()) } else { Err("nothing is deleted".to_string()) }
}

impl Command {
    pub async fn run(self) -> Result<(), String> {
        let Command::Delete(delete) = self;
        let mut outcome = Outcome::default();
        let verdict = delete.run(&mut outcome).await;
        let Outcome { planned, deleted, kept } = outcome;
        if delete.json {
            let kept =
                Vec::from_iter(kept.iter().map(|(name, code)| json!({ "name": name, "why": reason(*code) })));
            let error = verdict.as_ref().err();
            print_json(&json!({ "error": error, "deleted": deleted, "planned": planned, "kept": kept }))?;
            return verdict;
        }
        if !deleted.is_empty() {
            print(&format!("Deleted {}.\n", counted(deleted.len())))?;
        }
        if !kept.is_empty() {
            let lines = kept.iter().map(|(name, code)| format!("{name:?}: {}", reason(*code)));
            print(&format!("Not deleted:\n{}", listed(lines)))?;
        }
        verdict
    }
}

impl Delete {
    async fn run(&self, outcome: &mut Outcome) -> Result<(), String> {
        let (client, groups) = list(&self.target).await?;
        self.plan(groups, outcome)?;
        if !outcome.planned.is_empty() {
            let names = listed(outcome.planned.iter().map(|name| format!("{name:?}")));
            let text = format!("This deletes {}, with all offsets:\n{names}", counted(outcome.planned.len()));
            if self.json {
                print_error(&text)
            } else {
                print(&text)?
            }
            if !self.yes {
                confirm()?;
            }
            self.delete(client, outcome).await?;
        }
        // A prefix asks only for the unused groups.
        let is_expected = |code: &Code| self.prefix.is_some() && *code == codes::NON_EMPTY_GROUP;
        match outcome.kept.values().filter(|code| !is_expected(code)).count() {
            0 => Ok(()),
            count => Err(format!("{} could not be deleted", counted(count))),
        }
    }

    fn plan(&self, groups: Vec<ListedGroup>, outcome: &mut Outcome) -> Result<(), String> {
        let states = BTreeMap::from_iter(groups.into_iter().map(|group| (group.group_id, group.group_state)));
        let mut chosen = self.groups.clone();
        if let Some(prefix) = &self.prefix {
            chosen = states.keys().filter(|name| name.starts_with(prefix)).cloned().collect();
            if chosen.is_empty() {
                return Err(format!("no group that this user may see begins with {prefix:?}"));
            }
        }
        chosen.sort_unstable();
        chosen.dedup();
        for name in chosen {
            let code = match states.get(&name) {
                None => codes::GROUP_ID_NOT_FOUND,
                Some(state) if state != Phase::Empty.name() => codes::NON_EMPTY_GROUP,
                Some(_) => {
                    outcome.planned.push(name);
                    continue;
                }
            };
            outcome.kept.insert(name, code);
        }
        Ok(())
    }

    async fn delete(&self, mut client: Client, outcome: &mut Outcome) -> Result<(), String> {
        let mut failures = 0;
        while !outcome.planned.is_empty() {
            let count = outcome.planned.len().min(GROUPS_PER_REQUEST);
            let request =
                DeleteGroupsRequest { groups_names: outcome.planned.iter().take(count).cloned().collect() };
            let answer = client.call::<DeleteGroupsResponse>("DeleteGroups", 2, &request).await;
            let answer = answer.map_err(|why| format!("{why}. The same command deletes the rest"))?;
            let codes =
                BTreeMap::from_iter(answer.results.into_iter().map(|it| (it.group_id, it.error_code)));
            let mut again = Vec::new();
            for name in outcome.planned.drain(..count) {
                match codes.get(&name).copied().unwrap_or(codes::NOT_COORDINATOR) {
                    // It was listed, so an earlier attempt or its expiry has deleted it.
                    codes::NONE | codes::GROUP_ID_NOT_FOUND => outcome.deleted.push(name),
                    code if RETRIABLE.contains(&code) => again.push(name),
                    code => drop(outcome.kept.insert(name, code)),
                }
            }
            if again.is_empty() {
                continue;
            }
            outcome.planned.extend(again);
            failures += 1;
            if failures >= ATTEMPTS {
                return Err(NO_COORDINATOR.to_string());
            }
            sleep(Duration::from_secs(1)).await;
            client = list(&self.target).await?.0;
        }
        Ok(())
    }
}
