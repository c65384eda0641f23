//! Reports on this node, on the other nodes, and on where the logs are.

mod help;
pub(crate) mod status;
pub(crate) mod survey;
pub(crate) mod whereabouts;
