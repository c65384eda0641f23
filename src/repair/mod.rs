//! Repairs a log that is too damaged to open. `log-repair` uses this module.
//!
//! [`survey()`] reads every byte of the log. The pure function [`plan()`] decides what a repair
//! will do, and which acknowledged records will be lost. A [`Session`] locks the log. The session
//! applies, continues, or undoes a repair. A salvage uses the rules of the same survey, but copies
//! the records into a new log.
//!
//! A repair never changes the content of an existing file. It writes and syncs new files, and only
//! then moves the old files into `repair/`. So you can finish or undo an interrupted repair. An
//! undo restores the original content of every file. There are two exceptions. The stores of a log
//! with a shared [`Journal`](crate::Journal) first get the writes that a power cut has undone. And
//! on a full disk, an automatic repair corrects stores in place. A repair marks records as lost
//! only if the caller explicitly accepts the loss of those offsets, and the same holds for a guess.

mod action;
mod apply;
pub(crate) mod automatic;
mod cause;
mod end;
mod files;
mod guesses;
mod mend;
mod passes;
mod plan;
mod rebuild;
pub(crate) mod salvage;
pub(crate) mod search;
mod stated_end;
mod survey;
pub(crate) mod words;

pub use action::{Action, Loss, LossRefused, Unusable};
pub use apply::session::{Done, Session, Undone, undoable};
pub use cause::{Cause, Recovered};
pub use files::places::{FileAt, Places};
pub use files::reserved_names::refuse_occupied;
pub use mend::Mend;
pub use passes::{survey, survey_accepting, survey_seen, survey_with};
pub use plan::{Plan, plan};
pub use rebuild::store::{Back, How};
pub use search::frames::packed_files;
pub use search::misplaced::{Stray, strays};
pub use search::skipped::{Obstacle, Skipped};
pub use search::unused_records::Fork;
pub use search::uuid::{Traces, traces};
pub use survey::{Basis, Rebuilt, Survey};

pub use crate::recovery::unfinished::{Pending, pending};
