//! Checks and reads the paths that the operator passes to `plan`, `repair` and `undo`.

use std::io::Read;
use std::path::Path;

use stonelog::disk::{Disk, OpenMode, OsDisk};
use stonelog::internals::names;

use crate::exit::Failure;
use crate::saved_text::SavedText;

pub(super) fn check_directory(disk: &dyn Disk, directory: &Path) -> Result<(), Failure> {
    match disk.exists(directory) {
        Ok(false) => Err(Failure::Said(format!(
            "the directory {} does not exist. Choose the directory that contains MANIFEST",
            names::shell(directory)
        ))),
        _ => Ok(()),
    }
}

/// The maximum size of a plan file. Reading stops at this limit, so an oversized file causes a
/// parse error.
const MOST_PLAN_BYTES: u64 = 64 << 20;

/// Reads a text file, and converts it to UTF-8.
pub(super) fn read_whole(path: &Path) -> std::io::Result<Vec<u8>> {
    let file = OsDisk.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; usize::try_from(file.length()?.min(MOST_PLAN_BYTES)).unwrap_or(0)];
    let got = stonelog::disk::read_up_to(file.as_ref(), &mut bytes, 0)?;
    bytes.truncate(got);
    let mut text = Vec::new();
    SavedText::new(bytes.as_slice()).read_to_end(&mut text)?;
    Ok(text)
}
