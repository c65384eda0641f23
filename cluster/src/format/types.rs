//! The types that this crate uses with openraft.
//!
//! These types are not part of the public API. Files and messages use this crate's own encodings,
//! not openraft's.

use openraft::EmptyNode;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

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

/// If any crate of a program turns on openraft's feature `serde`, openraft demands it of these types
/// too. Nothing calls it, and it refuses, so that no second encoding can arise.
macro_rules! refuse_serde {
    ($($name:ty),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
                Err(ser::Error::custom("stonelog-cluster has its own encoding"))
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(_: D) -> Result<$name, D::Error> {
                Err(de::Error::custom("stonelog-cluster has its own encoding"))
            }
        }
    )*};
}
refuse_serde!(Entry, Operations, Outcome);
