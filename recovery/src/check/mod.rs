//! `check`: reads every byte of a log and reports all damage.
//!
//! `passes` reads the log and makes a `Report`, which `text` or `json` prints. `changes` tells a
//! writer's work from damage, and `no_log` handles a directory without a log.
//!
//! Invariant: a check changes nothing and takes no lock, so a writer may be at work at any moment.

mod changes;
mod json;
mod no_log;
mod passes;
mod report;
mod text;

pub(crate) use json::{JsonFinding, OutlookDocument, json_finding};
pub(crate) use passes::look;
pub(crate) use report::Report;

use crate::arguments::{Directory, Search};
use crate::exit::{Exit, Failure};
use crate::findings::{Code, Severity};
use crate::output::Output;

/// Reads every byte of a log and reports all damage. Start here after a crash.
///
/// This command changes nothing and takes no lock. You can check a log while a program uses it.
#[derive(Debug, clap::Args)]
#[command(after_help = codes_help(), after_long_help = codes_help())]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    #[command(flatten)]
    search: Search,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

const CERTAINTY: &str = "
Each finding has one of these confidence levels:
  certain   the finding is definitely correct
  likely    the finding is probably correct. The report also describes another possible cause
  possible  the finding may be wrong. Run `check` again before you act

";

fn codes_help() -> String {
    let mut text = "Findings (E: damage, exit code 4; W: warning; N: note):\n".to_string();
    for code in Code::ALL {
        text += &format!("  {:<19} {}\n", code.text(), code.meaning());
    }
    text += CERTAINTY;
    text + crate::exit::EXIT_CODES
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let report = look(&arguments.directory.path, &arguments.search, output.wants_progress())?;
    let damaged = report.worst() == Some(Severity::Damage);
    if arguments.json {
        output.document(&report.json())?;
    } else if !output.is_quiet() || damaged {
        report.show(&arguments.search, output)?;
    }
    Ok(Exit::of(damaged))
}
