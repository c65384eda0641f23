//! The parts of the replicated state, each with the changes that operations make to it.

pub(crate) mod ages;
pub(crate) mod kept;
pub(crate) mod placement;
pub(crate) mod senders;
pub(crate) mod transactions;
pub(crate) mod values;
