//! A salvage copies every intact record of a damaged log into a new log.
//!
//! `directory` and `image` collect the intact frames. Unlike a repair, they also collect the frames
//! that the log has removed, and those of other logs. `layout` passes the frames to the rules of
//! the survey, which decide the offsets. `place` chooses the records to copy, and `write` copies
//! them.
//!
//! Invariant: a salvage only reads its source, so the operator can try again.

mod directory;
mod found;
mod guess_offsets;
mod image;
mod importer;
mod layout;
mod place;
mod records;
mod snapshots;
mod write;

pub use found::{Found, Loose, Manifest, Piece, Quarantined};
pub use guess_offsets::Inferred;
pub use importer::{Imported, Importer};
pub use place::{Placement, Salvage, Wishes};
pub use write::{Conflict, Spot, Unplaced, Written};
