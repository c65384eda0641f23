//! Builds batches for all tests, and feeds the checks with valid, odd and damaged ones.
#![allow(clippy::cast_possible_wrap, clippy::cast_possible_truncation, reason = "tests")]

use std::io::Write;

use bytes::Bytes;
use openraft::EntryPayload;

use super::check::{Invalid, Rules, check};
use super::codecs::Codec;
use super::records::put_varint;
use super::{HEADER_BYTES, Head, open, to_payloads};
use crate::format::entry::{Batch, Entry};
use crate::format::ids::{LeaderId, LogId};
use crate::format::operation::Operation;
use crate::format::payloads::{Payloads, put_record};
use crate::format::state::State;

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// A record with the key `key`, and the header `name` without a value.
fn record(delta: i64, time: i64, value: Option<&[u8]>) -> Vec<u8> {
    let (mut body, mut record) = (vec![0], Vec::new());
    [time, delta].into_iter().for_each(|number| put_varint(&mut body, number));
    [Some(&b"key"[..]), value].into_iter().for_each(|bytes| put_bytes(&mut body, bytes));
    put_varint(&mut body, 1);
    [Some(&b"name"[..]), None].into_iter().for_each(|bytes| put_bytes(&mut body, bytes));
    put_bytes(&mut record, Some(&body));
    record
}

fn head(codec: Codec, count: i32) -> Head {
    Head { attributes: codec as i16, last_delta: count - 1, count, producer: -1, ..Head::default() }
}

/// A batch with these timestamps and values. `numbers` are the producer and the first sequence number.
pub(crate) fn batch<V: AsRef<[u8]>>(
    codec: Codec,
    numbers: Option<(i64, i32)>,
    records: &[(i64, V)],
) -> Bytes {
    let encoded =
        records.iter().zip(0..).map(|((time, value), delta)| record(delta, *time, Some(value.as_ref())));
    let (producer, sequence) = numbers.unwrap_or((-1, -1));
    let max_timestamp = records.iter().map(|(time, _)| *time).max().unwrap();
    let head = Head { producer, sequence, max_timestamp, ..head(codec, records.len() as i32) };
    head.join(&codec.compress(&encoded.collect::<Vec<_>>().concat()).unwrap())
}

fn judge(batch: &Bytes) -> Result<Bytes, Invalid> {
    check(batch, &Rules::default()).map(|checked| checked.bytes)
}

/// What a batch with `TWO` holds.
fn assert_two(batch: &Bytes, rules: &Rules) -> Bytes {
    let checked = check(batch, rules).unwrap();
    let expected = TWO.map(|(time, value)| {
        let mut record = Vec::new();
        put_record(&mut record, Some(time), Some(b"key"), Some(value.as_bytes()), &[(b"name", None)]);
        record
    });
    let payloads = to_payloads(&checked.bytes, checked.unpacked).unwrap();
    assert!(payloads.iter().eq(expected.iter().map(Vec::as_slice)));
    assert_eq!(checked.unpacked as usize, Payloads::of(&expected).bytes());
    assert_eq!(judge(&checked.bytes).unwrap().as_ptr(), checked.bytes.as_ptr());
    checked.bytes
}

const TWO: [(i64, &str); 2] = [(9, "paid"), (5, "sent")];

fn two() -> Vec<u8> {
    batch(Codec::Uncompressed, None, &TWO)[HEADER_BYTES..].to_vec()
}

#[test]
fn a_valid_batch_is_kept_without_a_copy_or_gets_the_compression_of_the_rules() {
    for source in Codec::ALL {
        let sent = batch(source, Some((7, 3)), &TWO);
        assert_eq!(assert_two(&sent, &Rules::default()).as_ptr(), sent.as_ptr());
        for target in Codec::ALL {
            let stored = assert_two(&sent, &Rules { codec: Some(target), ..Rules::default() });
            assert_eq!(stored, batch(target, Some((7, 3)), &TWO));
        }
    }
    let raw = snap::raw::Encoder::new().compress_vec(&two()).unwrap();
    assert_two(&head(Codec::Snappy, 2).join(&raw), &Rules::default());
}

#[test]
fn what_would_mislead_a_consumer_is_corrected() {
    let right = |codec| Head::split(&batch(codec, None, &TWO)).unwrap().0;
    let unnumbered = [record(0, 9, Some(b"paid")), record(0, 5, Some(b"sent"))].concat();
    let halves = |codec: Codec| {
        let frames: Vec<_> = two().chunks(25).map(|half| codec.compress(half).unwrap()).collect();
        (codec, right(codec).join(&frames.concat()))
    };
    let padded =
        |codec: Codec| (codec, right(codec).join(&[codec.compress(&two()).unwrap(), vec![0]].concat()));
    let plain = right(Codec::Uncompressed);
    for (codec, odd) in [
        (Codec::Uncompressed, Head { max_timestamp: -1, ..plain }.join(&two())),
        (Codec::Uncompressed, Head { attributes: 0b100_1000, ..plain }.join(&two())),
        (Codec::Uncompressed, plain.join(&unnumbered)),
        (Codec::Gzip, right(Codec::Gzip).join(&Codec::Gzip.compress(&unnumbered).unwrap())),
        halves(Codec::Gzip),
        halves(Codec::Snappy),
        halves(Codec::Zstd),
        padded(Codec::Gzip),
        padded(Codec::Snappy),
        padded(Codec::Lz4),
    ] {
        assert_eq!(assert_two(&odd, &Rules::default()), batch(codec, None, &TWO));
    }
}

#[test]
fn a_gzip_member_that_ends_after_its_header_is_refused() {
    const HEADER: usize = 10;
    let whole = Codec::Gzip.compress(&two()).unwrap();
    let followed_by = |length| head(Codec::Gzip, 2).join(&[&whole[..], &whole[..length]].concat());
    assert_two(&followed_by(HEADER - 1), &Rules::default());
    for length in HEADER..whole.len() {
        assert!(matches!(judge(&followed_by(length)), Err(Invalid::Malformed(_))), "{length} bytes");
    }
}

#[test]
fn an_lz4_frame_that_stops_java_consumers_is_refused_but_a_stored_one_is_read() {
    let linked = lz4_flex::frame::FrameInfo::new().block_mode(lz4_flex::frame::BlockMode::Linked);
    let mut linked = lz4_flex::frame::FrameEncoder::with_frame_info(linked, Vec::new());
    linked.write_all(&two()).unwrap();
    let whole = Codec::Lz4.compress(&two()).unwrap();
    for frame in [&whole[..whole.len() - 4], &whole[..whole.len() - 1], &linked.finish().unwrap()] {
        let batch = head(Codec::Lz4, 2).join(frame);
        assert!(matches!(judge(&batch), Err(Invalid::Malformed(_))));
        assert_eq!(open(&batch, 1000).unwrap().1, two());
    }
}

#[test]
fn a_stored_lz4_frame_may_end_with_an_empty_block_but_must_have_all_records() {
    let whole = Codec::Lz4.compress(&two()).unwrap();
    let blocks = &whole[..whole.len() - 4];
    let stored = head(Codec::Lz4, 2).join(&[blocks, &[0, 0, 0, 0x80]].concat());
    assert_eq!(open(&stored, 1000).unwrap().1, two());
    for length in 0..blocks.len() {
        let batch = head(Codec::Lz4, 2).join(&blocks[..length]);
        assert!(judge(&batch).is_err(), "{length} bytes");
        assert!(to_payloads(&batch, 1000).is_err(), "{length} bytes");
    }
}

/// The Java client streams, so its frames name the window of their level, and not their size.
#[test]
fn a_zstd_frame_may_have_the_window_of_level_22() {
    let with_window = |log: u8| {
        let block = (two().len() as u32 * 8 + 1).to_le_bytes();
        let frame = [&[0x28, 0xb5, 0x2f, 0xfd, 0, (log - 10) * 8], &block[..3], &two()].concat();
        judge(&head(Codec::Zstd, 2).join(&frame)).map(drop)
    };
    assert!(matches!([26, 27, 28].map(with_window), [Ok(()), Ok(()), Err(Invalid::Malformed(_))]));
}

#[test]
fn the_rules_limit_sizes_and_timestamps() {
    for codec in Codec::ALL {
        let large = batch(codec, None, &[(0, vec![0; 5000])]);
        let with = |rules| check(&large, &rules).map(|checked| checked.unpacked);
        assert_eq!(
            with(Rules { most_unpacked: 5036, most_bytes: large.len(), ..Rules::default() }),
            Ok(5036)
        );
        for most_unpacked in [100, 5035] {
            assert_eq!(with(Rules { most_unpacked, ..Rules::default() }), Err(Invalid::TooLargeUnpacked));
        }
        let most_bytes = large.len() - 1;
        assert_eq!(with(Rules { most_bytes, ..Rules::default() }), Err(Invalid::TooLarge(large.len())));
        let inflating = Rules { most_bytes: 1000, codec: Some(Codec::Uncompressed), ..Rules::default() };
        assert!(matches!(with(inflating), Err(Invalid::TooLarge(_))));
    }
    // This snappy block claims 4 GiB.
    let bomb = head(Codec::Snappy, 1).join(&[0xff, 0xff, 0xff, 0xff, 0x0f]);
    assert_eq!(judge(&bomb), Err(Invalid::TooLargeUnpacked));

    let timed = batch(Codec::Gzip, None, &[4, 5, -1, 8, 9].map(|time| (time, "")));
    let rules = Rules { timestamps: 5..=8, ..Rules::default() };
    assert_eq!(check(&timed, &rules).err(), Some(Invalid::Timestamps(vec![(0, 4), (4, 9)])));
    assert!(check(&timed, &Rules { is_log_append_time: true, ..rules }).unwrap().head.is_log_append_time());
}

/// Bytes that a release has written. Never change them.
#[test]
fn stored_entries_and_states_of_level_5_stay_readable() {
    let bytes = |text: &str| Bytes::from(hex::decode(text).unwrap());
    let entry = bytes(concat!(
        "0101010000000000000002000000000000000000000000000000020000000200000012060000000000000011",
        "0200000001090000000000000001070000000000000000000000030000005000000065000000000000000000",
        "000000000059ffffffff02c1474e300000000000010000000000000000000000000000000900000000000000",
        "070000000000030000000226001200066b6579087061696402086e616d650126000a02066b65790873656e74",
        "02086e616d6501",
    ));
    let state = bytes(concat!(
        "0501010000000000000002000000000000000000000000000000000000000000000000000000000000000002",
        "0000000000000000000000000000000000000000000000000000000000000000000000000000000000000000",
        "0100000007000000000000000000000001000000030000000200000000000000000000000109000000000000",
        "0000000000000000000000000006000000000000000600000000000000",
    ));
    let proposed =
        check(&batch(Codec::Uncompressed, Some((7, 3)), &TWO), &Rules::default()).unwrap().propose();
    let mut built = Batch::default();
    built.push(&Operation::Clock { millis: 6 }, Payloads::default());
    built.push(&proposed.operation, proposed.records);
    let log_id = LogId::new(LeaderId { term: 1, node_id: 2 }, 0);
    assert_eq!(
        Entry { log_id, first_offset: 0, payload: EntryPayload::Normal(built.finish()) }.encode(),
        entry
    );
    let mut applied = State::default();
    applied.apply(&Entry::decode(0, entry).unwrap()).unwrap();
    assert_eq!(applied.encode(), state);
    assert_eq!(State::decode(state).unwrap(), applied);
}

#[test]
fn no_damage_causes_a_panic_and_all_that_is_taken_can_be_read() {
    crate::support::seed::seed(1);
    let random = |below: usize| crate::support::runtime::random() as usize % below;
    let (valid, mut taken) = (Codec::ALL.map(|codec| batch(codec, Some((7, 3)), &TWO)), 0);
    for round in 0..6000 {
        let mut bytes = valid[round % valid.len()].to_vec();
        for _ in 0..=random(3) {
            let at = random(bytes.len());
            bytes[at] = random(256) as u8;
        }
        bytes.truncate(bytes.len() - random(2) * random(50));
        let _ = (judge(&bytes.clone().into()), open(&bytes.clone().into(), 1000));
        let Ok((head, body)) = Head::split(&bytes) else { continue };
        if let Ok(checked) = check(&head.join(body), &Rules::default()) {
            assert_eq!(to_payloads(&checked.bytes, checked.unpacked).unwrap().iter().count(), 2);
            taken += 1;
        }
    }
    assert!((100..3000).contains(&taken), "{taken}");
}
