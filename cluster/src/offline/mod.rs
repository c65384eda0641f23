//! Tools for the directory of a stopped node.
//!
//! [`dump()`] shows the records of a log. Use [`positions()`] and [`start_alone`] if a majority of the
//! nodes is permanently lost. [`repair()`] mends a node that has no peer to heal from.
//! [`accept_move`] lets a node trust a directory that was copied to another place.
//!
//! The leader appends a new batch of operations only after the previous batch is committed and
//! applied. So if a batch is in the log, all earlier records are committed.

// Each recovery returns a `RecoveryReport`, and adds it to the file `recovered`:
//
//   restore       backup/plan.rs chooses the copies, and backup/restoring.rs writes them
//   repair        repair/mod.rs mends each log on an overlay, and repair/exchange.rs swaps the files
//   start-alone   alone.rs rehearses each log on an overlay, and takeover.rs changes it
//
// tool/ turns these into commands, and prints their reports.

mod alone;
pub(crate) mod backup;
mod dump;
mod journal;
mod kept;
mod lock;
mod moved;
mod overlay;
pub(crate) mod owner;
mod positions;
mod progress;
mod repair;
pub(crate) mod share;
mod takeover;
#[doc(hidden)]
pub mod tool;

pub use crate::files::logs::logs;
pub use crate::offline::alone::start_alone;
pub use crate::offline::backup::{backup, backup_share, backups, force_backup, restore, restore_shares};
pub use crate::offline::dump::{DumpedRecord, dump};
pub use crate::offline::moved::accept_move;
pub use crate::offline::positions::{Position, positions};
pub use crate::offline::tool::{RepairOptions, RepairReport, repair};
