//! The connections of clients. `port` accepts them. `handshake` handles TLS and SASL, `connection` the
//! Kafka requests after that, and `http`, `access` and `routes` the pages. `frames` reads and writes within
//! time limits. `line` orders the requests of a connection. `shared` has what all of them use.
//!
//! Invariant: nothing reaches the module `api` before the client has authenticated.

mod access;
mod connection;
pub mod frames;
mod handshake;
mod http;
mod line;
pub mod port;
mod reports;
mod routes;
pub mod shared;
