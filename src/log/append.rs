//! The methods of [`Log`] that append records.
//!
//! Invariant: checksums are computed here, before the engine takes any lock.

use std::ops::Range;

use super::Log;
use crate::engine::{Hashed, batch_bytes};
#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use crate::format::frame::PayloadChecksum;
use crate::log::submit::{self, Submit};
use crate::log::ticket::Ticket;

impl Log {
    /// Appends one record and returns its offset. With
    /// [`Durability::Always`](crate::Durability::Always), the record is durable when this call
    /// returns. With [`Options::write_through`](crate::Options::write_through), it survives a kill.
    ///
    /// # Errors
    /// Returns [`Error::TooLarge`], [`Error::Poisoned`], [`Error::Closed`], [`Error::ReadOnly`], or
    /// [`Error::Io`]. [`Error::NoSpace`] means that nothing was appended. You can free some disk
    /// space and retry.
    pub fn append(&self, record: impl AsRef<[u8]>) -> Result<u64> {
        self.core()?.append_one(record.as_ref())
    }

    /// Appends several records and returns their offsets. After a crash, the log contains either
    /// all of these records or none of them.
    ///
    /// # Errors
    /// See [`Log::append`].
    pub fn append_batch<I, R>(&self, records: I) -> Result<Range<u64>>
    where
        I: IntoIterator<Item = R>,
        R: AsRef<[u8]>,
    {
        let records: Vec<R> = records.into_iter().collect();
        let (hashed, bytes) = self.hash(&records)?;
        self.core()?.append(&hashed, bytes, None)
    }

    /// Appends records only if the log's next offset is `expected`.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{Error, Log, Options};
    ///
    /// let log = Log::open(directory.path())?;
    /// assert_eq!(log.append("paid 42")?, 0);
    /// assert_eq!(log.append_batch(["shipped 42", "billed 42"])?, 1..3);
    ///
    /// // Append only if nobody else has appended since you looked.
    /// let end = log.offsets().end;
    /// log.append_at(end, ["refunded 42"])?;
    /// assert!(matches!(log.append_at(end, ["refunded 42"]), Err(Error::UnexpectedOffset { .. })));
    ///
    /// // Once your log exists, a wrong path or a missing disk should be an error, not a new log.
    /// let opened = Options::new().create_if_missing(false).open(directory.path().join("typo"));
    /// assert!(matches!(opened, Err(Error::NoLog { .. })));
    /// # Ok(log.close()?)
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`Error::UnexpectedOffset`] if the log's next offset is not `expected`. For other
    /// errors, see [`Log::append`].
    pub fn append_at<I, R>(&self, expected: u64, records: I) -> Result<Range<u64>>
    where
        I: IntoIterator<Item = R>,
        R: AsRef<[u8]>,
    {
        let records: Vec<R> = records.into_iter().collect();
        let (hashed, bytes) = self.hash(&records)?;
        self.core()?.append(&hashed, bytes, Some(expected))
    }

    /// Appends one record without waiting for the disk, in any durability mode. The returned
    /// [`Submit`] completes when the log accepts the record, usually immediately. Its result is a
    /// [`Ticket`], which completes when the record is durable.
    ///
    /// The records get their offsets in the order of the calls, even if you wait for the results in
    /// another order. With [`Options::write_through`](crate::Options::write_through), a background
    /// thread writes them at once. They survive a kill for certain when a later append or
    /// [`Log::flush`] has returned, or when the ticket completes.
    ///
    /// ```
    /// # fn main() -> stonelog::Result<()> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let log = stonelog::Log::open(directory.path())?;
    /// let tickets = [log.submit(b"one").wait()?, log.submit(b"two").wait()?]; // or .await?
    /// for ticket in tickets {
    ///     ticket.wait()?; // or .await?
    /// }
    /// # log.close()
    /// # }
    /// ```
    ///
    /// # Errors
    /// The `Submit` can fail with the same errors as [`Log::append`].
    pub fn submit(&self, record: impl AsRef<[u8]>) -> Submit {
        Submit::of_one(&self.handle.core, record.as_ref())
    }

    /// Submits several records without waiting for the disk. See [`Log::submit`].
    pub fn submit_batch<I, R>(&self, records: I) -> Submit
    where
        I: IntoIterator<Item = R>,
        R: AsRef<[u8]>,
    {
        self.submit_where(None, records)
    }

    /// Submits a batch of records, but only if the log's next offset equals `expected`. Does not
    /// wait for the disk. See [`Log::append_at`] and [`Log::submit`].
    pub fn submit_at<I, R>(&self, expected: u64, records: I) -> Submit
    where
        I: IntoIterator<Item = R>,
        R: AsRef<[u8]>,
    {
        self.submit_where(Some(expected), records)
    }

    /// Like [`Submit::wait`] after [`Log::submit_batch`] or [`Log::submit_at`], with one copy less.
    #[cfg(any(feature = "queue", feature = "streams"))]
    pub(crate) fn submit_blocking<'a>(
        &self,
        expected: Option<u64>,
        records: impl IntoIterator<Item = &'a [u8]>,
    ) -> Result<Ticket> {
        let (hashed, bytes) = self.hash_each(records)?;
        submit::waiting(&self.handle.core, &hashed, bytes, expected)
    }

    fn submit_where<I, R>(&self, expected: Option<u64>, records: I) -> Submit
    where
        I: IntoIterator<Item = R>,
        R: AsRef<[u8]>,
    {
        let records: Vec<R> = records.into_iter().collect();
        match self.hash(&records) {
            Ok((hashed, bytes)) => Submit::new(&self.handle.core, &hashed, bytes, expected),
            Err(error) => Submit::failed(error),
        }
    }

    /// Submits several records, but only if the log can accept all of them immediately.
    ///
    /// # Errors
    /// Returns [`Error::WouldBlock`] if the call would have to wait. For other errors, see
    /// [`Log::append`].
    pub fn try_submit_batch<I, R>(&self, records: I) -> Result<Ticket>
    where
        I: IntoIterator<Item = R>,
        R: AsRef<[u8]>,
    {
        let records: Vec<R> = records.into_iter().collect();
        let (hashed, bytes) = self.hash(&records)?;
        submit::now(&self.handle.core, &hashed, bytes)
    }

    /// Frees the buffers that the log keeps for later appends: up to 8 MiB. Call it when one of many
    /// logs becomes idle. It never waits for the disk. With
    /// [`Options::save_space`](crate::Options::save_space), it also frees reserved disk space, in
    /// the background.
    pub fn shrink_to_fit(&self) {
        if let Ok(core) = self.core() {
            core.shrink_to_fit();
        }
    }

    /// Computes the checksums of the records. Calls `as_ref` only once per record, because a second
    /// call could return different bytes. Holds no lock, because `as_ref` is user code and could
    /// panic.
    fn hash<'a, R: AsRef<[u8]>>(&self, records: &'a [R]) -> Result<(Vec<Hashed<'a>>, u64)> {
        self.hash_each(records.iter().map(AsRef::as_ref))
    }

    fn hash_each<'a>(&self, records: impl IntoIterator<Item = &'a [u8]>) -> Result<(Vec<Hashed<'a>>, u64)> {
        let unhashed = |record| (record, PayloadChecksum::from_value(0));
        let mut hashed: Vec<Hashed<'a>> = records.into_iter().map(unhashed).collect();
        // The sizes come first, so that a huge batch is refused quickly.
        let payloads = hashed.iter().map(|(payload, _)| *payload);
        let bytes = batch_bytes(payloads, self.core()?.shared.options.max_record_bytes)?;
        for (payload, checksum) in &mut hashed {
            *checksum = PayloadChecksum::of(payload);
        }
        Ok((hashed, bytes))
    }
}
