//! Decodes any bytes as a request, or as the records of a batch whose header is valid.
#![no_main]
#![allow(dead_code, unused_imports, reason = "only the decoders are used")]

#[path = "../src/support"]
mod support {
    pub mod limits;
}
#[path = "../src/protocol"]
mod protocol {
    pub mod codec;
    pub mod messages;
    pub mod requests;
    pub mod wire;
}

use bytes::Bytes;
use protocol::codec::{Writer, size};
use protocol::requests::{Request, decode};
use stonelog_cluster::kafka::{Batch, Claims, Codec, Rules};

fn check(batch: &Bytes, rules: Rules) {
    let _ = Claims::of(batch);
    // A smaller limit is reached sooner, and the same code enforces it.
    let _ = Batch::check(batch, &Rules { most_unpacked: 1 << 20, ..rules });
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| match data {
    [choice @ 0x80..=0xff, attributes, count, records @ ..] => {
        let mut covered = Writer::default();
        covered.i16((attributes % 16).into()).i32(i32::from(*count) - 1).i64(0).i64(0).i64(1).i16(0).i32(0);
        covered.i32((*count).into()).raw(records);
        let mut batch = Writer::default();
        batch.i64(0).i32(size(covered.0.len() + 9)).i32(0).i8(2);
        batch.i32(crc32c::crc32c(&covered.0).cast_signed()).raw(&covered.0);
        let codec = [None, Some(Codec::Uncompressed), Some(Codec::Snappy), Some(Codec::Lz4)];
        let (codec, is_log_append_time) = (codec[usize::from(choice % 4)], choice & 4 != 0);
        check(&batch.0.into(), Rules { codec, is_log_append_time, ..Rules::default() });
    }
    _ => {
        if let Ok((_, Request::Produce(request))) = decode(&data.to_vec().into()) {
            let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
            partitions.for_each(|partition| check(&partition.records, Rules::default()));
        }
    }
});
