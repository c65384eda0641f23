//! Encodes and parses the first sector of a MANIFEST.
//!
//! All functions are pure. Invariant: `Head::parse` rejects a header with a wrong checksum.

use crate::format::redo::Link;

/// The format version of a log without a shared journal.
pub(super) const FORMAT_VERSION: u32 = 1;
/// The version of a MANIFEST with a [`Link`]. Earlier releases refuse it, because they would miss records.
/// Version 2 is not used: the golden files have it as their example of a later version.
pub(super) const LINKED_VERSION: u32 = 3;
/// The version of a queue with records that release 0.1.5 cannot read. The MANIFEST is as in version 1.
pub(super) const QUEUE_VERSION: u32 = 4;
/// The same for release 0.1.6.
pub(super) const LABELLED_QUEUE_VERSION: u32 = 5;
/// The version of a log of streams. The MANIFEST is as in version 1.
pub(super) const STREAMS_VERSION: u32 = 6;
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
    /// Whether this release knows the version, and the log needs no journal.
    pub(super) fn is_unlinked(&self) -> bool {
        [FORMAT_VERSION, QUEUE_VERSION, LABELLED_QUEUE_VERSION, STREAMS_VERSION].contains(&self.version)
    }

    /// Returns the whole sector.
    pub(super) fn encode(&self, link: Option<&Link>) -> Vec<u8> {
        debug_assert_eq!(link.is_some(), self.version == LINKED_VERSION);
        let mut bytes = Vec::with_capacity(SECTOR);
        bytes.extend(MAGIC);
        bytes.extend(self.version.to_le_bytes());
        bytes.extend([0; 4]);
        bytes.extend(self.uuid);
        bytes.extend(self.generation.to_le_bytes());
        bytes.extend(self.length.to_le_bytes());
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        bytes.extend(link.map(Link::encode).unwrap_or_default());
        bytes.resize(SECTOR, 0);
        bytes
    }

    /// Returns the link in a head sector, if both are intact.
    pub(super) fn link_in(sector: &[u8]) -> Option<Link> {
        let head = Head::parse(sector).filter(|head| head.version == LINKED_VERSION)?;
        Link::decode(sector.get(HEAD_BYTES..)?).filter(|link| link.uuid == head.uuid)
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
