//! Encodes and reads the file `WATERMARK`, which says how many edits and records were durable.
//!
//! The same proof in the MANIFEST or in a store shares its page with the data that it proves, so one
//! fault can take both. [`watermark_file`](super::watermark_file) writes this copy.
//!
//! Invariant: the file is only a lower bound, and counts only beside the MANIFEST that it names. If it is
//! missing, torn or another MANIFEST's, it proves nothing.

use std::ops::Range;
use std::path::Path;

use super::state::SegmentState;
use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::fields::{Decoder, Encoder};
use crate::format::names::{self, LARGEST_END};
use crate::support::mutant::{self, Mutant};

const MAGIC: [u8; 8] = *b"STONEWMK";
const VERSION: u32 = 1;
const FILE_BYTES: usize = 76;

/// Tells one MANIFEST from all others. Generations alone begin again after a rebuild or a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ManifestId {
    pub(crate) uuid: [u8; 16],
    pub(crate) generation: u64,
    /// The CRC-32 of the edits in the first batch.
    pub(crate) checksum: u32,
}

impl ManifestId {
    /// `first_batch` has the encoded edits, without their frames.
    pub(super) fn of(uuid: [u8; 16], generation: u64, first_batch: impl Iterator<Item: AsRef<[u8]>>) -> Self {
        let mut hasher = crc32fast::Hasher::new();
        first_batch.for_each(|edit| hasher.update(edit.as_ref()));
        ManifestId { uuid, generation, checksum: hasher.finalize() }
    }
}

/// The records `base..end` at the start of a store were durable.
///
/// This needs no epoch. A truncation seals or drops each store that has records, and the claim counts
/// only while its store is unsealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Durable {
    pub(crate) store: u64,
    pub(crate) base: u64,
    pub(crate) end: u64,
}

/// The content of the file `WATERMARK`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark {
    pub(crate) manifest: ManifestId,
    /// So many edits of that MANIFEST were durable.
    pub(crate) edits: u32,
    /// The checksum of the next generation while that is being put in place. Otherwise, a kill in
    /// between would leave the records without a proof.
    pub(crate) next_checksum: Option<u32>,
    pub(crate) records: Option<Durable>,
}

impl Watermark {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let ManifestId { uuid, generation, checksum } = self.manifest;
        let Durable { store, base, end } = self.records.unwrap_or(Durable { store: 0, base: 0, end: 0 });
        let mut file = Encoder(Vec::with_capacity(FILE_BYTES));
        file.raw(&MAGIC).u32(VERSION).u32(self.edits);
        file.raw(&uuid).u64(generation).u32(checksum);
        file.u32(self.next_checksum.unwrap_or(0));
        file.u64(store).u64(base).u64(end);
        let checksum = crc32fast::hash(&file.0);
        file.u32(checksum).finish()
    }

    fn decode(bytes: &[u8]) -> Option<Watermark> {
        let (body, checksum) = bytes.first_chunk::<FILE_BYTES>()?.split_last_chunk()?;
        let mut fields = Decoder(body);
        let is_intact = crc32fast::hash(body) == u32::from_le_bytes(*checksum);
        if !is_intact || fields.array()? != MAGIC || fields.u32()? != VERSION {
            return None;
        }
        let edits = fields.u32()?;
        let manifest =
            ManifestId { uuid: fields.array()?, generation: fields.u64()?, checksum: fields.u32()? };
        let next_checksum = Some(fields.u32()?).filter(|checksum| *checksum != 0);
        let records = Durable { store: fields.u64()?, base: fields.u64()?, end: fields.u64()? };
        let count = u32::try_from(records.end.checked_sub(records.base)?).ok()?;
        let records = (count > 0 && records.end <= LARGEST_END).then_some(records);
        Some(Watermark { manifest, edits, next_checksum, records })
    }

    /// The offsets that this proves durable in segment `id`.
    pub(crate) fn records_of(&self, id: u64, segment: &SegmentState) -> Option<Range<u64>> {
        let records = self.records.filter(|records| records.store == id && segment.seal.is_none())?;
        Some(records.base..records.end)
    }

    /// Returns what the file proves beside this MANIFEST.
    pub(crate) fn beside(self, manifest: ManifestId) -> Option<Watermark> {
        let is_similar = self.manifest.generation == manifest.generation;
        if self.manifest == manifest || (is_similar && mutant::on(Mutant::WatermarkOfAnyManifest)) {
            return Some(Watermark { next_checksum: None, ..self });
        }
        let generation = self.manifest.generation.checked_add(1)?;
        let next = ManifestId { generation, checksum: self.next_checksum?, ..self.manifest };
        (next == manifest).then_some(Watermark { manifest, edits: 0, next_checksum: None, ..self })
    }
}

/// Reads the file in `directory`. Beside a writer, call this before reading any other file.
///
/// # Errors
/// Fails if the system refuses the read. Without the file's proof, damage could pass for a crash.
pub(crate) fn read(disk: &dyn Disk, directory: &Path) -> Result<Option<Watermark>> {
    Ok(Watermark::decode(&start_of_file(disk, directory)?))
}

/// Whether the file in `directory`, which has `length` bytes, is the log's. Before logs had one, a
/// program could keep a file of its own under that name.
pub(crate) fn is_ours(disk: &dyn Disk, directory: &Path, length: u64) -> bool {
    let has_magic = |start: Vec<u8>| !start.is_empty() && start.iter().zip(MAGIC).all(|(a, b)| *a == b);
    // A power cut can leave any bytes in a new file. Only its length tells then.
    [0, FILE_BYTES as u64].contains(&length) || start_of_file(disk, directory).is_ok_and(has_magic)
}

/// Whether a file that [`is_ours`] has bytes which a program may have written, and would miss.
pub(super) fn is_doubtful(disk: &dyn Disk, directory: &Path) -> Result<bool> {
    let start = start_of_file(disk, directory)?;
    Ok(!start.starts_with(&MAGIC) && start.iter().any(|byte| *byte != 0))
}

/// Empty if the file is missing or unreadable.
fn start_of_file(disk: &dyn Disk, directory: &Path) -> Result<Vec<u8>> {
    let path = directory.join(names::WATERMARK);
    let mut bytes = vec![0; FILE_BYTES];
    let opened = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read));
    match opened.and_then(|file| disk::read_up_to(file.as_ref(), &mut bytes, 0)) {
        Ok(count) => bytes.truncate(count),
        Err(error) if disk::is_refusal(&error) => return Err(Error::failed_read(&path, None, error)),
        Err(_) => bytes.clear(),
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: ManifestId = ManifestId { uuid: [7; 16], generation: 3, checksum: 0xabcd };
    const EXAMPLE: Watermark = Watermark {
        manifest: MANIFEST,
        edits: 9,
        next_checksum: Some(0x1234),
        records: Some(Durable { store: 2, base: 20, end: 25 }),
    };

    #[test]
    fn only_the_exact_bytes_prove_anything() {
        let bytes = EXAMPLE.encode();
        assert_eq!((bytes.len(), Watermark::decode(&bytes)), (FILE_BYTES, Some(EXAMPLE)));
        for at in 0..FILE_BYTES {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(Watermark::decode(&flipped), None, "byte {at}");
            assert_eq!(Watermark::decode(&bytes[..at]), None, "{at} bytes");
        }
    }

    #[test]
    fn records_that_no_store_can_have_prove_nothing() {
        for (base, end) in [(5, 5), (6, 5), (0, 1 << 32), (u64::MAX - 1, u64::MAX)] {
            let forged = Watermark { records: Some(Durable { store: 1, base, end }), ..EXAMPLE };
            let records = Watermark::decode(&forged.encode()).and_then(|it| it.records);
            assert_eq!(records, None, "{base}..{end}");
        }
    }

    #[test]
    fn the_records_count_beside_the_announced_manifest_too_but_the_edits_do_not() {
        let proof = |manifest| EXAMPLE.beside(manifest).map(|it| (it.edits, it.records));
        let next = ManifestId { generation: 4, checksum: 0x1234, ..MANIFEST };
        assert_eq!(proof(MANIFEST), Some((9, EXAMPLE.records)));
        assert_eq!(proof(next), Some((0, EXAMPLE.records)));
        for known in [MANIFEST, next] {
            assert_eq!(proof(ManifestId { uuid: [8; 16], ..known }), None);
            assert_eq!(proof(ManifestId { generation: 5, ..known }), None);
            assert_eq!(proof(ManifestId { checksum: 1, ..known }), None);
        }
    }
}
