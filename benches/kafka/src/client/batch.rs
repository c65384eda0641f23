//! Builds and reads record batches. A body is built once, and can be sent under many headers.
//!
//! The checksum covers both. It is combined from theirs, so sending never reads the body.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};

use super::wire::{Reader, Writer};

pub const HEADER: usize = 61;
/// The checksum covers the batch from here on.
const CHECKED: usize = 21;
const ZSTD: i16 = 4;
const TRANSACTIONAL: i16 = 16;

/// The fields of a header that change from batch to batch.
#[derive(Clone, Copy)]
pub struct Stamp {
    pub producer: i64,
    pub epoch: i16,
    pub sequence: i32,
    pub millis: i64,
}

pub fn now_millis() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as i64)
}

#[derive(Default)]
pub struct Builder {
    records: Writer,
    record: Writer,
    count: usize,
}

impl Builder {
    pub fn push(&mut self, key: Option<&[u8]>, value: &[u8]) {
        let record = &mut self.record;
        record.0.clear();
        record.i8(0).varint(0).varint(self.count as i64);
        record.varint(key.map_or(-1, |key| key.len() as i64)).0.extend_from_slice(key.unwrap_or_default());
        record.varint(value.len() as i64).0.extend_from_slice(value);
        record.varint(0);
        self.records.varint(record.0.len() as i64).0.extend_from_slice(&record.0);
        self.count += 1;
    }

    pub fn finish(self, zstd: bool) -> Result<Body> {
        let bytes = if zstd { zstd::bulk::compress(&self.records.0, 3)? } else { self.records.0 };
        let (crc, shift) = (crc32c::crc32c(&bytes), shift(bytes.len()));
        Ok(Body { bytes, count: self.count, attributes: if zstd { ZSTD } else { 0 }, crc, shift })
    }
}

/// The records of a batch.
pub struct Body {
    pub bytes: Vec<u8>,
    pub count: usize,
    attributes: i16,
    crc: u32,
    shift: u32,
}

impl Body {
    pub fn transactional(self) -> Body {
        Body { attributes: self.attributes | TRANSACTIONAL, ..self }
    }

    pub fn write_header(&self, stamp: Stamp, out: &mut Writer) {
        let start = out.0.len();
        out.i64(0).count(HEADER - 12 + self.bytes.len()).i32(-1).i8(2).i32(0);
        out.i16(self.attributes).count(self.count - 1).i64(stamp.millis).i64(stamp.millis);
        out.i64(stamp.producer).i16(stamp.epoch).i32(stamp.sequence).count(self.count);
        let crc = self.crc_after(&out.0[start..]);
        out.0[start + CHECKED - 4..start + CHECKED].copy_from_slice(&crc.to_be_bytes());
    }

    fn crc_after(&self, header: &[u8]) -> u32 {
        multiply(self.shift, crc32c::crc32c(&header[CHECKED..HEADER])) ^ self.crc
    }
}

/// Multiplies two polynomials modulo that of CRC-32C. The highest bit is x^0.
fn multiply(left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    for bit in (0..32).rev() {
        product ^= right * (left >> bit & 1);
        right = (right >> 1) ^ (0x82f6_3b78 * (right & 1));
    }
    product
}

/// x^(8 × bytes): the factor that moves a checksum past so many bytes.
fn shift(bytes: usize) -> u32 {
    let (mut power, mut square, mut rest) = (1 << 31, 1 << 23, bytes);
    while rest > 0 {
        if rest & 1 == 1 {
            power = multiply(power, square);
        }
        (square, rest) = (multiply(square, square), rest >> 1);
    }
    power
}

/// A batch that a server has sent.
pub struct Batch<'a> {
    pub offset: i64,
    /// The offset after the batch.
    pub end: i64,
    pub producer: i64,
    pub sequence: i32,
    pub count: usize,
    crc: u32,
    codec: i16,
    bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Takes the first batch. Kafka cuts the last batch of an answer short, and that one is ignored.
    pub fn take(records: &mut &'a [u8]) -> Result<Option<Batch<'a>>> {
        let Some(length) = records.get(8..12) else { return Ok(None) };
        let Some(bytes) = records.split_off(..12 + Reader(length).count()?) else { return Ok(None) };
        let mut header = Reader(bytes);
        let offset = header.i64()?;
        header.take(9)?;
        let (crc, codec, last) = (header.i32()? as u32, header.i16()? & 7, header.i32()?);
        header.take(16)?;
        let (producer, _, sequence, count) = (header.i64()?, header.i16()?, header.i32()?, header.count()?);
        Ok(Some(Batch {
            offset,
            end: offset + i64::from(last) + 1,
            producer,
            sequence,
            count,
            crc,
            codec,
            bytes,
        }))
    }

    /// Whether the batch has exactly this body, and the right checksum.
    pub fn has(&self, body: &Body) -> bool {
        self.bytes[HEADER..] == body.bytes
            && self.count == body.count
            && self.crc == body.crc_after(self.bytes)
    }

    /// Verifies the checksum, and calls `visit` with the offset, key and value of each record.
    pub fn records(&self, mut visit: impl FnMut(i64, &[u8], &[u8]) -> Result<()>) -> Result<()> {
        ensure!(crc32c::crc32c(&self.bytes[CHECKED..]) == self.crc, "checksum mismatch at {}", self.offset);
        ensure!(self.codec == 0, "the server has compressed the batch at {}", self.offset);
        let mut records = Reader(&self.bytes[HEADER..]);
        for _ in 0..self.count {
            let mut record = Reader(sized(&mut records)?);
            let (_, _, delta) = (record.i8()?, record.varint()?, record.varint()?);
            visit(self.offset + delta, sized(&mut record)?, sized(&mut record)?)?;
        }
        Ok(())
    }
}

fn sized<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8]> {
    let length = reader.varint()?.max(0) as usize;
    reader.take(length).context("a record is cut short")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_reads_back_and_each_flipped_byte_under_the_checksum_is_noticed() -> Result<()> {
        let (mut builder, mut sent) = (Builder::default(), Writer::default());
        builder.push(Some(b"key"), &[7; 300]);
        let body = builder.finish(false)?;
        body.write_header(Stamp { producer: 5, epoch: 1, sequence: 9, millis: 1234 }, &mut sent);
        sent.0.extend_from_slice(&body.bytes);
        let (batch, mut seen) = (Batch::take(&mut &sent.0[..])?.context("no batch")?, Vec::new());
        batch.records(|offset, key, value| {
            seen.push((offset, key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        assert!(batch.has(&body));
        assert_eq!(seen, [(0, b"key".to_vec(), vec![7; 300])]);
        for position in CHECKED - 4..sent.0.len() {
            let mut damaged = sent.0.clone();
            damaged[position] ^= 1;
            assert!(!Batch::take(&mut &damaged[..])?.context("no batch")?.has(&body), "{position}");
        }
        Ok(())
    }
}
