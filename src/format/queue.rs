//! What a copy of a log must know about queues: their records, their version and their segments.
//! All functions are pure.
//!
//! Invariant: a queue must be able to move any segment within its reserve. So whoever writes its records into
//! new segments keeps those as small as the queue would.

pub(crate) const MAGIC: [u8; 2] = [0xF5, b'Q'];
/// Each record begins with a header of this size. So does each item of a checkpoint.
pub(crate) const HEADER_BYTES: usize = 32;
/// The kind of a checkpoint. The kinds of jobs, and of their attempts and ends, are lower.
pub(crate) const CHECKPOINT: u8 = 5;
/// The highest kind of a record.
pub(crate) const PART: u8 = 12;

/// A MANIFEST has version 4 if this named value begins with [`VALUE_MAGIC`].
pub(crate) const VALUE_KEY: &str = "queue/settings";
pub(crate) const VALUE_MAGIC: [u8; 8] = *b"STONEQUE";
/// A MANIFEST has version 5 if this named value begins with [`VALUE_MAGIC`].
pub(crate) const VERSION_5_KEY: &str = "queue/version-5";
/// This named value changes together with the settings, so a client can tell that damage has undone a change.
pub(crate) const REVISION_KEY: &str = "queue/revision";
/// This named value has the end of the ids that workers may have seen before their pushes were durable.
pub(crate) const RESERVED_IDS_KEY: &str = "queue/reserved-ids";
/// This named value has the losses that an operator has dismissed, and the jobs that only a backup still has.
pub(crate) const LOSSES_KEY: &str = "queue/losses";

/// The segments of the smallest queue.
pub(crate) const SMALLEST_SEGMENT: u64 = 32 << 10;
pub(crate) const USUAL_SEGMENT: u64 = 1 << 20;
const LARGEST_SEGMENT: u64 = 16 << 20;

/// Whether `record` begins as one of a queue does. It may be cut after its header.
pub(crate) fn has_known_header(record: &[u8]) -> bool {
    let kind = record.strip_prefix(&MAGIC).and_then(|rest| rest.first());
    record.len() >= HEADER_BYTES && matches!(kind, Some(1..=PART))
}

pub(crate) fn most_segment_bytes(max_bytes: u64) -> u64 {
    (max_bytes / 32).clamp(SMALLEST_SEGMENT, LARGEST_SEGMENT)
}

/// Small segments free space soon. Large ones keep the MANIFEST of a long backlog short.
pub(crate) fn segment_bytes(max_bytes: u64, job_bytes: u64) -> u64 {
    segment_bytes_above(USUAL_SEGMENT, max_bytes, job_bytes)
}

/// The same for a queue whose segments begin with `least_bytes`. They still grow with the backlog.
pub(crate) fn segment_bytes_above(least_bytes: u64, max_bytes: u64, job_bytes: u64) -> u64 {
    (job_bytes / 64).next_power_of_two().max(least_bytes).min(most_segment_bytes(max_bytes))
}

/// The sizes from the one that suits a disk of `disk_bytes` up to the usual one. The reserve takes two segments,
/// so they must be small on a small disk.
pub(crate) fn segment_sizes_on(disk_bytes: u64) -> impl Iterator<Item = u64> {
    // With a power of two, most openings come to the same size.
    let smallest = (disk_bytes / 32).clamp(SMALLEST_SEGMENT, USUAL_SEGMENT);
    (smallest.ilog2()..=USUAL_SEGMENT.ilog2()).map(|exponent| 1 << exponent)
}

/// What a checkpoint stores if the segments have `actual_bytes`, where its other numbers give `usual_bytes`. It
/// is 0 unless they are smaller.
pub(crate) fn segment_exponent(actual_bytes: u64, usual_bytes: u64) -> u8 {
    let rounded = actual_bytes.next_power_of_two();
    if rounded < usual_bytes { u8::try_from(rounded.ilog2()).unwrap_or(0) } else { 0 }
}

/// The size that a `checkpoint` has stored with [`segment_exponent`], as the variant of its second item.
fn stored_segment_bytes(checkpoint: &[u8]) -> Option<u64> {
    let exponent = checkpoint.get(HEADER_BYTES + 3).filter(|exponent| **exponent > 0)?;
    Some(1u64.checked_shl(u32::from(*exponent))?.max(SMALLEST_SEGMENT))
}

/// The size of a queue's segments from `record` on. `before` is the result for the previous record. It is
/// `None` until a record shows that the log is a queue.
pub(crate) fn segment_bytes_from(record: &[u8], before: Option<u64>) -> Option<u64> {
    let Some(header) = record.first_chunk::<HEADER_BYTES>().filter(|header| header.starts_with(&MAGIC))
    else {
        return before;
    };
    match header.as_chunks::<8>().0 {
        [[_, _, CHECKPOINT, 0..=1, ..], _, job_bytes, max_bytes] => {
            let usual = segment_bytes(u64::from_le_bytes(*max_bytes), u64::from_le_bytes(*job_bytes));
            Some(stored_segment_bytes(record).map_or(usual, |stored| stored.min(usual)))
        }
        _ if has_known_header(record) => before.or(Some(SMALLEST_SEGMENT)),
        _ => before,
    }
}
