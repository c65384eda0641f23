//! Notices that a log on this node has lost data, and gets the data back from the other nodes.
//!
//! Raft assumes that a disk never forgets. There are two kinds of damage:
//!
//! - A **loss**: the log's end or its vote is gone. `inspect` finds it when the log is opened. The
//!   node fences itself, `survey` asks the other voters, and `verdict` decides how far the node
//!   must catch up before it has a say again. Raft then sends the entries. If no voter has them,
//!   `refill` copies them from a learner.
//! - A **hole**: an entry before the end is damaged. A reader or the `scrub` finds it, and `mender`
//!   fetches a copy. Nothing is cut, because the later entries may be the last good copies.
//!
//! `answers` serves the questions of other nodes, also from the `remains` of a log that was given
//! up. `monitors` has the tasks that look after a running log. Invariant: a log's files are repaired
//! only while openraft does not run on them.

pub(crate) mod answers;
pub(crate) mod health;
pub(crate) mod inspect;
pub(crate) mod mender;
pub(crate) mod monitors;
pub(crate) mod refill;
pub(crate) mod remains;
pub(crate) mod scrub;
pub(crate) mod survey;
pub(crate) mod verdict;
