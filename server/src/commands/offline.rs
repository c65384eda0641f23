//! The commands that work on a data directory, such as `repair`, `backup` and `restore`.
//!
//! `stonelog-cluster` does the work. This module gives it the words of a Kafka operator. Invariant: a
//! restored directory never starts as a member of its old cluster.

use std::path::{Path, PathBuf};

use stonelog_cluster::offline::RepairOptions;
use stonelog_cluster::offline::tool::{
    self, Contents, Done, Mode, Output, RecoveryReport, RestoreOptions, Terms,
};

use super::archive::{self, Cluster, Moment, is_archive, readable};
use crate::broker::recovery::{OLDER_ACLS, describe};
use crate::groups::{Committed, parse_offset_key};
use crate::registry;
use crate::registry::permissions::RULES_KEY;
use crate::support::system::{Rule, broken, disk};
use crate::topics::recovered::{configs_in_doubt, split_log};
use crate::topics::topic::log_prefix;
use crate::transactions::assessment;

#[derive(clap::Args)]
pub struct Data {
    /// The data directory
    #[arg(long, env = "STONELOGD_DATA", value_name = "DIR", default_value = "data")]
    data: PathBuf,
}

#[derive(clap::Args)]
pub struct Lost {
    /// Gives up these partitions if there is no whole copy, for example orders-0,orders-3
    #[arg(long, value_name = "LOG", value_delimiter = ',')]
    lost: Vec<String>,
}

#[derive(clap::Args)]
pub struct Format {
    /// Prints the report as JSON
    #[arg(long)]
    json: bool,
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
    /// Lets deleted keys and older values come back in a compacted topic
    #[arg(long)]
    accept_old_values: bool,
    /// Uses the guesses that the plan lists, such as a corrected bit. A guess can be wrong
    #[arg(long)]
    accept_guess: bool,
    /// The next offset of a partition whose end is lost, for example orders-0=1000
    #[arg(long, value_name = "LOG=N", value_parser = tool::next_offset)]
    next_offset: Vec<(String, u64)>,
    /// Also makes this node the only member of a new cluster. A log with other copies needs this
    #[arg(long)]
    start_alone: bool,
    #[command(flatten)]
    lost: Lost,
    /// Takes the last repair back. This works until the node starts again
    #[arg(long)]
    undo: bool,
    #[command(flatten)]
    format: Format,
}

#[derive(clap::Args)]
pub struct Restore {
    #[command(flatten)]
    data: Data,
    /// The URL of the archive, or the directories with the backups, one for each node. After a directory,
    /// you can add a number that `history` shows [default: the newest]
    #[arg(required = true, value_name = "BACKUP [NUMBER]")]
    backups: Vec<PathBuf>,
    #[command(flatten)]
    moment: Moment,
    /// Restores only these topics of the archive, with commas
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    topics: Vec<String>,
    #[command(flatten)]
    lost: Lost,
    /// Only checks that the backups have every partition
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    format: Format,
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
        /// Goes on although some partitions are only on other nodes. Then back up every node
        #[arg(long)]
        share: bool,
    },
    /// Shows what an archive can restore, or lists the backups in a directory
    History {
        /// The URL of the archive, or the directory with the backups
        backup: PathBuf,
        #[command(flatten)]
        of: Cluster,
    },
    /// Reads all of an archive or of backups, and checks that it can be restored
    Verify {
        /// The URL of the archive, or the directories with the backups, one for each node
        #[arg(required = true, value_name = "BACKUP")]
        backups: Vec<PathBuf>,
        #[command(flatten)]
        of: Cluster,
    },
    /// Copies an archive or backups to a new data directory, as the only member of a new cluster
    Restore(Restore),
    /// Makes a stopped node the only member of a new cluster, if a majority is lost for good
    StartAlone {
        #[command(flatten)]
        data: Data,
        #[command(flatten)]
        lost: Lost,
        #[command(flatten)]
        format: Format,
    },
    /// Lets a stopped node trust a copied directory. Use this only if the node has not run since the copy
    AcceptMove(Data),
}

impl Repair {
    /// Returns the exit code.
    pub fn run(self) -> u8 {
        let mut options = RepairOptions::new(self.data.data);
        options.search = self.search;
        options.next_offset = self.next_offset;
        options.apply = self.apply;
        options.accept_loss = self.accept_loss;
        options.accept_old_values = self.accept_old_values;
        options.accept_guess = self.accept_guess;
        options.start_alone = self.start_alone;
        options.undo = self.undo;
        options.lost = self.lost.lost;
        tool::repair_command(&disk(), &options, &Kafka, Output::new(self.format.json))
    }
}

impl Restore {
    async fn run(self, output: &mut Output) -> Result<(), String> {
        let options = RestoreOptions {
            from: tool::sources(self.backups.clone()),
            to: self.data.data,
            lost: self.lost.lost,
            is_dry_run: self.dry_run,
        };
        match only_archive(&self.backups, self.moment.is_set() || !self.topics.is_empty())? {
            Some(place) => {
                // All logs are open at once, as in a node.
                super::serve::share_handles(None);
                let restored = archive::restore(place, &self.moment, &self.topics, &options, output).await;
                restored.map_err(|why| readable(&why))?;
            }
            None => in_words(tool::restore(&disk(), &options, &Kafka, output))?,
        }
        if self.dry_run {
            return Ok(());
        }
        in_words(tool::start_alone(&disk(), &options.to, &[], &Kafka, output))
    }
}

fn in_words(done: Done) -> Result<(), String> {
    done.map_err(|error| error.to_string())
}

fn finish(output: Output, verb: &str, outcome: Result<(), String>) -> Result<(), String> {
    output.finish(verb, outcome.is_err().into(), outcome.as_ref().err().map(String::as_str));
    outcome
}

/// The archive, if `places` names one. `has_options` says whether an option needs one.
fn only_archive(places: &[PathBuf], has_options: bool) -> Result<Option<&Path>, String> {
    match places {
        [place] if is_archive(place) => Ok(Some(place)),
        _ if places.iter().any(|place| is_archive(place)) => {
            Err("name the archive alone. --data chooses the new directory, and --time the moment".to_string())
        }
        _ if has_options => Err("--time, --topics and --cluster need an archive, and so do --moment and --accept-loss. Check its path".to_string()),
        _ => Ok(None),
    }
}

impl Command {
    pub async fn run(self) -> Result<(), String> {
        let done = match self {
            Command::Backup { data, backup, force, share } => {
                tool::backup(&disk(), &data.data, &backup, Mode { is_forced: force, is_share: share }, &Kafka)
            }
            Command::History { backup, of } => {
                match only_archive(std::slice::from_ref(&backup), of.cluster.is_some())? {
                    Some(place) => {
                        return archive::show(place, &of, false).await.map_err(|why| readable(&why));
                    }
                    None => tool::history(&disk(), &backup),
                }
            }
            Command::Verify { backups, of } => match only_archive(&backups, of.cluster.is_some())? {
                Some(place) => return archive::show(place, &of, true).await.map_err(|why| readable(&why)),
                None => tool::verify(&disk(), &backups, &Kafka),
            },
            Command::Restore(restore) => {
                let mut output = Output::new(restore.format.json);
                let outcome = restore.run(&mut output).await;
                return finish(output, "restore", outcome);
            }
            Command::AcceptMove(data) => tool::accept_move(&disk(), &data.data),
            Command::StartAlone { data, lost, format } => {
                let mut output = Output::new(format.json);
                let done = tool::start_alone(&disk(), &data.data, &lost.lost, &Kafka, &mut output);
                return finish(output, "start-alone", in_words(done));
            }
        };
        in_words(done)
    }
}

/// Adds what the first start will find. That also follows from earlier recoveries that it has not seen.
fn assess_contents(directory: &Path, report: &mut RecoveryReport) -> Result<(), String> {
    let contents = Contents::read(&disk(), directory, registry::NAME).map_err(|error| error.to_string())?;
    let Some(Contents { report: all, values, transactions }) = contents else { return Ok(()) };
    report.configs_in_doubt = configs_in_doubt(&all, transactions.keys());
    report.transactions =
        assessment::assess(&values, &transactions, &all).map_err(|refusal| refusal.message)?;
    Ok(())
}

fn are_acls_in_doubt(report: &RecoveryReport) -> bool {
    if broken(Rule::OlderRulesNamed) {
        return false;
    }
    let names_rules = report.state_in_doubt(registry::NAME).is_some_and(|doubt| {
        [&doubt.values, &doubt.assumed, &doubt.failed].iter().any(|names| names.contains(RULES_KEY))
    });
    report.is_new_cluster || names_rules
}

struct Kafka;

impl Terms for Kafka {
    fn program(&self) -> &str {
        "stonelogd"
    }

    fn restores_alone(&self) -> bool {
        true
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

    /// The old registry gives the new partition the id of the deleted topic, so the old offsets count.
    fn rewind(&self, name: &str, value: &[u8], is_new: &dyn Fn(&str) -> bool) -> Option<Vec<u8>> {
        let (_, topic, partition) = parse_offset_key(name)?;
        let old =
            Committed::decode(value).ok().filter(|_| is_new(&format!("{}{partition}", log_prefix(topic))))?;
        Some(Committed { offset: 0, epoch: -1, ..old }.encode())
    }

    fn assess(&self, directory: &Path, report: &mut RecoveryReport) {
        report.acls_in_doubt = are_acls_in_doubt(report);
        // The recovery has succeeded, so nothing here fails it.
        if let Err(why) = assess_contents(directory, report) {
            report.transactions.unchecked = Some(why);
        }
        if broken(Rule::DeposedEndsNamed) || broken(Rule::LostEndsNamed) {
            report.logs.values_mut().for_each(|log| log.unacknowledged = None);
        }
        if broken(Rule::LostEndsNamed) {
            report.logs.values_mut().for_each(|log| log.missing_from = None);
        }
    }

    fn after_start_alone(&self, report: &RecoveryReport) -> Option<String> {
        let others = "A partition that is not in the list above has lost all its records.";
        Some(match report.acls_in_doubt {
            true => format!("If you use --admins, the {OLDER_ACLS}. {others}"),
            false => others.to_string(),
        })
    }

    fn conclusion(&self, report: &RecoveryReport) -> Vec<String> {
        assessment::sentences(&report.transactions, |log| self.log(log))
    }

    fn after_doubt(&self) -> &str {
        "The lost entries may have changed the retention limits. The next start sets them again. A batch \
         that a producer still retries can be stored twice."
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::OFFSET;

    #[test]
    fn a_group_begins_at_the_start_of_a_topic_that_was_created_again() {
        let old = Committed { topic: 1, offset: 90, millis: 2, metadata: String::new(), epoch: 3 };
        let rewind = |name: &str| Kafka.rewind(name, &old.encode(), &|log| log == "orders-1");
        let start = Committed { offset: 0, epoch: -1, ..old.clone() };
        assert_eq!(rewind(&format!("{OFFSET}7/billing/orders/1")), Some(start.encode()));
        assert_eq!(rewind(&format!("{OFFSET}7/billing/other/1")), None);
    }
}
