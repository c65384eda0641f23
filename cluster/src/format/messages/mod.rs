//! The messages between nodes. `wire` has the greeting, the requests and the replies.

pub(crate) mod appended;
pub(crate) mod comparison;
pub(crate) mod health;
pub(crate) mod inquiry;
pub(crate) mod pulse;
pub(crate) mod refusal;
pub(crate) mod wire;
