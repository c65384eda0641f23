//! Compares `stonelogd` with Apache Kafka. `--help` lists the flags, and
//! docs/internals/SERVER-PERFORMANCE.md has the results.

mod client;
mod count;
mod options;
mod payload;
mod plan;
mod report;
mod results;
mod rows;
mod run;
mod s3;
mod servers;
mod system;

use anyhow::{Context, Result, bail, ensure};

use crate::options::{HELP, Options};
use crate::results::Results;

fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words.iter().any(|word| word == "--help" || word == "-h") {
        print!("{HELP}");
        return Ok(());
    }
    system::allow_many_files();
    let (command, flags) = match words.split_first() {
        Some((command, flags)) if !command.starts_with('-') => (command.as_str(), flags),
        _ => ("run", &words[..]),
    };
    let options = Options::parse(flags)?;
    let (file, page) = (options.results.as_deref(), options.page.as_deref());
    match command {
        "run" => {
            let mut results = file.map_or_else(|| Ok(Results::default()), Results::continued)?;
            let failures = run::run(&options, &mut results)?;
            report::show(&results, page)?;
            ensure!(failures == 0, "{failures} measurement(s) failed");
            Ok(())
        }
        "report" => report::show(&Results::read(file.context("report needs --results")?)?, page),
        "count" => count::print(&options),
        _ => bail!("unknown command `{command}`; see --help"),
    }
}
