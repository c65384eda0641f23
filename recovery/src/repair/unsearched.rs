//! Tells the operator which files the search skipped, and how to unpack them.
//!
//! The printed commands unpack files into the log's directory, where the next search finds them.
//! Invariant: these commands never change or delete the compressed file.

use std::path::Path;

use serde::Serialize;
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;
use stonelog::repair::{Obstacle, Plan, Skipped, Survey};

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
                program => format!("{program} -d < {from} > {to}"),
            };
            (format!("{from} is a {format} file. It may contain missing records"), Some(command))
        }
    };
    Some(Unsearched { file: path.display().to_string(), what, command })
}

/// Whether `path` is a non-empty file or directory. If the unpacking program is not installed, the
/// shell still creates an empty file.
fn has_content(path: &Path) -> bool {
    let length = || OsDisk.open(path, stonelog::disk::OpenMode::Read)?.length();
    OsDisk.list(path).is_ok_and(|entries| !entries.is_empty()) || length().is_ok_and(|length| length > 0)
}
