//! The stored clusters of every release still work, and each format level has a version of its own.

#[path = "../../../tests/releases/data.rs"]
mod data;
mod dead_member;
mod levels;
mod stored;
