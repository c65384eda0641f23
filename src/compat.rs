//! The names of the first release that have changed since. See the CHANGELOG for their successors.
//!
//! Invariant: this file contains only aliases, and no alias is ever removed or added. The old modules
//! `manifest` and `recovery` still have their names, so each lists its released names in its `mod.rs`.

#[deprecated(note = "use `internals::Importer`, with the feature `internals`")]
pub type LogBuilder = crate::repair::salvage::Importer;

#[deprecated(note = "use `internals::Imported`, with the feature `internals`")]
pub type Built = crate::repair::salvage::Imported;

#[deprecated(note = "use `internals::carve`, with the feature `internals`")]
pub mod carve {
    pub use crate::repair::search::carve::{
        Carved, CarvedRun, FoundBase, FoundHead, LONE_REACH, MOST_FOUND, MOST_HASHED, Wanted, carve,
        carve_for,
    };
}

#[deprecated(note = "use `internals::frame`, with the feature `internals`")]
pub mod frame {
    pub use crate::format::frame::{
        ALIGNMENT, HEADER_BYTES, Header, Kind, Lag, MAX_PAYLOAD_BYTES, PayloadChecksum, Seed, TIME_BYTES,
        TIMED_EVERY, decode_header, encode_header, frame_bytes, split_time, verifies,
    };
}

#[deprecated(note = "use `internals::names`, with the feature `internals`")]
pub mod names {
    pub use crate::format::names::{
        CONSUMERS, HISTORY, JOURNAL, LARGEST_END, LOCK, MAX_ID, QUARANTINE, REPAIR, SHARING,
        UNFINISHED_BACKUP, UNFINISHED_IMPORT, file, id_of_index, id_of_snapshot, id_of_store, index,
        is_hidden, is_snapshot, shell, store, unfinished_import,
    };
}

#[deprecated(note = "use `internals::scan`, with the feature `internals`")]
pub mod scan {
    pub use crate::format::scan::{
        Broken, Defect, Extent, Frame, MOST_PREFIXES, MOST_RUNS, Outcome, Run, Source, WINDOW_BYTES,
        Watermark, frame_at, locate, scan,
    };
}

#[deprecated(note = "use `internals::store`, with the feature `internals`")]
pub mod store {
    pub use crate::segment::store::{BASE_POSITION, Base, FIRST_FRAME, FORMAT_VERSION, Head, Origin};
}
