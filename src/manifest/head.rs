//! Encodes and parses the first sector of a MANIFEST.
//!
//! All functions are pure. Invariant: `Head::parse` rejects a header with a wrong checksum.

pub(super) const MAGIC: [u8; 8] = *b"STONEMAN";
pub(super) const HEAD_BYTES: usize = 52;
pub(super) const SECTOR: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) version: u32,
    pub(super) uuid: [u8; 16],
    pub(super) generation: u64,
    /// The length that the file had when it was renamed to MANIFEST. The file never shrinks below
    /// this length.
    pub(super) length: u64,
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(SECTOR);
        bytes.extend(MAGIC);
        bytes.extend(self.version.to_le_bytes());
        bytes.extend([0; 4]);
        bytes.extend(self.uuid);
        bytes.extend(self.generation.to_le_bytes());
        bytes.extend(self.length.to_le_bytes());
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes.resize(SECTOR, 0);
        bytes
    }

    pub(super) fn parse(bytes: &[u8]) -> Option<Head> {
        let head = bytes.first_chunk::<HEAD_BYTES>()?;
        let (body, checksum) = head.split_last_chunk::<4>()?;
        if crc32fast::hash(body) != u32::from_le_bytes(*checksum) {
            return None;
        }
        let (magic, rest) = body.split_first_chunk::<8>()?;
        let (version, rest) = rest.split_first_chunk::<4>()?;
        let (_, rest) = rest.split_first_chunk::<4>()?;
        let (uuid, rest) = rest.split_first_chunk::<16>()?;
        let (generation, rest) = rest.split_first_chunk::<8>()?;
        let (length, _) = rest.split_first_chunk::<8>()?;
        (*magic == MAGIC).then(|| Head {
            version: u32::from_le_bytes(*version),
            uuid: *uuid,
            generation: u64::from_le_bytes(*generation),
            length: u64::from_le_bytes(*length),
        })
    }
}
