//! Lists the logs of a node. Each log has its own directory in `logs/`.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};

use crate::error::{Error, Result};

/// The names of the logs in a node's data directory.
///
/// # Errors
/// Returns [`Error::Io`] if the directory cannot be read.
pub fn logs(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<String>> {
    let listed = retry_interrupted(|| disk.list(&directory.as_ref().join("logs")));
    let listed = listed.map_err(Error::io("listing the logs"))?;
    Ok(listed.into_iter().filter(|entry| entry.is_directory).map(|entry| entry.name).collect())
}
