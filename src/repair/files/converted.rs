//! Reads a store that was converted by another program, such as an FTP client, Git, or an editor.
//!
//! A conversion changes the line endings, the text encoding, or the byte order. [`Original`] undoes
//! the conversion. The checksums of the frames show whether the result is correct.

use std::io;
use std::sync::Arc;

use super::virtual_file::{Content, ReadOnly};
use crate::disk::{self, DiskFile};

/// The file is converted in blocks of this size. For each block, the struct `Original` keeps one
/// 8-byte position in memory.
const BLOCK: usize = 16 << 10;
/// The maximum number of bytes to convert. Every store fits within this limit, even after a text
/// conversion has enlarged it.
const MOST_BYTES: u64 = 8 << 30;

/// The number of leading bytes that are read to detect the file type.
const FIRST_BYTES: usize = 64 << 10;

/// Reads the start of a file. Returns an empty vector if the read fails.
pub(crate) fn first_bytes(file: &dyn DiskFile) -> Vec<u8> {
    let mut first = vec![0; FIRST_BYTES];
    let read = disk::read_up_to(file, &mut first, 0).unwrap_or(0);
    first.truncate(read);
    first
}

/// A text conversion that was wrongly applied to a binary file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Conversion {
    /// Every LF became CRLF.
    LineEndings,
    /// The file was read as Latin-1, and saved as UTF-8.
    Utf8,
    /// The two bytes of each 16-bit word were swapped, for example by `dd conv=swab`.
    ByteOrder,
}

impl Conversion {
    /// Uses the first bytes of a store to detect which conversion was applied, if any.
    pub(crate) fn of(first: &[u8]) -> Option<Conversion> {
        let is_utf8 = || std::str::from_utf8(first).err().is_none_or(|error| error.error_len().is_none());
        let is_crlf = || first.windows(2).all(|pair| !pair.ends_with(b"\n") || pair == b"\r\n");
        if first.starts_with(b"TSNOLEGO") {
            Some(Conversion::ByteOrder)
        } else if !first.starts_with(b"STONELOG") {
            None
        } else if !first.is_ascii() && is_utf8() {
            Some(Conversion::Utf8)
        } else {
            (first.contains(&b'\n') && is_crlf()).then_some(Conversion::LineEndings)
        }
    }

    /// Undoes the conversion of `bytes`. The last input byte is used only as lookahead, to decode
    /// the byte before it.
    pub(crate) fn undo(self, bytes: &[u8]) -> Vec<u8> {
        if self == Conversion::ByteOrder {
            return bytes.as_chunks().0.iter().flat_map(|[one, other]| [*other, *one]).collect();
        }
        let original = |pair: &[u8]| match (self, pair) {
            (Conversion::LineEndings, b"\r\n") | (Conversion::Utf8, [0x80..=0xbf, _]) => None,
            (Conversion::Utf8, [lead @ (0xc2 | 0xc3), next]) => Some(lead << 6 | next & 0x3f),
            _ => pair.first().copied(),
        };
        bytes.windows(2).filter_map(original).collect()
    }
}

/// Wraps a converted file. Reading from this wrapper returns the file's original content.
#[derive(Debug)]
pub(crate) struct Original {
    copy: Arc<dyn DiskFile>,
    conversion: Conversion,
    /// For each block of the converted file, the block's start position in the original file.
    starts: Vec<u64>,
    length: u64,
}

impl Original {
    /// Opens a view of the original content. `copy` is the converted file. Reads the whole file
    /// once to compute `starts`.
    pub(crate) fn open(copy: Arc<dyn DiskFile>, conversion: Conversion) -> io::Result<Arc<dyn DiskFile>> {
        let blocks = copy.length()?.min(MOST_BYTES).div_ceil(BLOCK as u64);
        let mut original = Original { copy, conversion, starts: Vec::new(), length: 0 };
        for number in 0..blocks {
            original.starts.push(original.length);
            original.length += original.block(number)?.len() as u64;
        }
        Ok(Arc::new(ReadOnly(original)))
    }

    fn block(&self, number: u64) -> io::Result<Vec<u8>> {
        // Read one extra byte, because a two-byte sequence can cross the block boundary.
        let mut bytes = vec![0; BLOCK + 1];
        let read = disk::read_up_to(self.copy.as_ref(), &mut bytes, number * BLOCK as u64)?;
        bytes.truncate(read + 1);
        Ok(self.conversion.undo(&bytes))
    }
}

impl Content for Original {
    fn length(&self) -> u64 {
        self.length
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let number = self.starts.partition_point(|start| *start <= position).saturating_sub(1);
        let Some(start) = self.starts.get(number) else { return Ok(0) };
        let block = self.block(number as u64)?;
        let skipped = usize::try_from(position - start).unwrap_or(usize::MAX);
        io::Read::read(&mut block.get(skipped..).unwrap_or_default(), buffer)
    }
}
