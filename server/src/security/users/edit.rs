//! The commands `add-user`, `remove-user` and `list-users`.
//!
//! Invariant: a change replaces the whole file at once, because a running node reads it at any time.
//! Comments and the lines of other users stay, because nodes prove those lines to each other.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use stonelog_cluster::offline::tool::check_local;

use super::{Credential, HASHES, ITERATIONS, Users, is_name, line, random};
use crate::security::text;

/// As in Linux.
const MOST_LINKS: usize = 40;

/// Adds a user to the file, or replaces the user's password.
pub fn add(path: &Path, name: &str, password: &str) -> Result<(), String> {
    if !is_name(name) {
        return Err(format!("user name {name:?}: use letters, digits, '.', '_', '-' and '@'"));
    }
    if password.is_empty() || password.contains('\0') {
        return Err("the password is empty, or has a zero byte. Give it as one line on standard input".into());
    }
    let mut lines = String::new();
    for hash in *HASHES {
        lines += &line(name, &Credential::new(hash, ITERATIONS, &random()?, password.as_bytes()));
    }
    set_lines(path, name, &lines)
}

pub fn remove(path: &Path, name: &str) -> Result<(), String> {
    if !Users::load(path)?.has(name) {
        return Err(format!("{} has no user {name:?}. See `stonelogd list-users`", path.display()));
    }
    set_lines(path, name, "")
}

/// The sorted names, one on each line.
pub fn list(path: &Path) -> Result<String, String> {
    let users = Users::load(path)?;
    for user in &users.repeated {
        warn(&format!("{user:?} has several passwords, and only the last counts. Delete the earlier lines"));
    }
    Ok(users.names().map(|name| format!("{}\n", name.escape_debug())).collect())
}

fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "stonelogd: {text}");
}

fn set_lines(path: &Path, name: &str, lines: &str) -> Result<(), String> {
    check_local(path)?;
    let failed = |error| format!("cannot write {}: {error}", path.display());
    let target = follow_links(path).map_err(failed)?;
    let folder = lock_folder(&target);
    let old = if target.exists() { text::read(&target)? } else { String::new() };
    // A file that is not a list of users must not be replaced.
    Users::parse(&old, path)?;
    let others = old.lines().filter(|line| line.trim().split(':').next() != Some(name));
    replace(&target, &(others.map(|line| format!("{line}\n")).collect::<String>() + lines))
        .map_err(failed)?;
    // Otherwise, a power cut could bring the old password back. Not each system can sync a folder.
    let _ = folder.map(|folder| folder.sync_all());
    Ok(())
}

/// A rename would replace a symbolic link, and not the file that the node reads. That file may be missing.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = std::path::absolute(path)?;
    for _ in 0..MOST_LINKS {
        let Ok(target) = fs::read_link(&path) else { return Ok(path) };
        path.pop();
        path.push(target);
    }
    Err(io::Error::other("its symbolic links form a loop"))
}

/// Keeps commands that run at the same time from undoing each other, where the system has such locks.
fn lock_folder(file: &Path) -> Option<File> {
    let folder = File::open(file.parent()?).ok()?;
    #[cfg(unix)]
    let _ = rustix::fs::flock(&folder, rustix::fs::FlockOperation::LockExclusive);
    Some(folder)
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(format!(".{}.new", std::process::id()));
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(&new)?;
    let mut write = || {
        // The server often runs as another user than this command.
        if let Ok(old) = fs::metadata(path) {
            #[cfg(unix)]
            {
                use std::os::unix::fs::{MetadataExt, fchown};
                fchown(&file, Some(old.uid()), Some(old.gid()))?;
                if old.nlink() > 1 {
                    warn(&format!(
                        "the hard links of {} keep the old users. Link them again",
                        path.display()
                    ));
                }
            }
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    write().inspect_err(|_| drop(fs::remove_file(&new)))
}
