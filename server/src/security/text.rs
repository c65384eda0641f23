//! Reads the files that operators edit: users, certificates and settings.
//!
//! Invariant: how an editor has saved a file changes nothing. Bytes that are no text are an error.

use std::io::Read;
use std::path::Path;

use stonelog_cluster::offline::tool::check_local;

/// A wrong path can name a device that never ends.
const MOST_BYTES: u64 = 64 << 20;

/// The text, without byte order marks, and with `\n` at the end of its lines.
pub fn read(path: &Path) -> Result<String, String> {
    check_local(path)?;
    let (name, mut bytes) = (path.display(), Vec::new());
    let count = std::fs::File::open(path).and_then(|file| file.take(MOST_BYTES + 1).read_to_end(&mut bytes));
    if count.map_err(|error| format!("cannot read {name}: {error}"))? as u64 > MOST_BYTES {
        return Err(format!("{name} has more than {MOST_BYTES} bytes. Check the path"));
    }
    let text =
        decode(bytes).ok_or(format!("{name} is not text. Save it as UTF-8, and certificates as PEM"))?;
    // Files that were joined with `cat` have several marks.
    Ok(text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n"))
}

/// PowerShell writes UTF-16. Each of these files begins with ASCII, so a zero byte shows that too.
fn decode(bytes: Vec<u8>) -> Option<String> {
    let unit: fn([u8; 2]) -> u16 = match bytes[..] {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => u16::from_be_bytes,
        _ => return String::from_utf8(bytes).ok(),
    };
    let units: Option<Vec<u16>> = bytes.chunks(2).map(|pair| pair.try_into().ok().map(unit)).collect();
    String::from_utf16(&units?).ok()
}
