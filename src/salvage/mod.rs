//! Salvage: finds records in damaged files, and creates a new log from them.
//!
//! [`carve`] finds records in raw bytes. [`importer`] creates the new log.

mod candidates;
pub mod carve;
pub(crate) mod importer;

pub use importer::{Imported, Importer};
