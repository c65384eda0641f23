//! Decompresses a new batch, if Kafka's decoder for its codec would. The differential test compares them.
//!
//! Those decoders overlook some faults at which other clients stop. Invariant: only a form that every
//! client and every release reads is *portable*. `check` compresses any other again.

use std::io::{self, Read};

use super::codecs::{Codec, Decompressed, Failure, XERIAL, snappy_block};

impl Codec {
    /// Like [`Codec::decompress`], for what a producer has sent.
    pub(super) fn decompress_new(self, input: &[u8], limit: usize) -> Result<Decompressed, Failure> {
        match self {
            Codec::Gzip => gzip(input, limit),
            Codec::Snappy if input.starts_with(XERIAL) => xerial(input, limit),
            Codec::Lz4 => lz4(input, limit),
            Codec::Zstd => zstd(input, limit),
            Codec::Uncompressed | Codec::Snappy => {
                Ok(Decompressed { records: self.decompress(input, limit)?, is_portable: true })
            }
        }
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// Kafka reads several members. On Java 25, it ignores what follows them unless that has a header.
fn gzip(input: &[u8], limit: usize) -> Result<Decompressed, Failure> {
    const RESERVED_FLAGS: u8 = 0xe0;
    let (mut records, mut members) = (Vec::with_capacity(limit + 1), 0);
    let mut decoder = flate2::bufread::DeflateDecoder::new(after_gzip_header(input).ok_or(Failure::Invalid)?);
    let rest = loop {
        let start = records.len();
        decoder.by_ref().take((limit + 1 - start) as u64).read_to_end(&mut records)?;
        if records.len() > limit {
            return Err(Failure::TooLarge);
        }
        let (mut rest, member) = (*decoder.get_ref(), records.split_at(start).1);
        let trailer = u64::from(crc32fast::hash(member)) | (member.len() as u64) << 32;
        if take(&mut rest) != Some(trailer.to_le_bytes()) {
            return Err(Failure::Invalid);
        }
        members += 1;
        match after_gzip_header(rest) {
            Some(next) => _ = decoder.reset(next),
            None => break rest,
        }
    };
    // Other decoders limit the length of the optional fields.
    let has_plain_header = input.get(3).is_some_and(|flags| flags & RESERVED_FLAGS == 0)
        && after_gzip_header(input).is_some_and(|body| input.len() - body.len() <= 512);
    Ok(Decompressed { records, is_portable: members == 1 && rest.is_empty() && has_plain_header })
}

/// See RFC 1952.
fn after_gzip_header(member: &[u8]) -> Option<&[u8]> {
    let mut rest = member;
    let [0x1f, 0x8b, 8, flags, ..] = take::<10>(&mut rest)? else { return None };
    let [has_checksum, has_extra, has_name, has_comment] = [2, 4, 8, 16].map(|bit| flags & bit != 0);
    if has_extra {
        let length = u16::from_le_bytes(take(&mut rest)?);
        rest = rest.get(length.into()..)?;
    }
    for _ in 0..u8::from(has_name) + u8::from(has_comment) {
        rest = rest.splitn(2, |byte| *byte == 0).nth(1)?;
    }
    let checksum = crc32fast::hash(member.get(..member.len() - rest.len())?).to_le_bytes();
    (!has_checksum || checksum.starts_with(&take::<2>(&mut rest)?)).then_some(rest)
}

/// Kafka reads several streams, and ignores up to three bytes after them. It checks the version of each
/// stream but the first.
fn xerial(mut rest: &[u8], limit: usize) -> Result<Decompressed, Failure> {
    let header = take::<16>(&mut rest).ok_or(Failure::Invalid)?;
    let mut is_portable = header.ends_with(&[0, 0, 0, 1, 0, 0, 0, 1]);
    let mut records = Vec::with_capacity(limit);
    loop {
        if let Some(mut stream) = rest.strip_prefix(XERIAL) {
            let versions = [take(&mut stream), take(&mut stream)].map(|bytes| bytes.map(i32::from_be_bytes));
            let [Some(1..), Some(_)] = versions else { return Err(Failure::Invalid) };
            (rest, is_portable) = (stream, false);
        } else if let Some(size) = take(&mut rest).map(u32::from_be_bytes) {
            snappy_block(rest.split_off(..size as usize).ok_or(Failure::Invalid)?, &mut records, limit)?;
        } else {
            return Ok(Decompressed { records, is_portable: is_portable && rest.is_empty() });
        }
    }
}

/// Kafka reads one frame, and ignores what follows it. It checks neither the size nor the checksum of the
/// content.
fn lz4(input: &[u8], limit: usize) -> Result<Decompressed, Failure> {
    let (blocks, is_portable) = lz4_blocks(input).ok_or(Failure::Invalid)?;
    match is_portable.then(|| Codec::Lz4.decompress(input, limit)) {
        // Our decoder compares these two only at the end mark, and does without one.
        None | Some(Err(Failure::Invalid)) => {
            Ok(Decompressed { records: Codec::Lz4.decompress(blocks, limit)?, is_portable: false })
        }
        Some(records) => Ok(Decompressed { records: records?, is_portable }),
    }
}

/// The frame up to its end mark, and whether it ends as usual. `None` unless the frame is whole, and has
/// independent blocks.
fn lz4_blocks(input: &[u8]) -> Option<(&[u8], bool)> {
    const UNCOMPRESSED: u32 = 1 << 31;
    let mut rest = input;
    let [4, 0x22, 0x4d, 0x18, flags, sizes] = take(&mut rest)? else { return None };
    let bytes_if = |bit: u8, bytes: usize| if flags & bit == 0 { 0 } else { bytes };
    let (content_checksum, content_size, block_checksum) = (bytes_if(4, 4), bytes_if(8, 8), bytes_if(16, 4));
    let (is_independent, block_bytes) = (flags & 32 != 0, 256 << (2 * (sizes >> 4 & 7)));
    rest = rest.get(content_size + 1..).filter(|_| is_independent)?;
    loop {
        let blocks = input.get(..input.len() - rest.len())?;
        let size = u32::from_le_bytes(take(&mut rest)?);
        let block = rest.split_off(..(size & !UNCOMPRESSED) as usize)?;
        if block.is_empty() {
            return Some((blocks, rest.get(content_checksum..)?.is_empty() && size == 0));
        }
        if size & UNCOMPRESSED == 0 {
            check_lz4_block_end(block, block_bytes)?;
        }
        rest = rest.get(block_checksum..)?;
    }
}

/// A block with a match must end with five literals, and no match may begin in the last 11 of
/// `block_bytes`. The reference decoder, which most clients use, insists on that. Ours does not.
fn check_lz4_block_end(mut rest: &[u8], block_bytes: usize) -> Option<()> {
    // Both rules hold with eight literals. The last bytes often prove that, which saves the walk.
    if !rest.iter().rev().zip(0..8).any(|(token, literals)| token >> 4 == literals) {
        return Some(());
    }
    let length = |short: u8, rest: &mut &[u8]| {
        let (mut length, mut goes_on) = (usize::from(short), short == 15);
        while goes_on {
            let [byte] = take(rest)?;
            (length, goes_on) = (length + usize::from(byte), byte == u8::MAX);
        }
        Some(length)
    };
    let mut written = 0;
    loop {
        let [token] = take(&mut rest)?;
        let literals = length(token >> 4, &mut rest)?;
        rest = rest.get(literals..)?;
        if rest.is_empty() {
            return (written == 0 || literals >= 5).then_some(());
        }
        let _distance = take::<2>(&mut rest).filter(|_| written + literals + 12 <= block_bytes)?;
        written += literals + 4 + length(token & 15, &mut rest)?;
    }
}

/// Kafka reads several frames. It ignores a last one that is cut off before its first byte of output.
fn zstd(input: &[u8], limit: usize) -> Result<Decompressed, Failure> {
    let (mut rest, mut frames) = (input, 0);
    while let Ok(size @ 1..) = zstd::zstd_safe::find_frame_compressed_size(rest) {
        (rest, frames) = (rest.get(size..).ok_or(Failure::Invalid)?, frames + 1);
    }
    if !rest.is_empty() {
        let read = zstd::Decoder::with_buffer(rest)?.read(&mut [0]);
        if !read.is_err_and(|error| error.kind() == io::ErrorKind::UnexpectedEof) {
            return Err(Failure::Invalid);
        }
    }
    let records = Codec::Zstd.decompress(input.split_at(input.len() - rest.len()).0, limit)?;
    Ok(Decompressed { records, is_portable: frames == 1 && rest.is_empty() })
}
