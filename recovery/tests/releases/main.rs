//! The stored data of every release still opens.

#[path = "../../../tests/releases/data.rs"]
mod data;
mod intervals;
mod journal;
mod labels;
mod queues;
mod raise;
mod shared;
mod stored;
