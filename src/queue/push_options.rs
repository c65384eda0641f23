//! What a push can ask for, and what it gets. All functions are pure.
//!
//! Invariant: the writer sees only options that [`PushOptions::check`] has passed, also from another process.

use std::time::Duration;

use super::settings::LONGEST_PUSH_DELAY;
use crate::error::{Error, Result};

const LONGEST_KEY: usize = 255;

/// The delay, the priority and the key of a job, for [`Queue::push_with`](crate::Queue::push_with).
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let queue = stonelog::Queue::open(&directory)?;
/// use stonelog::PushOptions;
///
/// let options = PushOptions::new().priority(10).key("reset ada");
/// assert!(queue.push_with("reset the password of ada", &options)?.is_new);
/// assert!(!queue.push_with("reset the password of ada", &options)?.is_new);
/// # queue.close()
/// # }
/// ```
///
/// A job that has any of these options counts towards
/// [`max_tracked_jobs`](crate::QueueOptions::max_tracked_jobs).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PushOptions {
    pub(super) delay: Duration,
    pub(super) priority: i8,
    pub(super) key: Option<Vec<u8>>,
}

impl PushOptions {
    /// Returns the options of [`Queue::push`](crate::Queue::push): no delay, priority 0, and no key.
    pub fn new() -> PushOptions {
        PushOptions::default()
    }

    /// Delays the job, so that no worker gets it until this time has passed. The delay can be up to
    /// ten years. It is stored with the job, so it survives a crash, and it follows the system
    /// clock. `docs/library/QUEUE-GUARANTEES.md` says what happens if that clock is set wrongly.
    pub fn delay(mut self, delay: Duration) -> PushOptions {
        self.delay = delay;
        self
    }

    /// Sets the job's priority, which is 0 by default. The job runs before all jobs with a lower
    /// priority, however long they have waited, and keeps its priority when it is retried.
    pub fn priority(mut self, priority: i8) -> PushOptions {
        self.priority = priority;
        self
    }

    /// Sets a deduplication key of 1 to 255 bytes. While another job with this key is waiting,
    /// delayed or running, the push stores nothing, and returns the id of that job. The key becomes
    /// free again when its job ends or is set aside.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> PushOptions {
        self.key = Some(key.as_ref().to_vec());
        self
    }

    pub(super) fn has_priority_or_key(&self) -> bool {
        self.priority != 0 || self.key.is_some()
    }

    pub(super) fn check(&self, jobs: usize) -> Result<()> {
        if self.delay > LONGEST_PUSH_DELAY {
            let why = format!(
                "{:?} is above the longest delay, ten years. Nothing was pushed. Give the time from now on",
                self.delay
            );
            return Err(Error::InvalidOption { option: "delay", why });
        }
        if jobs != 1 {
            self.check_for_batch()?;
        }
        let why = match self.key.as_ref().map(Vec::len) {
            None | Some(1..=LONGEST_KEY) => return Ok(()),
            Some(0) => format!("it is empty. Nothing was pushed. Give 1 to {LONGEST_KEY} bytes, or no key"),
            Some(bytes) => format!(
                "it has {bytes} bytes, and can have {LONGEST_KEY}. Nothing was pushed. Use a hash of it"
            ),
        };
        Err(Error::InvalidOption { option: "key", why })
    }

    pub(super) fn check_for_batch(&self) -> Result<()> {
        if self.key.is_none() {
            return Ok(());
        }
        let why = "a batch takes no key. Nothing was pushed. Push such jobs one by one".to_string();
        Err(Error::InvalidOption { option: "key", why })
    }
}

/// The result of [`Queue::push_with`](crate::Queue::push_with).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pushed {
    /// The id of the new job, or of the existing job that has the same key.
    pub id: u64,
    /// Whether the push has stored a new job. It is `false` if another job already had the
    /// [key](PushOptions::key).
    pub is_new: bool,
}

/// No id has this bit.
const KEY_WAS_FOUND: u64 = 1 << 63;
const _: () = assert!(crate::options::MAX_OFFSET < KEY_WAS_FOUND);

impl Pushed {
    /// Its form in a receipt, and in an answer.
    pub(super) fn to_number(self) -> u64 {
        if self.is_new { self.id } else { self.id | KEY_WAS_FOUND }
    }

    pub(super) fn from_number(number: u64) -> Pushed {
        Pushed { id: number & !KEY_WAS_FOUND, is_new: number & KEY_WAS_FOUND == 0 }
    }
}
