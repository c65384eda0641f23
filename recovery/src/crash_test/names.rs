//! Turns the bytes of a path into the text of a recording, and back.
//!
//! No real name has a NUL, so a NUL and two hexadecimal digits stand for a byte that is not UTF-8. Invariant:
//! each path comes back unchanged.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

pub(super) fn to_text(path: &Path) -> String {
    let mut text = String::new();
    for chunk in path.as_os_str().as_bytes().utf8_chunks() {
        text.push_str(&chunk.valid().replace('\0', "\x0000"));
        text.extend(chunk.invalid().iter().map(|byte| format!("\0{byte:02x}")));
    }
    text
}

pub(super) fn to_path(text: &str) -> PathBuf {
    let mut pieces = text.split('\0');
    let mut bytes = pieces.next().unwrap_or_default().as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2).unwrap_or(("00", piece));
        bytes.push(u8::from_str_radix(digits, 16).unwrap_or(0));
        bytes.extend(rest.as_bytes());
    }
    OsString::from_vec(bytes).into()
}

/// Writes each byte that is not UTF-8 like `\xff`.
pub(super) fn shown(text: &str) -> String {
    text.replace('\0', r"\x")
}
