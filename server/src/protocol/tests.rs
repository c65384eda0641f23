//! Feeds the decoders with valid, oversized and randomly changed input.

use bytes::Bytes;

use super::codec::{Reader, Writer};
use super::requests::{APIS, decode};
use crate::support::limits::REQUEST_ITEMS;

#[test]
fn numbers_of_any_size_come_back() {
    for number in [0, 127, 128, u64::MAX] {
        assert_eq!(Reader::new(&Writer::default().unsigned_varint(number).0).unsigned_varint(), Ok(number));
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
