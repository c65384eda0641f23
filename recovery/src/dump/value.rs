//! `value` prints a named value, or the keys of all named values.

use std::io::Write;

use stonelog::internals::names;

use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, Output};

/// Prints a named value.
///
/// A pipe or a file gets exactly the bytes of the value. On a terminal, control bytes are escaped.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// The key of the value. Without KEY, the command lists all keys.
    #[arg(value_name = "KEY")]
    key: Option<String>,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    let log = super::open(directory)?;
    let Some(key) = &arguments.key else {
        log.meta_keys("")?.iter().try_for_each(|key| output.line(output::visible(key)))?;
        return Ok(Exit::Clean);
    };
    let Some(value) = log.meta(key)? else {
        return Err(Failure::Said(format!(
            "the log has no named value {key:?}. To list the keys, run: log-repair value {}",
            names::shell(directory)
        )));
    };
    if output.is_terminal() {
        output.line(output::for_terminal(&value))?;
    } else {
        output.raw().write_all(&value)?;
    }
    Ok(Exit::Clean)
}
