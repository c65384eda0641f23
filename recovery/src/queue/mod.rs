//! `queue` lists and changes the jobs of a queue.
//!
//! Invariant: the command never has the queue open while it reads input or prints. It could be serving the
//! other processes, and a pipe can block for ever.

mod change;
pub(crate) mod counts;
pub(crate) mod damage;
mod health;
mod list;
mod losses;
mod owner;

use clap::Subcommand;

use crate::exit::{Exit, Failure};
use crate::output::Output;

/// Lists, retries, cancels and pushes the jobs of a queue.
///
/// `list`, `show` and `health` work beside any program. The others work while the queue is shared, or closed.
/// None of them creates a queue, or changes its settings or its size.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Prints JSON: one line for each listed job, or for the result.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Lists the jobs, oldest first, with the reasons of their failures.
    List(list::ListArguments),
    /// Shows one job in full.
    Show(list::ShowArguments),
    /// Exits with 2 if the queue is damaged, has lost jobs, is not being worked off, or its owner is frozen.
    Health(health::Arguments),
    /// Ends the delay or the backoff of jobs.
    RunNow(change::RunNow),
    /// Gives failed jobs all their attempts again.
    Retry(change::Failed),
    /// Removes failed jobs. Needs --apply.
    Discard(change::Discard),
    /// Removes jobs that are not running. Needs --apply.
    Cancel(change::Cancel),
    /// Removes all jobs that are not running, failed ones too. Needs --apply.
    Clear(change::Clear),
    /// Adds one job. A full queue refuses it, and drops no other.
    Push(change::Push),
    /// Pushes damaged jobs again from a backup, after the queue has freed their segments.
    Recover(losses::Recover),
    /// Gives up all lost and damaged jobs, so that `health` passes until the next loss. Needs --apply.
    Dismiss(losses::Dismiss),
}

impl Arguments {
    pub(crate) fn only_lists(&self) -> bool {
        matches!(self.action, Action::List(_))
    }
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let report = match &arguments.action {
        Action::List(list) => return list::list(list, arguments.json, output),
        Action::Show(show) => return list::show(show, arguments.json, output),
        Action::Health(health) => return health::run(health, arguments.json, output),
        Action::RunNow(delayed) => change::run_now(delayed)?,
        Action::Retry(failed) => change::retry(failed)?,
        Action::Discard(discard) => change::discard(discard)?,
        Action::Cancel(cancel) => change::cancel(cancel)?,
        Action::Clear(clear) => change::clear(clear)?,
        Action::Push(push) => change::push(push)?,
        Action::Recover(recover) => losses::recover(recover)?,
        Action::Dismiss(dismiss) => losses::dismiss(dismiss)?,
    };
    report.print(arguments.json, output)
}
