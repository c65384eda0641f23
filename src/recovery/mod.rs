//! Recovery: the steps that open a log after a crash. `log-repair` and read-only logs use only the
//! steps that change no files.
//!
//! [`inspect()`] reads the files and returns [`Findings`]. [`verdict`] distinguishes an unfinished
//! write from damage. [`plan()`] decides what to do, and `apply` changes the files. [`verdict`] and
//! [`plan()`] are pure functions.
//!
//! Recovery makes the new MANIFEST durable before it removes or shortens obsolete files. So a crash
//! during a recovery does no harm. Recovery drops an unfinished write from the log, but keeps its
//! bytes on disk. They stay in the store file, which may move to `quarantine/`.

pub(crate) mod apply;
mod assessment;
mod damage;
mod findings;
mod inspect;
mod parallel;
mod plan;
mod report;
mod reserved;
pub mod verdict;

pub use findings::{Findings, Listing, SegmentFindings, StoreFindings, UnnamedStore};
pub use inspect::{Depth, inspect};
pub use plan::{Copy, CopyPiece, Moved, Plan, Planned, plan};
pub use report::{CutTail, Recovery};
pub use reserved::Shortened;

pub(crate) use apply::copy_piece;
pub(crate) use damage::{describe_gap, gaps};
pub(crate) use inspect::{Before, find_positions, inspect_again, inspect_as, list, position_behind, sectors};
pub(crate) use parallel::each;
pub(crate) use plan::copy_is_named;
pub(crate) use plan::{Thrift, check_end, lost_edit, plan_with, reach_beyond, standing_damage};
