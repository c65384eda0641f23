//! Guards each path that the feature `internals` has in 117555e3.
//!
//! That feature may change in any release. So `.ci/released.sha256` does not list this file. Remove a
//! path here only on purpose.

#![allow(unused_imports, reason = "these paths only have to exist")]

use stonelog::internals::{
    ForeignRecords as _, Forwarded as _, Imported as _, Importer as _, Inbox as _, Lateness as _,
    OutsideJobs as _, QueueInternals as _, QueueReport as _, QueueSettings as _, Visit as _, count as _,
    from_hex as _, is_busy as _, open_for_forwarder as _, open_for_operator as _, push_within as _,
    pushed_millis as _, queue_report as _, queue_stats as _, records as _, running_jobs_of_owner as _,
    stats_of_owner as _, try_push as _, try_push_with as _, uuid as _, uuid_of_stores as _, with_size as _,
};
use stonelog::internals::{
    carve::{
        Carved as _, CarvedRun as _, FoundBase as _, FoundHead as _, LONE_REACH as _, MOST_FOUND as _,
        MOST_HASHED as _, Wanted as _, carve as _, carve_for as _,
    },
    frame::{
        ALIGNMENT as _, HEADER_BYTES as _, Header as _, Kind as _, Lag as _, MAX_PAYLOAD_BYTES as _,
        PayloadChecksum as _, Seed as _, TIME_BYTES as _, TIMED_EVERY as _, decode_header as _,
        encode_header as _, frame_bytes as _, split_time as _, verifies as _,
    },
    manifest::edit::{
        Born as _, Close as _, Edit as _, EditDefect as _, MAX_META_BYTES as _, MAX_META_KEY_BYTES as _,
        MAX_META_VALUE_BYTES as _, Seal as _,
    },
    manifest::outside::Outside as _,
    manifest::snapshot_file::{check as _, file_length as _},
    manifest::snapshots::{Entry as _, KEY as _, is_list as _, listed as _},
    manifest::state::{Contradiction as _, OffsetRanges as _, SegmentState as _, State as _},
    manifest::{
        Born as _, Close as _, ConsumerInfo as _, Edit as _, Epoch as _, FILE_NAME as _, History as _,
        Link as _, NEXT_NAME as _, OffsetRanges as _, Reading as _, Remains as _, Seal as _,
        SegmentState as _, State as _, Tail as _, consumers_in as _, read as _, remains as _,
    },
    names::{
        CONSUMERS as _, HISTORY as _, JOURNAL as _, LARGEST_END as _, LOCK as _, MAX_ID as _,
        QUARANTINE as _, REPAIR as _, SHARING as _, UNFINISHED_BACKUP as _, UNFINISHED_IMPORT as _,
        file as _, id_of_index as _, id_of_snapshot as _, id_of_store as _, index as _, is_hidden as _,
        is_snapshot as _, shell as _, store as _, unfinished_import as _,
    },
    recovery::unfinished::{Pending as _, Phase as _, numbers as _, pending as _, phase as _, place_of as _},
    recovery::verdict::{
        Assessment as _, COPY_THEN_RENAME as _, DamageFound as _, DamageKind as _, Gap as _, Placed as _,
        Proof as _, Reach as _, Rest as _, StoreFile as _, Verdict as _, assess as _, gaps as _, judge as _,
    },
    recovery::{
        Copy as _, CopyPiece as _, CutTail as _, Depth as _, Findings as _, Inspected as _,
        JournalCache as _, Listing as _, Moved as _, Plan as _, Planned as _, Recovery as _,
        SegmentFindings as _, Shortened as _, StoreFindings as _, UnnamedStore as _, WITHOUT_JOURNAL as _,
        abandon_journal as _, inspect as _, inspect_beside_writer as _, plan as _, replay_journal as _,
        through_journal as _, uncopied_journal_file as _,
    },
    salvage::{
        Conflict as _, Found as _, Imported as _, Importer as _, Inferred as _, Loose as _, Manifest as _,
        Piece as _, Placement as _, Quarantined as _, Salvage as _, Spot as _, Unplaced as _, Wishes as _,
        Written as _,
    },
    scan::{
        Broken as _, Defect as _, Extent as _, Frame as _, MOST_PREFIXES as _, MOST_RUNS as _, Outcome as _,
        Run as _, Source as _, WINDOW_BYTES as _, Watermark as _, frame_at as _, locate as _, scan as _,
    },
    store::{BASE_POSITION as _, Base as _, FIRST_FRAME as _, FORMAT_VERSION as _, Head as _, Origin as _},
};
