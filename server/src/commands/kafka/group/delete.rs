//! `group delete`.
//!
//! Invariant: it never deletes a group with members.

use std::collections::BTreeMap;

use serde_json::json;

use super::states;
use crate::commands::kafka::answers;
use crate::commands::kafka::cluster::{Cluster, Receiver};
use crate::commands::kafka::output::{Action, Consent, Output, counted, listed};
use crate::commands::remote::Target;
use crate::groups::classic::Phase;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;

const GROUPS_PER_REQUEST: usize = 1000;

#[derive(clap::Args)]
pub struct Delete {
    /// The ids of the groups
    #[arg(value_name = "GROUP", required_unless_present = "prefix", conflicts_with = "prefix")]
    groups: Vec<String>,
    /// Takes each group whose id begins with this text. Those with members stay
    // An unset variable of a script must not delete all groups.
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    #[command(flatten)]
    consent: Consent,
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
        code => answers::reason(code, None),
    }
}

impl Action for Delete {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let mut outcome = Outcome::default();
        let verdict = self.plan_and_delete(target, output, &mut outcome).await;
        let Outcome { planned, deleted, kept } = outcome;
        if !deleted.is_empty() {
            output.say(&format!("Deleted {}.\n", counted(deleted.len(), "group")))?;
        }
        if !kept.is_empty() {
            let lines = kept.iter().map(|(name, code)| format!("{name:?}: {}", reason(*code)));
            output.say(&format!("Not deleted:\n{}", listed(lines)))?;
        }
        let kept = kept.iter().map(|(name, code)| json!({ "name": name, "why": reason(*code) }));
        output.set("kept", Vec::from_iter(kept));
        output.set("deleted", deleted);
        output.set("planned", planned);
        verdict
    }
}

impl Delete {
    async fn plan_and_delete(
        &self,
        target: &Target,
        output: &Output,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let mut cluster = Cluster::connect(target).await?;
        self.plan(&states(&mut cluster).await?, outcome)?;
        if !outcome.planned.is_empty() {
            let names = listed(outcome.planned.iter().map(|name| format!("{name:?}")));
            let groups = counted(outcome.planned.len(), "group");
            let plan = format!("This deletes {groups}, with all offsets:\n{names}");
            output.confirm(&plan, "Delete them? Their consumers would lose their places.", &self.consent)?;
            delete(&mut cluster, outcome)
                .await
                .map_err(|why| format!("{why}. The same command deletes the rest"))?;
        }
        // A prefix asks only for the unused groups.
        let is_expected = |code: &Code| self.prefix.is_some() && *code == codes::NON_EMPTY_GROUP;
        match outcome.kept.values().filter(|code| !is_expected(code)).count() {
            0 => Ok(()),
            count => Err(format!("{} could not be deleted", counted(count, "group"))),
        }
    }

    fn plan(&self, states: &BTreeMap<String, String>, outcome: &mut Outcome) -> Result<(), String> {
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
}

async fn delete(cluster: &mut Cluster<'_>, outcome: &mut Outcome) -> Result<(), String> {
    while !outcome.planned.is_empty() {
        let count = outcome.planned.len().min(GROUPS_PER_REQUEST);
        let request =
            DeleteGroupsRequest { groups_names: outcome.planned.iter().take(count).cloned().collect() };
        let codes_of = |it: &DeleteGroupsResponse| it.results.iter().map(|it| it.error_code).collect();
        let answer = cluster.ask(Receiver::Coordinator, ("DeleteGroups", 2, &request), codes_of).await?;
        let codes = BTreeMap::from_iter(answer.results.into_iter().map(|it| (it.group_id, it.error_code)));
        for name in outcome.planned.drain(..count) {
            match codes.get(&name).copied().unwrap_or(codes::NOT_COORDINATOR) {
                // It was listed, so an earlier attempt or its expiry has deleted it.
                codes::NONE | codes::GROUP_ID_NOT_FOUND => outcome.deleted.push(name),
                code => drop(outcome.kept.insert(name, code)),
            }
        }
    }
    Ok(())
}
