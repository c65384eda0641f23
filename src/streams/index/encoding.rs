//! The bytes of a run: blocks of groups, a Bloom filter, a fence for each block, and a trailer. All functions
//! are pure.
//!
//! Invariant: a checksum covers the run's id and the position of the bytes, so none pass in another place.

use super::layer::{Entry, Span};
use crate::format::fields::{Decoder, Encoder};

const MAGIC: [u8; 8] = *b"STONERN1";
pub(super) const TRAILER_BYTES: usize = 85;
/// A block ends once it has this many bytes. Smaller ones are searched faster, but need more fences.
pub(super) const BLOCK_BYTES: usize = 2048;
/// The last group of a block can reach this far.
pub(super) const LONGEST_BLOCK: u64 = BLOCK_BYTES as u64 + 512;

fn checksum(id: u64, position: u64, bytes: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&(u128::from(id) << 64 | u128::from(position)).to_le_bytes());
    hasher.update(bytes);
    hasher.finalize().to_le_bytes()
}

/// Adds the checksum to a part of a run.
pub(super) fn seal(id: u64, position: u64, part: &mut Vec<u8>) {
    part.extend(checksum(id, position, part));
}

/// Verifies and removes the checksum of a part.
pub(super) fn unseal(id: u64, position: u64, mut part: Vec<u8>) -> Option<Vec<u8>> {
    let (content, stored) = part.split_last_chunk()?;
    let length = (*stored == checksum(id, position, content)).then_some(content.len())?;
    part.truncate(length);
    Some(part)
}

/// Consecutive versions of one stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Group<'a> {
    pub(super) name: &'a [u8],
    pub(super) first_version: u64,
    /// The distance of each offset from the one before it, as varints.
    pub(super) distances: &'a [u8],
}

impl<'a> Group<'a> {
    pub(super) fn encode_into(self, out: &mut Encoder) {
        out.short_bytes(self.name).varint(self.first_version);
        out.varint(self.distances.len() as u64).raw(self.distances);
    }

    pub(super) fn decode(fields: &mut Decoder<'a>) -> Option<Group<'a>> {
        let name = fields.short_bytes()?;
        let first_version = fields.varint()?;
        let length = usize::try_from(fields.varint()?).ok().filter(|length| *length > 0)?;
        Some(Group { name, first_version, distances: fields.0.split_off(..length)? })
    }

    pub(super) fn decode_entries(self, entries: &mut Vec<Entry>) -> Option<()> {
        let mut distances = Decoder(self.distances);
        let mut entry = Entry { version: self.first_version, offset: 0 };
        while !distances.0.is_empty() {
            entry.offset = entry.offset.wrapping_add(distances.varint()?);
            entries.push(entry);
            entry.version = entry.version.checked_add(1)?;
        }
        Some(())
    }
}

/// The start of a block, and of its first group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fence<'a> {
    pub(super) name: &'a [u8],
    pub(super) version: u64,
    pub(super) position: u64,
}

impl<'a> Fence<'a> {
    pub(super) fn encode_into(self, out: &mut Encoder) {
        out.short_bytes(self.name).u64(self.version).u64(self.position);
    }

    pub(super) fn decode(fields: &mut Decoder<'a>) -> Option<Fence<'a>> {
        Some(Fence { name: fields.short_bytes()?, version: fields.u64()?, position: fields.u64()? })
    }
}

/// A Bloom filter. The bits of one name lie in one cache line.
pub(super) struct Filter(pub(super) Vec<u8>);

impl Filter {
    const LINE_BYTES: usize = 64;
    /// That is ten bits for each, and about one false answer in a hundred.
    const NAMES_IN_A_LINE: usize = 51;

    pub(super) fn for_names(names: usize) -> Filter {
        Filter(vec![0; names.div_ceil(Self::NAMES_IN_A_LINE).max(1) * Self::LINE_BYTES])
    }

    /// The byte and the mask of each bit.
    fn bits(&self, hash: u64) -> impl Iterator<Item = (usize, u8)> + use<> {
        let lines = (self.0.len() / Self::LINE_BYTES) as u128;
        let line = usize::try_from((u128::from(hash) * lines) >> 64).unwrap_or(0);
        let [choices @ .., _, _] = hash.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        choices.into_iter().zip(0..).map(move |(choice, number)| {
            let byte = number % 2 * 32 + usize::from(choice >> 3);
            (line * Self::LINE_BYTES + byte, 1 << (choice & 7))
        })
    }

    pub(super) fn insert(&mut self, hash: u64) {
        for (place, mask) in self.bits(hash) {
            self.0.get_mut(place).into_iter().for_each(|byte| *byte |= mask);
        }
    }

    pub(super) fn may_have(&self, hash: u64) -> bool {
        self.bits(hash).all(|(place, mask)| self.0.get(place).is_none_or(|byte| byte & mask != 0))
    }
}

/// The end of a run. It is written last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Trailer {
    pub(super) span: Span,
    /// A hash of the offsets in the span that repairs had given up.
    pub(super) losses: u64,
    /// The blocks end here.
    pub(super) filter_at: u64,
    pub(super) fences_at: u64,
    pub(super) fences_end: u64,
}

impl Trailer {
    pub(super) fn encode(&self) -> Vec<u8> {
        let Span { start, end, events, names, stamp, unreadable } = self.span;
        let mut out = Encoder::default();
        out.raw(&MAGIC).u64(start).u64(end).u64(events).u64(names).u64(stamp).optional(unreadable);
        out.u64(self.losses).u64(self.filter_at).u64(self.fences_at).finish()
    }

    pub(super) fn decode(bytes: &[u8], position: u64) -> Option<Trailer> {
        let mut it = Decoder(bytes.strip_prefix(&MAGIC)?);
        let span = Span {
            start: it.u64()?,
            end: it.u64()?,
            events: it.u64()?,
            names: it.u64()?,
            stamp: it.u64()?,
            unreadable: it.optional()?,
        };
        let trailer = Trailer {
            span,
            losses: it.u64()?,
            filter_at: it.u64()?,
            fences_at: it.u64()?,
            fences_end: position,
        };
        // A merge sizes its filter by `names`.
        let is_possible = span.start < span.end
            && span.events <= span.end - span.start
            && [span.names, trailer.filter_at, trailer.fences_at, position].is_sorted();
        is_possible.then_some(trailer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::fields::stable_hash;

    #[test]
    fn a_filter_knows_its_names_and_few_others() {
        let hash = |number: u32| stable_hash(&number.to_le_bytes());
        let mut filter = Filter::for_names(10_000);
        (0..10_000).for_each(|number| filter.insert(hash(number)));
        assert!((0..10_000).all(|number| filter.may_have(hash(number))));
        assert!((10_000..20_000).filter(|number| filter.may_have(hash(*number))).count() < 200);
    }

    #[test]
    fn a_trailer_passes_only_in_its_own_place() {
        let span = Span { start: 1, end: 9, events: 7, names: 2, stamp: 5, unreadable: Some(3) };
        let trailer = Trailer { span, losses: 4, filter_at: 20, fences_at: 30, fences_end: 40 };
        let mut bytes = trailer.encode();
        seal(7, 40, &mut bytes);
        assert_eq!(bytes.len(), TRAILER_BYTES);
        assert_eq!(unseal(8, 40, bytes.clone()), None);
        assert_eq!(unseal(7, 41, bytes.clone()), None);
        assert_eq!(Trailer::decode(&unseal(7, 40, bytes).unwrap(), 40), Some(trailer));
    }
}
