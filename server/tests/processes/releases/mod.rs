//! The stored data of every release still opens.

mod archive;
#[path = "../../../../tests/releases/data.rs"]
mod data;
mod journal;
mod partial;
mod placed;
mod stored;
mod topics;
