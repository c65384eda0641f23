//! Tests carving. Carving searches for the frames of a log in arbitrary data, for example in a disk
//! image. To accept an intact frame, the search needs proof from other frames or from the frame's
//! position. The search never mistakes other bytes for a frame. Even if an attacker wrote the
//! bytes, the search is fast and its result is right.

use std::collections::BTreeMap;

use proptest::prelude::*;
use stonelog::internals::carve::{Carved, LONE_REACH, MOST_HASHED, carve};
use stonelog::internals::frame::{HEADER_BYTES, Header, Kind, Lag, PayloadChecksum, Seed, encode_header};
use stonelog::internals::scan::frame_at;
use stonelog::internals::store::{FORMAT_VERSION, Head, Origin};
use testkit::craft;
use testkit::property;

const UUID: [u8; 16] = *b"carved!!carved!!";

/// The payload of each frame. The key consists of the seed of the segment and the ordinal of the
/// frame.
type Frames = BTreeMap<(u32, u32), Vec<u8>>;

fn frame(seed: Seed, ordinal: u32, kind: Kind, payload: &[u8]) -> Vec<u8> {
    let header = Header { kind, timed: false, length: payload.len() as u32, ordinal, lag: Lag::ZERO };
    let mut bytes = encode_header(&header, PayloadChecksum::of(payload), seed).to_vec();
    bytes.extend(payload);
    bytes.resize(bytes.len().next_multiple_of(8), 0);
    bytes
}

fn payload(id: u64, ordinal: u32) -> Vec<u8> {
    format!("segment {id} record {ordinal} ").repeat(ordinal as usize % 5).into_bytes()
}

fn head(id: u64) -> Vec<u8> {
    let head = Head { version: FORMAT_VERSION, origin: Origin::Roll, uuid: UUID, id, created_millis: 5 };
    head.encode().to_vec()
}

fn base_sector(seed: Seed, base: u64) -> Vec<u8> {
    let mut bytes = b"STONBASE".to_vec();
    bytes.extend(base.to_le_bytes());
    bytes.extend(7_u64.to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&bytes);
    hasher.update(&seed.value().to_le_bytes());
    bytes.extend(hasher.finalize().to_le_bytes());
    bytes.resize(512, 0);
    bytes
}

/// Builds a store with `count` records. The records in `broken` get wrong checksums. All other
/// records are added to `intact`.
fn store(id: u64, count: u32, with_head: bool, broken: &[u32], intact: &mut Frames) -> Vec<u8> {
    let seed = Seed::of_segment(&UUID, id);
    let mut bytes = if with_head { head(id) } else { vec![0; 512] };
    bytes.extend(base_sector(seed, id * 1000));
    for ordinal in 0..count {
        let mut frame = frame(seed, ordinal, Kind::Record, &payload(id, ordinal));
        if broken.contains(&ordinal) {
            // The search computes a seed from each checksum. If two neighbouring checksums were
            // wrong by the same amount, the search would compute equal seeds. So make each checksum
            // wrong by a different amount.
            let error = ordinal.wrapping_mul(2_654_435_761) | 1;
            frame[..4].iter_mut().zip(error.to_le_bytes()).for_each(|(byte, error)| *byte ^= error);
        } else {
            intact.insert((seed.value(), ordinal), payload(id, ordinal));
        }
        bytes.extend(frame);
    }
    bytes
}

/// Checks every frame that the search has found, and returns these frames.
fn frames(image: &[u8], carved: &Carved) -> Frames {
    let mut found = Frames::new();
    for run in &carved.runs {
        let mut position = run.run.positions.start;
        let mut ordinal = run.run.ordinals.start;
        while position < run.run.positions.end {
            let header = frame_at(image, run.seed, position, image.len() as u64).unwrap();
            assert_eq!(header.ordinal, ordinal);
            let start = (position + HEADER_BYTES) as usize;
            if header.kind.is_record() {
                let payload = image[start..start + header.length as usize].to_vec();
                assert_eq!(found.insert((run.seed.value(), ordinal), payload), None, "{ordinal} twice");
                ordinal += 1;
            }
            position += header.frame_bytes();
        }
        assert_eq!(run.run.ordinals.end, ordinal);
    }
    found
}

fn found(image: &[u8]) -> (Carved, Frames) {
    let carved = carve(image, 0..image.len() as u64);
    assert!(carved.hashed_bytes <= MOST_HASHED * image.len() as u64, "{} bytes hashed", carved.hashed_bytes);
    let frames = frames(image, &carved);
    (carved, frames)
}

/// Checks that two lists contain the same frames. If the lists differ, the message shows only the
/// differences.
fn same(found: &Frames, wanted: &Frames) {
    let only =
        |a: &Frames, b: &Frames| a.keys().filter(|key| a.get(key) != b.get(key)).copied().collect::<Vec<_>>();
    assert!(found == wanted, "missing {:?}, strange {:?}", only(wanted, found), only(found, wanted));
}

fn noise(bytes: usize, salt: u64) -> Vec<u8> {
    let mut state = salt | 1;
    let step = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u8
    };
    (0..bytes).map(step).collect()
}

#[test]
fn stores_are_found_with_their_heads_bases_and_records() {
    let mut intact = Frames::new();
    let mut image = noise(1000 * 8, 1);
    let first = image.len() as u64;
    image.extend(store(7, 60, true, &[], &mut intact));
    image.extend(noise(808, 2));
    image.extend(store(3, 40, true, &[5, 6, 39], &mut intact));
    let (carved, frames) = found(&image);
    same(&frames, &intact);
    assert_eq!(carved.heads.iter().map(|head| head.head.id).collect::<Vec<_>>(), [7, 3]);
    assert_eq!(carved.heads[0].position, first);
    let bases: Vec<_> = carved.bases.iter().map(|base| (base.seed, base.base)).collect();
    assert_eq!(bases, [(Seed::of_segment(&UUID, 7), 7000), (Seed::of_segment(&UUID, 3), 3000)]);
}

#[test]
fn adjacent_frames_identify_a_segment_without_its_head() {
    let mut intact = Frames::new();
    let image = store(12, 30, false, &[0, 2, 4, 9, 11], &mut intact);
    let (carved, frames) = found(&image);
    // Records 1, 3 and 10 have no intact neighbours. The search still finds these three records,
    // because other frames with the same seed are near.
    same(&frames, &intact);
    assert!(carved.heads.is_empty());
    assert!(carved.runs.iter().all(|run| run.seed.segment_id(&UUID) == Some(12)));
}

#[test]
fn an_isolated_frame_is_ignored_without_a_nearby_head() {
    let seed = Seed::of_segment(&UUID, 1);
    let alone = [noise(160, 3), frame(seed, 0, Kind::Record, b"alone"), noise(160, 4)].concat();
    assert_eq!(found(&alone).1, Frames::new());
    // The search finds a frame without neighbours if the head of its segment is near.
    let image = [head(1), vec![0; 512], noise(160, 3), frame(seed, 2, Kind::Record, b"alone")].concat();
    assert_eq!(found(&image).1.len(), 1);
    // A frame with ordinal 11 must come after 11 other frames. There is too little space for 11
    // frames before this frame. So the search rejects this frame.
    let image = [head(1), vec![0; 512], noise(160, 3), frame(seed, 11, Kind::Record, b"alone")].concat();
    assert_eq!(found(&image).1.len(), 0);
}

#[test]
fn frames_of_a_fragmented_store_are_found() {
    let mut intact = Frames::new();
    let whole = store(5, 400, true, &[], &mut intact);
    let mut image = Vec::new();
    let mut pieces: Vec<&[u8]> = whole.chunks(4096).collect();
    pieces.swap(1, 3);
    for piece in &pieces {
        image.extend(*piece);
        image.resize(image.len().next_multiple_of(4096), 0);
        image.extend(noise(4096, 9));
    }
    let (carved, frames) = found(&image);
    assert!(carved.runs.len() >= pieces.len());
    // At most one frame is lost at each boundary between two pieces. The search finds all other
    // frames.
    assert!(intact.len() - frames.len() < pieces.len(), "{} of {}", frames.len(), intact.len());
    assert!(frames.iter().all(|(key, payload)| intact[key] == *payload));
}

#[test]
fn a_payload_may_hold_a_store() {
    let mut inner = Frames::new();
    let mut intact = Frames::new();
    let nested = store(9, 20, true, &[], &mut inner);
    let seed = Seed::of_segment(&UUID, 2);
    let mut image = [head(2), base_sector(seed, 0)].concat();
    for ordinal in 0..3 {
        let payload = if ordinal == 1 { nested.clone() } else { b"plain".to_vec() };
        image.extend(frame(seed, ordinal, Kind::Record, &payload));
        intact.insert((seed.value(), ordinal), payload);
    }
    let (carved, frames) = found(&image);
    same(&frames, &intact);
    assert_eq!(carved.heads.len(), 1);
}

#[test]
fn records_larger_than_any_window_are_found() {
    let seed = Seed::of_segment(&UUID, 4);
    let mut image = noise(64, 5);
    for ordinal in 0..4 {
        image.extend(frame(seed, ordinal, Kind::Record, &noise(3 << 20, u64::from(ordinal))));
    }
    let (_, frames) = found(&image);
    assert_eq!(frames.len(), 4);
}

/// Makes a file with a plausible frame header at every 16th byte. If `neighbours` is false, each
/// header claims that its frame fills the rest of the file. If `neighbours` is true, each frame
/// ends halfway to the end of the file. In this case, a header with the next ordinal begins where
/// the frame ends.
fn claims(size: usize, neighbours: bool) -> Vec<u8> {
    let mut bytes = vec![0; size];
    for position in (1024..size - 64).step_by(16) {
        let number = position / 16;
        let rest = size - position - 16;
        let length = if neighbours { (rest / 2 / 32 * 32 + 16).min(rest / 16 * 16) } else { rest };
        let length = length.min((1 << 28) - 1) as u32;
        bytes[position..position + 4].copy_from_slice(&(number as u32 * 77).to_le_bytes());
        bytes[position + 4..position + 8].copy_from_slice(&((1 << 28) | length).to_le_bytes());
        bytes[position + 8] = (number % 2) as u8;
    }
    bytes
}

/// The search does a limited amount of work, even for bytes from an attacker. In this test, the
/// bytes follow an intact head. Near an intact head, the search accepts even an isolated frame. So
/// the search must check every possible frame in these bytes.
#[test]
fn carving_crafted_bytes_takes_bounded_work() {
    carve_crafted_bytes(&[64 << 10, 1 << 20]);
}

#[test]
fn carving_a_large_crafted_image_takes_bounded_work() {
    if !testkit::skips_slow_test() {
        carve_crafted_bytes(&[8 << 20]);
    }
}

fn carve_crafted_bytes(sizes: &[usize]) {
    let mut dearest = 0;
    for &size in sizes {
        let own = [("claims of the rest", false), ("claims with neighbours", true)];
        let own = own.map(|(name, neighbours)| (name, claims(size, neighbours)));
        for (name, mut bytes) in craft::all(size).into_iter().chain(own) {
            let head = Head { version: 1, origin: Origin::Roll, uuid: craft::UUID, id: 1, created_millis: 5 };
            bytes[..512].copy_from_slice(&head.encode());
            let (carved, _) = found(&bytes);
            let each = carved.hashed_bytes / bytes.len() as u64;
            println!("{name}, {size} bytes: {each} bytes hashed for each byte");
            dearest = dearest.max(each);
        }
    }
    assert!(dearest >= 2, "the crafted bytes are not dear any more: {dearest}");
}

#[test]
fn unreadable_ranges_are_reported_and_skipped() {
    struct Failing<'a>(&'a [u8], std::ops::Range<u64>);
    impl stonelog::internals::scan::Source for Failing<'_> {
        fn length(&self) -> u64 {
            self.0.len() as u64
        }
        fn read(&self, position: u64, buffer: &mut [u8]) -> std::io::Result<()> {
            if position < self.1.end && position + buffer.len() as u64 > self.1.start {
                return Err(std::io::Error::other("bad sector"));
            }
            stonelog::internals::scan::Source::read(self.0, position, buffer)
        }
    }
    let mut intact = Frames::new();
    let image = store(5, 2000, true, &[], &mut intact);
    let carved = carve(&Failing(&image, 8192..8704), 0..image.len() as u64);
    assert_eq!(carved.unreadable, vec![8192..12288; 1]);
    let found = frames(&image, &carved);
    assert!(found.len() > 1800 && found.len() < 2000, "{}", found.len());
}

#[test]
fn an_isolated_frame_is_found_only_within_the_distance_limit() {
    let seed = Seed::of_segment(&UUID, 1);
    for (gap, wanted) in [(LONE_REACH - 4096, 1), (LONE_REACH + 4096, 0)] {
        let mut image = [head(1), vec![0; 512]].concat();
        image.resize(1024 + gap as usize, 0);
        image.extend(frame(seed, 2, Kind::Record, b"alone"));
        assert_eq!(found(&image).1.len(), wanted);
    }
}

fn noise_or_text() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        prop::collection::vec(any::<u8>(), 0..600),
        prop::collection::vec(prop_oneof![Just(0u8), Just(1), Just(0x10), Just(0x20)], 0..600),
        "[a-z .,0-9]{0,600}".prop_map(String::into_bytes),
    ]
}

proptest! {
    #![proptest_config(property::config(50, Some(
        concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/carve.txt"))))]

    /// The image contains stores in any order, with any bytes between them. If a store has a head
    /// or two consecutive intact frames, the search returns all its intact frames. The search
    /// returns no other frames.
    #[test]
    fn stores_are_found_among_arbitrary_bytes(stores in prop::collection::vec(
        (1u32..40, any::<bool>(), prop::collection::btree_set(0u32..40, 0..12), noise_or_text()), 1..6)) {
        let mut intact = Frames::new();
        let mut image = Vec::new();
        for (id, (count, with_head, broken, between)) in (1..).zip(stores) {
            let broken: Vec<u32> = broken.into_iter().collect();
            let mut own = Frames::new();
            image.extend(store(id, count, with_head, &broken, &mut own));
            let ordinals: Vec<u32> = own.keys().map(|(_, ordinal)| *ordinal).collect();
            let proven = with_head || ordinals.windows(2).any(|pair| pair[1] == pair[0] + 1);
            if proven {
                intact.extend(own);
            }
            image.extend(between);
            image.resize(image.len().next_multiple_of(8), 0xee);
        }
        let (_, frames) = found(&image);
        same(&frames, &intact);
    }

    #[test]
    fn arbitrary_bytes_hold_no_frames(bytes in noise_or_text()) {
        prop_assert_eq!(found(&bytes).1, Frames::new());
    }
}
