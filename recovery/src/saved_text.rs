//! Reads text as editors and Windows save it: UTF-8, or UTF-16 with a byte order mark.
//!
//! Invariant: invalid text is an error. Replacing it would change a record in silence.

use std::io::{self, BufRead, Read};

use encoding_rs_rw::{DecodingReader, MalformedError};

/// Yields the text of its input as UTF-8, without the byte order mark.
pub(crate) struct SavedText<R>(DecodingReader<R>);

impl<R: BufRead> SavedText<R> {
    pub(crate) fn new(input: R) -> SavedText<R> {
        // This decoder changes to UTF-16 if the input begins with such a mark.
        SavedText(DecodingReader::new(input, encoding_rs::UTF_8.new_decoder()))
    }
}

impl<R: BufRead> Read for SavedText<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match MalformedError::wrapped_in(&error) {
            Some(_) => io::Error::new(io::ErrorKind::InvalidData, INVALID),
            None => error,
        })
    }
}

const INVALID: &str =
    "the text is neither valid UTF-8, nor valid UTF-16 with a byte order mark. Save the file as UTF-8";

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> io::Result<String> {
        io::read_to_string(SavedText::new(bytes))
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "{\"a\": \"é 🪨 \u{fffd}\"}\r\n";
        let marked = format!("\u{feff}{text}");
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(read(bytes).unwrap(), text, "{bytes:x?}");
        }
        assert_eq!(read(b"").unwrap(), "");
    }

    #[test]
    fn broken_text_is_an_error() {
        let utf16 = [&b"\xff\xfea\0b"[..], b"\xff\xfe\x00\xd8a\0", b"\xff\xfe\x00\xdc", b"\xff\xfe\x00\xd8"];
        let utf8 = [&b"caf\xe9 au lait"[..], b"\xef\xbb\xbfcaf\xc3"];
        for bytes in utf16.into_iter().chain(utf8) {
            assert_eq!(read(bytes).unwrap_err().to_string(), INVALID, "{bytes:x?}");
        }
    }
}
