//! What all layers use. Invariant: nothing here knows a request, a topic or a group.

pub mod allocator;
pub mod bucket;
pub mod limits;
pub mod listeners;
pub mod memory;
pub mod pattern;
pub mod recorder;
#[cfg(test)]
pub mod sockets;
pub mod system;
pub mod timeouts;
pub mod version;
