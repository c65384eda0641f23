//! The parts of the replicated state, each with the changes that operations make to it.

pub(crate) mod aborted;
pub(crate) mod ages;
mod block;
pub(crate) mod kept;
pub(crate) mod page;
pub(crate) mod placement;
pub(crate) mod restating;
pub(crate) mod senders;
pub(crate) mod transactions;
pub(crate) mod values;
