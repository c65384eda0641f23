//! Compresses and decompresses the records of a Kafka batch. This needs the feature `compression`.
//!
//! Invariant: the output never grows beyond the limit, whatever size the input claims.

/// Kafka's kinds of compression, with their numbers in a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of Kafka")]
pub enum Codec {
    Uncompressed = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

pub(super) const NOT_BUILT: &str = "batch for this build: it is compressed. Build stonelog-cluster with \
    its default feature `compression`";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(dead_code, reason = "the feature decides which of these occur")]
pub(crate) enum Failure {
    TooLarge,
    Invalid,
    NotBuilt,
}

impl Codec {
    pub(crate) const ALL: [Codec; 5] =
        [Codec::Uncompressed, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        if error.kind() == std::io::ErrorKind::FileTooLarge { Failure::TooLarge } else { Failure::Invalid }
    }
}

/// The records of a new batch.
#[derive(Debug)]
#[allow(dead_code, reason = "only a build with the feature makes one")]
pub(super) struct Decompressed {
    pub(super) records: Vec<u8>,
    /// Whether every consumer can read the compressed form.
    pub(super) is_portable: bool,
}

#[cfg(feature = "compression")]
pub(super) use built::{XERIAL, snappy_block};

#[cfg(not(feature = "compression"))]
impl Codec {
    pub(super) fn decompress_new(self, _: &[u8], _: usize) -> Result<Decompressed, Failure> {
        Err(Failure::NotBuilt)
    }

    pub(crate) fn decompress(self, _: &[u8], _: usize) -> Result<Vec<u8>, Failure> {
        Err(Failure::NotBuilt)
    }

    pub(crate) fn compress(self, input: &[u8]) -> Result<Vec<u8>, Failure> {
        (self == Codec::Uncompressed).then(|| input.to_vec()).ok_or(Failure::NotBuilt)
    }
}

#[cfg(feature = "compression")]
mod built {
    use std::cell::Cell;
    use std::io::{self, Read, Write};

    use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
    use zstd::zstd_safe::{DCtx, ResetDirective};

    use super::{Codec, Failure};
    use crate::format::codec::length;

    /// The Java client puts snappy blocks into a framing of its own. Two version numbers follow this.
    pub(crate) const XERIAL: &[u8] = b"\x82SNAPPY\0";
    /// The window of level 22, and the largest that consumers take. The decoder touches only as much
    /// of it as the output has.
    const ZSTD_WINDOW_LOG: u32 = 27;
    /// A thread keeps its decoder after an output of this size. It has touched little of its window.
    const SMALL_OUTPUT: usize = 256 << 10;
    /// The size of a decoder with the window of the default level, and a little more.
    const SMALL_DECODER: usize = 3 << 20;

    thread_local! {
        /// To make a decoder takes longer than to decode a small batch.
        static ZSTD: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
    }

    impl Codec {
        /// Reads every form that a release has stored. Fails if the output has more than `limit` bytes.
        pub(crate) fn decompress(self, mut input: &[u8], limit: usize) -> Result<Vec<u8>, Failure> {
            // Only the part that gets bytes takes memory. A buffer that grows would leave copies behind.
            let mut output = Vec::with_capacity(limit + 1);
            let mut read =
                |from: &mut dyn Read| from.take(limit as u64 + 1).read_to_end(&mut output).map(drop);
            let outcome = match self {
                Codec::Uncompressed => read(&mut input),
                Codec::Gzip => read(&mut flate2::bufread::MultiGzDecoder::new(&mut input)),
                Codec::Snappy => snappy(std::mem::take(&mut input), &mut output, limit),
                Codec::Lz4 => read(&mut FrameDecoder::new(&mut input)).or_else(allow_missing_end_mark),
                Codec::Zstd => with_zstd(&mut input, limit <= SMALL_OUTPUT, read),
            };
            match outcome {
                _ if output.len() > limit => Err(Failure::TooLarge),
                Ok(()) if input.is_empty() => Ok(output),
                Ok(()) => Err(Failure::Invalid),
                Err(error) => Err(error.into()),
            }
        }

        /// Writes the forms that the Java client writes, at the default levels.
        pub(crate) fn compress(self, input: &[u8]) -> Result<Vec<u8>, Failure> {
            let output = match self {
                Codec::Uncompressed => Ok(input.to_vec()),
                Codec::Gzip => {
                    let mut encoder =
                        flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
                    encoder.write_all(input).and_then(|()| encoder.finish())
                }
                Codec::Snappy => {
                    let start = [XERIAL, &[0, 0, 0, 1, 0, 0, 0, 1]].concat();
                    input.chunks(32 << 10).try_fold(start, |mut output, block| {
                        let block = snap::raw::Encoder::new().compress_vec(block)?;
                        output.extend_from_slice(&length(block.len()).to_be_bytes());
                        output.extend_from_slice(&block);
                        Ok(output)
                    })
                }
                Codec::Lz4 => {
                    let frame = FrameInfo::new().block_size(BlockSize::Max64KB);
                    let mut encoder = FrameEncoder::with_frame_info(frame, Vec::new());
                    encoder.write_all(input).and_then(|()| Ok(encoder.finish()?))
                }
                Codec::Zstd => zstd::bulk::compress(input, zstd::DEFAULT_COMPRESSION_LEVEL),
            };
            output.map_err(|_| Failure::Invalid)
        }
    }

    /// Releases have stored LZ4 frames without an end mark, or with an empty uncompressed block in its
    /// place. If a block is missing too, so are records, and the batch's count shows that.
    fn allow_missing_end_mark(error: io::Error) -> io::Result<()> {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        let is_empty_block = matches!(cause, Some(lz4_flex::frame::Error::InvalidBlockInfo));
        let is_cut_off = error.kind() == io::ErrorKind::UnexpectedEof;
        if is_empty_block || is_cut_off { Ok(()) } else { Err(error) }
    }

    fn with_zstd(
        input: &mut &[u8],
        is_small: bool,
        read: impl FnOnce(&mut dyn Read) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut context = ZSTD.take().or_else(DCtx::try_create).ok_or(io::ErrorKind::OutOfMemory)?;
        let mut decoder = zstd::Decoder::with_context(input, &mut context);
        decoder.window_log_max(ZSTD_WINDOW_LOG)?;
        let outcome = read(&mut decoder);
        drop(decoder);
        if is_small && context.sizeof() <= SMALL_DECODER && context.reset(ResetDirective::SessionOnly).is_ok()
        {
            ZSTD.set(Some(context));
        }
        outcome
    }

    pub(crate) fn snappy_block(block: &[u8], output: &mut Vec<u8>, limit: usize) -> io::Result<()> {
        let (start, size) = (output.len(), snap::raw::decompress_len(block)?);
        if size > limit - start {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        output.resize(start + size, 0);
        snap::raw::Decoder::new().decompress(block, output.split_at_mut(start).1)?;
        Ok(())
    }

    fn snappy(input: &[u8], output: &mut Vec<u8>, limit: usize) -> io::Result<()> {
        let mut block = |block: &[u8]| snappy_block(block, output, limit);
        let Some(framed) = input.strip_prefix(XERIAL) else { return block(input) };
        let mut rest = framed.get(8..).unwrap_or_default();
        while let Some((size, after)) = rest.split_first_chunk() {
            rest = after;
            block(rest.split_off(..u32::from_be_bytes(*size) as usize).ok_or(io::ErrorKind::UnexpectedEof)?)?;
        }
        if rest.is_empty() { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }
}
