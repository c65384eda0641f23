//! Turns the declarations in `messages` into decoders and encoders, for the classic and the flexible
//! encoding.
//!
//! Invariant: no length or count from a client sizes an allocation. A text is copied only after its
//! bytes were found, and an array grows only by elements that were decoded, up to `REQUEST_ITEMS`.

use bytes::Bytes;

use super::codec::{Decoded, Malformed, Reader, Writer, size};

/// Kafka's limit, also in the flexible encoding. Stored texts rely on it.
const TEXT_BYTES: usize = i16::MAX as usize;
/// Smaller records are copied into the answer, because each chunk costs the kernel more than that.
const OWN_CHUNK_BYTES: usize = 2048;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub u128);

/// Record batches in an answer. They go to the socket as they are.
#[derive(Debug, Clone, Default)]
pub struct Records(pub Vec<Bytes>);

/// The rest of a request.
pub struct Input<'a> {
    pub reader: Reader<'a>,
    pub frame: &'a Bytes,
    pub version: i16,
    pub is_flexible: bool,
}

impl<'a> Input<'a> {
    /// `None` means null. `classic` reads the length of the classic encoding.
    fn length(&mut self, classic: fn(&mut Reader<'a>) -> Decoded<i32>) -> Decoded<Option<usize>> {
        Ok(match self.is_flexible {
            true => {
                self.reader.unsigned_varint()?.checked_sub(1).map(|it| it.try_into().unwrap_or(usize::MAX))
            }
            false => classic(&mut self.reader)?.try_into().ok(),
        })
    }

    /// Reads null as empty.
    fn bytes(&mut self) -> Decoded<&'a [u8]> {
        let length = self.length(Reader::i32)?;
        self.reader.take(length.unwrap_or(0))
    }

    pub fn skip_tags(&mut self) -> Decoded<()> {
        let count = if self.is_flexible { self.reader.unsigned_varint()? } else { 0 };
        for _ in 0..count {
            let (_tag, length) = (self.reader.unsigned_varint()?, self.reader.unsigned_varint()?);
            self.reader.take(length.try_into().unwrap_or(usize::MAX))?;
        }
        Ok(())
    }
}

/// The beginning of an answer.
pub struct Output {
    chunks: Vec<Bytes>,
    writer: Writer,
    pub version: i16,
    is_flexible: bool,
}

impl Output {
    pub fn new(version: i16, is_flexible: bool) -> Output {
        Output { chunks: Vec::new(), writer: Writer::default(), version, is_flexible }
    }

    /// Writes the length of bytes or of an array. `None` means null.
    fn length(&mut self, length: Option<usize>) {
        match self.is_flexible {
            true => self.writer.unsigned_varint(length.map_or(0, |length| length as u64 + 1)),
            false => self.writer.i32(length.map_or(-1, size)),
        };
    }

    pub fn no_tags(&mut self) {
        if self.is_flexible {
            self.writer.i8(0);
        }
    }

    /// Writes the only tagged field of a struct, unless it has its default.
    pub fn tagged_code(&mut self, tag: u64, code: i16) {
        match self.is_flexible && code != 0 {
            true => _ = self.writer.i8(1).unsigned_varint(tag).i8(2).i16(code),
            false => self.no_tags(),
        }
    }

    /// Writes the tagged fields 0, 1, 2 and so on. None may have records.
    pub fn tags(&mut self, fields: &[&dyn Encode]) {
        if self.is_flexible {
            self.writer.unsigned_varint(fields.len() as u64);
            for (tag, field) in (0..).zip(fields) {
                let mut own = Output::new(self.version, true);
                field.encode(&mut own);
                self.writer
                    .unsigned_varint(tag)
                    .unsigned_varint(own.writer.0.len() as u64)
                    .raw(&own.writer.0);
            }
        }
    }

    fn end_chunk(&mut self) {
        if !self.writer.0.is_empty() {
            self.chunks.push(std::mem::take(&mut self.writer.0).into());
        }
    }

    /// The chunks of the whole answer. The first one is its length.
    pub fn finish(mut self) -> Vec<Bytes> {
        self.end_chunk();
        let length = size(self.chunks.iter().map(Bytes::len).sum());
        self.chunks.insert(0, Bytes::copy_from_slice(&length.to_be_bytes()));
        self.chunks
    }
}

pub trait Decode: Sized {
    fn decode(input: &mut Input<'_>) -> Decoded<Self>;
}

pub trait Encode {
    fn encode(&self, out: &mut Output);
}

macro_rules! numbers {
    ($($number:ident)*) => {$(
        impl Decode for $number {
            fn decode(input: &mut Input<'_>) -> Decoded<$number> {
                input.reader.$number()
            }
        }

        impl Encode for $number {
            fn encode(&self, out: &mut Output) {
                out.writer.$number(*self);
            }
        }
    )*};
}

numbers!(i8 i16 i32 i64);

impl Decode for bool {
    fn decode(input: &mut Input<'_>) -> Decoded<bool> {
        Ok(input.reader.i8()? != 0)
    }
}

impl Encode for bool {
    fn encode(&self, out: &mut Output) {
        out.writer.i8((*self).into());
    }
}

impl Decode for Uuid {
    fn decode(input: &mut Input<'_>) -> Decoded<Uuid> {
        input.reader.fixed().map(u128::from_be_bytes).map(Uuid)
    }
}

impl Encode for Uuid {
    fn encode(&self, out: &mut Output) {
        out.writer.raw(&self.0.to_be_bytes());
    }
}

impl Decode for Option<Uuid> {
    fn decode(input: &mut Input<'_>) -> Decoded<Option<Uuid>> {
        Uuid::decode(input).map(Some)
    }
}

impl Encode for Option<Uuid> {
    fn encode(&self, out: &mut Output) {
        self.unwrap_or_default().encode(out);
    }
}

impl Decode for Option<String> {
    fn decode(input: &mut Input<'_>) -> Decoded<Option<String>> {
        match input.length(|reader| reader.i16().map(i32::from))? {
            Some(length) if length > TEXT_BYTES => Err(Malformed("a text is too long")),
            length => length.map(|length| input.reader.text(length)).transpose(),
        }
    }
}

/// Reads null as empty.
impl Decode for String {
    fn decode(input: &mut Input<'_>) -> Decoded<String> {
        Option::decode(input).map(Option::unwrap_or_default)
    }
}

/// Shortens a text that is too long. Only a message that quotes a client's text can be.
impl Encode for String {
    fn encode(&self, out: &mut Output) {
        if !out.is_flexible {
            out.writer.string(self);
            return;
        }
        let text = (0..=self.len().min(TEXT_BYTES)).rev().find_map(|end| self.get(..end)).unwrap_or_default();
        out.length(Some(text.len()));
        out.writer.raw(text.as_bytes());
    }
}

impl Encode for Option<String> {
    fn encode(&self, out: &mut Output) {
        match self {
            Some(text) => text.encode(out),
            None if out.is_flexible => out.length(None),
            None => (-1_i16).encode(out),
        }
    }
}

/// A copy, which does not keep the whole request in memory.
impl Decode for Vec<u8> {
    fn decode(input: &mut Input<'_>) -> Decoded<Vec<u8>> {
        input.bytes().map(<[u8]>::to_vec)
    }
}

impl Encode for Vec<u8> {
    fn encode(&self, out: &mut Output) {
        out.length(Some(self.len()));
        out.writer.raw(self);
    }
}

/// A part of the request, without a copy.
impl Decode for Bytes {
    fn decode(input: &mut Input<'_>) -> Decoded<Bytes> {
        input.bytes().map(|bytes| input.frame.slice_ref(bytes))
    }
}

impl Encode for Bytes {
    fn encode(&self, out: &mut Output) {
        out.length(Some(self.len()));
        out.writer.raw(self);
    }
}

impl Decode for Records {
    fn decode(input: &mut Input<'_>) -> Decoded<Records> {
        Bytes::decode(input).map(|bytes| Records(vec![bytes]))
    }
}

impl Encode for Records {
    fn encode(&self, out: &mut Output) {
        out.length(Some(self.0.iter().map(Bytes::len).sum()));
        for chunk in &self.0 {
            // An empty chunk can hold the answer's share of memory until it is sent.
            if (1..OWN_CHUNK_BYTES).contains(&chunk.len()) {
                out.writer.raw(chunk);
            } else {
                out.end_chunk();
                out.chunks.push(chunk.clone());
            }
        }
    }
}

impl<T: Decode> Decode for Option<Vec<T>> {
    fn decode(input: &mut Input<'_>) -> Decoded<Option<Vec<T>>> {
        let Some(count) = input.length(Reader::i32)? else { return Ok(None) };
        input.reader.count_items(count)?;
        (0..count).map(|_| T::decode(input)).collect::<Decoded<_>>().map(Some)
    }
}

/// Reads null as empty.
impl<T: Decode> Decode for Vec<T> {
    fn decode(input: &mut Input<'_>) -> Decoded<Vec<T>> {
        Option::decode(input).map(Option::unwrap_or_default)
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn encode(&self, out: &mut Output) {
        out.length(Some(self.len()));
        self.iter().for_each(|item| item.encode(out));
    }
}

impl<T: Encode> Encode for Option<Vec<T>> {
    fn encode(&self, out: &mut Output) {
        match self {
            Some(items) => items.encode(out),
            None => out.length(None),
        }
    }
}

/// Defines a struct and its defaults. It has no `Debug`, because a request can contain a password.
macro_rules! message {
    ($name:ident { $($field:ident: $type:ty $(= $default:expr)?,)* }) => {
        #[derive(Clone)]
        #[allow(dead_code, reason = "a declaration has every field, also those that no handler needs")]
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> $name {
                $name { $($field: None$(.or(Some($default)))?.unwrap_or_default(),)* }
            }
        }
    };
}

macro_rules! decoder {
    ($name:ident { $($field:ident $([$versions:expr])?,)* }) => {
        impl $crate::protocol::wire::Decode for $name {
            fn decode(input: &mut $crate::protocol::wire::Input<'_>) -> $crate::protocol::codec::Decoded<$name> {
                let mut message = $name::default();
                $(if true $(&& ($versions).contains(&input.version))? {
                    message.$field = $crate::protocol::wire::Decode::decode(input)?;
                })*
                input.skip_tags().map(|()| message)
            }
        }
    };
}

macro_rules! encoder {
    (@tags $out:ident) => { $out.no_tags() };
    (@tags $out:ident $tag:literal $code:expr) => { $out.tagged_code($tag, $code) };
    ($name:ident { $($field:ident $([$versions:expr])?,)* } $($tag:literal $tagged:ident)?) => {
        impl $crate::protocol::wire::Encode for $name {
            fn encode(&self, out: &mut $crate::protocol::wire::Output) {
                $(if true $(&& ($versions).contains(&out.version))? {
                    $crate::protocol::wire::Encode::encode(&self.$field, out);
                })*
                $crate::protocol::wire::encoder!(@tags out $($tag self.$tagged)?);
            }
        }
    };
}

/// Only the commands and the clients of the simulation encode a request, and decode an answer.
macro_rules! request {
    ($(struct $name:ident { $($field:ident: $type:ty $([$versions:expr])? $(= $default:expr)?,)* })*) => {$(
        $crate::protocol::wire::message!($name { $($field: $type $(= $default)?,)* });
        $crate::protocol::wire::decoder!($name { $($field $([$versions])?,)* });
        $crate::protocol::wire::encoder!($name { $($field $([$versions])?,)* });
    )*};
}

macro_rules! answer {
    ($(
        struct $name:ident { $($field:ident: $type:ty $([$versions:expr])? $(= $default:expr)?,)* }
        $(=> tag $tag:literal $tagged:ident;)?
    )*) => {$(
        $crate::protocol::wire::message!($name { $($field: $type $(= $default)?,)* $($tagged: i16,)? });
        $crate::protocol::wire::encoder!($name { $($field $([$versions])?,)* } $($tag $tagged)?);
        $crate::protocol::wire::decoder!($name { $($field $([$versions])?,)* });
    )*};
}

pub(super) use {answer, decoder, encoder, message, request};
