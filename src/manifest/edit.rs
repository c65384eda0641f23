//! Encodes and decodes the edits of the manifest. An edit is one change of the log's state.
//!
//! Invariant: decoding never panics. For invalid bytes, it returns an error. Decoding never uses
//! more memory than the size of the input.
//!
//! The encoding is hand-written, so that every byte matches the specification in docs/FORMAT.md.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use crate::error::{Error, Oversized};
use crate::format::names::{LARGEST_END, MAX_ID};
use crate::manifest::history::Epoch;

/// The maximum key length in an [`Edit::Meta`], in bytes.
pub const MAX_META_KEY_BYTES: usize = 255;
/// The maximum size of all named values together, including their keys, in bytes.
pub const MAX_META_BYTES: usize = 4 << 20;
/// The maximum value length in an [`Edit::Meta`], in bytes.
pub const MAX_META_VALUE_BYTES: usize = 64 << 10;

/// The records that were durable before their segment's `Create` edit. A new segment is normally
/// empty, but there are two exceptions. First, a copy of another segment already contains the
/// copied records. Second, when a closed log is reopened, the existing active segment gets a new
/// `Create` edit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Born {
    /// The offset after the last durable record.
    pub durable_end: u64,
    /// The position after the last durable frame.
    pub length: u64,
}

/// The final size and the timestamps of a sealed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seal {
    /// The offset after the segment's last record.
    pub next_offset: u64,
    /// The position after the segment's last frame. The file has at least this many bytes.
    pub length: u64,
    /// The time when the segment's first records were written, in milliseconds since the Unix
    /// epoch.
    pub first_millis: u64,
    /// The time when the segment's last record was written, in milliseconds since the Unix epoch.
    /// The value is 0 if the time is unknown.
    pub last_millis: u64,
}

/// The byte position and the offset at which a closed log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Close {
    /// The position after the last frame of the active segment, or 0 if there is no active segment.
    pub length: u64,
    /// The offset of the next record.
    pub next_offset: u64,
}

/// An edit is a manifest entry that describes one change to the log's state. The change takes
/// effect when the edit is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// The first edit of every manifest. It contains the log's immutable properties, and the
    /// highest segment id.
    Init {
        /// The log's uuid.
        uuid: [u8; 16],
        /// The time when the log was created, in milliseconds since the Unix epoch.
        created_millis: u64,
        /// The offset at which the log originally began.
        first_offset: u64,
        /// The highest segment id that was ever used. An id is never used twice.
        last_id: u64,
    },
    /// Adds a new segment.
    Create {
        /// The id of the segment.
        id: u64,
        /// The offset of the segment's first record. `None` if the segment begins where the
        /// previous segment ends.
        base: Option<u64>,
        /// Describes the durable records that the segment already contains. `None` if it has none.
        born: Option<Born>,
    },
    /// Seals a segment, so that it accepts no more records. If the segment is already sealed, this
    /// edit shortens it.
    Seal {
        /// The id of the segment.
        id: u64,
        /// The end of the segment.
        seal: Seal,
    },
    /// Removes a segment. The segment's files are deleted after this edit is durable.
    Drop {
        /// The id of the segment.
        id: u64,
        /// Whether to move the store to `quarantine/` instead of deleting it. Must be `true` if
        /// recovery discarded any data from this store.
        quarantine: bool,
    },
    /// Removes the records below this offset.
    TruncateFront {
        /// The offset of the first record that is kept.
        offset: u64,
    },
    /// Marks the log as closed.
    Close(Close),
    /// Marks records as damaged. Reading such a record returns `Error::Damaged`.
    Damaged {
        /// The offsets of the records.
        offsets: Range<u64>,
    },
    /// Marks records as lost, because a repair could not restore them. Reading such a record
    /// returns `Error::Lost`.
    Lost {
        /// The offsets of the records.
        offsets: Range<u64>,
    },
    /// Sets a named value, or removes it.
    Meta {
        /// The name of the value.
        key: String,
        /// The new value, or `None` to remove the value.
        value: Option<Vec<u8>>,
    },
    /// Begins a new epoch, and removes all records at or after the epoch's `start`. New records
    /// reuse those offsets.
    Epoch(Epoch),
    /// Marks this directory as a copy of a log. When the copy is opened for writing, a new epoch
    /// begins.
    Copied {
        /// The records below this offset were durable in the original log.
        end: u64,
    },
}

/// The reason why bytes cannot be decoded as an edit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EditDefect {
    /// An unknown tag.
    UnknownTag(u8),
    /// The input is too short to contain all fields.
    Short,
    /// There are more bytes after the last field.
    Trailing(usize),
    /// A field has an invalid value.
    Field(&'static str),
}

impl fmt::Display for EditDefect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EditDefect::UnknownTag(tag) => write!(f, "unknown tag {tag}"),
            EditDefect::Short => f.write_str("the entry is cut off"),
            EditDefect::Trailing(bytes) => write!(f, "{bytes} unexpected bytes"),
            EditDefect::Field(name) => write!(f, "impossible value in field {name}"),
        }
    }
}

impl std::error::Error for EditDefect {}

const INIT: u8 = 1;
const CREATE: u8 = 2;
const SEAL: u8 = 3;
const DROP: u8 = 4;
const TRUNCATE_FRONT: u8 = 5;
const CLOSE: u8 = 6;
const DAMAGED: u8 = 7;
const LOST: u8 = 8;
const META: u8 = 9;
const EPOCH: u8 = 10;
const COPIED: u8 = 11;

const HAS_BASE: u8 = 1;
const HAS_BORN: u8 = 2;
const QUARANTINE: u8 = 1;
const HAS_VALUE: u8 = 1;

impl Edit {
    /// Returns the edit's bytes: a tag, a byte of flags, and then the fields. Numbers are
    /// little-endian.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(48);
        match self {
            Edit::Init { uuid, created_millis, first_offset, last_id } => {
                bytes.extend([INIT, 0]);
                bytes.extend(uuid);
                put(&mut bytes, &[*created_millis, *first_offset, *last_id]);
            }
            Edit::Create { id, base, born } => {
                let flags =
                    if base.is_some() { HAS_BASE } else { 0 } | if born.is_some() { HAS_BORN } else { 0 };
                bytes.extend([CREATE, flags]);
                put(&mut bytes, &[*id]);
                put(&mut bytes, base.as_slice());
                if let Some(born) = born {
                    put(&mut bytes, &[born.durable_end, born.length]);
                }
            }
            Edit::Seal { id, seal } => {
                bytes.extend([SEAL, 0]);
                put(&mut bytes, &[*id, seal.next_offset, seal.length, seal.first_millis, seal.last_millis]);
            }
            Edit::Drop { id, quarantine } => {
                bytes.extend([DROP, if *quarantine { QUARANTINE } else { 0 }]);
                put(&mut bytes, &[*id]);
            }
            Edit::TruncateFront { offset } => {
                bytes.extend([TRUNCATE_FRONT, 0]);
                put(&mut bytes, &[*offset]);
            }
            Edit::Close(close) => {
                bytes.extend([CLOSE, 0]);
                put(&mut bytes, &[close.length, close.next_offset]);
            }
            Edit::Damaged { offsets } => {
                bytes.extend([DAMAGED, 0]);
                put(&mut bytes, &[offsets.start, offsets.end]);
            }
            Edit::Lost { offsets } => {
                bytes.extend([LOST, 0]);
                put(&mut bytes, &[offsets.start, offsets.end]);
            }
            Edit::Meta { key, value } => {
                bytes.extend([META, if value.is_some() { HAS_VALUE } else { 0 }]);
                // The caller has already checked that the key's length fits into a `u8`.
                bytes.push(u8::try_from(key.len()).unwrap_or(u8::MAX));
                bytes.extend(key.bytes().take(MAX_META_KEY_BYTES));
                bytes.extend(value.iter().flatten());
            }
            Edit::Epoch(epoch) => {
                bytes.extend([EPOCH, 0]);
                put(&mut bytes, &[epoch.id, epoch.start]);
            }
            Edit::Copied { end } => {
                bytes.extend([COPIED, 0]);
                put(&mut bytes, &[*end]);
            }
        }
        bytes
    }

    /// Decodes an edit.
    ///
    /// # Errors
    /// Returns [`EditDefect`] if the bytes are not a valid edit in the current format.
    pub fn decode(bytes: &[u8]) -> Result<Edit, EditDefect> {
        let mut fields = Fields(bytes);
        let [tag, flags] = fields.array::<2>()?;
        let allowed = match tag {
            CREATE => HAS_BASE | HAS_BORN,
            DROP => QUARANTINE,
            META => HAS_VALUE,
            _ => 0,
        };
        if flags & !allowed != 0 {
            return Err(EditDefect::Field("flags"));
        }
        let edit = match tag {
            INIT => Edit::Init {
                uuid: fields.array()?,
                created_millis: fields.number()?,
                first_offset: fields.offset()?,
                last_id: fields.number()?,
            },
            CREATE => Edit::Create {
                id: fields.number()?,
                base: if flags & HAS_BASE != 0 { Some(fields.offset()?) } else { None },
                born: if flags & HAS_BORN != 0 {
                    Some(Born { durable_end: fields.offset()?, length: fields.number()? })
                } else {
                    None
                },
            },
            SEAL => Edit::Seal {
                id: fields.number()?,
                seal: Seal {
                    next_offset: fields.offset()?,
                    length: fields.number()?,
                    first_millis: fields.number()?,
                    last_millis: fields.number()?,
                },
            },
            DROP => Edit::Drop { id: fields.number()?, quarantine: flags & QUARANTINE != 0 },
            TRUNCATE_FRONT => Edit::TruncateFront { offset: fields.offset()? },
            CLOSE => Edit::Close(Close { length: fields.number()?, next_offset: fields.offset()? }),
            DAMAGED => Edit::Damaged { offsets: fields.range()? },
            LOST => Edit::Lost { offsets: fields.range()? },
            META => {
                let [length] = fields.array::<1>()?;
                let key = fields.take(usize::from(length))?;
                let key = String::from_utf8(key.to_vec()).map_err(|_| EditDefect::Field("key"))?;
                let rest = std::mem::take(&mut fields.0);
                if rest.len() > MAX_META_VALUE_BYTES || (flags & HAS_VALUE == 0 && !rest.is_empty()) {
                    return Err(EditDefect::Field("value"));
                }
                Edit::Meta { key, value: (flags & HAS_VALUE != 0).then(|| rest.to_vec()) }
            }
            EPOCH => Edit::Epoch(Epoch { id: fields.number()?, start: fields.offset()? }),
            COPIED => Edit::Copied { end: fields.offset()? },
            other => return Err(EditDefect::UnknownTag(other)),
        };
        let id = match &edit {
            Edit::Init { last_id: id, .. } | Edit::Create { id, .. } => *id,
            _ => 0,
        };
        if id > MAX_ID {
            return Err(EditDefect::Field("id"));
        }
        if fields.0.is_empty() { Ok(edit) } else { Err(EditDefect::Trailing(fields.0.len())) }
    }
}

fn put(bytes: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        bytes.extend(number.to_le_bytes());
    }
}

/// Returns an error if a named value is too large.
pub(crate) fn check_meta_size(key: &str, value: Option<&[u8]>) -> Result<(), Error> {
    within(Oversized::Key, key.len(), MAX_META_KEY_BYTES)?;
    within(Oversized::Value, value.map_or(0, <[u8]>::len), MAX_META_VALUE_BYTES)
}

/// Returns an error if `value` would raise the total size of all named values above the limit.
pub(crate) fn check_meta_total(
    meta: &BTreeMap<String, Vec<u8>>,
    key: &str,
    value: Option<&[u8]>,
) -> Result<(), Error> {
    let kept = meta.iter().filter(|(other, _)| *other != key).map(|(key, value)| key.len() + value.len());
    within(
        Oversized::AllValues,
        kept.sum::<usize>() + key.len() + value.map_or(0, <[u8]>::len),
        MAX_META_BYTES,
    )
}

fn within(what: Oversized, bytes: usize, limit: usize) -> Result<(), Error> {
    if bytes <= limit {
        return Ok(());
    }
    Err(Error::TooLarge { what, bytes: bytes as u64, limit: limit as u64 })
}

struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], EditDefect> {
        let (field, rest) = self.0.split_at_checked(count).ok_or(EditDefect::Short)?;
        self.0 = rest;
        Ok(field)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], EditDefect> {
        let (field, rest) = self.0.split_first_chunk::<N>().ok_or(EditDefect::Short)?;
        self.0 = rest;
        Ok(*field)
    }

    fn number(&mut self) -> Result<u64, EditDefect> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    fn offset(&mut self) -> Result<u64, EditDefect> {
        let offset = self.number()?;
        if offset <= LARGEST_END { Ok(offset) } else { Err(EditDefect::Field("offset")) }
    }

    fn range(&mut self) -> Result<Range<u64>, EditDefect> {
        let (start, end) = (self.offset()?, self.offset()?);
        if start < end { Ok(start..end) } else { Err(EditDefect::Field("offsets")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::property;
    use proptest::prelude::*;

    fn edits() -> impl Strategy<Value = Edit> {
        let range = (any::<u32>(), 1u64..1000).prop_map(|(a, n)| u64::from(a)..u64::from(a) + n);
        let offset = || 0..=LARGEST_END;
        prop_oneof![
            (any::<([u8; 16], u64)>(), offset(), 0..=MAX_ID).prop_map(
                |((uuid, created_millis), first_offset, last_id)| {
                    Edit::Init { uuid, created_millis, first_offset, last_id }
                }
            ),
            (
                0..=MAX_ID,
                prop::option::of(offset()),
                prop::option::of(
                    (offset(), any::<u64>()).prop_map(|(durable_end, length)| Born { durable_end, length })
                )
            )
                .prop_map(|(id, base, born)| Edit::Create { id, base, born }),
            (offset(), any::<(u64, u64, u64, u64)>()).prop_map(
                |(next_offset, (id, length, first_millis, last_millis))| Edit::Seal {
                    id,
                    seal: Seal { next_offset, length, first_millis, last_millis }
                }
            ),
            any::<(u64, bool)>().prop_map(|(id, quarantine)| Edit::Drop { id, quarantine }),
            offset().prop_map(|offset| Edit::TruncateFront { offset }),
            (any::<u64>(), offset())
                .prop_map(|(length, next_offset)| Edit::Close(Close { length, next_offset })),
            range.clone().prop_map(|offsets| Edit::Damaged { offsets }),
            range.prop_map(|offsets| Edit::Lost { offsets }),
            ("[a-zé]{0,40}", any::<Option<Vec<u8>>>()).prop_map(|(key, value)| Edit::Meta { key, value }),
            (any::<u64>(), offset()).prop_map(|(id, start)| Edit::Epoch(Epoch { id, start })),
            offset().prop_map(|end| Edit::Copied { end }),
        ]
    }

    proptest! {
        #![proptest_config(property::config(32, Some(
            concat!(env!("CARGO_MANIFEST_DIR"), "/proptest-regressions/manifest_edit.txt"))))]
        #[test]
        fn encode_and_decode_round_trip(edit in edits()) {
            prop_assert_eq!(Edit::decode(&edit.encode()), Ok(edit));
        }

        #[test]
        fn hostile_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            if let Ok(edit) = Edit::decode(&bytes) {
                prop_assert_eq!(edit.encode(), bytes);
            }
        }

        #[test]
        fn a_truncated_edit_is_rejected(edit in edits().prop_filter("values may be cut", |e| !matches!(e, Edit::Meta { .. }))) {
            let bytes = edit.encode();
            for end in 0..bytes.len() {
                prop_assert!(Edit::decode(&bytes[..end]).is_err());
            }
        }
    }
}
