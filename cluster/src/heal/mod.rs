//! Notices that a log on this node has lost data, and gets the data back from the other nodes.
//!
//! Raft assumes that a disk never forgets. There are two kinds of damage.
//!
//! A **loss**: the log's end or its vote is gone. `host::lifecycle` takes these steps:
//!
//! 1. `inspect` finds the loss, and changes no entry. The node saves a fence, and remembers what is `missing`.
//! 2. `survey` gets a `report` from each voter, and `verdict` decides on a floor. The node saves that too.
//! 3. `loss` cuts the log to its intact front. Only files that cannot be opened move `aside`.
//! 4. The fence ends, and `align` fits the log to its snapshot. Raft sends the rest, and replaces the entries
//!    that were never committed. If no voter has the rest, `refill` copies it from a learner.
//! 5. At the floor, the node has a say again, and deletes the old files.
//!
//! If the node had gone back in time without noticing, `comparison` then looks for entries that differ.
//!
//! A **hole**: an entry before the end is damaged. `holes` replaces it with a copy.
//!
//! `answers` serves the questions of other nodes, also from the `remains` of a log that was given
//! up. `monitors` has the tasks that look after a running log. Invariant: a log's files are repaired
//! only while openraft does not run on them.

mod align;
pub(crate) mod answers;
pub(crate) mod aside;
pub(crate) mod comparison;
pub(crate) mod health;
pub(crate) mod holes;
pub(crate) mod inspect;
pub(crate) mod loss;
pub(crate) mod missing;
pub(crate) mod monitors;
pub(crate) mod refill;
mod remains;
mod report;
pub(crate) mod survey;
mod verdict;
