//! The files of a node next to its logs.
//!
//! `sidecar` replaces a small file atomically. `identity` stores the node's identity in a sidecar
//! file. `space` reserves space for a full disk.

pub(crate) mod identity;
pub(crate) mod sidecar;
pub(crate) mod space;
