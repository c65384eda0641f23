//! Kafka clients. Invariant: they know only what the servers have answered.

pub mod admin;
pub mod batch;
pub mod connection;
pub mod consumer;
pub mod member;
pub mod producer;
pub mod program;
pub mod transactor;
