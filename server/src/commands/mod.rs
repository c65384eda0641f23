//! The arguments of the program, and its subcommands.
//!
//! Invariant: the flags, subcommands and exit codes that the manual shows keep their meaning.

mod archive;
mod kafka;
mod offline;
mod readiness;
mod remote;
pub mod serve;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::security::users::edit;
use crate::settings::Flags;
use crate::support::allocator::trim_when_idle;
use crate::support::system::{print, print_error, spawn};
use crate::support::version::{set_commit, version};
use remote::Remote;

/// A small, crash-safe server that speaks the Kafka protocol. Without a command, it runs a node.
#[derive(Parser)]
#[command(version = version(), args_conflicts_with_subcommands = true, max_term_width = 100)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub flags: Flags,
}

#[derive(clap::Subcommand)]
pub enum Command {
    /// Shows the nodes, where the logs are, the lag of followers and groups, and what is healing
    Status(Remote),
    /// Fails unless this one node serves clients. It is for the health check of a container
    Health(remote::Target),
    #[command(flatten)]
    Kafka(kafka::Command),
    /// Runs a node with an empty directory in the place of the member with the same --id
    Replace(Box<Flags>),
    /// Moves the logs of a member to the others, and removes it for good. Stop it afterwards
    Remove {
        /// The --id of the member
        id: u64,
        /// Ends a removal whose logs still move. The member stays
        #[arg(long)]
        cancel: bool,
        #[command(flatten)]
        remote: remote::Target,
    },
    /// Gives a topic a replication factor, and lets the cluster choose the nodes of its partitions
    SetFactor {
        /// The topic's name
        topic: String,
        /// The number of copies. 1 and 2 are raised to 3
        factor: u32,
        #[command(flatten)]
        remote: remote::Target,
    },
    /// Deletes logs that have no topic, with their records. `status` lists them
    DeleteLogs {
        /// The names of the logs, for example orders-0
        #[arg(required = true, value_name = "LOG")]
        logs: Vec<String>,
        #[command(flatten)]
        remote: remote::Target,
    },
    /// Copies a topic from the archive into the running cluster. Repeat it if it is interrupted
    RestoreTopic {
        /// The topic in the archive. It may be deleted
        topic: String,
        /// The name of the new topic
        new: String,
        #[command(flatten)]
        moment: archive::Moment,
        #[command(flatten)]
        remote: remote::Target,
    },
    /// Adds a user, or changes a password. Reads the password from standard input
    AddUser {
        /// The user's name
        name: String,
        /// The file of users. It is created if it is missing
        #[arg(long, env = "STONELOGD_USERS", value_name = "FILE")]
        users: PathBuf,
    },
    /// Removes a user. Each node that reads this file then ends the user's connections
    RemoveUser {
        /// The user's name
        name: String,
        /// The file of users
        #[arg(long, env = "STONELOGD_USERS", value_name = "FILE")]
        users: PathBuf,
    },
    /// Prints the names of the users
    ListUsers {
        /// The file of users
        #[arg(long, env = "STONELOGD_USERS", value_name = "FILE")]
        users: PathBuf,
    },
    /// Checks the directory of a stopped node, and repairs it. Without --apply, only shows the plan
    Repair(offline::Repair),
    #[command(flatten)]
    Offline(offline::Command),
    /// Prints a completion script for a shell
    #[command(after_help = COMPLETIONS)]
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
}

const COMPLETIONS: &str = "\
Examples:
  bash  stonelogd completions bash > ~/.local/share/bash-completion/completions/stonelogd
  zsh   stonelogd completions zsh > ~/.zfunc/_stonelogd        (with ~/.zfunc in fpath)
  fish  stonelogd completions fish > ~/.config/fish/completions/stonelogd.fish";

fn print_completions(shell: clap_complete::Shell) -> Result<(), String> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "stonelogd", &mut script);
    remote::unless_pipe_closed(print(&String::from_utf8_lossy(&script)))
}

fn password() -> Result<String, String> {
    if std::io::stdin().is_terminal() {
        return Err(
            "a terminal would show the password. Use: read -rs P && echo \"$P\" | stonelogd add-user ..."
                .into(),
        );
    }
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).map_err(|error| format!("cannot read the password: {error}"))?;
    Ok(line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_string())
}

async fn run(arguments: Arguments) -> Result<u8, String> {
    let done = match arguments.command {
        None => return serve::run(arguments.flags.check()?).await,
        Some(Command::Replace(flags)) => return serve::run(flags.check_replacement()?).await,
        Some(Command::Status(remote)) => remote.status().await,
        Some(Command::Remove { id, cancel: false, remote }) => remote.remove(id).await,
        Some(Command::Remove { id, cancel: true, remote }) => remote.cancel_removal(id).await,
        Some(Command::SetFactor { topic, factor, remote }) => remote.set_factor(&topic, factor).await,
        Some(Command::DeleteLogs { logs, remote }) => remote.delete_logs(&logs).await,
        Some(Command::RestoreTopic { topic, new, moment, remote }) => {
            remote.restore_topic(&topic, &new, &moment).await.map_err(|why| archive::readable(&why))
        }
        Some(Command::Health(remote)) => remote.health().await,
        Some(Command::Kafka(command)) => command.run().await,
        Some(Command::Completions { shell }) => print_completions(shell),
        Some(Command::AddUser { name, users }) => edit::add(&users, &name, &password()?),
        Some(Command::RemoveUser { name, users }) => edit::remove(&users, &name),
        Some(Command::ListUsers { users }) => remote::print(&edit::list(&users)?),
        Some(Command::Repair(repair)) => return Ok(repair.run()),
        Some(Command::Offline(command)) => command.run().await,
    };
    done.map(|()| 0)
}

/// Returns the exit code.
pub async fn execute(arguments: Arguments) -> u8 {
    run(arguments).await.unwrap_or_else(|why| {
        print_error(&format!("stonelogd: {why}\n"));
        1
    })
}

pub fn main(commit: Option<&'static str>) -> ExitCode {
    set_commit(commit);
    // Many logs start at once. Tokio then wakes their idle threads in turn, so under load none would
    // ever end, and each keeps memory of its own.
    let threads = 32 + std::thread::available_parallelism().map_or(1, usize::from);
    match tokio::runtime::Builder::new_multi_thread().max_blocking_threads(threads).enable_all().build() {
        Ok(runtime) => runtime.block_on(parse_and_run()),
        Err(error) => {
            print_error(&format!("stonelogd: cannot start its threads: {error}. Check `ulimit -a`\n"));
            ExitCode::FAILURE
        }
    }
}

async fn parse_and_run() -> ExitCode {
    spawn(trim_when_idle());
    let arguments = match Arguments::try_parse() {
        Err(error) if error.use_stderr() && std::env::args_os().nth(1).is_some_and(|it| it == "repair") => {
            let _ = error.print();
            return stonelog_cluster::offline::tool::USAGE.into();
        }
        parsed => parsed.unwrap_or_else(|error| error.exit()),
    };
    execute(arguments).await.into()
}
