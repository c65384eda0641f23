//! The commands that work on a data directory: `repair`, `backup`, `restore` and `start-alone`.
//!
//! `stonelog-cluster` does the work. This module gives it the words of a Kafka operator. Invariant: a
//! restored directory never starts as a member of its old cluster.

use std::path::PathBuf;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::RepairOptions;
use stonelog_cluster::offline::tool::{self, Done, Terms};

use crate::recovery::describe;
use crate::registry;
use crate::topics::recovered::split_log;

#[derive(clap::Args)]
pub struct Data {
    /// The data directory
    #[arg(long, env = "STONELOGD_DATA", value_name = "DIR", default_value = "data")]
    data: PathBuf,
}

#[derive(clap::Args)]
#[command(after_help = tool::EXIT_CODES)]
pub struct Repair {
    #[command(flatten)]
    data: Data,
    /// Also looks in this backup, directory or disk image. You can repeat this
    #[arg(long, value_name = "BACKUP")]
    search: Vec<PathBuf>,
    /// Repairs the directory
    #[arg(long)]
    apply: bool,
    /// Gives up what cannot be found
    #[arg(long)]
    accept_loss: bool,
    /// The next offset of a partition whose end is lost, for example orders-0=1000
    #[arg(long, value_name = "LOG=N", value_parser = tool::next_offset)]
    next_offset: Vec<(String, u64)>,
    /// Also makes this node the only member of a new cluster. A node with peers needs this
    #[arg(long)]
    start_alone: bool,
    /// Takes the last repair back. This works until the node starts again
    #[arg(long)]
    undo: bool,
}

#[derive(clap::Subcommand)]
pub enum Command {
    /// Copies a data directory, even while the node runs. A later run copies only what is new
    Backup {
        #[command(flatten)]
        data: Data,
        /// The directory for the backups of this node
        backup: PathBuf,
        /// Goes on although a log is behind its backup, or differs from it
        #[arg(long)]
        force: bool,
    },
    /// Lists the backups in a directory
    History {
        /// The directory with the backups
        backup: PathBuf,
    },
    /// Copies a backup to a new data directory, as the only member of a new cluster
    Restore {
        #[command(flatten)]
        data: Data,
        /// The directory with the backups
        backup: PathBuf,
        /// The number that `history` shows [default: the newest]
        number: Option<u64>,
    },
    /// Makes a stopped node the only member of a new cluster, if a majority is lost for good
    StartAlone(Data),
}

fn disk() -> Arc<dyn Disk> {
    Arc::new(OsDisk)
}

impl Repair {
    /// Returns the exit code.
    pub fn run(self) -> u8 {
        let mut options = RepairOptions::new(self.data.data);
        (options.search, options.next_offset) = (self.search, self.next_offset);
        (options.apply, options.accept_loss) = (self.apply, self.accept_loss);
        (options.start_alone, options.undo) = (self.start_alone, self.undo);
        tool::repair_command(&disk(), &options, &Kafka)
    }
}

impl Command {
    pub fn run(self) -> Done {
        match self {
            Command::Backup { data, backup, force } => tool::backup(&disk(), &data.data, &backup, force),
            Command::History { backup } => tool::history(&disk(), &backup),
            Command::Restore { data, backup, number } => {
                tool::restore(&disk(), &backup, &data.data, number)?;
                tool::start_alone(&disk(), &data.data, &Kafka)
            }
            Command::StartAlone(data) => tool::start_alone(&disk(), &data.data, &Kafka),
        }
    }
}

struct Kafka;

impl Terms for Kafka {
    fn program(&self) -> &str {
        "stonelogd"
    }

    fn data_flag(&self) -> &str {
        "--data "
    }

    fn log(&self, name: &str) -> String {
        match split_log(name) {
            Some((topic, partition)) => format!("topic {topic}, partition {partition}"),
            None if name == registry::NAME => "the list of topics, groups and offsets".to_string(),
            None => format!("log {name}"),
        }
    }

    fn value(&self, name: &str) -> Option<String> {
        describe(name)
    }

    fn has_records(&self, name: &str) -> bool {
        name != registry::NAME
    }

    fn after_doubt(&self) -> &str {
        "The lost entries may have changed the retention limits. The next start sets them again."
    }
}
