//! Feeds the decoders with valid, oversized and randomly changed input.

use std::io::Write;

use bytes::Bytes;

use super::batches::{self, Room};
use super::codec::{Reader, Writer, size};
use super::codes::{self, Code, code_of};
use super::requests::{APIS, decode};
use crate::limits::{INFLATED_BYTES, REQUEST_ITEMS};

fn record(value: &[u8]) -> Vec<u8> {
    let (mut body, mut record) = (Writer::default(), Writer::default());
    body.i8(0).varint(5).varint(0).var_bytes(Some(b"key")).var_bytes(Some(value));
    body.varint(1).var_bytes(Some(b"name")).var_bytes(None);
    record.var_bytes(Some(&body.0));
    record.0
}

fn seal(batch: &mut Writer) {
    batch.patch(8, size(batch.0.len().saturating_sub(12)));
    batch.patch(17, crc32c::crc32c(batch.0.get(21..).unwrap_or_default()).cast_signed());
}

fn batch(attributes: i16, count: i32, records: &[u8]) -> Vec<u8> {
    let mut out = Writer::default();
    out.i64(0).i32(0).i32(-1).i8(2).i32(0).i16(attributes).i32(count - 1).i64(1000).i64(1005);
    seal(out.i64(7).i16(0).i32(3).i32(count).raw(records));
    out.0
}

/// One record in each compression, and with the Java client's framing of snappy.
fn compressed(value: &[u8]) -> [Vec<u8>; 5] {
    let record = record(value);
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let mut lz4 = lz4_flex::frame::FrameEncoder::new(Vec::new());
    gzip.write_all(&record).and(lz4.write_all(&record)).unwrap();
    let snappy = |bytes| snap::raw::Encoder::new().compress_vec(bytes).unwrap();
    let mut framed = Writer::default();
    framed.raw(b"\x82SNAPPY\0").i32(1).i32(1).bytes(&snappy(&record[..9])).bytes(&snappy(&record[9..]));
    let zstd = zstd::encode_all(&record[..], 1).unwrap();
    let all = [
        (1, gzip.finish().unwrap()),
        (2, snappy(&record)),
        (2, framed.0),
        (3, lz4.finish().unwrap()),
        (4, zstd),
    ];
    all.map(|(codec, bytes)| batch(codec, 1, &bytes))
}

fn code(batch: &[u8]) -> Code {
    code_of(&batches::decode(batch, &mut Room::new()))
}

#[test]
fn every_compression_gives_the_same_records() {
    let plain = batches::decode(&batch(0, 1, &record(b"paid")), &mut Room::new()).unwrap();
    for batch in compressed(b"paid") {
        let messages = batches::decode(&batch, &mut Room::new()).unwrap();
        assert_eq!(batches::numbers(&batch), Ok(Some((7, 0, 3))));
        assert_eq!(format!("{messages:?}"), format!("{:?}", plain.clone().compressed()));
    }
}

#[test]
fn a_batch_that_inflates_too_far_uses_up_the_room_of_its_request() {
    for bomb in compressed(&vec![0; INFLATED_BYTES]) {
        let mut room = Room::new();
        assert_eq!(code_of(&batches::decode(&bomb, &mut room)), codes::MESSAGE_TOO_LARGE);
        assert_eq!(code_of(&batches::decode(&compressed(b"a")[0], &mut room)), codes::MESSAGE_TOO_LARGE);
    }
    // This snappy block claims 4 GiB.
    assert_eq!(code(&batch(2, 1, &[0xff, 0xff, 0xff, 0xff, 0x0f])), codes::MESSAGE_TOO_LARGE);
}

#[test]
fn a_wrong_batch_gets_the_code_for_its_fault() {
    let (one, good) = (record(b"paid"), batch(0, 1, &record(b"paid")));
    let changed = |at: usize, byte| [&good[..at], &[byte], &good[at + 1..]].concat();
    let cases = [
        (good.clone(), codes::NONE),
        (changed(70, 0), codes::CORRUPT_MESSAGE),
        (changed(16, 1), codes::UNSUPPORTED_FOR_MESSAGE_FORMAT),
        (good.repeat(2), codes::INVALID_RECORD),
        (batch(0, 0, &[]), codes::INVALID_RECORD),
        (batch(0, i32::MAX, &one), codes::INVALID_RECORD),
        (batch(0, 1, &one.repeat(2)), codes::INVALID_RECORD),
        (batch(1, 1, &one), codes::CORRUPT_MESSAGE),
        (batch(5, 1, &one), codes::UNSUPPORTED_COMPRESSION_TYPE),
        (batch(16, 1, &one), codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        (batch(32, 1, &one), codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
    ];
    for (number, (batch, expected)) in cases.iter().enumerate() {
        assert_eq!(code(batch), *expected, "case {number}");
    }
}

#[test]
fn numbers_of_any_size_come_back() {
    for number in [0, -1, 63, 64, -65, i64::MAX, i64::MIN] {
        assert_eq!(Reader::new(&Writer::default().varint(number).0).varint(), Ok(number));
    }
    assert_eq!(Writer::default().varint(-65).0, [0x81, 1]);
}

#[test]
fn a_request_cannot_have_more_elements_than_the_limit() {
    let metadata = |count: usize| {
        let mut out = Writer::default();
        out.i16(3).i16(1).i32(0).string("").array(0..count, |out, _| out.string(""));
        decode(&out.0.into()).is_ok()
    };
    assert_eq!([REQUEST_ITEMS, REQUEST_ITEMS + 1].map(metadata), [true, false]);
}

/// `server/fuzz` searches longer, and with coverage.
#[test]
fn no_input_makes_a_decoder_panic() {
    let mut state = 1_u64;
    let mut random = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % below
    };
    let mut valid = compressed(b"paid paid paid paid paid").to_vec();
    valid.push(batch(0, 2, &record(b"paid").repeat(2)));
    for round in 0..6000 {
        let mut batch = Writer(valid[round % valid.len()].clone());
        for _ in 0..=random(3) {
            let at = random(batch.0.len());
            batch.0[at] = random(256) as u8;
        }
        batch.0.truncate(batch.0.len() - random(2) * random(40));
        seal(&mut batch);
        code(&batch.0);
    }
    for api in APIS {
        for version in api.versions.clone() {
            let mut decoded = 0;
            for _ in 0..1000 {
                // Mostly zeros, so that many lengths and counts are possible.
                let mut out = Writer::default();
                out.i16(api.key).i16(version).i32(0).string("");
                let bytes =
                    (0..random(200)).map(|_| [1, 2, 0x7f, 0xff].get(random(40)).copied().unwrap_or(0));
                out.0.extend(bytes.collect::<Vec<u8>>());
                decoded += usize::from(decode(&Bytes::from(out.0)).is_ok());
            }
            assert!(decoded > 0, "no input reached the end of {} {version}", api.name);
        }
    }
}
