//! The store's errors. Each names the directory or a file in it, and says what to do.
//!
//! Invariant: an error about lost data tells how to replace the node. The log's own advice, a repair
//! that accepts the loss, would let Raft lose committed entries.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::Path;

const REPLACE: &str = "remove this node from the membership, and add an empty node with a new id. Do not wipe \
                       and restart it: that can lose committed entries";
pub(crate) const CHANGED: &str = "it would come back as another value, as `Some(None)` does, or an untagged \
                                  variant whose form an earlier variant can read";
const CHECK: &str = "`LogStore::check_request` finds such a request before it can stop a node";

fn error(kind: ErrorKind, directory: &Path, what: impl Display) -> io::Error {
    io::Error::new(kind, format!("the Raft log in {} {what}", directory.display()))
}

pub(crate) fn of_log(directory: &Path, cause: stonelog::Error) -> io::Error {
    match cause {
        stonelog::Error::Damaged(damage) => {
            let advice = "Raft cannot go on after a repair that loses data. Instead,";
            error(ErrorKind::InvalidData, directory, format!("is damaged: {damage}\n{advice} {REPLACE}"))
        }
        stonelog::Error::NoSpace { needed, .. } => {
            let advice = "No confirmed entry is lost. Free some space on the disk, and start the node again";
            error(ErrorKind::StorageFull, directory, format!("needs {needed} more bytes. {advice}"))
        }
        stonelog::Error::UnexpectedOffset { .. } => stopped(directory),
        other => other.into(),
    }
}

pub(crate) fn lost(directory: &Path, what: impl Display) -> io::Error {
    error(ErrorKind::InvalidData, directory, format!("has lost data: {what}. To go on, {REPLACE}"))
}

pub(crate) fn repaired(directory: &Path) -> io::Error {
    let what = format!(
        "was repaired, so it may have forgotten its vote. If the repair lost no record and rebuilt no \
         MANIFEST, move the folder `repair` out of the directory. Otherwise, {REPLACE}"
    );
    error(ErrorKind::InvalidData, directory, what)
}

pub(crate) fn no_store(directory: &Path, found: impl Display) -> io::Error {
    let what = format!(
        "{} is no store of stonelog-openraft: it has {found}. Check the path. A new store needs an empty \
         directory. If this was the node's store, {REPLACE}",
        directory.display()
    );
    io::Error::new(ErrorKind::InvalidData, what)
}

pub(crate) fn newer(directory: &Path, version: u8) -> io::Error {
    let what = format!("has version {version}, which this program cannot read. Upgrade stonelog-openraft");
    error(ErrorKind::Unsupported, directory, what)
}

pub(crate) fn other_encoding(directory: &Path, stored: &str, given: &str) -> io::Error {
    let what = format!(
        "has the encoding `{stored}`, but this program uses `{given}`. Open it with its own encoding. To \
         change the encoding, copy the entries and the vote into a new store"
    );
    error(ErrorKind::InvalidInput, directory, what)
}

pub(crate) fn stopped(directory: &Path) -> io::Error {
    error(ErrorKind::Other, directory, "has stopped, because an earlier write failed. Open it again")
}

pub(crate) fn gap(directory: &Path, what: impl Display) -> io::Error {
    let what = format!("refuses {what}, and has changed nothing. The indexes of entries must have no gap");
    error(ErrorKind::InvalidInput, directory, what)
}

pub(crate) fn unencodable(directory: &Path, what: impl Display, cause: impl Display) -> io::Error {
    let what = format!("cannot encode {what}: {cause}. Check `Serialize` of its type");
    error(ErrorKind::InvalidInput, directory, what)
}

pub(crate) fn unreadable(
    directory: &Path,
    what: impl Display,
    encoding: &str,
    cause: impl Display,
) -> io::Error {
    let what = format!(
        "refuses {what}, because the encoding `{encoding}` could not read it back: {cause}. Change its type, \
         or use another `Encoding`. {CHECK}"
    );
    error(ErrorKind::InvalidInput, directory, what)
}

pub(crate) fn too_large(directory: &Path, what: impl Display, bytes: usize, limit: usize) -> io::Error {
    let what = format!(
        "refuses {what}, because it needs {bytes} bytes, and `max_record_bytes` is {limit}. Split the request, \
         or raise that option on all nodes. Without `serde_bytes`, a `Vec<u8>` can need twice its length or \
         more. {CHECK}"
    );
    error(ErrorKind::InvalidInput, directory, what)
}

pub(crate) fn undecodable(directory: &Path, what: impl Display, cause: impl Display) -> io::Error {
    let what = format!(
        "cannot decode {what}: {cause}. Its bytes are intact, so use types that read what was written. A new \
         field needs `#[serde(default)]`"
    );
    error(ErrorKind::InvalidData, directory, what)
}
