//! Tells the operator which files the search skipped, and how to unpack them.
//!
//! The printed commands write the unpacked files to the log's directory. The next search finds them
//! there. Invariant: the commands never change or delete the compressed file.

use std::io;
use std::path::Path;

use serde::Serialize;
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;
use stonelog::internals::repair::{Obstacle, Plan, Skipped, Survey};

use crate::output::Output;

/// A file that may contain missing records.
#[derive(Debug, Serialize)]
pub(crate) struct Unsearched {
    pub(crate) file: String,
    pub(crate) what: String,
    /// The command that unpacks the file.
    pub(crate) command: Option<String>,
}

/// Describes the skipped files, except those that the operator has already unpacked.
pub(super) fn list(directory: &Path, plan: &Plan, survey: &Survey) -> Vec<Unsearched> {
    // If the end of the log is unknown, the plan cannot tell whether the last records are missing.
    // Those records may be in a compressed file. So report compressed files even if the plan shows
    // no loss.
    let is_open = survey.state().is_none_or(|state| state.closed.is_none());
    let matters = |skipped: &&Skipped| {
        !plan.loss.is_nothing() || (is_open && !matches!(skipped.obstacle, Obstacle::Unreadable(_)))
    };
    describe_all(directory, survey.skipped.iter().filter(matters))
}

pub(super) fn describe_all<'a>(
    directory: &Path,
    files: impl Iterator<Item = &'a Skipped>,
) -> Vec<Unsearched> {
    let mut all: Vec<Unsearched> = files.filter_map(|skipped| describe(directory, skipped)).collect();
    // List a Git repository only once, not once per Git object.
    all.dedup_by(|one, other| one.file == other.file);
    all
}

/// Lists the compressed files in `directory`. Call this function if no log was found there, because
/// the log may be inside a compressed file.
pub(crate) fn packed(disk: &dyn Disk, directory: &Path) -> Vec<Unsearched> {
    let files = stonelog::internals::repair::packed_files(disk, directory);
    describe_all(directory, files.iter())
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
    output.line("If a command unpacks only part of a file, keep that part. The search can read it.")?;
    output.line("To unpack more of a damaged archive, try gzrecover or bzip2recover.")?;
    output.line("To ignore a compressed file, move it out of the searched directories.")?;
    Ok(true)
}

fn describe(directory: &Path, Skipped { file, obstacle, .. }: &Skipped) -> Option<Unsearched> {
    let full = |path: &Path| if file.within().is_some() { directory.join(path) } else { path.to_path_buf() };
    let is_repository =
        |path: &&Path| file.path().starts_with(path.join("objects")) && full(path).join("HEAD").exists();
    let repository = file.path().ancestors().find(is_repository);
    let name = repository.unwrap_or(file.path());
    // Use a hash of the whole path, because files in different directories can have the same name.
    let target =
        directory.join(format!("unpacked-{:08x}", crc32fast::hash(name.as_os_str().as_encoded_bytes())));
    if has_content(&target) && !target.is_symlink() {
        return None;
    }
    let path = full(name);
    let (from, to) = (names::shell(&path), names::shell(&target));
    let (what, command) = match obstacle {
        // Refuse a symbolic link. Another user could use the link to trick root into overwriting a
        // file.
        _ if target.is_symlink() => {
            (format!("{from} cannot be unpacked to the symbolic link {to}. Remove the link"), None)
        }
        _ if repository.is_some() => (
            format!("{from} is a Git repository"),
            Some(format!("git --git-dir {from} cat-file --batch-all-objects --batch > {to}")),
        ),
        Obstacle::Unreadable(_) if path.to_string_lossy().contains(char::REPLACEMENT_CHARACTER) => {
            let name = path.to_string_lossy();
            let parts: Vec<String> = name
                .split(|it| it == char::REPLACEMENT_CHARACTER || names::is_hidden(it))
                // `shell` would put `./` before a dash, also in the middle of the name.
                .map(|part| part.split_at(part.len() - part.trim_start_matches('-').len()))
                .map(|(dashes, rest)| format!("{dashes}{}", names::shell(rest.as_ref())))
                .collect();
            (
                format!("the name {from} is not UTF-8"),
                Some(format!("tar -cf - -- {} > {to} || rm {to}", parts.join("*"))),
            )
        }
        Obstacle::Unreadable(_) if path.is_symlink() => {
            let real = path.canonicalize().ok()?;
            if directory.canonicalize().is_ok_and(|directory| real.starts_with(directory)) {
                return None;
            }
            (
                format!(
                    "{from} is a symbolic link. To search its target, add --search {}",
                    names::shell(&real)
                ),
                None,
            )
        }
        Obstacle::Unreadable(error) => {
            (format!("{from} cannot be read: {error}. Fix this error, and make a new plan"), None)
        }
        Obstacle::Prefixed(length) => (
            format!("{from} contains text and then an archive"),
            Some(format!("tail -c +{} {from} > {to}", length + 1)),
        ),
        Obstacle::Packed(format) => match unpack(format, &path, &to) {
            None => (format!("the search cannot read {from} ({format}). Unpack this file to {to}"), None),
            command => (format!("the search cannot read {from} ({format})"), command),
        },
    };
    Some(Unsearched { file: path.display().to_string(), what, command })
}

/// Returns the shell command that unpacks `path`. The parameter `to` is the destination.
fn unpack(format: &str, path: &Path, to: &str) -> Option<String> {
    let from = names::shell(path);
    if let Some(volumes) = volumes(path) {
        return Some(format!("cat {volumes} > {to}"));
    }
    let python =
        |module: &str, code: &str| format!("python3 -c 'import sys, {module}; {code}' < {from} > {to}");
    Some(match format {
        "gzip" | "zstd" | "xz" | "bzip2" | "lz4" | "lzip" | "lzop" | "base64" => {
            format!("{format} -d < {from} > {to}")
        }
        "zip" if path.ends_with("fixed.zip") => format!("unzip -qB {from} -d {to}"),
        // `unzip` needs the table of contents at the end of the zip file. `zip -FF` can rebuild
        // this table.
        "zip" => {
            format!(
                "mkdir -p {to} && unzip -qB {from} -d {to} || bsdtar -xf - -C {to} < {from} \
             || echo y | zip -FF {from} -O {to}/fixed.zip"
            )
        }
        "tar" => format!("mkdir -p {to} && tar -xf - -C {to} < {from}"),
        "7z" | "rar" => format!("7z x -o{to} {from}"),
        "squashfs" => format!("unsquashfs -d {to} {from}"),
        "qcow2" | "vmdk" => format!("qemu-img convert -O raw {from} {to}"),
        "uuencode" => format!("uudecode -o {to} {from}"),
        "hex" => format!("xxd -r -p < {from} > {to}"),
        "xxd" => format!("xxd -r < {from} > {to}"),
        "zlib" => python(
            "zlib",
            "sys.stdout.buffer.write(zlib.decompressobj().decompress(sys.stdin.buffer.read()))",
        ),
        "mail" => format!("mkdir -p {to} && munpack -C {to} < {from}"),
        _ => return None,
    })
}

/// If `path` is the first volume of a split archive, returns a shell pattern for all volumes.
fn volumes(path: &Path) -> Option<String> {
    let suffixes = [("aa", "ab", "[a-z][a-z]"), ("00", "01", "[0-9][0-9]"), ("01", "02", "[0-9][0-9]")];
    suffixes.into_iter().find_map(|(first, second, pattern)| {
        let stem = path.to_str()?.strip_suffix(first)?;
        Path::new(&format!("{stem}{second}")).exists().then(|| names::shell(Path::new(stem)) + pattern)
    })
}

/// Whether `path` is a non-empty file or directory. An empty file does not prove that unpacking
/// succeeded. For example, `gzip -d < a > b` creates `b` even if `gzip` is not installed.
fn has_content(path: &Path) -> bool {
    let length = || OsDisk.open(path, stonelog::disk::OpenMode::Read)?.length();
    OsDisk.list(path).is_ok_and(|entries| !entries.is_empty()) || length().is_ok_and(|length| length > 0)
}
