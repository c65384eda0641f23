//! Tells the operator which files the search skipped, and how to unpack them.
//!
//! The printed commands unpack files into the log's directory, where the next search finds them.
//! Invariant: these commands never change or delete the compressed file.

use std::io;
use std::path::Path;

use serde::Serialize;
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;
use stonelog::repair::{Obstacle, Plan, Skipped, Survey};

use crate::output::Output;

/// A file that may contain missing records.
#[derive(Debug, Serialize)]
pub(crate) struct Unsearched {
    file: String,
    pub(super) what: String,
    /// The command that unpacks the file.
    pub(super) command: Option<String>,
}

/// Describes the skipped files, except those that the operator has already unpacked.
pub(super) fn list(directory: &Path, plan: &Plan, survey: &Survey) -> Vec<Unsearched> {
    // If the end of the log is unknown, records can be missing although the plan lists no loss.
    let is_open = survey.state().is_none_or(|state| state.closed.is_none());
    let matters = |skipped: &&Skipped| {
        !plan.loss.is_nothing() || (is_open && matches!(skipped.obstacle, Obstacle::Packed(_)))
    };
    survey.skipped.iter().filter(matters).filter_map(|skipped| describe(directory, skipped)).collect()
}

/// Lists the compressed files in `directory`. Use this function if no log was found there.
pub(crate) fn packed(disk: &dyn Disk, directory: &Path) -> Vec<Unsearched> {
    let files = stonelog::repair::packed_files(disk, directory);
    files.iter().filter_map(|skipped| describe(directory, skipped)).collect()
}

/// Prints the commands that unpack `files`. Returns `false` if there is nothing to unpack.
pub(super) fn advise(files: &[Unsearched], plan: &str, output: &mut Output) -> io::Result<bool> {
    let mut commands = files.iter().filter_map(|file| file.command.as_ref()).peekable();
    if commands.peek().is_none() {
        return Ok(false);
    }
    output.line("Do not repair the log yet. Unpack the compressed files, and make a new plan:")?;
    commands.try_for_each(|command| output.command(command))?;
    output.command(plan)?;
    output.line("If unpacking fails, keep the incomplete files. The search can still read them.")?;
    output.line("To ignore a compressed file, move it out of the searched directories.")?;
    Ok(true)
}

fn describe(directory: &Path, Skipped { file, obstacle }: &Skipped) -> Option<Unsearched> {
    let path = file.within().map_or(file.path().to_path_buf(), |inside| directory.join(inside));
    let from = names::shell(&path);
    let (what, command) = match obstacle {
        Obstacle::Unreadable(error) => {
            (format!("{from} cannot be read: {error}. Fix this error, and make a new plan"), None)
        }
        Obstacle::Packed(format) => {
            // Files in different directories can have the same name.
            let hash = crc32fast::hash(file.path().as_os_str().as_encoded_bytes());
            let target = directory.join(format!("unpacked-{hash:08x}"));
            if has_content(&target) {
                return None;
            }
            let to = names::shell(&target);
            let command = match *format {
                "zip" => format!("unzip -q {from} -d {to}"),
                "tar" => format!("mkdir -p {to} && tar -xf {from} -C {to}"),
                program => format!("{program} -d < {from} > {to}"),
            };
            (format!("{from} is a {format} file. It may contain missing records"), Some(command))
        }
    };
    Some(Unsearched { file: path.display().to_string(), what, command })
}

/// Whether `path` is a non-empty file or directory. If the unpacking program is not installed, the
/// shell still creates an empty output file.
fn has_content(path: &Path) -> bool {
    let length = || OsDisk.open(path, stonelog::disk::OpenMode::Read)?.length();
    OsDisk.list(path).is_ok_and(|entries| !entries.is_empty()) || length().is_ok_and(|length| length > 0)
}
