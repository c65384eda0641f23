//! A Kafka client that costs little processor time, because it shares the cores with the servers.
//!
//! It sends what Kafka's Java client sends with its defaults. It never asks which server it talks to.

pub mod batch;
pub mod consumer;
pub mod member;
pub mod producer;
pub mod topic;
pub mod transactor;
pub mod wire;

pub use wire::is_retriable;
