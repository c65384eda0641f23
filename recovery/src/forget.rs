//! `forget` removes a consumer.
//!
//! An outside consumer has a file of its own, so removing it needs no lock. Any other consumer is a named
//! value, which only the log's writer can change.

use std::path::Path;

use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;
use stonelog::{DamagePolicy, Error, Options};

use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, GOOD, Output};

/// Removes a consumer, so that retention can delete the records that it holds.
///
/// `stat` lists the consumers. For one that it marks as outside, the writer can keep running. For
/// any other, stop the program first. This command then opens the log for writing, so an earlier
/// repair can no longer be undone.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// The name of the consumer.
    #[arg(value_name = "NAME")]
    name: String,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let (directory, name) = (&arguments.directory.path, &arguments.name);
    let log = Options::new().on_damage(DamagePolicy::Serve).open_read_only(directory)?;
    let Some(consumer) = log.consumers()?.into_iter().find(|consumer| consumer.name == *name) else {
        let list = format!("To list them, run: log-repair stat {}", names::shell(directory));
        return Err(Failure::Said(format!("the log has no consumer {name:?}. {list}")));
    };
    if consumer.is_outside {
        log.outside_consumer(name)?.remove()?;
    } else {
        drop(log);
        remove_as_writer(directory, name)?;
    }
    if !output.is_quiet() {
        let at = consumer
            .position
            .map_or("had not started".to_string(), |it| format!("was at offset {}", it.offset()));
        output.paragraph(
            GOOD,
            &format!("Removed the consumer {}. It {at}.", output::escaped(name.as_bytes())),
        )?;
    }
    Ok(Exit::Clean)
}

fn remove_as_writer(directory: &Path, name: &str) -> Result<(), Failure> {
    // A backup that was opened for writing takes no further runs.
    if OsDisk.list(&directory.join(names::HISTORY)).is_ok_and(|entries| !entries.is_empty()) {
        return Err(Failure::Said(format!(
            "{} has the folder {}, as a backup does, and a backup must not change. Remove the consumer {name:?} \
             from the log itself",
            names::shell(directory),
            names::HISTORY
        )));
    }
    let log = Options::new().create_if_missing(false).open(directory).map_err(|error| match error {
        Error::Locked { pid, .. } => Failure::Said(format!(
            "the consumer {name:?} belongs to {}, which has the log open. Stop that program first, or let it \
             call Consumer::remove",
            pid.map_or("a program".to_string(), |pid| format!("process {pid}"))
        )),
        error => error.into(),
    })?;
    log.consumer(name)?.remove()?;
    Ok(log.close()?)
}
