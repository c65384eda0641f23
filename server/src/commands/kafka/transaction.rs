//! `stonelogd transaction`.
//!
//! Invariant: an abort starts a new epoch of the id, as a new producer would. So it covers all partitions.

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Value, json};

use super::answers::{check, only};
use super::cluster::{Cluster, Receiver};
use super::output::{Action, Consent, Output, With, table};
use crate::archive::text::time;
use crate::commands::remote::Target;
use crate::protocol::codes;
use crate::protocol::messages::*;

const OPEN: &str = "Ongoing";
const UNFINISHED: [&str; 4] = [OPEN, "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
const COLUMNS: [&str; 5] = ["id", "state", "began", "timeout_ms", "topics"];

#[derive(clap::Subcommand)]
pub enum Command {
    /// Lists the transactions that have not ended, oldest first
    List(With<List>),
    /// Aborts an open transaction, and fences its producer. Shows it first, and asks
    Abort(With<Abort>),
}

impl Command {
    pub async fn run(self) -> Result<(), String> {
        match self {
            Command::List(command) => command.run().await,
            Command::Abort(command) => command.run().await,
        }
    }
}

async fn describe(cluster: &mut Cluster<'_>, ids: Vec<String>) -> Result<Vec<DescribedTransaction>, String> {
    let request = DescribeTransactionsRequest { transactional_ids: ids };
    let codes_of =
        |it: &DescribeTransactionsResponse| it.transaction_states.iter().map(|it| it.error_code).collect();
    let answer = cluster.ask(Receiver::Coordinator, ("DescribeTransactions", 0, &request), codes_of).await?;
    Ok(answer.transaction_states)
}

fn row(it: &DescribedTransaction) -> Value {
    json!({
        "id": it.transactional_id,
        "state": it.transaction_state,
        "began": it.transaction_start_time_ms.try_into().ok().map(time),
        "timeout_ms": it.transaction_timeout_ms,
        "topics": Vec::from_iter(it.topics.iter().map(|topic| &topic.topic)),
    })
}

#[derive(clap::Args)]
pub struct List {}

impl Action for List {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        let mut cluster = Cluster::connect(target).await?;
        let request = ListTransactionsRequest {
            state_filters: UNFINISHED.map(String::from).into(),
            ..Default::default()
        };
        let code_of = |it: &ListTransactionsResponse| it.error_code;
        let listed = cluster.list_at_coordinator(("ListTransactions", 0, &request), code_of).await?;
        let ids = listed.transaction_states.into_iter().map(|it| it.transactional_id).collect();
        let mut all = describe(&mut cluster, ids).await?;
        // Some may have ended meanwhile.
        all.retain(|it| it.error_code == codes::NONE && UNFINISHED.contains(&it.transaction_state.as_str()));
        all.sort_by_key(|it| it.transaction_start_time_ms);
        let rows = Vec::from_iter(all.iter().map(row));
        output.say(&table(&COLUMNS, &rows))?;
        output.set("transactions", rows);
        Ok(())
    }
}

#[derive(clap::Args)]
pub struct Abort {
    /// The transactional.id of its producer
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    id: String,
    #[command(flatten)]
    consent: Consent,
}

impl Abort {
    async fn open_one(&self, cluster: &mut Cluster<'_>) -> Result<DescribedTransaction, String> {
        let found = only(describe(cluster, vec![self.id.clone()]).await?)?;
        check(found.error_code, None).map_err(|why| format!("transaction {:?}: {why}", self.id))?;
        if found.transaction_state != OPEN {
            let state = &found.transaction_state;
            return Err(format!(
                "{:?} has no open transaction: its state is {state:?}. Nothing is changed",
                self.id
            ));
        }
        Ok(found)
    }
}

impl Action for Abort {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("is_changed", false);
        let mut cluster = Cluster::connect(target).await?;
        let shown = self.open_one(&mut cluster).await?;
        let plan = format!(
            "This discards its records, and its producer must start again:\n{}",
            table(&COLUMNS, &[row(&shown)])
        );
        output.confirm(&plan, "Abort it?", &self.consent)?;
        if self.open_one(&mut cluster).await?.transaction_start_time_ms != shown.transaction_start_time_ms {
            return Err(
                "that transaction has ended meanwhile, and another has begun. Nothing is changed".to_string()
            );
        }
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: shown.transaction_timeout_ms,
            ..Default::default()
        };
        let codes_of = |it: &InitProducerIdResponse| vec![it.error_code];
        let answer = cluster.ask(Receiver::Coordinator, ("InitProducerId", 1, &request), codes_of).await?;
        check(answer.error_code, None)?;
        output.set("is_changed", true);
        output.say("The transaction has ended, and its producer is fenced.\n")
    }
}
