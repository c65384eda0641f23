//! Direct I/O (`O_DIRECT`): reading a file without the page cache.
//!
//! Invariant: direct reads are only an optimisation. If a direct read fails, the caller reads
//! through the page cache.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::{File, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::OnceLock;

/// Positions, lengths and memory addresses of direct reads must be multiples of this number.
const BLOCK_BYTES: usize = 4096;
/// The largest number of bytes that one call reads.
const PIECE_BYTES: usize = 256 << 10;

/// A second file handle for direct reads, opened lazily. `None` if the filesystem does not support
/// direct reads.
#[derive(Debug, Default)]
pub(super) struct Direct(OnceLock<Option<File>>);

impl Direct {
    /// Fills `buffer` completely, or returns `None`.
    pub(super) fn read(&self, file: &File, buffer: &mut [u8], position: u64) -> Option<()> {
        let direct = self.0.get_or_init(|| open(file)).as_ref()?;
        // A direct read must cover whole blocks and use an aligned buffer. Allocate extra space for
        // the alignment.
        let mut room = vec![0; PIECE_BYTES.min(buffer.len()) + 3 * BLOCK_BYTES];
        let aligned = room.as_ptr().align_offset(BLOCK_BYTES);
        let mut at = position;
        for piece in buffer.chunks_mut(PIECE_BYTES) {
            let skipped = usize::try_from(at % BLOCK_BYTES as u64).ok()?;
            let end = skipped.checked_add(piece.len())?;
            let blocks = room.get_mut(aligned..aligned.checked_add(end.next_multiple_of(BLOCK_BYTES))?)?;
            let got = direct.read_at(blocks, at - skipped as u64).ok()?;
            piece.copy_from_slice(blocks.get(..got)?.get(skipped..end)?);
            at = at.checked_add(piece.len() as u64)?;
        }
        Some(())
    }
}

fn open(file: &File) -> Option<File> {
    // Reopen the file through its descriptor, because its original path may now point to another
    // file.
    let itself = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    OpenOptions::new().read(true).custom_flags(flags).open(itself).ok()
}
