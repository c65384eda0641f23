//! One node of a cluster, as components with private fields. `core` puts them together.
//!
//! `logs` knows what runs here, and `router` reaches the leader of any log. The others build on
//! these two. Invariant: a component touches only what its struct names.
//!
//! Large futures are boxed, because each crate that awaits an `async fn` compiles its body again.

pub(crate) mod catalogue;
pub(crate) mod core;
pub(crate) mod deletion;
pub(crate) mod inbox;
pub(crate) mod leading;
pub(crate) mod lifecycle;
pub(crate) mod logs;
pub(crate) mod members;
pub(crate) mod parking;
pub(crate) mod placement;
pub(crate) mod router;
pub(crate) mod service;
pub(crate) mod supervisor;
pub(crate) mod tasks;
