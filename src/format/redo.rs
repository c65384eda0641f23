//! Encodes the records of a shared journal, and the link by which a log names its journal.
//!
//! All functions are pure. Invariant: a [`Write`] says where its bytes belong. So the records can be
//! replayed in any order, and any number of times.

pub(crate) mod summary;

use std::path::{Component, Path, PathBuf};

use super::frame;
use super::names::LARGEST_END;

const WRITE_WITHOUT_BASE_TAG: u8 = 1;
const JOIN_TAG: u8 = 2;
const WRITE_TAG: u8 = 3;
const LINK_MAGIC: [u8; 8] = *b"STONLINK";
/// A link must fit into the head sector of a MANIFEST.
pub(crate) const MOST_PATH_BYTES: usize = 400;
/// The first byte after the head sector of a store, which no commit writes.
const FIRST_POSITION: u64 = 512;
/// The first byte after its base sector.
const FIRST_FRAME: u64 = 1024;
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
    pub(crate) member: u64,
    /// Its path leads from the journal to the log. `None` if damage has taken the member's first Join.
    pub(crate) link: Option<Link>,
    /// The log needs no record of the journal below this offset.
    pub(crate) since: u64,
    /// `false` if damage may have taken some of its writes.
    pub(crate) is_complete: bool,
    pub(crate) neighbours: Neighbours,
    pub(crate) progress: Option<Progress>,
}

/// How many of the records right before and after a Join are Joins too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Neighbours {
    pub(crate) before: u32,
    pub(crate) after: u32,
}

impl Neighbours {
    pub(crate) const NONE: Neighbours = Neighbours { before: 0, after: 0 };
}

/// Says how far a member had come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The journal's records below this offset were durable. None is a write of the member after `end`.
    pub(crate) as_of: u64,
    /// The end of its last shared commit. `None` if it had none.
    pub(crate) end: Option<Mark>,
}

/// The place after a commit, where the log writes a mark. A later place is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) store: u64,
    /// The first offset of the store's segment.
    pub(crate) base: u64,
    pub(crate) position: u64,
    /// That of the next record.
    pub(crate) ordinal: u32,
}

impl Mark {
    /// The offset of the next record.
    pub(crate) fn offset(&self) -> u64 {
        self.base.saturating_add(self.ordinal.into())
    }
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

    /// The place after its last frame. `None` without a base, or if the bytes are no whole frames.
    pub(crate) fn end(&self) -> Option<Mark> {
        let base_sector = usize::try_from(FIRST_FRAME.saturating_sub(self.position)).ok()?;
        let mut frames = self.bytes.get(base_sector..)?;
        let mut ordinal = None;
        while let Some(head) = frames.first_chunk() {
            let header = frame::decode_header(head)?;
            ordinal = header.ordinal.checked_add(header.kind.is_record().into());
            frames = frames.get(usize::try_from(header.frame_bytes()).ok()?..)?;
        }
        let position = self.position + self.bytes.len() as u64;
        Some(Mark { store: self.store, base: self.base?, position, ordinal: ordinal? })
    }

    fn decode(body: &[u8], base: Option<u64>) -> Option<Write<'_>> {
        let (member, rest) = split_u64(body)?;
        let (store, rest) = split_u64(rest)?;
        let (position, bytes) = split_u64(rest)?;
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
        match &self.link {
            Some(link) => record.extend(link.encode()),
            None => record.extend(Link { member: self.member, uuid: [0; 16], path: String::new() }.encode()),
        }
        record.extend(self.neighbours.before.to_le_bytes());
        record.extend(self.neighbours.after.to_le_bytes());
        if let Some(progress) = &self.progress {
            progress.encode_into(&mut record);
        }
        record
    }

    fn decode(body: &[u8]) -> Option<Join> {
        let (since, rest) = split_u64(body)?;
        let (flag, rest) = rest.split_first()?;
        let (link, rest) = Link::split_off(rest)?;
        // The Joins of 0.1.5 end here.
        let (before, rest) = split_u32(rest).unwrap_or_default();
        let (after, rest) = split_u32(rest).unwrap_or_default();
        Some(Join {
            member: link.member,
            link: Some(link).filter(|link| !link.path.is_empty()),
            since,
            is_complete: *flag == 1,
            neighbours: Neighbours { before, after },
            progress: Progress::decode(rest),
        })
    }
}

impl Progress {
    const WITHOUT_END: u8 = 1;
    const WITH_END: u8 = 2;

    fn encode_into(&self, record: &mut Vec<u8>) {
        record.push(if self.end.is_some() { Progress::WITH_END } else { Progress::WITHOUT_END });
        record.extend(self.as_of.to_le_bytes());
        if let Some(end) = self.end {
            record.extend(end.store.to_le_bytes());
            record.extend(end.base.to_le_bytes());
            record.extend(end.position.to_le_bytes());
            record.extend(end.ordinal.to_le_bytes());
        }
    }

    fn decode(bytes: &[u8]) -> Option<Progress> {
        let (tag, rest) = bytes.split_first()?;
        let (as_of, rest) = split_u64(rest)?;
        if *tag == Progress::WITHOUT_END {
            return Some(Progress { as_of, end: None });
        }
        let (store, rest) = split_u64(rest)?;
        let (base, rest) = split_u64(rest)?;
        let (position, rest) = split_u64(rest)?;
        let (ordinal, _) = split_u32(rest)?;
        let is_in_a_store = base <= LARGEST_END && (FIRST_FRAME..=LAST_POSITION).contains(&position);
        let end = Some(Mark { store, base, position, ordinal });
        (*tag == Progress::WITH_END && is_in_a_store).then_some(Progress { as_of, end })
    }
}

impl Record<'_> {
    pub(crate) fn member(&self) -> u64 {
        match self {
            Record::Write(write) => write.member,
            Record::Join(join) => join.member,
        }
    }

    pub(crate) fn decode(record: &[u8]) -> Option<Record<'_>> {
        match record.split_first()? {
            (&WRITE_TAG, body) => {
                let (base, rest) = split_u64(body).filter(|(base, _)| *base <= LARGEST_END)?;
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
        Link::split_off(bytes).map(|(link, _)| link)
    }

    fn split_off(bytes: &[u8]) -> Option<(Link, &[u8])> {
        let (member, rest) = split_u64(bytes.strip_prefix(&LINK_MAGIC)?)?;
        let (uuid, rest) = rest.split_first_chunk::<16>()?;
        let (length, rest) = split_u64(rest)?;
        let length = usize::try_from(length).ok().filter(|length| *length <= MOST_PATH_BYTES)?;
        let (path, rest) = rest.split_at_checked(length)?;
        let checked = bytes.get(..bytes.len() - rest.len())?;
        let (checksum, rest) = split_u32(rest)?;
        if crc32fast::hash(checked) != checksum {
            return None;
        }
        Some((Link { member, uuid: *uuid, path: String::from_utf8(path.to_vec()).ok()? }, rest))
    }

    /// Where the link leads from `directory`. A `..` removes a part of that path, whatever symbolic
    /// links it has, because [`path_between`] knows none either.
    pub(crate) fn target(&self, directory: &Path) -> PathBuf {
        normalized(&directory.join(&self.path))
    }
}

fn split_u64(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*number), rest))
}

fn split_u32(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (number, rest) = bytes.split_first_chunk()?;
    Some((u32::from_le_bytes(*number), rest))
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
    fn a_join_has_the_documented_bytes_and_begins_like_that_of_0_1_5() {
        let old_bytes = [&[2][..], &5u64.to_le_bytes(), &[1], &link("../a").encode()].concat();
        let link = Some(link("../a"));
        let old = Join {
            member: 7,
            link,
            since: 5,
            is_complete: true,
            neighbours: Neighbours::NONE,
            progress: None,
        };
        assert_eq!(Record::decode(&old_bytes), Some(Record::Join(old.clone())));

        let end = Some(Mark { store: 8, base: 9, position: 2048, ordinal: 10 });
        let progress = Some(Progress { as_of: 6, end });
        let new = Join { neighbours: Neighbours { before: 3, after: 4 }, progress, ..old };
        let numbers = [6u64, 8, 9, 2048].map(u64::to_le_bytes).concat();
        let bytes = [&old_bytes[..], &[3, 0, 0, 0, 4, 0, 0, 0, 2], &numbers, &[10, 0, 0, 0]].concat();
        assert_eq!(new.encode(), bytes);
        assert_eq!(Record::decode(&[&bytes[..], &[0; 9]].concat()), Some(Record::Join(new)));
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
