//! The subcommands that speak Kafka's protocol. So the usual logins, ACLs and audit lines apply to them.
//!
//! | file | what it has |
//! |---|---|
//! | `topic`, `group`, `acl`, `transaction`, `consume` | one subcommand each |
//! | `writing` | `produce` and `forward`, and their producer |
//! | `position` | an offset or a time from the flags, and its offset in each partition |
//! | `cluster` | finds the right node for a request, and retries it |
//! | `answers` | error codes in words |
//! | `connection` | one connection, and its login |
//! | `lines`, `output` | records as lines; tables, questions and JSON |
//!
//! Invariant: a command that destroys something first shows what, and then needs a yes.

mod acl;
mod answers;
mod cluster;
mod connection;
mod consume;
mod group;
mod lines;
mod output;
mod position;
mod topic;
mod transaction;
mod writing;

use output::With;

#[derive(clap::Subcommand)]
pub enum Command {
    /// Lists, creates, changes and deletes topics
    #[command(subcommand)]
    Topic(topic::Command),
    /// Lists consumer groups, shows their lag, and resets or deletes them
    #[command(subcommand)]
    Group(group::Command),
    /// Lists, grants and revokes permissions
    #[command(subcommand)]
    Acl(acl::Command),
    /// Lists the open transactions, and aborts one
    #[command(subcommand)]
    Transaction(transaction::Command),
    /// Writes each line of standard input to a topic, as one record
    Produce(With<writing::Produce>),
    /// Writes the jobs of a shared queue on this machine to a topic, across any outage
    Forward(writing::Forward),
    /// Prints the committed records of a topic, one on each line
    Consume(consume::Consume),
}

impl Command {
    pub async fn run(self) -> Result<(), String> {
        match self {
            Command::Topic(command) => command.run().await,
            Command::Group(command) => command.run().await,
            Command::Acl(command) => command.run().await,
            Command::Produce(command) => command.run().await,
            Command::Transaction(command) => command.run().await,
            Command::Forward(command) => command.run().await,
            Command::Consume(command) => command.run().await,
        }
    }
}
