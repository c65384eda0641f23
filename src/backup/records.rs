//! Reads single records from any of the backups, without a restore.
//!
//! Invariant: a record counts only if its checksum is valid, it was durable, and the log had the same record at
//! that offset. After a restore, another history can have other records there.

use std::ops::Range;

use super::part::{Part, overlap, parts, within};
use super::vault::{Found, Vault};
use crate::error::{Error, Result};
use crate::format::frame::{HEADER_BYTES, split_time};
use crate::format::scan::{self, Frame, Source};
use crate::manifest::catalog::Catalog;
use crate::manifest::{History, OffsetRanges, State};
use crate::segment::store::FIRST_FRAME;

/// Calls `found` once with each of the `wanted` records of `log` that a backup has.
pub(super) fn read(
    vault: &dyn Vault,
    log: &State,
    mut wanted: OffsetRanges,
    found: &mut dyn FnMut(&[u8]),
) -> Result<()> {
    for number in vault.numbers().iter().rev() {
        if wanted.is_empty() {
            break;
        }
        let Found::Backup(catalog) = vault.catalog(*number)? else { continue };
        if catalog.state.uuid != log.uuid {
            let why = "these are the backups of another log. Check the path".to_string();
            return Err(Error::InvalidOption { option: "backups", why });
        }
        let valid = 0..catalog.durable_end().min(common_end(&log.history, &catalog.state.history));
        for part in parts(&catalog.state) {
            let offsets = overlap(&part.offsets(), &valid);
            for (offset, record) in read_part(vault, &catalog, part, offsets, &wanted)? {
                wanted.remove(offset..offset + 1);
                found(&record);
            }
        }
    }
    Ok(())
}

/// Both histories have the same records below this offset.
fn common_end(one: &History, other: &History) -> u64 {
    let end_in = |history: &History, of: &History| history.holds_to(of.current().id);
    end_in(one, other).or_else(|| end_in(other, one)).unwrap_or(0)
}

/// Returns the intact records of one segment that are in both `offsets` and `wanted`.
fn read_part(
    vault: &dyn Vault,
    catalog: &Catalog,
    part: Part,
    offsets: Range<u64>,
    wanted: &OffsetRanges,
) -> Result<Vec<(u64, Vec<u8>)>> {
    let wanted = within(wanted, &offsets);
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    // The scan must check the very bytes that are returned, so they are read only once.
    let stored = vault.open(part.id, catalog.pieces(part.id))?;
    let bytes = readable_bytes(&stored, part.length);
    stored.failure()?;
    let mut records = Vec::new();
    scan::scan(bytes.as_slice(), &part.extent(FIRST_FRAME), |frame| {
        let offset = part.base.saturating_add(frame.header.ordinal.into());
        if frame.header.kind.is_record() && wanted.contains(offset) {
            records.extend(record_in(&bytes, &frame).map(|record| (offset, record.to_vec())));
        }
    });
    Ok(records)
}

/// The first `length` bytes, with zeros for those that the disk cannot read.
fn readable_bytes(source: &impl Source, length: u64) -> Vec<u8> {
    const BLOCK: usize = 4096;
    let mut bytes = vec![0; usize::try_from(length.min(source.length())).unwrap_or(0)];
    if source.read(0, &mut bytes).is_ok() {
        return bytes;
    }
    for (block, position) in bytes.chunks_mut(BLOCK).zip((0..).step_by(BLOCK)) {
        if source.read(position, block).is_err() {
            block.fill(0);
        }
    }
    bytes
}

fn record_in<'a>(bytes: &'a [u8], frame: &Frame) -> Option<&'a [u8]> {
    let start = usize::try_from(frame.position + HEADER_BYTES).ok()?;
    let payload = bytes.get(start..)?.get(..frame.header.length as usize)?;
    Some(split_time(&frame.header, payload).0)
}
