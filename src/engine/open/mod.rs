//! Opens a log: for writing, with a recovery after a crash, or for reading only.
//!
//! Both open the log's directory once, and access all files through the directory's handle.

mod parts;
mod read_only;
mod writable;

pub(crate) use parts::Opened;
pub(crate) use read_only::open_read_only;
pub(crate) use writable::open;
