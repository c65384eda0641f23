//! Encodes records as frames, and decodes frames.
//!
//! Invariants: every frame starts and ends at a multiple of 8 bytes. No frame has the kind 0, so
//! zeros never look like a frame. Each segment has its own checksum seed. So a frame copied from
//! another segment or log fails the checksum.
//!
//! The checksum covers the payload first, and then the header. This order lets a thread hash the
//! payload before it takes the append lock. If the header changes later, the thread does not have
//! to hash the payload again.

pub(crate) mod flip;
mod tail;

use std::ops::Range;
use std::sync::LazyLock;

use crate::support::mutant::{self, Mutant};

/// The length of a frame's header, in bytes.
pub const HEADER_BYTES: u64 = 16;
/// [`HEADER_BYTES`] as a `usize`, for array lengths.
pub(crate) const HEADER_LENGTH: usize = 16;
/// Frames begin and end at multiples of this number of bytes.
pub const ALIGNMENT: u64 = 8;
/// The maximum length of a frame's payload: 2^28 - 1 bytes.
pub const MAX_PAYLOAD_BYTES: u32 = (1 << 28) - 1;
/// The size of a timestamp in bytes. A timestamp is stored at the end of a payload.
pub const TIME_BYTES: u32 = 8;
/// Every 256th record of a store (ordinals 0, 256, 512, and so on) has a timestamp. The log uses
/// these timestamps to find records by time. Exception: if a record has almost the maximum size,
/// its frame has no room for a timestamp.
pub const TIMED_EVERY: u32 = 256;

const LENGTH_BITS: u32 = 28;
const LAG_NONE: u32 = u32::MAX;

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The last record of a batch. A single append counts as a batch of one.
    Record,
    /// A record that is not the last of its batch.
    RecordMore,
    /// A frame without payload. It proves that all records before it are durable.
    Mark,
}

impl Kind {
    const fn code(self, timed: bool) -> u32 {
        match (self, timed) {
            (Kind::Record, false) => 1,
            (Kind::RecordMore, false) => 2,
            (Kind::Mark, _) => 3,
            (Kind::Record, true) => 4,
            (Kind::RecordMore, true) => 5,
        }
    }

    /// Returns the kind, and whether the payload ends with a timestamp.
    const fn of_code(code: u32) -> Option<(Kind, bool)> {
        match code {
            1 => Some((Kind::Record, false)),
            2 => Some((Kind::RecordMore, false)),
            3 => Some((Kind::Mark, false)),
            4 => Some((Kind::Record, true)),
            5 => Some((Kind::RecordMore, true)),
            _ => None,
        }
    }

    /// Whether the frame contains a record.
    pub const fn is_record(self) -> bool {
        matches!(self, Kind::Record | Kind::RecordMore)
    }
}

/// The number of earlier records that were not synced yet when a frame was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lag(u32);

impl Lag {
    /// The lag is unknown, or does not fit into the header.
    pub const NONE: Lag = Lag(LAG_NONE);
    /// When the frame was written, all earlier records were durable.
    pub const ZERO: Lag = Lag(0);

    /// Computes the lag of a frame at `offset`. The records below `durable_end` are durable.
    pub fn between(offset: u64, durable_end: u64) -> Lag {
        match offset.checked_sub(durable_end).map(u32::try_from) {
            Some(Ok(lag)) if lag != LAG_NONE => Lag(lag),
            _ => Lag::NONE,
        }
    }

    /// The lag as a number of records, or `None` if it is unknown.
    pub const fn records(self) -> Option<u32> {
        if self.0 == LAG_NONE { None } else { Some(self.0) }
    }
}

/// An extra input to every checksum in a file. Each file has its own seed, so a frame copied from
/// another file fails the checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seed(u32);

impl Seed {
    /// Returns the checksum seed for the files of a segment.
    pub fn of_segment(uuid: &[u8; 16], id: u64) -> Seed {
        Seed::of(uuid, id, b"")
    }

    /// Returns the checksum seed for one generation of the manifest.
    pub fn of_manifest(uuid: &[u8; 16], generation: u64) -> Seed {
        Seed::of(uuid, generation, b"manifest")
    }

    fn of(uuid: &[u8; 16], number: u64, domain: &[u8]) -> Seed {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(uuid);
        hasher.update(&number.to_le_bytes());
        hasher.update(domain);
        Seed(if mutant::on(Mutant::ChecksumUnseeded) { 0 } else { hasher.finalize() })
    }

    /// Returns the seed of the segment whose id differs from this segment's in the bits of `mask`.
    pub(crate) fn with_flipped_id(self, mask: u32) -> Seed {
        let difference = crc32fast::hash(&u64::from(mask).to_le_bytes()) ^ crc32fast::hash(&[0; 8]);
        Seed(self.0 ^ difference)
    }

    /// The seed as a number.
    pub const fn value(self) -> u32 {
        self.0
    }

    /// Computes the seed from a frame's checksum. Even random bytes give a seed, so one seed proves
    /// nothing. But if two neighbouring frames give the same seed, both frames are valid.
    pub fn of_frame(bytes: &[u8; HEADER_LENGTH], payload: PayloadChecksum) -> Seed {
        let mut hasher = crc32fast::Hasher::new_with_initial(payload.0);
        hasher.update(bytes.last_chunk::<12>().unwrap_or(&[0; 12]));
        Seed(last_word(hasher.finalize(), word_at(bytes, 0)))
    }

    /// Solves `checksum = crc32(body + seed)` for the seed, where `+` means concatenation.
    pub(crate) fn of_checksum(body: &[u8], checksum: u32) -> Seed {
        Seed(last_word(crc32fast::hash(body), checksum))
    }

    /// Returns the id of the segment that has this seed. The segment must belong to the log `uuid`,
    /// and its id must be below 2^32.
    ///
    /// For a seed from another log, the result can be any 32-bit number. Almost all 32-bit numbers
    /// are large. So a small result like 7 is probably a real id.
    pub fn segment_id(self, uuid: &[u8; 16]) -> Option<u64> {
        self.number(uuid, b"")
    }

    /// Returns the generation of the manifest that has this seed. The manifest must belong to the
    /// log `uuid`. See [`Seed::segment_id`].
    pub fn generation(self, uuid: &[u8; 16]) -> Option<u64> {
        self.number(uuid, b"manifest")
    }

    fn number(self, uuid: &[u8; 16], domain: &[u8]) -> Option<u64> {
        // The seed is the CRC of three parts: `uuid`, an unknown 64-bit number, and `domain`.
        // Assume that the number's upper 4 bytes are zero. Run the CRC backwards over `domain` and
        // those zeros. Then solve for the lower 4 bytes.
        let mut register = !self.0;
        for byte in domain.iter().rev() {
            register = unshifted(register, 8) ^ u32::from(*byte);
        }
        let number = last_word(crc32fast::hash(uuid), !unshifted(register, 32));
        (Seed::of(uuid, u64::from(number), domain) == self).then_some(u64::from(number))
    }
}

/// Undoes the last `bits` steps of a CRC-32. Assumes that the input bit of each step was 0.
fn unshifted(mut register: u32, bits: u32) -> u32 {
    const POLYNOMIAL: u32 = 0xEDB8_8320;
    for _ in 0..bits {
        let carried = register >> 31;
        register = (register ^ (POLYNOMIAL * carried)) << 1 | carried;
    }
    register
}

/// Computes the last 4 bytes of some data from two CRC checksums. `before` is the checksum without
/// these bytes, and `after` is the checksum with them.
fn last_word(before: u32, after: u32) -> u32 {
    !before ^ unshifted(!after, 32)
}

/// A decoded frame header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The kind of frame.
    pub kind: Kind,
    /// Whether the payload ends with a timestamp of [`TIME_BYTES`] bytes.
    pub timed: bool,
    /// The payload's length in bytes. The length includes the timestamp, but not the padding.
    pub length: u32,
    /// The record's ordinal in its file. A `Mark` frame has the next record's ordinal.
    pub ordinal: u32,
    /// The number of earlier records that were not yet synced when this frame was written.
    pub lag: Lag,
}

impl Header {
    /// The number of bytes that the frame uses on the disk: header, payload, and padding.
    pub const fn frame_bytes(&self) -> u64 {
        frame_bytes(self.length)
    }

    /// The range of bytes that the frame uses if it starts at `position`.
    #[inline]
    pub(crate) const fn positions(&self, position: u64) -> Range<u64> {
        position..position.saturating_add(self.frame_bytes())
    }

    /// The length of the record in bytes, without the timestamp.
    #[inline]
    pub const fn record_length(&self) -> u32 {
        if self.timed { self.length.saturating_sub(TIME_BYTES) } else { self.length }
    }
}

/// Returns the frame size on disk for a payload of `length` bytes.
pub const fn frame_bytes(length: u32) -> u64 {
    // `next_multiple_of` is slower, and a scan waits for this value before each frame.
    HEADER_BYTES + ((length as u64 + ALIGNMENT - 1) & !(ALIGNMENT - 1))
}

/// Returns the padding size for a payload of `length` bytes.
pub(crate) const fn padding_bytes(length: usize) -> usize {
    length.wrapping_neg() & 7
}

/// The checksum of a payload, without the frame's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PayloadChecksum(u32);

impl PayloadChecksum {
    /// Hashes a payload.
    #[inline]
    pub fn of(payload: &[u8]) -> PayloadChecksum {
        // Create the hasher only once. Its constructor detects CPU features, which is slow.
        static HASHER: LazyLock<PayloadHasher> = LazyLock::new(PayloadHasher::new);
        HASHER.of(payload)
    }

    /// Wraps a precomputed checksum.
    pub const fn from_value(value: u32) -> PayloadChecksum {
        PayloadChecksum(value)
    }

    /// Returns the checksum of a payload in which a timestamp follows these bytes.
    #[inline]
    pub(crate) fn with_time(self, nanos: u64) -> PayloadChecksum {
        PayloadChecksum(tail::continued_by_eight(self.0, nanos.to_le_bytes()))
    }

    /// Returns the checksum of the whole frame. `word`, `ordinal`, and `lag` are the header fields
    /// that follow the checksum.
    #[inline]
    fn seal(self, [word, ordinal, lag]: [u32; 3], seed: Seed) -> u32 {
        tail::continued(self.0, [word, ordinal, lag, seed.0])
    }
}

/// A reusable hasher for payloads. Reusing it avoids repeated CPU feature detection.
pub(crate) struct PayloadHasher(crc32fast::Hasher);

impl PayloadHasher {
    pub(crate) fn new() -> PayloadHasher {
        PayloadHasher(crc32fast::Hasher::new())
    }

    /// Hashes a payload, like [`PayloadChecksum::of`].
    #[inline]
    pub(crate) fn of(&self, payload: &[u8]) -> PayloadChecksum {
        let mut hasher = self.0.clone();
        hasher.update(payload);
        PayloadChecksum(hasher.finalize())
    }
}

/// Encodes a header for a payload whose checksum is already known.
#[inline(always)]
pub fn encode_header(header: &Header, payload: PayloadChecksum, seed: Seed) -> [u8; HEADER_LENGTH] {
    let word = (header.kind.code(header.timed) << LENGTH_BITS) | (header.length & MAX_PAYLOAD_BYTES);
    let fields = [word, header.ordinal, header.lag.0];
    let mut bytes = [0u8; HEADER_LENGTH];
    let (place, rest) = bytes.split_at_mut(4);
    place.copy_from_slice(&payload.seal(fields, seed).to_le_bytes());
    for (place, field) in rest.as_chunks_mut().0.iter_mut().zip(fields) {
        *place = field.to_le_bytes();
    }
    bytes
}

/// Appends a whole frame to `buffer`.
pub(crate) fn encode_into(buffer: &mut Vec<u8>, header: &Header, payload: &[u8], seed: Seed) {
    push_frame(buffer, header, payload, PayloadChecksum::of(payload), seed);
}

/// Appends a whole frame to `buffer`. The caller has already computed the checksum of the payload.
#[inline(always)]
pub(crate) fn push_frame(
    buffer: &mut Vec<u8>,
    header: &Header,
    payload: &[u8],
    checksum: PayloadChecksum,
    seed: Seed,
) {
    const ZEROS: [u8; 8] = [0; 8];
    // The buffer grows first. Otherwise, the compiler may spill the checksum's 16 terms around that call.
    buffer.extend_from_slice(&[0; HEADER_LENGTH]);
    if let Some(place) = buffer.last_chunk_mut() {
        *place = encode_header(header, checksum, seed);
    }
    buffer.extend_from_slice(payload);
    let padding = padding_bytes(payload.len());
    if padding > 0 {
        buffer.extend_from_slice(ZEROS.get(..padding).unwrap_or(&ZEROS));
    }
}

/// Appends a frame whose timestamp is not known yet. [`set_time`] adds the timestamp later.
pub(crate) fn push_untimed(buffer: &mut Vec<u8>, record: &[u8]) {
    const ZEROS: [u8; HEADER_LENGTH] = [0; HEADER_LENGTH];
    buffer.extend_from_slice(&ZEROS);
    buffer.extend_from_slice(record);
    let rest = TIME_BYTES as usize + padding_bytes(record.len());
    buffer.extend_from_slice(ZEROS.get(..rest).unwrap_or(&ZEROS));
}

/// Writes the timestamp and the header into a frame. The argument `record` is the checksum of the
/// record's bytes. The returned checksum also covers the timestamp.
///
/// Returns `None` if `frame` is too short.
#[must_use]
pub(crate) fn set_time(
    frame: &mut [u8],
    header: &Header,
    record: PayloadChecksum,
    nanos: u64,
    seed: Seed,
) -> Option<PayloadChecksum> {
    let time = nanos.to_le_bytes();
    let payload = record.with_time(nanos);
    let (head, rest) = frame.split_first_chunk_mut::<HEADER_LENGTH>()?;
    *head = encode_header(header, payload, seed);
    *rest.get_mut(header.record_length() as usize..)?.first_chunk_mut()? = time;
    Some(payload)
}

/// Splits a payload into the record and its timestamp. The timestamp is in nanoseconds since the
/// Unix epoch.
pub fn split_time<'a>(header: &Header, payload: &'a [u8]) -> (&'a [u8], Option<u64>) {
    match payload.split_last_chunk::<{ TIME_BYTES as usize }>() {
        Some((record, time)) if header.timed => (record, Some(u64::from_le_bytes(*time))),
        _ => (payload, None),
    }
}

/// Decodes a header without checking the checksum. Returns `None` if the kind or the length is
/// invalid.
#[inline]
pub fn decode_header(bytes: &[u8; HEADER_LENGTH]) -> Option<Header> {
    let word = word_at(bytes, 4);
    let (kind, timed) = Kind::of_code(word >> LENGTH_BITS)?;
    let length = word & MAX_PAYLOAD_BYTES;
    if (kind == Kind::Mark && length != 0) || (timed && length < TIME_BYTES) {
        return None;
    }
    Some(Header { kind, timed, length, ordinal: word_at(bytes, 8), lag: Lag(word_at(bytes, 12)) })
}

#[inline]
fn word_at(bytes: &[u8; HEADER_LENGTH], at: usize) -> u32 {
    let mut word = [0u8; 4];
    if let Some(source) = bytes.get(at..at + 4) {
        word.copy_from_slice(source);
    }
    u32::from_le_bytes(word)
}

/// Whether a frame's checksum matches its header and payload.
#[inline(always)]
pub fn verifies(bytes: &[u8; HEADER_LENGTH], payload: PayloadChecksum, seed: Seed) -> bool {
    let fields = [word_at(bytes, 4), word_at(bytes, 8), word_at(bytes, 12)];
    word_at(bytes, 0) == payload.seal(fields, seed)
}

/// Returns the first 16 bytes of `bytes`, or `None` if `bytes` is shorter.
#[inline]
pub(crate) fn header_bytes(bytes: &[u8]) -> Option<&[u8; HEADER_LENGTH]> {
    bytes.first_chunk::<HEADER_LENGTH>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::property;
    use proptest::prelude::*;

    const UUID: [u8; 16] = *b"0123456789abcdef";

    fn frame(header: Header, payload: &[u8], seed: Seed) -> Vec<u8> {
        let mut buffer = Vec::new();
        encode_into(&mut buffer, &header, payload, seed);
        buffer
    }

    #[test]
    fn zeros_are_never_a_frame() {
        assert_eq!(decode_header(&[0; 16]), None);
    }

    #[test]
    fn every_single_bit_flip_is_found() {
        let seed = Seed::of_segment(&UUID, 7);
        let header = Header { kind: Kind::Record, timed: false, length: 5, ordinal: 3, lag: Lag::ZERO };
        let good = frame(header, b"stone", seed);
        for bit in 0..(16 + 5) * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let bytes = header_bytes(&bad).unwrap();
            let still_valid = decode_header(bytes)
                .is_some_and(|h| h.length == 5 && verifies(bytes, PayloadChecksum::of(&bad[16..21]), seed));
            assert!(!still_valid, "bit {bit}");
        }
    }

    #[test]
    fn a_frame_of_another_segment_log_or_manifest_does_not_verify() {
        let seed = Seed::of_segment(&UUID, 7);
        let header = Header { kind: Kind::Mark, timed: false, length: 0, ordinal: 3, lag: Lag::ZERO };
        let bytes = encode_header(&header, PayloadChecksum::of(b""), seed);
        let mut other = UUID;
        other[0] ^= 1;
        for strange in [Seed::of_segment(&UUID, 8), Seed::of_segment(&other, 7), Seed::of_manifest(&UUID, 7)]
        {
            assert!(!verifies(&bytes, PayloadChecksum::of(b""), strange));
        }
        assert!(verifies(&bytes, PayloadChecksum::of(b""), seed));
    }

    #[test]
    fn the_seed_and_segment_id_can_be_computed_from_a_frame() {
        for id in [1, 7, 4_000_000, u64::from(u32::MAX)] {
            let seed = Seed::of_segment(&UUID, id);
            let header = Header { kind: Kind::Record, timed: false, length: 5, ordinal: 3, lag: Lag::NONE };
            let good = frame(header, b"stone", seed);
            assert_eq!(Seed::of_frame(header_bytes(&good).unwrap(), PayloadChecksum::of(b"stone")), seed);
            assert_eq!(seed.segment_id(&UUID), Some(id));
            assert_eq!(Seed::of_manifest(&UUID, id).generation(&UUID), Some(id));
            assert_ne!(seed.generation(&UUID), Some(id));
        }
        assert_ne!(
            Seed::of_segment(&UUID, 1 << 32).segment_id(&UUID),
            Some(1 << 32),
            "beyond what is looked for"
        );
    }

    #[test]
    fn an_out_of_range_lag_becomes_none() {
        assert_eq!(Lag::between(10, 4).records(), Some(6));
        assert_eq!(Lag::between(4, 10), Lag::NONE);
        assert_eq!(Lag::between(u64::from(u32::MAX), 0), Lag::NONE);
        assert_eq!(Lag::between(u64::from(u32::MAX) - 1, 0).records(), Some(u32::MAX - 1));
    }

    proptest! {
        #![proptest_config(property::config(32, Some(
            concat!(env!("CARGO_MANIFEST_DIR"), "/proptest-regressions/frame.txt"))))]
        #[test]
        fn encode_and_decode_round_trip(payload in prop::collection::vec(any::<u8>(), 0..300),
                                      ordinal in any::<u32>(), lag in any::<u32>(), more in any::<bool>(), id in any::<u64>()) {
            let seed = Seed::of_segment(&UUID, id);
            let kind = if more { Kind::RecordMore } else { Kind::Record };
            let length = u32::try_from(payload.len()).unwrap();
            let header = Header { kind, timed: false, length, ordinal, lag: Lag(lag) };
            let bytes = frame(header, &payload, seed);
            prop_assert_eq!(bytes.len() as u64, header.frame_bytes());
            prop_assert_eq!(bytes.len() % 8, 0);
            let head = header_bytes(&bytes).unwrap();
            prop_assert_eq!(decode_header(head), Some(header));
            prop_assert!(verifies(head, PayloadChecksum::of(&payload), seed));
        }

        #[test]
        fn the_timestamp_can_be_set_after_encoding(record in prop::collection::vec(any::<u8>(), 0..300), nanos in any::<u64>()) {
            let seed = Seed::of_segment(&UUID, 7);
            let length = u32::try_from(record.len()).unwrap() + TIME_BYTES;
            let header = Header { kind: Kind::RecordMore, timed: true, length, ordinal: 3, lag: Lag::ZERO };
            let mut bytes = Vec::new();
            push_untimed(&mut bytes, &record);
            prop_assert_eq!(bytes.len() as u64, header.frame_bytes());
            let checksum = set_time(&mut bytes, &header, PayloadChecksum::of(&record), nanos, seed).unwrap();
            let payload = &bytes[16..16 + length as usize];
            prop_assert_eq!(checksum, PayloadChecksum::of(payload));
            let head = header_bytes(&bytes).unwrap();
            prop_assert_eq!(decode_header(head), Some(header));
            prop_assert!(verifies(head, checksum, seed));
            prop_assert_eq!(split_time(&header, payload), (&record[..], Some(nanos)));
        }

        #[test]
        fn hostile_headers_never_panic(bytes in any::<[u8; 16]>()) {
            if let Some(header) = decode_header(&bytes) {
                prop_assert!(header.frame_bytes() >= HEADER_BYTES);
            }
        }
    }
}
