//! Reads a file that was copied as text, for example by FTP or Git.
//!
//! Such a copy has a carriage return (CR) before every line feed (LF). [`Original`] shows the file
//! without these bytes. The checksums of the frames prove whether the result is right.

use std::io;
use std::sync::Arc;

use super::read_only::{Content, ReadOnly};
use crate::disk::{self, DiskFile};

/// The file is converted in blocks of this size. Each block needs 8 bytes of memory.
const BLOCK: usize = 16 << 10;
/// A larger file is not a copy of one store.
const MOST_BYTES: u64 = 8 << 30;

/// Whether these first bytes of a file look like a store that was copied as text.
pub(super) fn is_converted(first: &[u8]) -> bool {
    first.starts_with(b"STONELOG")
        && first.contains(&b'\n')
        && first.windows(2).all(|pair| !pair.ends_with(b"\n") || pair == b"\r\n")
}

/// The content of a file before it was copied as text.
#[derive(Debug)]
pub(super) struct Original {
    copy: Arc<dyn DiskFile>,
    /// For each block of the copy, its position in the original.
    starts: Vec<u64>,
    length: u64,
}

impl Original {
    /// Reads the whole copy once.
    pub(super) fn open(copy: Arc<dyn DiskFile>) -> io::Result<Arc<dyn DiskFile>> {
        let blocks = copy.length()?.min(MOST_BYTES).div_ceil(BLOCK as u64);
        let mut original = Original { copy, starts: Vec::new(), length: 0 };
        for number in 0..blocks {
            original.starts.push(original.length);
            original.length += original.block(number)?.len() as u64;
        }
        Ok(Arc::new(ReadOnly(original)))
    }

    fn block(&self, number: u64) -> io::Result<Vec<u8>> {
        // Read one more byte, because the LF after a CR can be in the next block.
        let mut bytes = vec![0; BLOCK + 1];
        let read = disk::read_up_to(self.copy.as_ref(), &mut bytes, number * BLOCK as u64)?;
        let kept = bytes.windows(2).take(read).filter(|pair| *pair != b"\r\n");
        Ok(kept.filter_map(|pair| pair.first().copied()).collect())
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
