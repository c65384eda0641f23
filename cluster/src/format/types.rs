//! The types that this crate uses with openraft.
//!
//! The API of this crate does not contain these types. The crate uses its own encodings for files
//! and messages.

use openraft::EmptyNode;

use crate::format::entry::{Entry, Operations};
use crate::format::state::Outcome;
use crate::runtime::Runtime;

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
