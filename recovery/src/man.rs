//! `man`: writes the manual pages. There is one page for the tool, and one page for each command.
//!
//! The pages are generated from the `--help` text, so the two always match.

use std::path::{Path, PathBuf};

use clap::Command;
use clap_mangen::Man;
use stonelog::disk::{self, Disk, OpenMode, OsDisk};
use stonelog::internals::names;

use crate::exit::{EXIT_CODES, Exit, Failure};
use crate::output::Output;

/// Prints a manual page, or writes all manual pages to a directory.
#[derive(Debug, clap::Args)]
#[command(after_help = "To read a page: log-repair man check | man -l -")]
pub(crate) struct Arguments {
    /// Prints the manual page for COMMAND. The default is the main page of log-repair.
    #[arg(value_name = "COMMAND", conflicts_with = "out")]
    verb: Option<String>,
    /// Writes all pages to this directory. Creates the directory if necessary, and overwrites
    /// existing pages.
    #[arg(long, value_name = "DIR")]
    #[arg(value_parser = crate::address::local())]
    out: Option<PathBuf>,
}

pub(crate) fn run(arguments: &Arguments, tool: Command, output: &mut Output) -> Result<Exit, Failure> {
    let pages = pages(tool);
    if let Some(directory) = &arguments.out {
        write_all(&pages, directory)?;
        output.remark(&format!(
            "{} pages written. To read one, run: man {}/log-repair.1",
            pages.len(),
            names::shell(directory)
        ));
        return Ok(Exit::Clean);
    }
    let name =
        arguments.verb.as_ref().map_or(String::from("log-repair"), |verb| format!("log-repair-{verb}"));
    let Some((_, page)) = pages.iter().find(|(page, _)| *page == name) else {
        return Err(Failure::Usage(format!(
            "there is no page {name}. For a list of the commands, run: log-repair --help"
        )));
    };
    output.text(&page_text(&name, page)?)?;
    Ok(Exit::Clean)
}

/// The name of each page, and the command that it describes.
fn pages(mut tool: Command) -> Vec<(String, Command)> {
    // `build` gives each subcommand its full name and the global options.
    tool.build();
    let mut pages = Vec::new();
    add_pages(tool.get_name(), &tool, &mut pages);
    pages
}

fn add_pages(name: &str, command: &Command, pages: &mut Vec<(String, Command)>) {
    pages.push((name.to_string(), command.clone().version(env!("CARGO_PKG_VERSION"))));
    for verb in command.get_subcommands().filter(|verb| verb.get_name() != "help") {
        add_pages(&format!("{name}-{}", verb.get_name()), verb, pages);
    }
}

fn page_text(name: &str, command: &Command) -> Result<String, Failure> {
    let man = Man::new(command.clone()).title(name);
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    let mut page = String::from_utf8_lossy(&page).into_owned();
    // Move the exit codes from the help text to the section EXIT STATUS.
    let after = command.get_after_long_help().or(command.get_after_help());
    let after = after.map(ToString::to_string).unwrap_or_default();
    let notes = after.replace(EXIT_CODES, "");
    if !notes.trim().is_empty() {
        page += &section("NOTES", notes.trim());
    }
    page += &section("EXIT STATUS", EXIT_CODES);
    Ok(page)
}

/// Writes a section of the manual page. Keeps the line breaks in `text`.
fn section(title: &str, text: &str) -> String {
    let mut section = format!(".SH \"{title}\"\n.nf\n");
    for line in text.lines() {
        // Escape a leading dot or quote. Otherwise, roff treats the line as a command.
        let command = if line.starts_with(['.', '\'']) { "\\&" } else { "" };
        section += &format!("{command}{}\n", line.replace('\\', "\\e").replace('-', "\\-"));
    }
    section + ".fi\n"
}

fn write_all(pages: &[(String, Command)], directory: &Path) -> Result<(), Failure> {
    let failed = |path: &Path, error: std::io::Error| {
        Failure::Said(format!(
            "writing {} failed: {error}. Choose another directory with --out",
            path.display()
        ))
    };
    match OsDisk.create_dir(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            return Err(failed(directory, error));
        }
        _ => {}
    }
    for (name, command) in pages {
        let path = directory.join(format!("{name}.1"));
        match OsDisk.remove(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(failed(&path, error)),
            _ => {}
        }
        let text = page_text(name, command)?;
        OsDisk
            .open(&path, OpenMode::CreateNew)
            .and_then(|file| disk::write_all_at(file.as_ref(), text.as_bytes(), 0))
            .map_err(|error| failed(&path, error))?;
    }
    Ok(())
}
