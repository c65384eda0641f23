//! Lets several processes append to one log.
//!
//! Invariant: an append is sent again only if it has certainly not run. A record has no room for a receipt.

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::disk::Disk;
use crate::engine::batch_bytes;
use crate::error::{Error, Result};
use crate::format::fields::{Decoder, Encoder};
use crate::format::names;
use crate::log::Log;
use crate::options::Options;
use crate::queue::is_queue;
use crate::sharing::{
    Answers, Call, Client, Garbage, Incoming, Mode, Needs, Repeat, Role, Service, now, put_records,
};

/// Appends to a log, together with other processes on this machine. Each append is durable when it returns.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("audit");
/// let audit = stonelog::Appender::open(&directory)?; // in any number of processes
/// let offset = audit.append("anna has logged in")?;
/// assert_eq!(&*stonelog::Log::open_read_only(&directory)?.read(offset)?, b"anna has logged in");
/// # audit.close()
/// # }
/// ```
///
/// One of the processes has the log open, and serves the others. When it ends, another one takes over. The log
/// has the options of whichever serves, so give all of them the same. A forked child can go on using an
/// appender. On Windows, only one process can have one.
#[derive(Clone)]
pub struct Appender {
    client: Arc<Client<Appending>>,
}

impl Options {
    /// Opens or creates the log in `directory` for an [`Appender`].
    ///
    /// # Errors
    /// Those of [`Options::open`]. [`Error::Locked`] means that a process has it open as a [`Log`].
    /// [`Error::InvalidOption`] if it is a queue, if its filesystem has no sockets, or with
    /// [`Options::write_through`].
    pub fn open_appender(self, directory: impl AsRef<Path>) -> Result<Appender> {
        let directory = directory.as_ref();
        if self.write_through {
            let why = "an Appender syncs each append. Remove the option, or open a Log".to_string();
            return Err(Error::InvalidOption { option: "write_through", why });
        }
        if is_queue(&self.disk, directory) {
            let why = format!("{} has a queue. Open it as a shared Queue", names::shell(directory));
            return Err(Error::InvalidOption { option: "directory", why });
        }
        let client = Client::new(self.clone(), directory, Appending { options: self })?;
        let appender = Appender { client: Arc::new(client) };
        appender.append_batch([b""; 0]).map(|_| appender)
    }
}

impl Appender {
    /// Like [`Options::open_appender`], with the default options.
    ///
    /// # Errors
    /// See [`Options::open_appender`].
    pub fn open(directory: impl AsRef<Path>) -> Result<Appender> {
        Options::new().open_appender(directory)
    }

    /// Appends a record, and returns its offset.
    ///
    /// # Errors
    /// [`Error::Unanswered`] if the serving process is frozen, or was killed during this call. The record may
    /// then be stored or not. Also the errors of [`Log::append`].
    pub fn append(&self, record: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.append_batch([record])?.start)
    }

    /// Appends several records. A crash keeps all of them or none.
    ///
    /// # Errors
    /// See [`Appender::append`].
    pub fn append_batch(&self, records: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Result<Range<u64>> {
        now(self.send(self.call(None, records)?, Mode::Blocking))
    }

    /// Like [`Appender::append_batch`], but only if the first record gets the offset `expected`.
    ///
    /// # Errors
    /// [`Error::UnexpectedOffset`], and those of [`Appender::append`].
    pub fn append_at(
        &self,
        expected: u64,
        records: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        now(self.send(self.call(Some(expected), records)?, Mode::Blocking))
    }

    /// Like [`Appender::append`], without blocking the thread. It works on any runtime. If you drop the
    /// future after its first poll, the record may still be appended.
    ///
    /// # Errors
    /// See [`Appender::append`].
    pub async fn append_async(&self, record: impl AsRef<[u8]>) -> Result<u64> {
        Ok(self.append_batch_async([record]).await?.start)
    }

    /// Like [`Appender::append_batch`], without blocking the thread. See [`Appender::append_async`].
    ///
    /// # Errors
    /// See [`Appender::append`].
    pub async fn append_batch_async(
        &self,
        records: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        let call = self.call(None, records)?;
        self.send(call, Mode::Async).await
    }

    /// Like [`Appender::append_at`], without blocking the thread. See [`Appender::append_async`].
    ///
    /// # Errors
    /// See [`Appender::append_at`].
    pub async fn append_at_async(
        &self,
        expected: u64,
        records: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        let call = self.call(Some(expected), records)?;
        self.send(call, Mode::Async).await
    }

    fn call(
        &self,
        expected: Option<u64>,
        records: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Call> {
        let records: Vec<_> = records.into_iter().collect();
        let records: Vec<&[u8]> = records.iter().map(AsRef::as_ref).collect();
        batch_bytes(records.iter().copied(), self.client.link()?.role.options.max_record_bytes)?;
        let body = put_records(Encoder::default().optional(expected), &records).finish();
        let repeat = if records.is_empty() { Repeat::Freely } else { Repeat::Never };
        Ok(Call::new(body, repeat))
    }

    async fn send(&self, call: Call, mode: Mode) -> Result<Range<u64>> {
        self.client.link()?.ask(call, mode, |answer| Decoder(answer).range()).await
    }

    /// Closes the appender for all clones. The other processes see no error. Dropping the last clone does the
    /// same.
    ///
    /// # Errors
    /// See [`Log::close`].
    pub fn close(&self) -> Result<()> {
        self.client.close()
    }
}

impl fmt::Debug for Appender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Appender").field("directory", &self.client.directory).finish_non_exhaustive()
    }
}

#[derive(Clone)]
struct Appending {
    options: Options,
}

impl Role for Appending {
    fn name(&self) -> &'static str {
        "a log"
    }

    fn greeting(&self) -> Vec<u8> {
        Vec::new()
    }

    fn serve(&self, disk: Arc<dyn Disk>, directory: &Path, is_takeover: bool) -> Result<Box<dyn Service>> {
        let log = self.options.of_owner(disk, is_takeover).open(directory)?;
        // Damage can make the log read-only.
        log.core()?.check_writable()?;
        Ok(Box::new(Serving { log }))
    }

    fn for_child(&self) -> Appending {
        self.clone()
    }
}

struct Serving {
    log: Log,
}

impl Service for Serving {
    fn log(&self) -> Result<&Log> {
        Ok(&self.log)
    }

    fn call(&mut self, call: &Incoming<'_>, answers: &mut Answers) -> Result<(), Garbage> {
        // An append begins with a flag. The other values are for later calls.
        if let [2..=u8::MAX, ..] = call.body {
            answers.unknown(call.id);
            return Ok(());
        }
        let mut fields = Decoder(call.body);
        let expected = fields.optional().ok_or(Garbage)?;
        let records = fields.list(Decoder::bytes).filter(|_| fields.0.is_empty()).ok_or(Garbage)?;
        // The sync at the end of the round reports what a dropped ticket would have.
        let offsets = self.log.submit_blocking(expected, records).map(|ticket| ticket.offsets());
        let body = offsets.map(|offsets| Encoder::default().range(&offsets).finish());
        answers.answer(call.id, body.map(|body| (body, Needs::Sync)));
        Ok(())
    }

    fn close(&mut self) -> Result<()> {
        self.log.close()
    }
}
