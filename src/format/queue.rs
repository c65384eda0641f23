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
/// The first and the last kind of the records that version 5 has added.
pub(crate) const LABELLED_JOB: u8 = 10;
pub(crate) const PART: u8 = 12;

/// A MANIFEST has version 4 if this named value begins with [`VALUE_MAGIC`].
pub(crate) const VALUE_KEY: &str = "queue/settings";
pub(crate) const VALUE_MAGIC: [u8; 8] = *b"STONEQUE";
/// A MANIFEST has version 5 if this named value begins with [`VALUE_MAGIC`].
pub(crate) const VERSION_5_KEY: &str = "queue/version-5";
/// This named value changes together with the settings, so a client can tell that damage has undone a change.
pub(crate) const REVISION_KEY: &str = "queue/revision";

/// The segments of the smallest queue.
pub(crate) const SMALLEST_SEGMENT: u64 = 32 << 10;
const USUAL_SEGMENT: u64 = 1 << 20;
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
    segment_bytes_on(u64::MAX, max_bytes, job_bytes)
}

/// The same on a disk that has `disk_bytes` for the queue. The reserve takes two segments, so they must be small
/// there. If the disk gets more room, they still grow with the backlog.
pub(crate) fn segment_bytes_on(disk_bytes: u64, max_bytes: u64, job_bytes: u64) -> u64 {
    // With a power of two, most openings come to the same size.
    let least = 1 << (disk_bytes / 32).clamp(SMALLEST_SEGMENT, USUAL_SEGMENT).ilog2();
    (job_bytes / 64).next_power_of_two().max(least).min(most_segment_bytes(max_bytes))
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
            Some(segment_bytes(u64::from_le_bytes(*max_bytes), u64::from_le_bytes(*job_bytes)))
        }
        [[_, _, 1..CHECKPOINT | LABELLED_JOB..=PART, ..], ..] => before.or(Some(SMALLEST_SEGMENT)),
        _ => before,
    }
}
