//! Finds what the user has typed in a key, a value or a header. All is pure.
//!
//! Invariant: a field matches as it is stored, and as the page shows it. `records.js` adds blanks to JSON, spells
//! out its `\u` escapes, shows control characters as pictures such as ␛, and shows binary data in hex.

use std::borrow::Cow;
use std::ops::Range;

use memchr::memmem::Finder;

use super::content::is_json;

/// Unicode has a picture for each control character of ASCII, from here on.
const PICTURES: u32 = 0x2400;
const PICTURE_OF_DELETE: char = '\u{2421}';

pub struct Needle {
    /// The bytes that the text can stand for: itself, with its pictures undone, and as hex.
    spellings: Vec<Finder<'static>>,
    /// The text as [`plain_json`] gives it.
    in_json: Option<Finder<'static>>,
}

impl Needle {
    pub fn new(text: &str) -> Needle {
        let unpictured = String::from_iter(text.chars().map(without_picture));
        let mut spellings = vec![text.as_bytes().to_vec(), unpictured.clone().into_bytes()];
        spellings.dedup();
        spellings.extend(spelled_bytes(text));
        let finder = |bytes: &Vec<u8>| Finder::new(bytes).into_owned();
        let in_json = Some(plain_json(unpictured.as_bytes())).filter(|plain| !plain.is_empty());
        Needle { spellings: spellings.iter().map(finder).collect(), in_json: in_json.as_ref().map(finder) }
    }

    pub fn is_all_of(&self, field: &[u8]) -> bool {
        self.spellings.iter().any(|it| it.needle() == field)
    }

    /// The stored bytes of a match.
    pub fn find(&self, field: &[u8]) -> Option<Range<usize>> {
        self.spellings.iter().find_map(|it| first_match(it, field)).or_else(|| self.find_in_json(field))
    }

    fn find_in_json(&self, field: &[u8]) -> Option<Range<usize>> {
        let may_be_json = matches!(field.trim_ascii_start().first(), Some(b'{' | b'['));
        let finder = self.in_json.as_ref().filter(|_| may_be_json)?;
        // Few fields match, so the whole check comes last.
        let plain = first_match(finder, &plain_json(field)).filter(|_| is_json(field))?;
        Some(source(field, plain.start)?.start..source(field, plain.end - 1)?.end)
    }

    /// The header as the page shows it, and the match in that.
    pub fn find_in_header(&self, name: &[u8], value: Option<&[u8]>) -> Option<(Vec<u8>, Range<usize>)> {
        let value = value.unwrap_or_default();
        let line = [name, b": ", value].concat();
        let shift = line.len() - value.len();
        let in_value = self.find(value).map(|found| found.start + shift..found.end + shift);
        let found = in_value.or_else(|| self.find(&line))?;
        Some((line, found))
    }
}

fn first_match(finder: &Finder<'_>, bytes: &[u8]) -> Option<Range<usize>> {
    finder.find(bytes).map(|start| start..start + finder.needle().len())
}

fn without_picture(letter: char) -> char {
    match u32::from(letter).checked_sub(PICTURES) {
        _ if letter == PICTURE_OF_DELETE => '\x7f',
        Some(code @ ..0x20) => char::from_u32(code).unwrap_or(letter),
        _ => letter,
    }
}

/// Takes `0x00ff`, and `00 ff` as the page shows it. One pair alone could be any number, so it needs the `0x`.
fn spelled_bytes(text: &str) -> Option<Vec<u8>> {
    let text = text.trim();
    let pairs: Vec<&str> = text.split_ascii_whitespace().collect();
    let is_shown_form = pairs.len() > 1 && pairs.iter().all(|pair| pair.len() == 2);
    let digits = text.strip_prefix("0x").or(is_shown_form.then_some(text))?.replace(' ', "");
    hex::decode(digits).ok().filter(|bytes| !bytes.is_empty())
}

/// Removes the blanks beside JSON's punctuation, and spells out its `\u` and `\/` escapes. It treats strings like all
/// else, because a needle can begin within one.
fn plain_json(json: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(json.len());
    for (piece, _) in plain_pieces(json) {
        plain.extend_from_slice(&piece);
    }
    plain
}

/// The bytes of `json` that have become one byte of its [`plain_json`].
fn source(json: &[u8], mut place: usize) -> Option<Range<usize>> {
    let mut start = 0;
    for (piece, length) in plain_pieces(json) {
        if place < piece.len() {
            let is_escape = piece.len() != length;
            return Some(if is_escape { start..start + length } else { start + place..start + place + 1 });
        }
        start += length;
        place -= piece.len();
    }
    None
}

/// The pieces of [`plain_json`], each with its length in `json`.
fn plain_pieces(json: &[u8]) -> impl Iterator<Item = (Cow<'_, [u8]>, usize)> {
    let is_punctuation = |byte: Option<&u8>| byte.is_some_and(|byte| b"{}[],:".contains(byte));
    let mut rest = json;
    let mut follows_punctuation = false;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let after_blanks = rest.trim_ascii_start();
        let (piece, length) = match rest.len() - after_blanks.len() {
            0 => unescaped(rest),
            blanks if follows_punctuation || is_punctuation(after_blanks.first()) => (Cow::default(), blanks),
            blanks => (rest.get(..blanks).unwrap_or_default().into(), blanks),
        };
        follows_punctuation = is_punctuation(piece.last());
        rest = rest.get(length..).unwrap_or_default();
        Some((piece, length))
    })
}

/// What the start of `json` stands for, and its length there.
fn unescaped(json: &[u8]) -> (Cow<'_, [u8]>, usize) {
    let unit = |at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix(b"\\u")?;
        hex::decode(digits).ok()?.try_into().ok().map(u16::from_be_bytes)
    };
    if let Some(first) = unit(0)
        && let Some(Ok(letter)) = char::decode_utf16([first].into_iter().chain(unit(6))).next()
    {
        return (letter.to_string().into_bytes().into(), 6 * letter.len_utf16());
    }
    let length = match json {
        [b'\\', b'/', ..] => return (b"/".into(), 2),
        // Its second backslash begins no escape.
        [b'\\', b'\\', ..] => 2,
        [b'\\', ..] => 1,
        _ => json.iter().position(|byte| *byte == b'\\' || byte.is_ascii_whitespace()).unwrap_or(json.len()),
    };
    (json.get(..length).unwrap_or_default().into(), length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(text: &str, field: &[u8]) -> bool {
        Needle::new(text).find(field).is_some()
    }

    #[test]
    fn json_matches_as_stored_and_as_shown() {
        let json = br#"{"name":"M\u00fcller \ud83d\ude00", "url":"a\/b","tags":[1,2],"raw":"\\u0041"}"#;
        let shown =
            ["Müller 😀", "\"name\": \"Müller", "a/b", "\"tags\": [\n    1,\n    2\n  ]", "[     1,     2"];
        for text in shown.into_iter().chain([r"M\u00fcller", r#""tags":[1"#, r"\\u0041"]) {
            assert!(finds(text, json), "{text}");
        }
        for text in ["Muller", "Müller😀", "\\A", "1 2", "\n"] {
            assert!(!finds(text, json), "{text}");
        }
        assert!(finds("Müller", r#"["Müller"]"#.as_bytes()));
        assert!(finds(r"M\u00fcller", r#"["Müller"]"#.as_bytes()));
    }

    #[test]
    fn pictures_hex_and_headers_match_as_shown() {
        assert!(finds("␛[31mred", b"\x1b[31mred"));
        assert!(finds("00 ff", b"\x01\x00\xff") && finds("0xff", b"\x01\x00\xff"));
        assert!(!finds("41", b"A") && !finds("0x", b"A") && !finds("0x4", b"A"));
        assert!(Needle::new("00 07").is_all_of(b"\0\x07") && !Needle::new("00 07").is_all_of(b"\0\x07\0"));
        let in_header = |text| Needle::new(text).find_in_header(b"trace", Some(b"abc"));
        assert_eq!(in_header("trace: ab"), Some((b"trace: abc".to_vec(), 0..9)));
        assert_eq!(in_header("bc"), Some((b"trace: abc".to_vec(), 8..10)));
    }

    #[test]
    fn a_match_in_json_names_the_stored_bytes() {
        let json = r#"{ "a" : [1,  2], "name":"M\u00fcller \ud83d\ude00" }"#;
        for (text, stored) in [("1, 2]", "1,  2]"), ("üll", r"\u00fcll"), ("r 😀", r"r \ud83d\ude00")] {
            assert_eq!(json.get(Needle::new(text).find(json.as_bytes()).unwrap()), Some(stored));
        }
        assert!(!finds("]ERROR", b"[12:00:00] ERROR"));
    }
}
