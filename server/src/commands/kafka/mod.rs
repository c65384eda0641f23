//! The subcommands that speak Kafka's protocol. So the usual logins, ACLs and audit lines apply to them.
//!
//! | file | what it has |
//! |---|---|
//! | `topic`, `group`, `acl`, `produce`, `consume` | one subcommand each |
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
mod produce;
mod topic;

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
    /// Writes each line of standard input to a topic, as one record
    Produce(With<produce::Produce>),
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
            Command::Consume(command) => command.run().await,
        }
    }
}
