//! The connections of clients. `door` handles TLS and SASL, `connection` the Kafka requests after
//! that, and `http` the pages on the same port. `frames` reads and writes within time limits.
//!
//! Invariant: nothing reaches the module `api` before the client has authenticated.

mod connection;
pub mod door;
pub mod frames;
mod http;
