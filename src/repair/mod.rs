//! Repairs a log that is too damaged to open. `log-repair` uses this module.
//!
//! [`survey()`] reads every byte of the log. The pure function [`plan()`] decides what a repair
//! will do, and which acknowledged records will be lost. A [`Session`] locks the log. The session
//! applies, continues, or undoes a repair.
//!
//! A repair never changes the content of an existing file. It writes and syncs new files, and only
//! then moves the old files into `repair/`. So you can finish or undo an interrupted repair. An
//! undo restores the original content of every file. A repair marks records as lost only if the
//! caller explicitly accepts the loss of those offsets.

mod action;
mod assemble;
mod cause;
mod converted;
mod fix_frame;
mod forks;
mod fragments;
mod identify;
mod journal;
mod leftovers;
mod misplaced;
mod missing;
mod occupied;
mod places;
mod plan;
mod read_only;
mod reassemble;
mod rebuild;
mod record;
mod renamed;
mod restore_records;
mod search;
mod session;
mod skipped;
mod stage;
mod stated_end;
mod survey;
mod traces;
mod unlisted;
mod view;

pub use action::{Action, Loss, LossRefused};
pub use assemble::{Back, How};
pub use cause::{Cause, Recovered};
pub use leftovers::Fork;
pub use misplaced::{Stray, strays};
pub use occupied::refuse_occupied;
pub use places::{FileAt, Places};
pub use plan::{Plan, plan};
pub use record::{Pending, pending};
pub use search::packed_files;
pub use session::{Done, Session, Undone, undoable};
pub use skipped::{Obstacle, Skipped};
pub use survey::{Basis, Mend, Rebuilt, Survey, survey, survey_seen, survey_with};
pub use traces::{Traces, traces};

pub(crate) use record::refuse_unfinished;
