//! When the records of a log were written.
//!
//! The MANIFEST has the times of the complete segments. Those of the others are only in their records.

use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::Serialize;
use stonelog::Log;

use super::{Segment, open};
use crate::output;
use crate::read_only::ReadOnlyDisk;

/// The times of the log's records, in milliseconds since 1970.
#[derive(Serialize)]
pub(super) struct Written {
    first_millis: Option<u64>,
    last_millis: Option<u64>,
    last_sealed_millis: Option<u64>,
    unsealed_since_millis: Option<u64>,
}

impl Written {
    pub(super) fn of(segments: &[Segment]) -> Written {
        let newest_first = || segments.iter().rev();
        Written {
            first_millis: segments.iter().find_map(|segment| segment.first_millis),
            last_millis: newest_first().find_map(|segment| segment.last_millis),
            last_sealed_millis: newest_first().filter(|it| it.is_sealed).find_map(|it| it.last_millis),
            unsealed_since_millis: segments
                .iter()
                .find(|segment| segment.state == "active")
                .and_then(|segment| segment.created_millis),
        }
    }

    pub(super) fn describe(&self) -> Option<String> {
        Some(format!("{} to {}", output::time(self.first_millis?), output::time(self.last_millis?)))
    }
}

/// Gives each unsealed segment the times of its first and its last durable record. A time that cannot
/// be read stays unknown, because the summary of a damaged log is still useful.
pub(super) fn read_unsealed_times(disk: &ReadOnlyDisk, directory: &Path, segments: &mut [Segment]) {
    let lacks_times = |segment: &Segment| !segment.is_sealed && segment.offsets.is_some();
    if !segments.iter().any(lacks_times) {
        return;
    }
    let Ok(log) = open(disk, directory) else { return };
    let durable = log.offsets();
    for segment in segments.iter_mut().filter(|segment| lacks_times(segment)) {
        let Some(offsets) = segment.offsets else { continue };
        let mut offsets = offsets.start.max(durable.start)..offsets.end.min(durable.end);
        segment.first_millis = offsets.clone().next().and_then(|offset| millis_of(&log, offset));
        segment.last_millis = offsets.next_back().and_then(|offset| millis_of(&log, offset));
    }
}

fn millis_of(log: &Log, offset: u64) -> Option<u64> {
    let time = log.written_at(offset).ok()??;
    time.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
}
