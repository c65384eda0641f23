//! Reads and writes the primitive types of the protocol. Numbers are big-endian.
//!
//! Invariant: an array grows only by elements that were really decoded, and one [`Reader`] decodes
//! only a limited number of them.

use crate::support::limits::REQUEST_ITEMS;

/// The bytes are not what the protocol allows. The field says why.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

pub type Decoded<T> = Result<T, Malformed>;

const SHORT: Malformed = Malformed("it ends early");

#[derive(Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    items: usize,
}

/// Reads a value of the registry, from behind its version.
pub fn versioned(bytes: &[u8]) -> Decoded<Reader<'_>> {
    let mut input = Reader::of_stored(bytes);
    if input.i8()? == 1 { Ok(input) } else { Err(Malformed("a newer version of stonelogd wrote it")) }
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes, items: REQUEST_ITEMS }
    }

    /// A reader for bytes that the server has stored. Only their size limits their arrays.
    pub fn of_stored(bytes: &'a [u8]) -> Reader<'a> {
        Reader { rest: bytes, items: bytes.len() }
    }

    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub fn take(&mut self, count: usize) -> Decoded<&'a [u8]> {
        self.rest.split_off(..count).ok_or(SHORT)
    }

    #[inline]
    pub fn fixed<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        self.take(N)?.first_chunk().copied().ok_or(SHORT)
    }

    #[inline]
    pub fn i8(&mut self) -> Decoded<i8> {
        self.fixed().map(i8::from_be_bytes)
    }

    pub fn i16(&mut self) -> Decoded<i16> {
        self.fixed().map(i16::from_be_bytes)
    }

    pub fn i32(&mut self) -> Decoded<i32> {
        self.fixed().map(i32::from_be_bytes)
    }

    pub fn i64(&mut self) -> Decoded<i64> {
        self.fixed().map(i64::from_be_bytes)
    }

    #[inline]
    pub fn unsigned_varint(&mut self) -> Decoded<u64> {
        let mut number = 0_u64;
        for shift in (0..64).step_by(7) {
            let [byte] = self.fixed()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(Malformed("a number is too long"))
    }

    /// Takes `length` bytes. A negative length means null.
    #[inline]
    pub fn nullable(&mut self, length: i64) -> Decoded<Option<&'a [u8]>> {
        (length >= 0).then(|| self.take(usize::try_from(length).map_err(|_| SHORT)?)).transpose()
    }

    /// Reads null as empty.
    pub fn bytes(&mut self) -> Decoded<&'a [u8]> {
        let length = self.i32()?;
        Ok(self.nullable(length.into())?.unwrap_or_default())
    }

    pub fn text(&mut self, length: usize) -> Decoded<String> {
        String::from_utf8(self.take(length)?.to_vec()).map_err(|_| Malformed("a text is not UTF-8"))
    }

    pub fn nullable_string(&mut self) -> Decoded<Option<String>> {
        usize::try_from(self.i16()?).ok().map(|length| self.text(length)).transpose()
    }

    /// Reads null as empty.
    pub fn string(&mut self) -> Decoded<String> {
        Ok(self.nullable_string()?.unwrap_or_default())
    }

    /// Call this before decoding the elements of an array.
    pub fn count_items(&mut self, count: usize) -> Decoded<()> {
        self.items = self.items.checked_sub(count).ok_or(Malformed("its arrays have too many elements"))?;
        Ok(())
    }

    /// Reads null as empty.
    pub fn array<T>(&mut self, mut item: impl FnMut(&mut Self) -> Decoded<T>) -> Decoded<Vec<T>> {
        let count = usize::try_from(self.i32()?).unwrap_or(0);
        self.count_items(count)?;
        (0..count).map(|_| item(self)).collect()
    }
}

#[derive(Debug, Default)]
pub struct Writer(pub Vec<u8>);

/// A length as the protocol writes it. The limits keep all lengths far below `i32::MAX`.
pub fn size(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}

impl Writer {
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) -> &mut Writer {
        self.0.extend_from_slice(bytes);
        self
    }

    #[inline]
    pub fn i8(&mut self, value: i8) -> &mut Writer {
        self.raw(&value.to_be_bytes())
    }

    pub fn i16(&mut self, value: i16) -> &mut Writer {
        self.raw(&value.to_be_bytes())
    }

    pub fn i32(&mut self, value: i32) -> &mut Writer {
        self.raw(&value.to_be_bytes())
    }

    pub fn i64(&mut self, value: i64) -> &mut Writer {
        self.raw(&value.to_be_bytes())
    }

    #[inline]
    pub fn unsigned_varint(&mut self, mut value: u64) -> &mut Writer {
        while value >= 0x80 {
            self.0.push(value.to_le_bytes()[0] | 0x80);
            value >>= 7;
        }
        self.0.push(value.to_le_bytes()[0]);
        self
    }

    #[inline]
    pub fn varint(&mut self, value: i64) -> &mut Writer {
        self.unsigned_varint(((value << 1) ^ (value >> 63)).cast_unsigned())
    }

    #[inline]
    pub fn var_bytes(&mut self, bytes: Option<&[u8]>) -> &mut Writer {
        self.varint(bytes.map_or(-1, |bytes| size(bytes.len()).into())).raw(bytes.unwrap_or_default())
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Writer {
        self.i32(size(bytes.len())).raw(bytes)
    }

    /// Shortens a text that is too long. Only a message that quotes a client's text can be.
    pub fn string(&mut self, text: &str) -> &mut Writer {
        let ends = (0..=text.len().min(i16::MAX as usize)).rev();
        let text = ends.filter_map(|end| text.get(..end)).next().unwrap_or_default();
        self.i16(i16::try_from(text.len()).unwrap_or_default()).raw(text.as_bytes())
    }

    pub fn nullable_string(&mut self, text: Option<&str>) -> &mut Writer {
        match text {
            Some(text) => self.string(text),
            None => self.i16(-1),
        }
    }

    pub fn array<I: IntoIterator<IntoIter: ExactSizeIterator>>(
        &mut self,
        items: I,
        mut item: impl FnMut(&mut Writer, I::Item) -> &mut Writer,
    ) -> &mut Writer {
        let items = items.into_iter();
        self.i32(size(items.len()));
        items.for_each(|each| _ = item(self, each));
        self
    }
}
