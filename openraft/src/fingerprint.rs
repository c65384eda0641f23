//! Tells whether a value has come back unchanged, although its type need not have `PartialEq`.
//!
//! A fingerprint is a hash of each call that the value makes to a serializer. Unlike an encoding, it
//! keeps `Some(None)` apart from `None`, and bytes apart from text.
//!
//! Invariant: the order within a sequence or a map does not count, because a `HashSet` or a
//! `HashMap` has another order after it is decoded.

use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde::{Serialize, ser};

pub(crate) fn of(value: &(impl Serialize + ?Sized)) -> Result<u64, Error> {
    value.serialize(Fingerprinter)
}

/// Only the `Serialize` of a type can fail.
#[derive(Debug)]
pub(crate) struct Error(String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl ser::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Error {
        Error(message.to_string())
    }
}

/// The kinds of serde's data model.
#[derive(Clone, Copy)]
enum Kind {
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    F32,
    F64,
    Char,
    Text,
    Bytes,
    None,
    Some,
    Unit,
    Newtype,
    Sequence,
    Tuple,
    Map,
    Struct,
}

/// It is one multiplication, because a `Vec<u8>` calls it for each byte.
fn join(first: u64, second: u64) -> u64 {
    const ODD: u64 = 0x9E37_79B9_7F4A_7C15;
    let product = (first.rotate_left(23).wrapping_add(ODD) ^ second).wrapping_mul(ODD);
    product ^ product >> 29
}

impl Kind {
    fn with_number(self, number: u64) -> u64 {
        join(join(0, self as u64), number)
    }

    fn with(self, content: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        self.with_number(hasher.finish())
    }
}

struct Fingerprinter;

macro_rules! scalars {
    ($($method:ident($value:ident: $type:ty) => $fingerprint:expr;)*) => {$(
        fn $method(self, $value: $type) -> Result<u64, Error> {
            Ok($fingerprint)
        }
    )*};
}

impl ser::Serializer for Fingerprinter {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Entries;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    /// In its human-readable form, a type such as `IpAddr` would look like a `String`.
    fn is_human_readable(&self) -> bool {
        false
    }

    scalars! {
        serialize_bool(value: bool) => Kind::Bool.with_number(value.into());
        serialize_i8(value: i8) => Kind::I8.with_number(value.cast_unsigned().into());
        serialize_i16(value: i16) => Kind::I16.with_number(value.cast_unsigned().into());
        serialize_i32(value: i32) => Kind::I32.with_number(value.cast_unsigned().into());
        serialize_i64(value: i64) => Kind::I64.with_number(value.cast_unsigned());
        serialize_i128(value: i128) => Kind::I128.with(value);
        serialize_u8(value: u8) => Kind::U8.with_number(value.into());
        serialize_u16(value: u16) => Kind::U16.with_number(value.into());
        serialize_u32(value: u32) => Kind::U32.with_number(value.into());
        serialize_u64(value: u64) => Kind::U64.with_number(value);
        serialize_u128(value: u128) => Kind::U128.with(value);
        serialize_f32(value: f32) => Kind::F32.with_number(value.to_bits().into());
        serialize_f64(value: f64) => Kind::F64.with_number(value.to_bits());
        serialize_char(value: char) => Kind::Char.with_number(value.into());
        serialize_str(value: &str) => Kind::Text.with(value);
        serialize_bytes(value: &[u8]) => Kind::Bytes.with(value);
        serialize_unit_struct(name: &'static str) => Kind::Unit.with(name);
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(Kind::None.with_number(0))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        Ok(Kind::Some.with_number(of(value)?))
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(Kind::Unit.with_number(0))
    }

    fn serialize_unit_variant(self, name: &'static str, _: u32, variant: &'static str) -> Result<u64, Error> {
        Ok(Kind::Unit.with((name, variant)))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<u64, Error> {
        Ok(join(Kind::Newtype.with(name), of(value)?))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<u64, Error> {
        Ok(join(Kind::Newtype.with((name, variant)), of(value)?))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts(Kind::Sequence.with_number(0)))
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        Ok(Parts(Kind::Tuple.with_number(0)))
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Parts, Error> {
        Ok(Parts(Kind::Tuple.with(name)))
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts, Error> {
        Ok(Parts(Kind::Tuple.with((name, variant))))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Entries, Error> {
        Ok(Entries { all: Parts(Kind::Map.with_number(0)), key: 0 })
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts, Error> {
        Ok(Parts(Kind::Struct.with(name)))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts, Error> {
        Ok(Parts(Kind::Struct.with((name, variant))))
    }
}

/// The fingerprint of the parts so far.
struct Parts(u64);

impl Parts {
    fn add_in_order(&mut self, part: u64) {
        self.0 = join(self.0, part);
    }

    fn add_in_any_order(&mut self, part: u64) {
        self.0 = self.0.wrapping_add(part);
    }
}

macro_rules! parts {
    ($($trait:ident::$method:ident($($name:ident)?) => $add:ident;)*) => {$(
        impl ser::$trait for Parts {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.$add(of($name)?);)?
                self.$add(of(value)?);
                Ok(())
            }

            fn end(self) -> Result<u64, Error> {
                Ok(join(self.0, 0))
            }
        }
    )*};
}

parts! {
    SerializeSeq::serialize_element() => add_in_any_order;
    SerializeTuple::serialize_element() => add_in_order;
    SerializeTupleStruct::serialize_field() => add_in_order;
    SerializeTupleVariant::serialize_field() => add_in_order;
    SerializeStruct::serialize_field(name) => add_in_order;
    SerializeStructVariant::serialize_field(name) => add_in_order;
}

struct Entries {
    all: Parts,
    /// That of the entry whose value comes next.
    key: u64,
}

impl ser::SerializeMap for Entries {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = of(key)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.all.add_in_any_order(join(self.key, of(value)?));
        Ok(())
    }

    fn end(self) -> Result<u64, Error> {
        ser::SerializeSeq::end(self.all)
    }
}
