//! Some bytes of a large state, which stay compressed in memory and in its files. All is pure.
//!
//! Invariant: a decoded block has been unpacked once, so [`Block::unpack`] cannot fail later.

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, Reader, length};

/// One byte of LZ4 never stands for more than this.
const HIGHEST_RATIO: usize = 255;
/// A block never has much more than one named value.
const MOST_BYTES: usize = 64 << 20;
/// The least size of an encoded block.
pub(crate) const HEAD_BYTES: usize = 8;

/// Clones share the bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Block {
    /// The size of the content. `stored` is compressed exactly if it is shorter.
    size: usize,
    stored: Bytes,
}

impl Block {
    pub(crate) fn plain(content: &[u8]) -> Block {
        Block { size: content.len(), stored: Bytes::copy_from_slice(content) }
    }

    pub(crate) fn compressed(content: &[u8]) -> Block {
        let compressed = lz4_flex::block::compress(content);
        if compressed.len() >= content.len() {
            return Block::plain(content);
        }
        // The copy has no spare capacity.
        Block { size: content.len(), stored: Bytes::copy_from_slice(&compressed) }
    }

    pub(crate) fn stored_bytes(&self) -> usize {
        self.stored.len()
    }

    fn try_unpack(&self) -> Option<Bytes> {
        if self.stored.len() == self.size {
            return Some(self.stored.clone());
        }
        let content = lz4_flex::block::decompress(&self.stored, self.size).ok()?;
        (content.len() == self.size).then(|| content.into())
    }

    pub(crate) fn unpack(&self) -> Bytes {
        let content = self.try_unpack();
        debug_assert!(content.is_some(), "each block was checked");
        content.unwrap_or_default()
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.size));
        bytes.put_bytes(&self.stored);
    }

    /// Also returns the content.
    pub(crate) fn decode(reader: &mut Reader) -> Result<(Block, Bytes), Malformed> {
        let block = Block { size: reader.u32()? as usize, stored: reader.bytes()? };
        let possible = block.stored.len()..=block.stored.len().saturating_mul(HIGHEST_RATIO).min(MOST_BYTES);
        if !possible.contains(&block.size) {
            return Err(Malformed("state: a block has an impossible size"));
        }
        let content = block.try_unpack().ok_or(Malformed("state: a block cannot be decompressed"))?;
        Ok((block, content))
    }
}
