//! Findings are facts that an operator should know about a log.
//!
//! [`list`] converts the library's inspection results into findings. [`scan_orphans`] and
//! [`orphans`] handle logs without a usable MANIFEST. The meaning of a [`Code`] never changes,
//! because scripts rely on it.

mod code;
mod finding;

mod list;
mod orphans;
mod queue;
mod scan_orphans;
mod snapshots;
mod strays;

pub(crate) use code::{Certainty, Code, Severity};
pub(crate) use finding::{Finding, path, unreadable};
pub(crate) use list::{NOTHING_TO_DO, Seen, list};
pub(crate) use orphans::{OrphanStore, see_the_plan};
pub(crate) use queue::{foreign_records, missing_jobs};
pub(crate) use scan_orphans::scan_orphans;
pub(crate) use snapshots::damaged_snapshots;
pub(crate) use strays::{other_logs, strays};
