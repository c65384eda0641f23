//! What a push can ask for, and what it gets. All functions are pure.
//!
//! Invariant: the writer sees only options that [`PushOptions::check`] has passed, also from another process.

use std::time::Duration;

use super::settings::{LONGEST_DELAY, LONGEST_PUSH_DELAY};
use crate::error::{Error, Result};

const LONGEST_KEY: usize = 255;

/// The options of [`Queue::push_with`](crate::Queue::push_with).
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
/// A job with any of them counts towards [`max_tracked_jobs`](crate::QueueOptions::max_tracked_jobs). After a
/// priority, a key, or a delay above 30 days, release 0.1.6 can no longer open the queue.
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

    /// No worker gets the job before this time has passed. It can be up to ten years, and is durable.
    ///
    /// It follows the system's clock. A delay above 30 days always keeps its due time. A shorter one begins
    /// again if the clock goes back to before the push, and ends if the clock goes back over a day further.
    pub fn delay(mut self, delay: Duration) -> PushOptions {
        self.delay = delay;
        self
    }

    /// A job runs before all that have a lower priority, however long those have waited. Its retries keep it.
    pub fn priority(mut self, priority: i8) -> PushOptions {
        self.priority = priority;
        self
    }

    /// While a job with this key waits, is delayed or runs, the push stores nothing, and returns that job's id.
    /// The key is free again when the job ends or is set aside. It has 1 to 255 bytes.
    pub fn key(mut self, key: impl AsRef<[u8]>) -> PushOptions {
        self.key = Some(key.as_ref().to_vec());
        self
    }

    pub(super) fn has_priority_or_key(&self) -> bool {
        self.priority != 0 || self.key.is_some()
    }

    /// Whether release 0.1.6 could not store such a job.
    pub(super) fn needs_new_release(&self) -> bool {
        self.has_priority_or_key() || self.delay > LONGEST_DELAY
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
    /// The id of the new job, or of the one that has the key.
    pub id: u64,
    /// It is `false` if the push has stored nothing, because a job has its [key](PushOptions::key).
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
