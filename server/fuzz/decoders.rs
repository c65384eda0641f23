//! Decodes any bytes as a request, or as the records of a batch whose header is valid.
#![no_main]
#![allow(dead_code, reason = "only the decoders are used")]

#[path = "../src/limits.rs"]
mod limits;
#[path = "../src/protocol/mod.rs"]
mod protocol;

use protocol::batches::{self, Room};
use protocol::codec::{Writer, size};
use protocol::requests::{Request, decode};

libfuzzer_sys::fuzz_target!(|data: &[u8]| match data {
    [0x80.., codec, count, records @ ..] => {
        let mut covered = Writer::default();
        covered.i16((codec % 8).into()).i32(i32::from(*count) - 1).i64(0).i64(0).i64(1).i16(0).i32(0);
        covered.i32((*count).into()).raw(records);
        let mut batch = Writer::default();
        batch.i64(0).i32(size(covered.0.len() + 9)).i32(0).i8(2);
        batch.i32(crc32c::crc32c(&covered.0).cast_signed()).raw(&covered.0);
        let _ = batches::decode(&batch.0, &mut Room::new());
    }
    _ => {
        if let Ok((_, Request::Produce(request))) = decode(&data.to_vec().into()) {
            for (_, batch) in request.topics.into_iter().flat_map(|(_, partitions)| partitions) {
                let _ = batches::decode(&batch, &mut Room::new());
            }
        }
    }
});
