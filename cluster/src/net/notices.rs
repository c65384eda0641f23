//! Keeps a failure that repeats at each attempt from filling the log.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A failure is reported again after this time.
const AGAIN: Duration = Duration::from_secs(600);
/// The most failures that are reported in that time.
const MOST: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Notices(Mutex<BTreeMap<(String, String), Instant>>);

impl Notices {
    /// Whether to report this failure of `peer`. Numbers in `why` do not count, because some are times.
    pub(crate) fn is_news(&self, peer: &str, why: &str) -> bool {
        let mut told = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|_, when| when.elapsed() < AGAIN);
        let key = (peer.to_string(), why.replace(|it: char| it.is_ascii_digit(), ""));
        told.len() < MOST && !told.contains_key(&key) && told.insert(key, Instant::now()).is_none()
    }
}
