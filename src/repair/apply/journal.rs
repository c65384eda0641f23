//! The journal of a repair has two lists of files. One list has the old files to move out of the
//! log directory. The other has the new files to move in. All functions are pure.
//!
//! The parser accepts only the names of the log's own files. So a forged journal
//! cannot make a repair move unrelated files. The parser also rejects a name that occurs twice in
//! one list. The journal is text, so that an operator can read it.

use std::collections::BTreeSet;

use crate::format::names;
use crate::manifest;

/// The maximum size of a journal. Longer journals are rejected, because Stonelog reads the whole
/// journal into memory.
pub(crate) const MAX_BYTES: u64 = 16 << 20;

const TITLE: &str = "stonelog repair journal, version 1";

/// A file that a repair puts into the log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PutIn {
    pub(crate) name: String,
    pub(crate) length: u64,
    /// The CRC-32 of the whole file. It is `Some` only for the MANIFEST, which is small.
    pub(crate) checksum: Option<u32>,
}

/// The content of the `LOCK` file before the repair. A repair overwrites this file. The journal
/// keeps the old content for `undo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OldLock {
    /// LOCK did not exist.
    Missing,
    /// LOCK contained these bytes.
    Bytes(Vec<u8>),
}

/// The journal saves at most this many bytes of the `LOCK` file. That is usually enough for the
/// whole file.
pub(crate) const MOST_LOCK_BYTES: usize = 64;

impl OldLock {
    fn encode(&self) -> String {
        match self {
            OldLock::Missing => "-".to_string(),
            OldLock::Bytes(bytes) => hex::encode(bytes),
        }
    }

    fn parse(text: &str) -> Option<OldLock> {
        if text == "-" {
            return Some(OldLock::Missing);
        }
        if text.len() > 2 * MOST_LOCK_BYTES {
            return None;
        }
        hex::decode(text).ok().map(OldLock::Bytes)
    }
}

/// The files that a repair moves.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The files that are moved out of the log directory, in order.
    pub(crate) out: Vec<String>,
    /// The files that are moved into the log directory, in order. The repair handles `out` before
    /// `put_in`.
    pub(crate) put_in: Vec<PutIn>,
    /// The length of `MANIFEST.next`, if the repair removed this file to free space. Undoing the
    /// repair creates this file again.
    pub(crate) ballast: Option<u64>,
    /// The old content of LOCK, if it is known. Undoing the repair writes this content back.
    pub(crate) lock: Option<OldLock>,
}

impl Journal {
    /// Returns the journal as text: one line for each file, and then a CRC-32 of all lines.
    pub(crate) fn encode(&self) -> String {
        let mut text = format!("{TITLE}\n");
        for name in &self.out {
            text += &format!("out {name}\n");
        }
        for file in &self.put_in {
            let checksum = file.checksum.map_or("-".to_string(), |crc| format!("{crc:08x}"));
            text += &format!("in {} {} {checksum}\n", file.name, file.length);
        }
        if let Some(length) = self.ballast {
            text += &format!("ballast {length}\n");
        }
        if let Some(lock) = &self.lock {
            text += &format!("lock {}\n", lock.encode());
        }
        with_checksum(text)
    }

    /// Parses a journal. If the journal is invalid, the error says why.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Journal, String> {
        let lines = checked_lines(bytes, TITLE)?;
        let mut journal = Journal::default();
        let (mut outs, mut ins) = (BTreeSet::new(), BTreeSet::new());
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            match words.as_slice() {
                ["out", name] if is_ours(name) && outs.insert(*name) => {
                    journal.out.push((*name).to_string());
                }
                ["in", name, length, checksum] if is_ours(name) && ins.insert(*name) => {
                    let length = length.parse().map_err(|_| format!("invalid length in {line:?}"))?;
                    let checksum = match *checksum {
                        "-" => None,
                        hex => Some(
                            u32::from_str_radix(hex, 16).map_err(|_| format!("invalid CRC in {line:?}"))?,
                        ),
                    };
                    journal.put_in.push(PutIn { name: (*name).to_string(), length, checksum });
                }
                ["ballast", length] => {
                    journal.ballast =
                        Some(length.parse().map_err(|_| format!("invalid length in {line:?}"))?);
                }
                ["lock", old] => {
                    journal.lock =
                        Some(OldLock::parse(old).ok_or_else(|| format!("invalid bytes in {line:?}"))?);
                }
                _ => return Err(format!("invalid line {line:?}")),
            }
        }
        Ok(journal)
    }
}

/// Adds the last line, which has the CRC-32 of all others.
pub(crate) fn with_checksum(text: String) -> String {
    let checksum = crc32fast::hash(text.as_bytes());
    text + &format!("end {checksum:08x}\n")
}

/// Returns the lines between `title` and the checksum. If either is wrong, the error says why.
pub(crate) fn checked_lines<'a>(bytes: &'a [u8], title: &str) -> Result<std::str::Lines<'a>, String> {
    let text = str::from_utf8(bytes).map_err(|_| "it is not text".to_string())?;
    let (body, end) = text
        .strip_suffix('\n')
        .and_then(|text| text.rfind('\n').and_then(|at| text.split_at_checked(at + 1)))
        .ok_or("it is cut short")?;
    let checksum = end.strip_prefix("end ").and_then(|hex| u32::from_str_radix(hex, 16).ok());
    if checksum != Some(crc32fast::hash(body.as_bytes())) {
        return Err("checksum mismatch".to_string());
    }
    let mut lines = body.lines();
    if lines.next() != Some(title) {
        return Err("it has another version".to_string());
    }
    Ok(lines)
}

/// Whether a repair may move a file with this name.
fn is_ours(name: &str) -> bool {
    name == manifest::FILE_NAME
        || name == names::JOURNAL
        || name == names::WATERMARK
        || names::id_of_store(name).is_some()
        || names::id_of_index(name).is_some()
        || names::id_of_snapshot(name).is_some()
        || names::id_of_unfinished_index(name).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Journal {
        let put = |name: &str, checksum| PutIn { name: name.to_string(), length: 65536, checksum };
        Journal {
            out: vec!["MANIFEST".to_string(), names::store(3), format!("{:016x}.index.next", 4)],
            put_in: vec![put("MANIFEST", Some(0xfeed)), put(&names::store(5), None)],
            ballast: Some(8192),
            lock: Some(OldLock::Bytes(b"4711\n".to_vec())),
        }
    }

    #[test]
    fn a_journal_round_trips() {
        let without_lock = Journal { lock: Some(OldLock::Missing), ..example() };
        for journal in [example(), without_lock, Journal::default()] {
            assert_eq!(Journal::parse(journal.encode().as_bytes()), Ok(journal));
        }
    }

    /// G9: the parser rejects a truncated or modified journal.
    #[test]
    fn a_damaged_journal_is_rejected() {
        let bytes = example().encode().into_bytes();
        for end in 0..bytes.len() {
            assert!(Journal::parse(&bytes[..end]).is_err(), "cut at {end}");
        }
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(Journal::parse(&changed).is_err(), "byte {at} changed");
        }
    }

    /// G9: a journal may list only stores, indexes, and the MANIFEST. The parser rejects other file
    /// names, even if the checksum is valid.
    #[test]
    fn a_forged_journal_cannot_name_other_files() {
        for name in
            ["../precious", "/etc/passwd", "LOCK", "a b", "", "quarantine/x", "0000000000000003.store/x"]
        {
            let journal = Journal { out: vec![name.to_string()], ..Journal::default() };
            assert!(Journal::parse(journal.encode().as_bytes()).is_err(), "{name:?}");
        }
        let twice = Journal { out: vec![names::store(1), names::store(1)], ..Journal::default() };
        assert!(Journal::parse(twice.encode().as_bytes()).is_err());
    }
}
