//! Encodes and parses the first two sectors of a store: the head and the base.
//!
//! All functions are pure. Invariant: a base sector is valid only in its own segment, because its
//! checksum depends on the segment's seed.

use crate::format::frame::Seed;
use crate::format::names;

const HEAD_MAGIC: [u8; 8] = *b"STONELOG";
const BASE_MAGIC: [u8; 8] = *b"STONBASE";
const HEAD_BYTES: usize = 52;
const BASE_BYTES: usize = 28;
/// The first release had no epochs, so its base sector is shorter.
const SHORT_BASE_BYTES: usize = 20;
/// Stands for the log's first epoch in a parsed short base sector. Only the uuid gives its id.
const FIRST_EPOCH: u64 = u64::MAX;
pub(crate) const SECTOR: usize = 512;

/// The reason why a store was created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The store was created in advance, as a spare for later records.
    Roll,
    /// The store was created to hold records that were copied during a recovery or a truncation.
    Copy,
}

/// The first sector of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// The format version.
    pub version: u32,
    /// The reason why the store was created.
    pub origin: Origin,
    /// The log's uuid.
    pub uuid: [u8; 16],
    /// The segment's id.
    pub id: u64,
    /// The time when the file was created, in milliseconds since the Unix epoch.
    pub created_millis: u64,
}

impl Head {
    /// Returns the bytes of the head sector.
    pub fn encode(&self) -> [u8; SECTOR] {
        let origin: u32 = match self.origin {
            Origin::Roll => 1,
            Origin::Copy => 2,
        };
        let mut bytes = Vec::with_capacity(HEAD_BYTES);
        bytes.extend(HEAD_MAGIC);
        bytes.extend(self.version.to_le_bytes());
        bytes.extend(origin.to_le_bytes());
        bytes.extend(self.uuid);
        bytes.extend(self.id.to_le_bytes());
        bytes.extend(self.created_millis.to_le_bytes());
        sector(&bytes, crc32fast::hash(&bytes))
    }

    /// Reads a head from the bytes of a sector. Returns `None` if the checksum does not match.
    pub fn parse(bytes: &[u8]) -> Option<Head> {
        let head = bytes.first_chunk::<HEAD_BYTES>()?;
        let (body, checksum) = head.split_last_chunk::<4>()?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let (magic, rest) = body.split_first_chunk::<8>()?;
        let (version, rest) = rest.split_first_chunk::<4>()?;
        let (origin, rest) = rest.split_first_chunk::<4>()?;
        let (uuid, rest) = rest.split_first_chunk::<16>()?;
        let (id, rest) = rest.split_first_chunk::<8>()?;
        let (created, _) = rest.split_first_chunk::<8>()?;
        let origin = match u32::from_le_bytes(*origin) {
            1 => Origin::Roll,
            2 => Origin::Copy,
            _ => return None,
        };
        (*magic == HEAD_MAGIC).then(|| Head {
            version: u32::from_le_bytes(*version),
            origin,
            uuid: *uuid,
            id: u64::from_le_bytes(*id),
            created_millis: u64::from_le_bytes(*created),
        })
    }
}

/// The second sector of a store. The base sector is written together with the first records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Base {
    /// The offset of the first record.
    pub offset: u64,
    /// The log's epoch at the time when the store got its first records.
    pub epoch: u64,
}

/// Returns the id of the epoch that a parsed base sector of the log `uuid` names.
pub(crate) fn epoch_in(uuid: &[u8; 16], parsed: u64) -> u64 {
    uuid.first_chunk().filter(|_| parsed == FIRST_EPOCH).map_or(parsed, |id| u64::from_le_bytes(*id))
}

/// Returns the bytes of the base sector.
pub(crate) fn encode_base(base: Base, seed: Seed) -> [u8; SECTOR] {
    let mut bytes = Vec::with_capacity(BASE_BYTES);
    bytes.extend(BASE_MAGIC);
    bytes.extend(base.offset.to_le_bytes());
    bytes.extend(base.epoch.to_le_bytes());
    let checksum = base_checksum(&bytes, seed);
    sector(&bytes, checksum)
}

/// Reads a base sector. Returns `None` if the sector is damaged. Pass its epoch to [`epoch_in`].
pub(crate) fn parse_base(bytes: &[u8], seed: Seed) -> Option<Base> {
    [BASE_BYTES, SHORT_BASE_BYTES].into_iter().find_map(|length| {
        let (body, checksum) = bytes.get(..length)?.split_last_chunk::<4>()?;
        let (offset, epoch) = body.strip_prefix(&BASE_MAGIC)?.split_first_chunk::<8>()?;
        let offset = u64::from_le_bytes(*offset);
        let epoch = epoch.first_chunk().map_or(FIRST_EPOCH, |epoch| u64::from_le_bytes(*epoch));
        let holds = base_checksum(body, seed) == u32::from_le_bytes(*checksum);
        (holds && offset <= names::LARGEST_END).then_some(Base { offset, epoch })
    })
}

/// Parses a base sector without knowing the segment's seed. Returns the `Base`, and a seed computed
/// from the checksum. The seed is unverified: check it against the store's frames.
pub(crate) fn parse_base_unseeded(bytes: &[u8]) -> Option<(Base, Seed)> {
    // Every checksum fits some seed, so only the zeros tell the two forms apart.
    let is_short = bytes.get(SHORT_BASE_BYTES..BASE_BYTES)?.iter().all(|byte| *byte == 0);
    let used = bytes.get(..if is_short { SHORT_BASE_BYTES } else { BASE_BYTES })?;
    let (body, checksum) = used.split_last_chunk::<4>()?;
    let seed = Seed::of_checksum(body, u32::from_le_bytes(*checksum));
    parse_base(used, seed).map(|base| (base, seed))
}

fn base_checksum(body: &[u8], seed: Seed) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(crc32fast::hash(body));
    hasher.update(&seed.value().to_le_bytes());
    hasher.finalize()
}

fn sector(body: &[u8], checksum: u32) -> [u8; SECTOR] {
    let mut bytes = [0; SECTOR];
    let content = body.iter().copied().chain(checksum.to_le_bytes());
    for (place, byte) in bytes.iter_mut().zip(content) {
        *place = byte;
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_and_bases_round_trip_and_reject_foreign_data() {
        let uuid = [9; 16];
        let head = Head { version: 1, origin: Origin::Copy, uuid, id: 12, created_millis: 77 };
        assert_eq!(Head::parse(&head.encode()), Some(head));
        let seed = Seed::of_segment(&uuid, 12);
        let base = Base { offset: 500, epoch: 9 };
        assert_eq!(parse_base(&encode_base(base, seed), seed), Some(base));
        assert_eq!(parse_base(&encode_base(base, seed), Seed::of_segment(&uuid, 13)), None);
        for bit in 0..HEAD_BYTES * 8 {
            let mut bad = head.encode();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Head::parse(&bad), None);
        }
        assert_eq!(Head::parse(&[0; 512]), None);
        assert_eq!(parse_base(&[0; 512], seed), None);
    }

    #[test]
    fn a_short_base_sector_belongs_to_the_first_epoch_and_is_checked_too() {
        let (uuid, body) = ([9; 16], [BASE_MAGIC, 500_u64.to_le_bytes()].concat());
        let seed = Seed::of_segment(&uuid, 12);
        let short = sector(&body, base_checksum(&body, seed));
        let base = parse_base(&short, seed).unwrap();
        assert_eq!((base.offset, epoch_in(&uuid, base.epoch)), (500, 0x0909_0909_0909_0909));
        assert_eq!(parse_base_unseeded(&short), Some((base, seed)));
        assert_eq!(parse_base(&short, Seed::of_segment(&uuid, 13)), None);
        for bit in 0..SHORT_BASE_BYTES * 8 {
            let mut bad = short;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse_base(&bad, seed), None);
        }
    }
}
