//! The manifest: a file that lists the segments of the log. The file contains a sequence of edits.
//! Each edit is one change.
//!
//! [`edit`] encodes one edit, [`state`] applies edits, `reading` reads the MANIFEST, and [`file`]
//! writes it.
//! Invariant: a change takes effect when its edit is durable. For example, Stonelog deletes a
//! segment's files only after the `Drop` edit is durable.

pub(crate) mod catalog;
pub(crate) mod consumers;
pub mod edit;
pub(crate) mod file;
mod foreign;
mod head;
mod history;
pub(crate) mod link;
pub(crate) mod log_directory;
pub mod outside;
mod reading;
pub mod snapshot_file;
pub mod snapshots;
pub mod state;
pub(crate) mod watermark;
pub(crate) mod watermark_file;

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
pub use watermark::Watermark;
