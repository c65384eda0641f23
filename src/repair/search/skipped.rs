//! Describes the files that could not be searched for missing records.
//!
//! A skipped file may contain the missing records. Invariant: the operator sees the list of skipped
//! files before accepting a loss.

use crate::disk::{self, DiskFile};
use crate::repair::files::converted::first_bytes;
use crate::repair::files::places::FileAt;

/// A file or a directory that was not searched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Skipped {
    /// The file or the directory.
    pub file: FileAt,
    /// The reason why the search skipped `file`.
    pub obstacle: Obstacle,
}

/// The reason why a file was not searched.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// The file is compressed or encoded. The value is the name of the format.
    Packed(&'static str),
    /// The file contains text, such as HTTP headers, and then an archive. The value is the length
    /// of the text in bytes.
    Prefixed(usize),
    /// The file cannot be read. The value is the error.
    Unreadable(String),
}

/// Recognises a compressed or encoded file by its first bytes. Returns the name of the format.
fn format_of(first: &[u8]) -> Option<&'static str> {
    const FORMATS: &[(&[u8], &str)] = &[
        (b"\x1f\x8b\x08", "gzip"),
        (b"\x28\xb5\x2f\xfd", "zstd"),
        (b"\xfd7zXZ\0", "xz"),
        (b"BZh", "bzip2"),
        (b"\x04\x22\x4d\x18", "lz4"),
        (b"PK\x03\x04", "zip"),
        (b"\x1f\x9d\x90", "gzip"),
        (b"\x5d\0\0\x80\0\xff", "xz"),
        (b"LZIP", "lzip"),
        (b"\x89LZO", "lzop"),
        (b"7z\xbc\xaf", "7z"),
        (b"Rar!\x1a", "rar"),
        (b"hsqs", "squashfs"),
        (b"KDMV", "vmdk"),
        (b"QFI\xfb", "qcow2"),
        (b"\x78\x01", "zlib"),
        (b"\x78\x5e", "zlib"),
        (b"\x78\x9c", "zlib"),
        (b"\x78\xda", "zlib"),
        (b"PACK\0\0\0", "git"),
        (b"Salted__", "encrypted"),
        (b"age-encryption.org", "encrypted"),
        (b"-----BEGIN PGP MESSAGE", "encrypted"),
        (b"begin 6", "uuencode"),
        // The magic bytes of a store, a MANIFEST, or a gzip file, encoded as text.
        (b"U1RPTkV", "base64"),
        (b"H4sI", "base64"),
        (b"53544f4e45", "hex"),
        (b"00000000: 5354 4f4e", "xxd"),
    ];
    FORMATS.iter().find(|(magic, _)| first.starts_with(magic)).map(|(_, name)| *name)
}

/// Returns the name of the format if `file` is compressed or encoded. The search cannot read these
/// formats. A tar archive counts as compressed only if it contains a compressed file.
pub(crate) fn packing(file: &dyn DiskFile) -> Option<Obstacle> {
    const BLOCK: u64 = 512;
    let block = |position| {
        let mut bytes = [0; 512];
        disk::read_up_to(file, &mut bytes, position).ok().map(|_| bytes)
    };
    let mut position = 0;
    while let Some(length) = tar_member_length(&block(position)?) {
        if length > 0 && format_of(&block(position + BLOCK)?).is_some() {
            return Some(Obstacle::Packed("tar"));
        }
        position += BLOCK + length.next_multiple_of(BLOCK);
    }
    let first = first_bytes(file);
    let is_mail = || {
        !first.contains(&0) && String::from_utf8_lossy(&first).contains("Content-Transfer-Encoding: base64")
    };
    format_of(&first)
        .or_else(|| is_mail().then_some("mail"))
        .map(Obstacle::Packed)
        .or_else(|| text_before_archive(&first).map(Obstacle::Prefixed))
}

/// If a file contains lines of text and then an archive, returns the length of the text in bytes.
fn text_before_archive(first: &[u8]) -> Option<usize> {
    let binary = first.iter().position(|byte| *byte < b'\t')?;
    (1..binary)
        .find(|at| matches!(first.get(at - 1..), Some([b'\n', rest @ ..]) if format_of(rest).is_some()))
}

fn tar_member_length(header: &[u8]) -> Option<u64> {
    header.get(257..262).filter(|magic| magic == b"ustar")?;
    u64::from_str_radix(std::str::from_utf8(header.get(124..135)?).ok()?.trim(), 8).ok()
}
