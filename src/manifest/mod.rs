//! The manifest: a file that lists the segments of the log. The file contains a sequence of edits.
//! Each edit is one change.
//!
//! [`edit`] encodes one edit, [`state`] applies edits, `reading` reads the MANIFEST, and [`file`]
//! writes it.
//! Invariant: a change takes effect when its edit is durable. For example, Stonelog deletes a
//! segment's files only after the `Drop` edit is durable.

pub(crate) mod catalog;
pub(crate) mod consumers;
#[path = "edit.rs"]
pub(crate) mod edit_inner;
pub(crate) mod file;
mod foreign;
mod head;
mod history;
pub(crate) mod link;
pub(crate) mod log_directory;
#[path = "outside.rs"]
pub(crate) mod outside_inner;
mod reading;
#[path = "snapshot_file.rs"]
pub(crate) mod snapshot_file_inner;
#[path = "snapshots.rs"]
pub(crate) mod snapshots_inner;
#[path = "state.rs"]
pub(crate) mod state_inner;

// Released programs can use the public names below, so these lists never change. Export a new name
// from `internals` in lib.rs. Inside the crate, each module below has all names of its file.

/// Encodes one edit.
pub mod edit {
    #[allow(unused_imports, reason = "the list can have all names")]
    pub(crate) use crate::manifest::edit_inner::*;
    pub use crate::manifest::edit_inner::{
        Born, Close, Edit, EditDefect, MAX_META_BYTES, MAX_META_KEY_BYTES, MAX_META_VALUE_BYTES, Seal,
    };
}

/// The consumers that store their positions outside the MANIFEST.
pub mod outside {
    pub use crate::manifest::outside_inner::Outside;
    #[allow(unused_imports, reason = "the list can have all names")]
    pub(crate) use crate::manifest::outside_inner::*;
}

/// The file of a snapshot.
pub mod snapshot_file {
    #[allow(unused_imports, reason = "the list can have all names")]
    pub(crate) use crate::manifest::snapshot_file_inner::*;
    pub use crate::manifest::snapshot_file_inner::{check, file_length};
}

/// The list of snapshots.
pub mod snapshots {
    #[allow(unused_imports, reason = "the list can have all names")]
    pub(crate) use crate::manifest::snapshots_inner::*;
    pub use crate::manifest::snapshots_inner::{Entry, KEY, is_list, listed};
}

/// Applies edits.
pub mod state {
    #[allow(unused_imports, reason = "the list can have all names")]
    pub(crate) use crate::manifest::state_inner::*;
    pub use crate::manifest::state_inner::{Contradiction, OffsetRanges, SegmentState, State};
}

pub use crate::format::redo::Link;
pub use consumers::{ConsumerInfo, consumers_in};
pub use edit::{Born, Close, Edit, Seal};
pub(crate) use foreign::was_our_manifest;
pub use history::{Epoch, History};
pub(crate) use reading::{
    Ending, MAX_FILE_BYTES, ending_if_unchanged, interpret, read_beside_writer, read_from, remains_of,
    uuid_of,
};
pub use reading::{FILE_NAME, NEXT_NAME, Reading, Remains, Tail, read, remains};
pub use state::{OffsetRanges, SegmentState, State};
