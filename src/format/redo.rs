//! Encodes the records of a shared journal, and the link by which a log names its journal.
//!
//! All functions are pure. Invariant: a [`Write`] says where its bytes belong. So the records can be
//! replayed in any order, and any number of times.

use std::path::{Component, Path, PathBuf};

use super::names::LARGEST_END;

const WRITE_WITHOUT_BASE_TAG: u8 = 1;
const JOIN_TAG: u8 = 2;
const WRITE_TAG: u8 = 3;
const LINK_MAGIC: [u8; 8] = *b"STONLINK";
/// A link must fit into the head sector of a MANIFEST.
pub(crate) const MOST_PATH_BYTES: usize = 400;
/// The first byte after the head sector of a store, which no commit writes.
const FIRST_POSITION: u64 = 512;
/// No store is longer: the largest segment, and the largest batch after it.
const LAST_POSITION: u64 = 17 << 30;

/// One record of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record<'a> {
    Write(Write<'a>),
    Join(Join),
}

/// Bytes that a commit has written to a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Write<'a> {
    pub(crate) member: u64,
    pub(crate) store: u64,
    /// The first offset of the store's segment. An older copy of the log may not know it.
    pub(crate) base: Option<u64>,
    pub(crate) position: u64,
    pub(crate) bytes: &'a [u8],
}

/// Says that the journal keeps the writes of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Join {
    /// Its path leads from the journal to the log.
    pub(crate) link: Link,
    /// The log needs no record of the journal below this offset.
    pub(crate) since: u64,
    /// `false` if damage may have taken some of its writes.
    pub(crate) is_complete: bool,
}

/// Ties a log to a journal, from the log's first shared commit until it is closed or recovered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// A random number. The log gets a new one each time that it is opened.
    pub member: u64,
    /// The uuid of the log.
    pub uuid: [u8; 16],
    /// The relative path from one directory to the other, with `/` between its parts.
    pub path: String,
}

impl Write<'_> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut record = Vec::with_capacity(33 + self.bytes.len());
        match self.base {
            Some(base) => {
                record.push(WRITE_TAG);
                record.extend(base.to_le_bytes());
            }
            None => record.push(WRITE_WITHOUT_BASE_TAG),
        }
        record.extend(self.member.to_le_bytes());
        record.extend(self.store.to_le_bytes());
        record.extend(self.position.to_le_bytes());
        record.extend_from_slice(self.bytes);
        record
    }

    fn decode(body: &[u8], base: Option<u64>) -> Option<Write<'_>> {
        let (member, rest) = split_number(body)?;
        let (store, rest) = split_number(rest)?;
        let (position, bytes) = split_number(rest)?;
        let end = position.checked_add(bytes.len() as u64)?;
        let is_in_a_store = FIRST_POSITION <= position && end <= LAST_POSITION;
        is_in_a_store.then_some(Write { member, store, base, position, bytes })
    }
}

impl Join {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut record = vec![JOIN_TAG];
        record.extend(self.since.to_le_bytes());
        record.push(u8::from(self.is_complete));
        record.extend(self.link.encode());
        record
    }

    fn decode(body: &[u8]) -> Option<Join> {
        let (since, rest) = split_number(body)?;
        let (flag, rest) = rest.split_first()?;
        Some(Join { link: Link::decode(rest)?, since, is_complete: *flag == 1 })
    }
}

impl Record<'_> {
    pub(crate) fn decode(record: &[u8]) -> Option<Record<'_>> {
        match record.split_first()? {
            (&WRITE_TAG, body) => {
                let (base, rest) = split_number(body).filter(|(base, _)| *base <= LARGEST_END)?;
                Write::decode(rest, Some(base)).map(Record::Write)
            }
            (&WRITE_WITHOUT_BASE_TAG, body) => Write::decode(body, None).map(Record::Write),
            (&JOIN_TAG, body) => Join::decode(body).map(Record::Join),
            _ => None,
        }
    }
}

impl Link {
    pub(crate) fn encode(&self) -> Vec<u8> {
        debug_assert!(self.path.len() <= MOST_PATH_BYTES, "`path_between` limits the length");
        let mut bytes = LINK_MAGIC.to_vec();
        bytes.extend(self.member.to_le_bytes());
        bytes.extend(self.uuid);
        bytes.extend((self.path.len() as u64).to_le_bytes());
        bytes.extend(self.path.as_bytes());
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes
    }

    /// Whether `bytes` can be a link that is damaged, or whose write was interrupted.
    pub(crate) fn may_begin(bytes: &[u8]) -> bool {
        bytes.iter().zip(LINK_MAGIC).all(|(byte, magic)| *byte == magic || *byte == 0)
    }

    /// Ignores the bytes after the link.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Link> {
        let (member, rest) = split_number(bytes.strip_prefix(&LINK_MAGIC)?)?;
        let (uuid, rest) = rest.split_first_chunk::<16>()?;
        let (length, rest) = split_number(rest)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= MOST_PATH_BYTES)?;
        let (path, rest) = rest.split_at_checked(length)?;
        let checked = bytes.get(..bytes.len() - rest.len())?;
        if crc32fast::hash(checked) != u32::from_le_bytes(*rest.first_chunk()?) {
            return None;
        }
        Some(Link { member, uuid: *uuid, path: String::from_utf8(path.to_vec()).ok()? })
    }

    /// Where the link leads from `directory`. A `..` removes a part of that path, whatever symbolic
    /// links it has, because [`path_between`] knows none either.
    pub(crate) fn target(&self, directory: &Path) -> PathBuf {
        normalized(&directory.join(&self.path))
    }
}

fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}

fn normalized(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in path.components() {
        let ends_with_name = matches!(result.components().next_back(), Some(Component::Normal(_)));
        match part {
            Component::CurDir => {}
            Component::ParentDir if ends_with_name => {
                result.pop();
            }
            part => result.push(part),
        }
    }
    result
}

/// The path of a [`Link`] between two directories. `None` if there is no such path, or if it is empty,
/// too long or not UTF-8.
pub(crate) fn path_between(from: &Path, to: &Path) -> Option<String> {
    let from = normalized(from);
    let to = normalized(to);
    let shared = from.components().zip(to.components()).take_while(|(one, other)| one == other).count();
    let mut parts = Vec::new();
    for part in from.components().skip(shared) {
        let Component::Normal(_) = part else { return None };
        parts.push("..");
    }
    for part in to.components().skip(shared) {
        let Component::Normal(name) = part else { return None };
        parts.push(name.to_str()?);
    }
    Some(parts.join("/")).filter(|path| (1..=MOST_PATH_BYTES).contains(&path.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(path: &str) -> Link {
        Link { member: 7, uuid: [9; 16], path: path.to_string() }
    }

    #[test]
    fn a_link_with_a_flipped_bit_is_no_link() {
        let bytes = link("../journal").encode();
        assert_eq!(Link::decode(&[&bytes[..], &[0; 9]].concat()), Some(link("../journal")));
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Link::decode(&bad), None, "bit {bit}");
        }
    }

    #[test]
    fn a_write_must_lie_in_the_frames_of_a_store() {
        let is_taken = |position| {
            let write = Write { member: 1, store: 2, base: Some(3), position, bytes: b"abc" };
            Record::decode(&write.encode()) == Some(Record::Write(write))
        };
        assert_eq!(
            [0, 511, 512, 16 << 30, 17 << 30, u64::MAX].map(is_taken),
            [false, false, true, true, false, false]
        );
    }

    #[test]
    fn a_path_leads_from_one_directory_to_the_other() {
        let cases = [
            ("/data/logs/a", "/data/journal", Some("../../journal")),
            ("./a", "b/../journal", Some("../journal")),
            ("/data", "/data/journal", Some("journal")),
            ("/data", "/data/.", None),
            ("../a", "journal", None),
            ("a", "/journal", None),
        ];
        for (from, to, expected) in cases {
            let path = path_between(Path::new(from), Path::new(to));
            assert_eq!(path.as_deref(), expected, "{from} to {to}");
            let target = path.map(|path| link(&path).target(Path::new(from)));
            assert!(target.is_none_or(|target| target == normalized(Path::new(to))));
        }
    }
}
