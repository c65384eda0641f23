//! The entries of a log on this node's disk, the state that they lead to, and searches in them.

pub(crate) mod arrivals;
pub(crate) mod growth;
pub(crate) mod holes;
pub(crate) mod landmarks;
pub(crate) mod machine;
pub(crate) mod raft;
pub(crate) mod read_cache;
pub(crate) mod recent;
pub(crate) mod search;
pub(crate) mod spans;
pub(crate) mod store;
pub(crate) mod times;
