//! The Kafka protocol, in the versions without flexible encoding.
//!
//! Everything here is pure. `codec` reads and writes numbers, text and arrays. `requests` decodes
//! requests, and `batches` their records. `inflate` decompresses, and `codes` lists the errors.
//!
//! Invariant: no input causes a panic, or an allocation beyond the limits in `limits`.

pub mod batches;
pub mod codec;
pub mod codes;
mod inflate;
pub mod requests;
#[cfg(test)]
mod tests;
