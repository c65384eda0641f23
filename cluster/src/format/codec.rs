//! Encodes and decodes numbers and byte strings for files and messages.
//!
//! Invariant: for any input, a [`Reader`] returns a value or [`Malformed`]. Decoding never panics.
//! It never allocates more memory than the size of the input.

use bytes::Bytes;

/// The bytes are not a valid encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed {0}")]
pub(crate) struct Malformed(pub(crate) &'static str);

/// Appends numbers in little-endian order.
pub(crate) trait Put {
    fn put_u8(&mut self, value: u8);
    fn put_u32(&mut self, value: u32);
    fn put_u64(&mut self, value: u64);
    fn put_u128(&mut self, value: u128);
    /// Appends `value` with a 32-bit length prefix.
    fn put_bytes(&mut self, value: &[u8]);
    /// Appends a flag for `Some` or `None`. For `Some`, the value follows the flag.
    fn put_option(&mut self, value: Option<u64>);
}

impl Put for Vec<u8> {
    fn put_u8(&mut self, value: u8) {
        self.push(value);
    }

    fn put_u32(&mut self, value: u32) {
        self.extend_from_slice(&value.to_le_bytes());
    }

    fn put_u64(&mut self, value: u64) {
        self.extend_from_slice(&value.to_le_bytes());
    }

    fn put_u128(&mut self, value: u128) {
        self.extend_from_slice(&value.to_le_bytes());
    }

    fn put_bytes(&mut self, value: &[u8]) {
        self.put_u32(length(value.len()));
        self.extend_from_slice(value);
    }

    fn put_option(&mut self, value: Option<u64>) {
        self.put_u8(u8::from(value.is_some()));
        if let Some(value) = value {
            self.put_u64(value);
        }
    }
}

/// Converts a length to 32 bits. All encoded values are much shorter than 4 GiB. On overflow,
/// returns `u32::MAX`. `Reader` rejects that length.
pub(crate) fn length(length: usize) -> u32 {
    debug_assert!(u32::try_from(length).is_ok());
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Decodes values from a buffer, one after another.
#[derive(Debug, Clone)]
pub(crate) struct Reader {
    rest: Bytes,
}

impl Reader {
    pub(crate) fn new(bytes: Bytes) -> Reader {
        Reader { rest: bytes }
    }

    /// The next `count` bytes, without copying them.
    pub(crate) fn take(&mut self, count: usize) -> Result<Bytes, Malformed> {
        if count > self.rest.len() {
            return Err(Malformed("message: it ends early"));
        }
        Ok(self.rest.split_to(count))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (array, _) = self.rest.split_first_chunk::<N>().ok_or(Malformed("message: it ends early"))?;
        let array = *array;
        bytes::Buf::advance(&mut self.rest, N);
        Ok(array)
    }

    pub(crate) fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub(crate) fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    pub(crate) fn u128(&mut self) -> Result<u128, Malformed> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes, Malformed> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    pub(crate) fn string(&mut self) -> Result<String, Malformed> {
        let bytes = self.bytes()?;
        std::str::from_utf8(&bytes).map(str::to_string).map_err(|_| Malformed("text: it is not UTF-8"))
    }

    pub(crate) fn flag(&mut self) -> Result<bool, Malformed> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(Malformed("flag")),
        }
    }

    pub(crate) fn option(&mut self) -> Result<Option<u64>, Malformed> {
        if self.flag()? { Ok(Some(self.u64()?)) } else { Ok(None) }
    }

    /// Reads the number of items that follow. `least` is the minimum size of an item in bytes.
    /// Returns an error if the remaining input is too short for all the items. This check prevents
    /// a corrupt count from causing a huge allocation.
    pub(crate) fn count(&mut self, least: usize) -> Result<usize, Malformed> {
        let count = self.u32()? as usize;
        if count.saturating_mul(least) > self.rest.len() {
            return Err(Malformed("count: the message is too short for this number of items"));
        }
        Ok(count)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn rest(self) -> Bytes {
        self.rest
    }

    /// Returns an error if there are unread bytes.
    pub(crate) fn end(self) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed("message: bytes follow its end")) }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn values_round_trip_and_truncated_input_is_rejected() {
        let mut bytes = Vec::new();
        bytes.put_u8(1);
        bytes.put_u32(2);
        bytes.put_u64(3);
        bytes.put_u128(4);
        bytes.put_bytes(b"five");
        bytes.put_option(Some(6));
        let read = |bytes: &[u8]| -> Result<_, Malformed> {
            let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
            let values = (
                reader.u8()?,
                reader.u32()?,
                reader.u64()?,
                reader.u128()?,
                reader.string()?,
                reader.option()?,
            );
            reader.end()?;
            Ok(values)
        };
        assert_eq!(read(&bytes).unwrap(), (1, 2, 3, 4, "five".to_string(), Some(6)));
        for end in 0..bytes.len() {
            assert!(read(bytes.get(..end).unwrap()).is_err(), "cut at {end}");
        }
    }

    #[test]
    fn a_forged_count_is_rejected_before_allocation() {
        let mut bytes = Vec::new();
        bytes.put_u32(u32::MAX);
        assert!(Reader::new(bytes.into()).count(1).is_err());
    }
}
