//! The options of a log on a simulated disk.

use std::sync::Arc;

use crate::disk::SimDisk;
use crate::options::Options;

impl SimDisk {
    /// The default [`Options`], on this disk. For a queue, pass `Arc::new(disk.clone())` to
    /// [`QueueOptions::disk`](crate::QueueOptions::disk).
    #[must_use]
    pub fn options(&self) -> Options {
        Options::new().disk(Arc::new(self.clone()))
    }
}
