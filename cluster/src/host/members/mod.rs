//! The members of the cluster: how they join and leave, and which of them keep up.

pub(crate) mod in_sync;
pub(crate) mod joining;
pub(crate) mod paces;
pub(crate) mod voters;
