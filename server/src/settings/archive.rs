//! The settings of the archive.
//!
//! Invariant: a wrong flag keeps the node from starting, but a bucket that fails never does.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::archive::Bucket;

use super::{Flags, within};
use crate::support::bucket::{self, absolute, is_url};

#[derive(Clone)]
pub struct Archived {
    /// The URL or the directory.
    pub place: String,
    pub bucket: Arc<dyn Bucket>,
    pub interval: Duration,
    pub keep: Duration,
}

impl Flags {
    pub(super) fn archived(&self) -> Result<Option<Archived>, String> {
        let Some(place) = self.archive.as_deref().map(str::trim).filter(|place| !place.is_empty()) else {
            return match self.archive_days.is_some() || self.archive_interval_ms.is_some() {
                true => Err("--archive-days and --archive-interval-ms need --archive".to_string()),
                false => Ok(None),
            };
        };
        let local = Some(place.trim_start_matches("file://")).filter(|path| !is_url(path));
        if local.is_some_and(|path| absolute(Path::new(path)).starts_with(absolute(self.data()))) {
            return Err(
                "--archive is inside --data, and would be lost with it. Choose another disk".to_string()
            );
        }
        let millis = within("archive-interval-ms", self.archive_interval_ms.unwrap_or(10_000), 100, 60_000)?;
        let days = within("archive-days", self.archive_days.unwrap_or(7.0), 0.0001, 1e6)?;
        Ok(Some(Archived {
            place: place.to_string(),
            bucket: bucket::open(place).map_err(|why| format!("--archive: {why}"))?,
            interval: Duration::from_millis(millis),
            keep: Duration::from_secs_f64(days * 24.0 * 60.0 * 60.0),
        }))
    }
}
