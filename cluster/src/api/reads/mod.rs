//! Reads committed records: by offset, by time or by term, from this node or from another one.

mod bulk;
pub(crate) mod committed;
pub(crate) mod follower;
pub(crate) mod reading;
pub(crate) mod record;
pub(crate) mod remote;
pub(crate) mod stored;
pub(crate) mod terms;
pub(crate) mod times;
pub(crate) mod wanted;
