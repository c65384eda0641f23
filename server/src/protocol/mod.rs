//! The Kafka protocol. Everything here is pure.
//!
//! `messages` declares the requests and answers, and `wire` turns declarations into code. `requests`
//! has the table of APIs. `codec` reads and writes numbers, text and arrays. `fetched` encodes records,
//! and `codes` lists the errors.
//!
//! Invariant: no input causes a panic, or an allocation beyond the limits in `limits`.

pub mod codec;
pub mod codes;
pub mod fetched;
pub mod messages;
pub mod requests;
#[cfg(test)]
mod tests;
pub mod wire;
