//! Decompresses the records of a batch.
//!
//! Invariant: the output never grows beyond the limit, whatever size the input claims.

use std::io::{self, Read};

use super::codec::Reader;
use super::codes::{Answer, CORRUPT_MESSAGE, MESSAGE_TOO_LARGE, Refusal, UNSUPPORTED_COMPRESSION_TYPE};
use crate::limits::INFLATED_BYTES;

/// The Java client puts snappy blocks into a framing of its own, which begins like this.
const XERIAL: &[u8] = b"\x82SNAPPY\0";

/// Decompresses `input`, and takes its size from `room`. A failure uses up the room too, so that one
/// request causes only limited work.
pub fn inflate(codec: i16, input: &[u8], room: &mut usize) -> Answer<Vec<u8>> {
    let (mut output, limit) = (Vec::new(), *room);
    let mut read = |from: &mut dyn Read| from.take(limit as u64 + 1).read_to_end(&mut output).map(drop);
    let inflated = match codec {
        _ if limit == 0 => Err(io::ErrorKind::FileTooLarge.into()),
        1 => read(&mut flate2::bufread::MultiGzDecoder::new(input)),
        2 => snappy(input, &mut output, limit),
        3 => read(&mut lz4_flex::frame::FrameDecoder::new(input)),
        4 => zstd::Decoder::with_buffer(input).and_then(|mut decoder| {
            decoder.window_log_max(INFLATED_BYTES.ilog2())?;
            read(&mut decoder)
        }),
        _ => return Err(Refusal::new(UNSUPPORTED_COMPRESSION_TYPE, "use gzip, snappy, lz4 or zstd")),
    };
    *room = 0;
    match inflated {
        Ok(()) if output.len() <= limit => {
            *room = limit - output.len();
            Ok(output)
        }
        Err(error) if error.kind() != io::ErrorKind::FileTooLarge => {
            Err(Refusal::new(CORRUPT_MESSAGE, format!("the batch cannot be decompressed: {error}")))
        }
        _ => {
            let most = INFLATED_BYTES >> 20;
            Err(Refusal::new(MESSAGE_TOO_LARGE, format!("a request may have {most} MiB after decompression")))
        }
    }
}

fn snappy(input: &[u8], output: &mut Vec<u8>, limit: usize) -> io::Result<()> {
    let mut block = |block: &[u8]| {
        let (start, size) = (output.len(), snap::raw::decompress_len(block)?);
        if size > limit - start {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        output.resize(start + size, 0);
        snap::raw::Decoder::new().decompress(block, output.split_at_mut(start).1)?;
        Ok(())
    };
    let Some(framed) = input.strip_prefix(XERIAL) else { return block(input) };
    // Two version numbers come first.
    let mut blocks = Reader::new(framed.get(8..).unwrap_or_default());
    while !blocks.rest().is_empty() {
        block(blocks.bytes().map_err(|_| io::ErrorKind::UnexpectedEof)?)?;
    }
    Ok(())
}
