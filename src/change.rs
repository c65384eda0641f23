//! A change to a log: updates to named values, a truncation, or both.

/// A `Change` sets named values, truncates the log, or does both. A change is atomic, even if a
/// crash happens.
///
/// To apply the change, use [`Log::change`](crate::Log::change). To apply the change without
/// waiting, use [`Log::start`](crate::Log::start).
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// use stonelog::{Change, Log};
///
/// let log = Log::open(directory.path())?;
/// log.append_batch(["a", "b", "c"])?;
/// // After a crash either both happened or neither.
/// log.change(Change::truncate_back(1).put("vote", "term 7"))?;
/// assert_eq!(log.meta("vote")?.unwrap(), b"term 7");
/// assert_eq!(log.offsets(), 0..1);
/// # log.close()
/// # }
/// ```
#[derive(Debug, Clone, Default)]
#[must_use = "a change does nothing until it is given to Log::change or Log::start"]
pub struct Change {
    pub(crate) truncation: Option<Truncation>,
    /// Names and their new values. `None` removes a value.
    pub(crate) values: Vec<(String, Option<Vec<u8>>)>,
    /// The expected current values. If the log's current values differ, the log rejects the change.
    pub(crate) expected: Vec<(String, Option<Vec<u8>>)>,
    pub(crate) lazy: bool,
    /// Set for a consumer's commit. The log checks its position when the change takes its turn.
    pub(crate) is_commit: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Truncation {
    Front(u64),
    Back(u64),
    Reset(u64),
}

impl Change {
    /// Creates a `Change` that only updates named values, and does not truncate the log.
    pub fn values() -> Change {
        Change::default()
    }

    /// Removes the records below `offset`. See [`Log::truncate_front`](crate::Log::truncate_front).
    ///
    /// If a named value replaces the records, store it in the same change, because a crash or a
    /// backup can fall between two calls.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{Change, Log};
    ///
    /// let log = Log::open(directory.path())?;
    /// log.append_batch(["+5", "+7", "-2"])?;
    /// log.change(Change::truncate_front(2).put("balance", "12"))?; // one atomic step
    /// assert_eq!(log.meta("balance")?, Some(b"12".to_vec()));
    /// assert_eq!(log.offsets(), 2..3);
    /// # Ok(log.close()?)
    /// # }
    /// ```
    pub fn truncate_front(offset: u64) -> Change {
        Change { truncation: Some(Truncation::Front(offset)), ..Change::default() }
    }

    /// Removes the record at `end` and all records after it. See
    /// [`Log::truncate_back`](crate::Log::truncate_back).
    pub fn truncate_back(end: u64) -> Change {
        Change { truncation: Some(Truncation::Back(end)), ..Change::default() }
    }

    /// Removes all records. The next record gets the offset `offset`. See
    /// [`Log::reset_to`](crate::Log::reset_to).
    pub fn reset_to(offset: u64) -> Change {
        Change { truncation: Some(Truncation::Reset(offset)), ..Change::default() }
    }

    /// Sets a named value. A key has at most 255 bytes. A value has at most 64 KiB.
    pub fn put(mut self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> Change {
        self.values.push((key.into(), Some(value.into())));
        self
    }

    /// Removes a named value.
    pub fn remove(mut self, key: impl Into<String>) -> Change {
        self.values.push((key.into(), None));
        self
    }

    /// Applies the change only if the named value of `key` is now `value`. `None` means that it
    /// must not exist. If the value differs, the log rejects the change with
    /// [`Error::UnexpectedValue`](crate::Error::UnexpectedValue).
    pub fn only_if(mut self, key: impl Into<String>, value: Option<&[u8]>) -> Change {
        self.expected.push((key.into(), value.map(<[u8]>::to_vec)));
        self
    }

    /// Makes the change lazy: the log does not sync the new named values at once. They become
    /// durable at the next non-lazy change, at [`Log::sync`](crate::Log::sync), or when the log
    /// closes. A truncation is never lazy.
    pub fn lazy(mut self) -> Change {
        self.lazy = true;
        self
    }
}
