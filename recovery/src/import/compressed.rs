//! Recognises a compressed input by its first bytes.
//!
//! Invariant: each signature is so long, or so far from text, that no file of lines begins with it by chance.

use std::io::{self, BufRead, Read};

const SIGNATURE_BYTES: u64 = 10;
/// What follows the header of bzip2: a block of data, or the end of the stream.
const BZIP2_BLOCKS: [&[u8]; 2] = [b"1AY&SY", b"\x17rE8P\x90"];

/// How a file was compressed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Compression {
    name: &'static str,
    /// The command that prints the file's content.
    unpack: &'static str,
}

impl Compression {
    /// Returns the compression of `input`, and the input with all its bytes.
    pub(super) fn peek<R: BufRead>(mut input: R) -> io::Result<(Option<Compression>, impl BufRead + use<R>)> {
        let mut first = Vec::new();
        input.by_ref().take(SIGNATURE_BYTES).read_to_end(&mut first)?;
        Ok((Compression::of(&first), io::Cursor::new(first).chain(input)))
    }

    fn of(first: &[u8]) -> Option<Compression> {
        let (name, unpack) = match first {
            [0x1f, 0x8b, 8, ..] => ("gzip", "gzip -dc"),
            [0x1f, 0x9d, 0x89..=0x90, ..] => ("compress", "gzip -dc"),
            // `pzstd` begins with a frame that has no data.
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => ("zstd", "zstd -dc"),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => ("xz", "xz -dc"),
            [b'B', b'Z', b'h', b'1'..=b'9', rest @ ..] if BZIP2_BLOCKS.contains(&rest) => {
                ("bzip2", "bzip2 -dc")
            }
            [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..] => ("zip", "unzip -p"),
            [4, 0x22, 0x4d, 0x18, ..] | [2, 0x21, 0x4c, 0x18, ..] => ("lz4", "lz4 -dc"),
            [b'L', b'Z', b'I', b'P', 1, ..] => ("lzip", "lzip -dc"),
            [b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c, ..] => ("7z", "7z x -so"),
            _ => return None,
        };
        Some(Compression { name, unpack })
    }

    pub(super) fn advice(self) -> String {
        let Compression { name, unpack } = self;
        format!("the input is compressed with {name}. Unpack it first, for example with `{unpack} FILE`")
    }
}
