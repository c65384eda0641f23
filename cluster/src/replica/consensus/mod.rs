//! What openraft needs around it: timers, messages, and the rules for what enters an entry.

pub(crate) mod admission;
mod commits;
pub(crate) mod elections;
pub(crate) mod founding;
pub(crate) mod levels;
mod markers;
pub(crate) mod network;
pub(crate) mod rest;
pub(crate) mod throttle;
pub(crate) mod trust;
