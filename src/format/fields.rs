//! Writes and reads the fields of a message, one after the other. All functions are pure.
//!
//! Invariant: a reader allocates only for bytes that are there, whatever a length says.

use std::hash::Hasher;
use std::ops::Range;

/// Numbers are little-endian. Bytes and lists begin with their length, as a u32.
#[derive(Debug, Default)]
pub(crate) struct Encoder(pub(crate) Vec<u8>);

impl Encoder {
    pub(crate) fn u8(&mut self, value: u8) -> &mut Encoder {
        self.raw(&[value])
    }

    pub(crate) fn flag(&mut self, value: bool) -> &mut Encoder {
        self.u8(value.into())
    }

    pub(crate) fn u32(&mut self, value: u32) -> &mut Encoder {
        self.raw(&value.to_le_bytes())
    }

    pub(crate) fn u64(&mut self, value: u64) -> &mut Encoder {
        self.raw(&value.to_le_bytes())
    }

    /// Seven bits in each byte, the lowest first. The high bit says that more follow.
    pub(crate) fn varint(&mut self, mut value: u64) -> &mut Encoder {
        while value > 0x7F {
            self.0.push((value & 0x7F) as u8 | 0x80);
            value >>= 7;
        }
        self.u8((value & 0x7F) as u8)
    }

    pub(crate) fn optional(&mut self, value: Option<u64>) -> &mut Encoder {
        self.flag(value.is_some()).u64(value.unwrap_or(0))
    }

    pub(crate) fn range(&mut self, range: &Range<u64>) -> &mut Encoder {
        self.u64(range.start).u64(range.end)
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) -> &mut Encoder {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(crate) fn length(&mut self, length: usize) -> &mut Encoder {
        self.u32(length.try_into().unwrap_or(u32::MAX))
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) -> &mut Encoder {
        self.length(bytes.len()).raw(bytes)
    }

    /// At most 255 bytes, after a length of one byte.
    pub(crate) fn short_bytes(&mut self, bytes: &[u8]) -> &mut Encoder {
        assert!(bytes.len() <= u8::MAX.into(), "nobody has checked this length");
        self.u8(bytes.len().try_into().unwrap_or(u8::MAX)).raw(bytes)
    }

    pub(crate) fn text(&mut self, text: &str) -> &mut Encoder {
        self.bytes(text.as_bytes())
    }

    pub(crate) fn list<T>(
        &mut self,
        items: &[T],
        put: impl for<'a> Fn(&'a mut Encoder, &T) -> &'a mut Encoder,
    ) -> &mut Encoder {
        items.iter().fold(self.length(items.len()), put)
    }

    pub(crate) fn finish(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.0)
    }
}

/// Has the bytes that are not read yet. Each method returns `None` if they are too few, or invalid.
#[derive(Debug)]
pub(crate) struct Decoder<'a>(pub(crate) &'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(crate) fn flag(&mut self) -> Option<bool> {
        self.u8().filter(|value| *value <= 1).map(|value| value == 1)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7F) << shift;
            if byte <= 0x7F {
                return (u64::from(byte) <= u64::MAX >> shift).then_some(value);
            }
        }
        None
    }

    pub(crate) fn optional(&mut self) -> Option<Option<u64>> {
        let is_there = self.flag()?;
        self.u64().map(|value| is_there.then_some(value))
    }

    pub(crate) fn range(&mut self) -> Option<Range<u64>> {
        Some(self.u64()?..self.u64()?)
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()? as usize;
        self.0.split_off(..length)
    }

    pub(crate) fn short_bytes(&mut self) -> Option<&'a [u8]> {
        let length = usize::from(self.u8()?);
        self.0.split_off(..length)
    }

    pub(crate) fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    /// `item` must read at least one byte.
    pub(crate) fn list<T>(&mut self, item: impl Fn(&mut Decoder<'a>) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        for _ in 0..self.u32()? {
            items.push(item(self)?);
        }
        Some(items)
    }
}

/// SipHash-2-4 with a key of zeros. Strangers can choose keys, but cannot give many of them one hash.
#[expect(deprecated, reason = "files store the hash, and the newer hasher may change its algorithm")]
pub(crate) fn stable_hash(key: &[u8]) -> u64 {
    let mut hasher = std::hash::SipHasher::new();
    hasher.write(key);
    hasher.finish()
}
