//! The format of a log's files. This module encodes frames, finds frames in files, and defines the
//! names of the files.
//!
//! This module does no I/O. For the byte layout, see docs/FORMAT.md.

pub(crate) mod event;
pub(crate) mod fields;
pub mod frame;
pub mod names;
pub(crate) mod queue;
pub(crate) mod redo;
pub mod scan;
