//! The names of files in a log directory.
//!
//! Invariant: each file has exactly one valid name. For example, a segment id always has 16
//! lowercase hex digits. Stonelog changes a file only if it recognises the name.

use std::path::Path;

/// The highest valid segment id.
pub const MAX_ID: u64 = 1 << 62;
/// The highest valid offset, 2^62 + 2^61. A log starts at offset 2^62 or lower, and has fewer than
/// 2^61 records. With these limits, adding a record count to an offset cannot overflow a `u64`.
pub const LARGEST_END: u64 = 3 << 61;
/// The name of the lock file. A program locks this file before it changes the log.
pub const LOCK: &str = "LOCK";
/// Names the shared journal of a log that is open, or was not closed. The MANIFEST names it too.
pub const JOURNAL: &str = "JOURNAL";
/// Says how many edits and records were durable, apart from the files that have them.
pub const WATERMARK: &str = "WATERMARK";
/// Keeps a file that had the name [`WATERMARK`], but may have been a program's own.
pub(crate) const OLD_WATERMARK: &str = "WATERMARK.old";
/// Recovery moves files into this directory when they are no longer part of the log.
pub const QUARANTINE: &str = "quarantine";
/// When a repair replaces a file, it moves the original into this directory.
pub const REPAIR: &str = "repair";
/// A backup directory keeps its catalogs and its earlier stores in this directory.
pub const HISTORY: &str = "history";
/// The name of the file that marks a new backup as unfinished. The file contains the log's uuid,
/// and is removed when the backup is complete.
pub const UNFINISHED_BACKUP: &str = "BACKUP.unfinished";
/// Marks the stores of an import or a salvage, until their MANIFEST exists.
pub const UNFINISHED_IMPORT: &str = "IMPORT.unfinished";
/// Each consumer in another process has a file in this directory.
pub const CONSUMERS: &str = "consumers";
/// The processes that share a log have their socket and their locks in this directory.
pub const SHARING: &str = "sharing";
/// The index of streams has its runs in this directory.
pub const STREAMS: &str = "streams";
/// This empty file exists while the writer decides which records to delete.
pub(crate) const DELETING: &str = "DELETING";
const SNAPSHOT_SUFFIX: &str = ".snapshot";
const SNAPSHOT_TEMPORARY_SUFFIX: &str = ".snapshot.next";
/// The id of a snapshot has this bit, and the id of a segment never has.
const SNAPSHOT_BIT: u64 = 1 << 63;
/// An index file has this suffix until it is complete.
const INDEX_TEMPORARY_SUFFIX: &str = ".index.next";
/// A store file in a backup has this suffix until it is complete.
const STORE_TEMPORARY_SUFFIX: &str = ".store.next";

/// The file name of a segment's store.
pub fn store(id: u64) -> String {
    format!("{id:016x}.store")
}

/// The file name of a segment's index.
pub fn index(id: u64) -> String {
    format!("{id:016x}.index")
}

/// The temporary file name of an unfinished index.
pub(crate) fn index_temporary(id: u64) -> String {
    format!("{id:016x}{INDEX_TEMPORARY_SUFFIX}")
}

/// Returns the id of a new snapshot.
pub(crate) fn snapshot_id(random: u64) -> u64 {
    random | SNAPSHOT_BIT
}

/// Whether `id` names a snapshot, and not a segment.
pub fn is_snapshot(id: u64) -> bool {
    id & SNAPSHOT_BIT != 0
}

/// The file name of a store or of a snapshot.
pub fn file(id: u64) -> String {
    if is_snapshot(id) { format!("{id:016x}{SNAPSHOT_SUFFIX}") } else { store(id) }
}

/// The name of an unfinished snapshot, or of an unfinished copy of a store.
pub(crate) fn temporary(id: u64) -> String {
    format!("{id:016x}{}", if is_snapshot(id) { SNAPSHOT_TEMPORARY_SUFFIX } else { STORE_TEMPORARY_SUFFIX })
}

/// The id in a snapshot's file name.
pub fn id_of_snapshot(name: &str) -> Option<u64> {
    let id = u64::from_str_radix(name.strip_suffix(SNAPSHOT_SUFFIX)?, 16).ok()?;
    (file(id) == name).then_some(id)
}

/// The name of a file in [`STREAMS`].
pub(crate) fn run(id: u64) -> String {
    format!("{id:016x}.run")
}

/// The id in a run's file name.
pub(crate) fn id_of_run(name: &str) -> Option<u64> {
    let id = u64::from_str_radix(name.strip_suffix(".run")?, 16).ok()?;
    (run(id) == name).then_some(id)
}

/// Whether the name belongs to an unfinished store, index, snapshot, backup or deletion.
pub(crate) fn is_temporary(name: &str) -> bool {
    name.ends_with(INDEX_TEMPORARY_SUFFIX)
        || name.ends_with(STORE_TEMPORARY_SUFFIX)
        || name.strip_suffix(".next").and_then(id_of_snapshot).is_some()
        || name == DELETING
        || name == UNFINISHED_BACKUP
        || name == UNFINISHED_IMPORT
}

/// Tells the operator what a directory with [`UNFINISHED_IMPORT`] and no MANIFEST is.
pub fn unfinished_import(directory: &Path) -> String {
    format!(
        "{} contains no log, but a part of an import or a salvage that has not finished. If that command no longer \
         runs, delete the directory, and run the command again",
        shell(directory)
    )
}

/// The segment id in a store's file name.
pub fn id_of_store(name: &str) -> Option<u64> {
    id_in(name, ".store")
}

/// The segment id in an index's file name.
pub fn id_of_index(name: &str) -> Option<u64> {
    id_in(name, ".index")
}

/// The segment id in the name of an unfinished index.
pub(crate) fn id_of_unfinished_index(name: &str) -> Option<u64> {
    id_in(name, INDEX_TEMPORARY_SUFFIX)
}

/// Formats a path for use in a shell command. Adds quotes if the path contains special characters.
///
/// `log-repair` prints commands that users copy into a shell. The quotes prevent the shell from
/// running a part of the path as a command.
pub fn shell(path: &Path) -> String {
    let bytes = path.as_os_str().as_encoded_bytes();
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-+,:@%=".contains(byte);
    // Turn `-name` into `./-name`. Otherwise, a command would treat the path as an option.
    let prefix = if bytes.starts_with(b"-") { "./" } else { "" };
    let is_of_windows = |byte: &u8| cfg!(windows) && b"\\~".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(|byte| is_plain(byte) || is_of_windows(byte)) {
        return format!("{prefix}{}", path.display());
    }
    match std::str::from_utf8(bytes) {
        // PowerShell writes a quote inside quotes twice.
        Ok(text) if cfg!(windows) && !text.chars().any(is_hidden) => {
            format!("'{prefix}{}'", text.replace('\'', "''"))
        }
        Ok(text) if !text.chars().any(is_hidden) && !CUTS.iter().any(|cut| text.contains(cut)) => {
            format!("'{prefix}{}'", text.replace('\'', r"'\''"))
        }
        // Use printf, which all POSIX shells have. Not all shells support `$'...'`.
        _ => {
            let escape = |byte: &u8| match byte {
                byte if is_plain(byte) && *byte != b'%' => char::from(*byte).to_string(),
                _ => format!("\\{byte:03o}"),
            };
            format!("\"$(printf '{prefix}{}')\"", bytes.iter().map(escape).collect::<String>())
        }
    }
}

/// `log-repair` may insert a line break wherever its output contains one of these strings. If a
/// path contains one of them, the function `shell` escapes it. So a path always stays on one line.
const CUTS: [&str; 2] = ["run: ", " --"];

/// Whether the character is invisible in a terminal, or changes the text direction.
pub fn is_hidden(character: char) -> bool {
    let turns =
        matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || turns
}

fn id_in(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    let id = u64::from_str_radix(digits, 16).ok()?;
    (id <= MAX_ID
        && digits.len() == 16
        && digits.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b)))
    .then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_in_a_command_stays_one_argument() {
        let shell = |path: &str| shell(Path::new(path));
        assert_eq!(shell("/var/lib/orders-1.log"), "/var/lib/orders-1.log");
        assert_eq!(shell("log;touch PWNED #"), "'log;touch PWNED #'");
        assert_eq!(shell("it's"), if cfg!(windows) { "'it''s'" } else { r"'it'\''s'" });
        assert_eq!(shell("-rf"), "./-rf");
        assert_eq!(shell(""), "''");
        assert_eq!(shell("a\nb'%"), r#""$(printf 'a\012b\047\045')""#);
        if cfg!(unix) {
            assert_eq!(shell("a run: b"), r#""$(printf 'a\040run:\040b')""#);
        }
    }

    #[test]
    fn only_canonical_file_names_are_accepted() {
        assert_eq!(id_of_store(&store(12)), Some(12));
        assert_eq!(id_of_index(&index(12)), Some(12));
        for name in ["c.store", "000000000000000C.store", "+00000000000000c.store", "000000000000000c.index"]
        {
            assert_eq!(id_of_store(name), None, "{name}");
        }
    }
}
