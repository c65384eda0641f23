//! The flags, the routes and the stored data of every release still work.

#[path = "../../../../tests/releases/data.rs"]
mod data;
mod f9fe43e2;
mod stored;
mod topics;
