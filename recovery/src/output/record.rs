//! Writes the bytes of a record as text, as hexadecimal digits, or inside JSON.
//!
//! Invariants: no control character of a record reaches the output. The functions that write make no copy of
//! the record, because it can have 256 MiB.

use std::borrow::Cow;
use std::fmt;
use std::io::{self, Write};

use serde::{Serialize, Serializer};
use stonelog::internals::names;

/// Whether the character can move the cursor, end the line, or reorder the text after it.
fn harms_terminal(character: char) -> bool {
    // Many scripts need these to join letters, or to part words.
    let is_spelling = matches!(character, '\u{200b}'..='\u{200d}');
    let is_arabic_letter_mark = character == '\u{61c}';
    names::is_hidden(character) && !is_spelling || is_arabic_letter_mark
}

fn is_printable(byte: u8) -> bool {
    (b' '..=b'~').contains(&byte)
}

/// Whether `bytes` are ASCII that needs no escape.
pub(crate) fn is_plain(bytes: &[u8]) -> bool {
    // The inner loop has no branch, so that the compiler can use vector instructions.
    let is_all_plain =
        |part: &[u8]| part.iter().fold(true, |all, byte| all & is_printable(*byte) & (*byte != b'\\'));
    bytes.chunks(256).all(is_all_plain)
}

fn hex_digits(byte: u8) -> [u8; 2] {
    let digit = |value: u8| if value < 10 { b'0' + value } else { b'a' - 10 + value };
    [digit(byte >> 4), digit(byte & 15)]
}

/// Writes `text`, but passes each character that `needs_escape` to `escape` instead.
fn write_text<W: Write + ?Sized>(
    to: &mut W,
    text: &str,
    needs_escape: impl Fn(char) -> bool,
    escape: impl Fn(&mut W, char) -> io::Result<()>,
) -> io::Result<()> {
    let bytes = text.as_bytes();
    let mut done = 0;
    for (at, character) in text.char_indices().filter(|(_, character)| needs_escape(*character)) {
        to.write_all(bytes.get(done..at).unwrap_or_default())?;
        escape(to, character)?;
        done = at + character.len_utf8();
    }
    to.write_all(bytes.get(done..).unwrap_or_default())
}

/// Writes bytes as one line of text. Escapes invalid UTF-8, and what can harm a terminal.
pub(crate) fn write_escaped<W: Write>(to: &mut W, bytes: &[u8]) -> io::Result<()> {
    if is_plain(bytes) {
        return to.write_all(bytes);
    }
    // Escape backslashes, so that literal data never looks like an escape sequence.
    let needs_escape = |character| character == '\\' || harms_terminal(character);
    let escape = |to: &mut W, character: char| {
        character.escape_debug().try_for_each(|it| to.write_all(it.encode_utf8(&mut [0; 4]).as_bytes()))
    };
    for chunk in bytes.utf8_chunks() {
        write_text(to, chunk.valid(), needs_escape, escape)?;
        for byte in chunk.invalid() {
            let [high, low] = hex_digits(*byte);
            to.write_all(&[b'\\', b'x', high, low])?;
        }
    }
    Ok(())
}

/// The text that [`write_escaped`] writes.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = Vec::with_capacity(bytes.len());
    // Writing to memory cannot fail, and the result is UTF-8.
    let _ = write_escaped(&mut text, bytes);
    String::from_utf8(text).unwrap_or_default()
}

/// Returns plain text as it is, and escapes anything that could disturb a terminal.
pub(crate) fn for_terminal(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.chars().any(|it| it != '\t' && harms_terminal(it)) => Cow::Borrowed(text),
        _ => Cow::Owned(escaped(bytes)),
    }
}

/// Writes bytes in the same way as `hexdump -C`.
pub(crate) fn write_hexdump(to: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    let address = |position: usize| u32::try_from(position).unwrap_or(u32::MAX).to_be_bytes().map(hex_digits);
    for (row, position) in bytes.chunks(16).zip((0..).step_by(16)) {
        let mut digits = [b' '; 52];
        for (places, half) in digits[2..].as_chunks_mut::<25>().0.iter_mut().zip(row.chunks(8)) {
            for (place, byte) in places.as_chunks_mut::<3>().0.iter_mut().zip(half) {
                place[..2].copy_from_slice(&hex_digits(*byte));
            }
        }
        let mut letters = [b'|'; 17];
        for (place, byte) in letters[1..].iter_mut().zip(row) {
            *place = if is_printable(*byte) { *byte } else { b'.' };
        }
        to.write_all(address(position).as_flattened())?;
        to.write_all(&digits)?;
        to.write_all(letters.get(..=row.len()).unwrap_or_default())?;
        to.write_all(b"|\n")?;
    }
    to.write_all(address(bytes.len()).as_flattened())?;
    to.write_all(b"\n")
}

/// Bytes that JSON shows as a string of hexadecimal digits.
pub(crate) struct Hex<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chunks(4096).try_for_each(|part| {
            let digits: Vec<[u8; 2]> = part.iter().copied().map(hex_digits).collect();
            f.write_str(str::from_utf8(digits.as_flattened()).map_err(|_| fmt::Error)?)
        })
    }
}

impl Serialize for Hex<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Escapes the control characters above U+001F, because serde does not escape them. The result is
/// still valid JSON, because these characters occur only inside strings.
pub(super) fn write_json<W: Write + ?Sized>(to: &mut W, json: &str) -> io::Result<()> {
    if is_plain(json.as_bytes()) {
        return to.write_all(json.as_bytes());
    }
    let is_hidden = |character: char| character >= ' ' && names::is_hidden(character);
    write_text(to, json, is_hidden, |to, character| write!(to, "\\u{:04x}", u32::from(character)))
}

/// Compact JSON whose strings pass through [`write_json`].
pub(super) struct VisibleJson;

impl serde_json::ser::Formatter for VisibleJson {
    fn write_string_fragment<W: Write + ?Sized>(&mut self, to: &mut W, fragment: &str) -> io::Result<()> {
        write_json(to, fragment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_reaches_a_terminal_unescaped() {
        assert_eq!(escaped("grün \"5\" \\\n\u{1b}[2J".as_bytes()), "grün \"5\" \\\\\\n\\u{1b}[2J");
        assert_eq!(escaped(b"ab\xffc\x80"), "ab\\xffc\\x80");
        let long = "a".repeat(300);
        assert_eq!(escaped(format!("{long}\x7f").as_bytes()), format!("{long}\\u{{7f}}"));
    }

    #[test]
    fn json_escapes_what_serde_does_not() {
        let mut json = Vec::new();
        let value = ("a\n\u{7f}é\u{202e}", Hex(b"\x00\x9f\xff"));
        value.serialize(&mut serde_json::Serializer::with_formatter(&mut json, VisibleJson)).unwrap();
        assert_eq!(String::from_utf8(json).unwrap(), "[\"a\\n\\u007fé\\u202e\",\"009fff\"]");
    }

    #[test]
    fn hexdump_uses_the_canonical_format() {
        let mut text = Vec::new();
        write_hexdump(&mut text, b"0123456789abcdef\x00!").unwrap();
        assert_eq!(
            Vec::from_iter(str::from_utf8(&text).unwrap().lines()),
            [
                "00000000  30 31 32 33 34 35 36 37  38 39 61 62 63 64 65 66  |0123456789abcdef|",
                "00000010  00 21                                             |.!|",
                "00000012",
            ]
        );
    }

    #[test]
    fn a_large_record_is_not_copied() {
        let record: Vec<u8> = (0..=255).cycle().take(1 << 20).collect();
        let memory = allocation_counter::measure(|| {
            write_hexdump(&mut io::sink(), &record).unwrap();
            write_escaped(&mut io::sink(), &record).unwrap();
            let mut json = serde_json::Serializer::with_formatter(io::sink(), VisibleJson);
            Hex(&record).serialize(&mut json).unwrap();
        });
        assert!(memory.bytes_max < 64 << 10, "{memory:?}");
    }
}
