//! The folder `damaged/`, which keeps the files that a node has given up. All calls block.
//!
//! Invariant: those files may hold the last copy of a record. So they stay until their log is whole again, or
//! is deleted.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use stonelog::disk::{retry_interrupted, sync_dir};
use stonelog::internals::recovery::replay_journal;

use crate::config::Config;
use crate::files::logs::{check_own_directory, log_directory};
use crate::files::sidecar::Sidecar;
use crate::files::tree::{create_all, files_in, remove_tree};
use crate::support::error::Error;

const FOLDER: &str = "damaged";

/// Moves a checkpoint or a snapshot, if it exists. It may be the only copy, and the disk may read it again later.
pub(super) fn set_aside_state(config: &Config, file: &Sidecar) -> io::Result<()> {
    let disk = &*config.disk;
    let from = file.path();
    if !retry_interrupted(|| disk.exists(&from))? {
        return Ok(());
    }
    create_all(disk, &config.directory, Path::new(FOLDER))?;
    let folder = config.directory.join(FOLDER);
    // No key of a log contains a `+`.
    let name = format!("{}+{:016x}", from.file_name().unwrap_or_default().display(), disk.random());
    retry_interrupted(|| disk.rename(&from, &folder.join(&name)))?;
    sync_dir(disk, &folder)?;
    sync_dir(disk, &config.directory.join("state"))
}

/// The checkpoints and snapshots of a log that were moved aside, each with whether it is a snapshot.
pub(crate) fn set_aside_states(config: &Config, name: &str) -> io::Result<Vec<(Sidecar, bool)>> {
    let state = |path: PathBuf| {
        let file = path.file_name()?.to_str()?;
        let (old_name, _) = file.split_once('+')?;
        let is_snapshot = match old_name.strip_prefix(name)? {
            ".snapshot" => true,
            ".checkpoint" => false,
            _ => return None,
        };
        Some((Sidecar::new(config.disk.clone(), path.parent()?, file.to_string()), is_snapshot))
    };
    let files = files_in(&*config.disk, &config.directory.join(FOLDER))?;
    Ok(files.into_iter().filter_map(state).collect())
}

/// Moves a log's files to `damaged/NAME/NUMBER/`.
pub(super) fn set_aside_log(config: &Config, name: &str) -> io::Result<()> {
    let disk = &*config.disk;
    let from = log_directory(&config.directory, name);
    let mut files = files_in(disk, &from)?;
    if files.is_empty() {
        return Ok(());
    }
    // The moved files will not find their journal.
    if let Err(error) = replay_journal(disk, &from) {
        tracing::warn!(log = name, %error, "the files that are set aside may lack their newest entries");
    }
    let inner = Path::new(FOLDER).join(name).join(format!("{:016x}", disk.random()));
    create_all(disk, &config.directory, &inner)?;
    let to = config.directory.join(inner);
    // Without its MANIFEST, a half-moved log cannot be taken for a whole one.
    files.sort_by_key(|file| *file != from.join("MANIFEST"));
    for file in files {
        let relative = file.strip_prefix(&from).unwrap_or(&file);
        let flat_name = relative.to_string_lossy().replace(['/', '\\'], "-");
        retry_interrupted(|| disk.rename(&file, &to.join(&flat_name)))?;
    }
    sync_dir(disk, &to)?;
    sync_dir(disk, &from)
}

/// The directories with the files of a log that were set aside.
pub(super) fn set_aside_directories(config: &Config, name: &str) -> io::Result<BTreeSet<PathBuf>> {
    let top = config.directory.join(FOLDER).join(name);
    let files = files_in(&*config.disk, &top)?;
    let stores = files.iter().filter(|file| file.extension().is_some_and(|end| end == "store"));
    let directories = stores.filter_map(|file| file.parent());
    // A repair keeps the files that it replaces in a directory below.
    let logs = directories.filter(|directory| directory.parent() == Some(&top));
    Ok(logs.map(Path::to_path_buf).collect())
}

/// Deletes the files of a log that were set aside.
pub(super) fn discard_damaged(config: &Config, name: &str) -> io::Result<()> {
    assert!(!name.is_empty(), "the files of other logs stay");
    let folder = config.directory.join(FOLDER);
    remove_tree(&*config.disk, &folder.join(name))?;
    // This fails while another log has files there.
    let _ = config.disk.remove_dir(&folder);
    Ok(())
}

/// Deletes every file of a deleted log. If a crash brings some back, the next start repeats this.
pub(crate) fn discard_all(config: &Config, name: &str) -> io::Result<()> {
    match check_own_directory(&config.disk, &config.directory, name) {
        // This filesystem takes the name for that of another log, so the files are that log's.
        Err(Error::Config(_)) => return Ok(()),
        checked => checked.map_err(io::Error::other)?,
    }
    for (file, _) in set_aside_states(config, name)? {
        file.remove()?;
    }
    discard_damaged(config, name)?;
    let state = config.directory.join("state");
    for kind in ["checkpoint", "checkpoint.new", "snapshot", "snapshot.new", "witness"] {
        Sidecar::new(config.disk.clone(), &state, format!("{name}.{kind}")).remove()?;
    }
    remove_tree(&*config.disk, &log_directory(&config.directory, name))
}
