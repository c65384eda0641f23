//! The content of journals, checkpoints and bundles, and its encoding. All is pure.
//!
//! Invariant: the checksum of an object also covers its path. So no object passes for another one.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::bucket::{Folder, MOST_BYTES, Name};
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::entry::Entry;
use crate::format::messages::inquiry::Wire;
use crate::support::seed::small_in_tests;

const MAGIC: &[u8] = b"STONEARC";
const VERSION: u8 = 1;
pub(super) const NEWER: Malformed =
    Malformed("archive: a newer version of Stonelog wrote it. Upgrade this program");

/// Each journal whose number is a multiple of the first has a head. Up to release 0.1.4, only the second held.
pub(super) fn head_distances() -> [u64; 2] {
    small_in_tests([4, 4], [16, 64])
}

/// Declares structs whose encoding is that of their fields, in order.
macro_rules! encoded {
    ($($(#[$outer:meta])* struct $name:ident { $($(#[$inner:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$outer])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub(in crate::archive) struct $name { $($(#[$inner])* pub(in crate::archive) $field: $type,)* }

        impl Wire for $name {
            fn put(&self, bytes: &mut Vec<u8>) {
                $(self.$field.put(bytes);)*
            }

            fn take(reader: &mut Reader) -> Result<$name, Malformed> {
                Ok($name { $($field: Wire::take(reader)?,)* })
            }
        }
    )*};
}
pub(super) use encoded;

/// By the keys of the logs.
pub(super) type Marks = BTreeMap<String, Mark>;

encoded! {
    /// Where a log ended.
    #[derive(Copy, Default)]
    struct Mark {
        /// The index after its last entry.
        end: u64,
        /// Whether a majority has confirmed that nothing later was acknowledged.
        is_sure: bool,
    }

    #[derive(Default)]
    struct Moment {
        /// It has all that was acknowledged before this time.
        begun_millis: u64,
        /// It has nothing that was sent after this time.
        millis: u64,
        /// Since the moment before. `None` for a deleted log.
        changes: BTreeMap<String, Option<Mark>>,
    }

    struct Piece {
        key: String,
        /// The number of the journal in which the stream began.
        stream: u64,
        is_base: bool,
        /// The index of the first entry. For a base, that of the entry after it.
        first: u64,
        /// The index after the last entry. For a base, the end of the log at its upload. A base lacks what
        /// was truncated or compacted by then, so it serves no earlier moment.
        end: u64,
        bytes: u32,
        checksum: u32,
        /// That of the last entry alone. It shows whether a node's log still continues the stream.
        last_checksum: u32,
    }

    struct Bundle {
        name: Name,
        /// In their order in the object, which has nothing else.
        pieces: Vec<Piece>,
    }

    /// What the archive has of the newest stream of a log.
    #[derive(Copy)]
    struct Tail {
        stream: u64,
        /// The [`Piece::end`] of the first base.
        begun: u64,
        end: u64,
        last_checksum: Option<u32>,
        /// No later moment needs an entry or a base below this index.
        needed: u64,
        /// The [`Piece::first`] and the [`Piece::end`] of the newest base.
        base: (u64, u64),
        /// The journal with that base, and the bytes of the entries since.
        base_journal: u64,
        bytes: u64,
    }

    /// The result of all earlier journals.
    #[derive(Default)]
    struct Head {
        marks: Marks,
        tails: BTreeMap<String, Tail>,
        /// The time of the newest moment that was restorable when its journal was written.
        whole_millis: Option<u64>,
    }

    #[derive(Default)]
    struct Journal {
        /// Makes the journals of two coordinators differ.
        writer: u64,
        head: Option<Head>,
        bundles: Vec<Bundle>,
        moments: Vec<Moment>,
        /// The deleted logs that get no more pieces.
        ended: Vec<String>,
    }

    #[derive(Default)]
    struct Checkpoint {
        /// The first journal that counts. It has a head.
        journal: u64,
        /// Each is encoded as a journal, and lists earlier bundles.
        pages: Vec<Name>,
    }
}

impl Wire for Name {
    fn put(&self, bytes: &mut Vec<u8>) {
        (self.folder == Folder::Kept, (self.number, self.random)).put(bytes);
    }

    fn take(reader: &mut Reader) -> Result<Name, Malformed> {
        let (is_kept, (number, random)) = Wire::take(reader)?;
        Ok(Name { folder: if is_kept { Folder::Kept } else { Folder::Bundles }, number, random })
    }
}

impl Bundle {
    /// Each piece with its bytes in the object.
    pub(super) fn places(&self) -> impl Iterator<Item = (&Piece, Range<u64>)> {
        self.pieces.iter().scan(0, |end: &mut u64, piece| {
            let start = std::mem::replace(end, *end + u64::from(piece.bytes));
            Some((piece, start..*end))
        })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| u64::from(piece.bytes)).sum()
    }
}

impl Piece {
    pub(super) fn entries(&self, content: Bytes) -> Result<Vec<Entry>, Malformed> {
        let mut reader = Reader::new(content);
        let entries = (self.first..self.end).map(|index| Entry::decode(index, reader.bytes()?));
        let entries = entries.collect::<Result<_, _>>()?;
        reader.end().map(|()| entries)
    }
}

impl Moment {
    pub(super) fn apply_to(&self, marks: &mut Marks) {
        for (key, mark) in &self.changes {
            match mark {
                Some(mark) => marks.insert(key.clone(), *mark),
                None => marks.remove(key),
            };
        }
    }
}

/// The reverse of [`Moment::apply_to`].
pub(super) fn changes(old: &Marks, new: &Marks) -> BTreeMap<String, Option<Mark>> {
    let changed = old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key));
    changed.map(|key| (key.clone(), new.get(key).copied())).collect()
}

fn checksum(path: &str, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(path.as_bytes());
    hasher.update(bytes);
    hasher.finalize()
}

/// The object at `path` with a journal, a checkpoint or an inventory.
pub(super) fn seal(path: &str, value: &impl Wire) -> Bytes {
    let (body, mut bytes) = (value.encoded(), MAGIC.to_vec());
    bytes.put_u8(VERSION);
    bytes.put_u32(length(body.len()));
    bytes.extend(lz4_flex::block::compress(&body));
    bytes.put_u32(checksum(path, &bytes));
    bytes.into()
}

pub(super) fn unseal<T: Wire>(path: &str, bytes: &Bytes) -> Result<T, Malformed> {
    let checked =
        bytes.split_last_chunk().filter(|(rest, sum)| checksum(path, rest) == u32::from_le_bytes(**sum));
    let rest = checked.and_then(|(rest, _)| rest.strip_prefix(MAGIC)).ok_or(Malformed("checksum"))?;
    let mut reader = Reader::new(bytes.slice_ref(rest));
    if reader.u8()? != VERSION {
        return Err(NEWER);
    }
    let (size, block) = (reader.u32()?, reader.rest());
    // One byte of LZ4 never stands for more than 255.
    let is_possible = u64::from(size) <= MOST_BYTES.min(block.len() as u64 * 255);
    let body = is_possible.then(|| lz4_flex::block::decompress(&block, size as usize).ok()).flatten();
    T::decoded(body.ok_or(Malformed("compression"))?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_cut_or_renamed_object_is_refused() {
        let journal = Journal { writer: 7, ended: vec!["a-0".to_string()], ..Journal::default() };
        let sealed = seal("a/1", &journal);
        assert_eq!(unseal("a/1", &sealed), Ok(journal));
        assert!(unseal::<Journal>("a/2", &sealed).is_err());
        for place in 0..sealed.len() {
            let flipped = sealed.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == place)).collect();
            assert!(
                [flipped, sealed.slice(..place)].iter().all(|bad| unseal::<Journal>("a/1", bad).is_err())
            );
        }
    }
}
