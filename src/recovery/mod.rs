//! Recovery makes a log usable again after a crash. `log-repair` and read-only logs also use this
//! module, but skip the step that changes files.
//!
//! [`inspect()`] reads the files and returns [`Findings`], for which `offsets` decides where each
//! segment begins. [`verdict`] distinguishes an unfinished write from damage. [`plan()`] decides what
//! to do, and `apply` changes the files. The three decisions are pure functions.
//!
//! A crash during recovery is harmless. Recovery removes or shortens obsolete files only after the
//! new MANIFEST is durable. Recovery excludes an unfinished write from the log, but does not erase
//! its bytes. The bytes stay in the store file, and recovery may move that file to `quarantine/`.

pub(crate) mod apply;
mod assessment;
mod beside_writer;
mod damage;
mod findings;
mod inspect;
mod lost_truncation;
pub(crate) mod offsets;
mod parallel;
mod plan;
pub(crate) mod redo;
mod report;
mod reserved;
pub mod unfinished;
pub mod verdict;

pub use beside_writer::{Inspected, inspect_beside_writer};
pub use findings::{Findings, Listing, SegmentFindings, StoreFindings, UnnamedStore};
pub use inspect::{Depth, inspect};
pub use plan::{Copy, CopyPiece, Moved, Plan, Planned, plan};
pub use redo::{
    JournalCache, WITHOUT_JOURNAL, abandon_journal, replay_journal, through_journal, uncopied_journal_file,
};
pub use report::{CutTail, Recovery};
pub use reserved::Shortened;

pub(crate) use apply::copy_piece;
pub(crate) use damage::{describe_gap, gaps};
pub(crate) use inspect::{
    Before, find_positions, inspect_again, inspect_as, inspect_files, is_history, list, position_after,
    sectors,
};
pub(crate) use lost_truncation::is_end_in_doubt;
pub(crate) use parallel::each;
pub(crate) use plan::copy_is_named;
pub(crate) use plan::{Thrift, check_end, lost_edit, plan_with, reach_beyond, standing_damage};
pub(crate) use unfinished::refuse_unfinished;
