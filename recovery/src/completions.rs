//! `completions`: prints shell completion scripts.
//!
//! The completion scripts are generated from the `clap` definitions, so they always include every
//! command and option.

use clap_complete::Shell;

use crate::exit::{Exit, Failure};
use crate::output::Output;

/// Prints a completion script for a shell.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The shell.
    #[arg(value_enum)]
    shell: Shell,
}

const EXAMPLES: &str = "\
Examples:
  bash  log-repair completions bash > ~/.local/share/bash-completion/completions/log-repair
  zsh   log-repair completions zsh > ~/.zfunc/_log-repair        (with ~/.zfunc in fpath)
  fish  log-repair completions fish > ~/.config/fish/completions/log-repair.fish";

pub(crate) fn run(
    arguments: &Arguments,
    mut command: clap::Command,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let name = command.get_name().to_string();
    let mut script = Vec::new();
    clap_complete::generate(arguments.shell, &mut command, name, &mut script);
    output.text(&String::from_utf8_lossy(&script))?;
    Ok(Exit::Clean)
}
