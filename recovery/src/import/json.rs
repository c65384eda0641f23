//! Takes the record out of a JSON object while that object is read.
//!
//! serde would keep two copies of a string, and abort if the memory ends first. So it gets only the rest of
//! the object. Invariant: serde still judges every escape, and all the syntax outside of the record.

use std::io::{self, BufRead, Read};

use super::record::{append, read_until};

/// The most that an object may have apart from its record.
const MOST_REST_BYTES: usize = 1 << 20;
pub(super) const BAD_HEX: &str = "`hex` must have two hex digits for each byte";
const UNFINISHED: &str = "the input ends inside a string";

/// One object of the input. It ends at the first `}` outside of a string, because no valid one is nested.
#[derive(Default)]
pub(super) struct Split {
    /// The object, with an empty string in place of `content`.
    pub(super) rest: Vec<u8>,
    /// The decoded value of the first `text` or `hex`.
    pub(super) content: Option<Vec<u8>>,
}

impl Split {
    pub(super) fn read(input: &mut impl BufRead) -> io::Result<Split> {
        let mut split = Split::default();
        while let Some(byte) = read_until(input, |byte| matches!(byte, b'"' | b'}'), |it| split.keep(it))? {
            if byte == b'}' {
                split.keep(b"}")?;
                break;
            }
            split.string(input)?;
        }
        Ok(split)
    }

    fn keep(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.rest.len() + bytes.len() > MOST_REST_BYTES {
            return Err(io::Error::other("the object has more than 1 MiB outside of `text` and `hex`"));
        }
        self.rest.extend_from_slice(bytes);
        Ok(())
    }

    /// Reads a string whose opening quote has been consumed.
    fn string(&mut self, input: &mut impl BufRead) -> io::Result<()> {
        let key = self.rest.trim_ascii_end().strip_suffix(b":").filter(|_| self.content.is_none());
        let key = key.unwrap_or_default().trim_ascii_end();
        if key.ends_with(b"\"text\"") {
            self.content = Some(text(input)?);
        } else if key.ends_with(b"\"hex\"") {
            self.content = Some(hex(input)?);
        } else {
            self.keep(b"\"")?;
            return self.keep_string(input);
        }
        self.keep(b"\"\"")
    }

    fn keep_string(&mut self, input: &mut impl BufRead) -> io::Result<()> {
        while read_plain(input, |part| self.keep(part))? == Stop::Escape {
            self.keep(&[b'\\', next_byte(input)?])?;
        }
        self.keep(b"\"")
    }
}

#[derive(PartialEq)]
enum Stop {
    Escape,
    Quote,
}

/// Passes on the bytes of a string, up to its next backslash or its end.
fn read_plain(input: &mut impl BufRead, each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<Stop> {
    match read_until(input, |byte| (byte == b'"') | (byte == b'\\') | (byte < b' '), each)? {
        Some(b'"') => Ok(Stop::Quote),
        Some(b'\\') => Ok(Stop::Escape),
        Some(_) => Err(io::Error::other("control character in a string. Its closing quote may be missing")),
        None => Err(io::Error::other(UNFINISHED)),
    }
}

/// Passes on the decoded bytes of a string, in parts.
fn decode(input: &mut impl BufRead, mut each: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut quoted = Vec::new();
    while read_plain(input, &mut each)? == Stop::Escape {
        each(escaped_character(input, &mut quoted)?.encode_utf8(&mut [0; 4]).as_bytes())?;
    }
    Ok(())
}

/// Reads an escape whose backslash has been consumed. `quoted` is a buffer.
fn escaped_character(input: &mut impl BufRead, quoted: &mut Vec<u8>) -> io::Result<char> {
    let kind = next_byte(input)?;
    quoted.clear();
    quoted.extend([b'"', b'\\', kind]);
    if kind == b'u' {
        input.take(4).read_to_end(quoted)?;
    }
    // The first half of a surrogate pair needs the escape that follows it.
    if let [_, _, b'u', b'd' | b'D', b'8' | b'9' | b'a' | b'b' | b'A' | b'B', ..] = quoted[..] {
        input.take(6).read_to_end(quoted)?;
    }
    quoted.push(b'"');
    serde_json::from_slice(quoted).map_err(|_| io::Error::other("a string has an invalid escape"))
}

fn next_byte(input: &mut impl BufRead) -> io::Result<u8> {
    read_until(input, |_| true, |_| Ok(()))?.ok_or_else(|| io::Error::other(UNFINISHED))
}

fn text(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut record = Vec::new();
    decode(input, |part| append(&mut record, part))?;
    Ok(record)
}

fn hex(input: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut record = Vec::new();
    let mut digits = Vec::new();
    decode(input, |part| {
        digits.extend_from_slice(part);
        // A part can end between the two digits of a byte.
        let pairs = digits.as_chunks::<2>().0.as_flattened();
        let bytes = hex::decode(pairs).map_err(|_| io::Error::other(BAD_HEX))?;
        digits.drain(..2 * bytes.len());
        append(&mut record, &bytes)
    })?;
    if digits.is_empty() { Ok(record) } else { Err(io::Error::other(BAD_HEX)) }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use proptest::prelude::*;

    use super::*;

    /// The buffer is so small that its end falls into every escape.
    fn split(json: &str) -> io::Result<Split> {
        Split::read(&mut BufReader::with_capacity(3, json.as_bytes()))
    }

    proptest! {
        #[test]
        fn a_text_is_decoded_as_serde_decodes_it(
            text in r#"([a}é🪨:\n]|\\["\\/bnux]|\\u(00e9|d83e|DEA8|dbff|dc00|00)|\\ud83e\\udea8){0,6}"#,
        ) {
            let found = split(&format!("{{\"what\":\"\\\"}}\", \"text\" : \"{text}\"}} next")).ok();
            let expected = serde_json::from_str::<String>(&format!("\"{text}\"")).ok();
            let rest = br#"{"what":"\"}", "text" : ""}"#.to_vec();
            let expected = expected.map(|text| (rest, Some(text.into_bytes())));
            prop_assert_eq!(found.map(|it| (it.rest, it.content)), expected);
        }
    }

    #[test]
    fn hex_needs_whole_pairs_of_digits() {
        assert_eq!(split(r#"{"hex":"00fFa1\u00310"}"#).unwrap().content.unwrap(), [0, 0xff, 0xa1, 0x10]);
        for digits in ["abc", "0g", "é"] {
            assert_eq!(split(&format!("{{\"hex\":\"{digits}\"}}")).err().unwrap().to_string(), BAD_HEX);
        }
    }

    #[test]
    fn an_object_that_never_ends_is_refused() {
        for (start, byte) in [("{\"what\":\"", b'a'), ("{\"", b'a'), ("{", b' '), ("{\"offset\":", b'1')] {
            let mut input = BufReader::new(start.as_bytes().chain(io::repeat(byte)));
            assert!(
                Split::read(&mut input).err().unwrap().to_string().contains("more than 1 MiB"),
                "{start}"
            );
        }
    }
}
