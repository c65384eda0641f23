//! The types that this crate uses with openraft.
//!
//! These types are not part of the public API. Files and messages use this crate's own encodings,
//! not openraft's.

use openraft::EmptyNode;

use crate::format::entry::{Entry, Operations};
use crate::format::state::Outcome;
use crate::support::runtime::Runtime;

openraft::declare_raft_types!(
    /// One replicated log.
    pub(crate) Types:
        D = Operations,
        R = Vec<Outcome>,
        NodeId = u64,
        Node = EmptyNode,
        Entry = Entry,
        AsyncRuntime = Runtime,
);
