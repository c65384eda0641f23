//! Named streams of events in one log, for any number of threads and processes.
//!
//! Each event is one record, and each append is one batch. One process, the owner, has the log and the `index`.
//! All calls go to it through `sharing`: `messages` has their bytes, `service` dispatches them, and `keeper` and
//! `scan` run them. This file and `reading` are the client's side.
//!
//! Invariant: an append is sent again only if the owner can find out whether it is already stored.

mod event;
mod index;
mod keeper;
mod messages;
mod open;
mod reading;
mod scan;
mod service;

use std::fmt;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;

#[cfg(doc)]
use crate::error::Error;
use crate::error::Result;
use crate::format::fields::Decoder;
use crate::options::Options;
use crate::position::Position;
use crate::sharing::{Call, Client, Mode, Repeat, now};
use crate::support::mutant::{self, Mutant};
pub use event::Event;
use messages::{Append, Part, Request, check_name};
use reading::call_of;
pub use reading::{EventFollower, Events, StreamNames};
use service::Streaming;

/// The version that a stream must have for an append. A number converts into it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// Exactly this version. A stream without events has version 0.
    Version(u64),
    /// Whichever it has.
    Any,
}

impl From<u64> for Expected {
    fn from(version: u64) -> Expected {
        Expected::Version(version)
    }
}

/// Named streams of events, in one log. Each append is durable when it returns.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("events");
/// use stonelog::{Error, Streams};
///
/// let streams = Streams::open(&directory)?; // in any number of processes
/// streams.append("order-7", 0, ["created", "paid"])?; // only if it has no event yet
/// let late = streams.append("order-7", 1, ["cancelled"]);
/// assert!(matches!(late, Err(Error::UnexpectedVersion { version: 2, .. })));
/// for event in streams.read("order-7", ..) {
///     let event = event?;
///     println!("{}: {}", event.version(), String::from_utf8_lossy(&event));
/// }
/// # streams.close()
/// # }
/// ```
///
/// The events of a stream have the *versions* 1, 2, 3 and so on, and the stream has the version of its last event.
/// The *offsets* give all events one global order.
///
/// Clones are cheap, and use the same handle. One of the processes has the log open, and serves the others. When it
/// ends, another one takes over. A forked child can go on using a handle. On Windows, only one process can have
/// one. `docs/library/STREAMS.md` in the repository is the manual.
#[derive(Clone)]
pub struct Streams {
    client: Arc<Client<Streaming>>,
    /// The position at offset 0, as the log was at the opening.
    origin: Position,
}

impl Options {
    /// Opens or creates [`Streams`] in `directory`. The log has the options of whichever process serves it, so give
    /// all of them the same. [`Options::max_record_bytes`] limits the bytes of one event.
    ///
    /// # Errors
    /// Those of [`Options::open`]. [`Error::InvalidOption`] if the directory has a plain log or a queue, if its
    /// filesystem has no sockets, or with a retention, a journal, or an option that weakens durability or reads.
    pub fn open_streams(self, directory: impl AsRef<Path>) -> Result<Streams> {
        let directory = directory.as_ref();
        open::check_options(&self)?;
        open::check_directory(&self.disk, directory)?;
        let client = Client::new(self.clone(), directory, Streaming { options: self })?;
        let decode = |body: &[u8]| Position::from_bytes(body).ok();
        let origin = now(client.link()?.ask(call_of(&Request::Open), Mode::Blocking, decode))?;
        Ok(Streams { client: Arc::new(client), origin })
    }
}

impl Streams {
    /// Like [`Options::open_streams`], with the default options.
    ///
    /// # Errors
    /// See [`Options::open_streams`].
    pub fn open(directory: impl AsRef<Path>) -> Result<Streams> {
        Options::new().open_streams(directory)
    }

    /// Appends events to a stream if it has the `expected` version, and returns their offsets. A crash keeps all
    /// of them or none. A name has from 1 to [`MAX_STREAM_NAME_BYTES`](crate::MAX_STREAM_NAME_BYTES) bytes.
    ///
    /// # Errors
    /// After [`Error::UnexpectedVersion`], [`Error::TooLarge`], [`Error::NoSpace`] or [`Error::Damaged`], nothing
    /// was appended. After [`Error::Unanswered`], the events may be stored or not. You get that if the serving
    /// process is frozen, and with [`Expected::Any`] also if it is killed during this call.
    pub fn append(
        &self,
        stream: &str,
        expected: impl Into<Expected>,
        events: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        self.append_all([(stream, expected, events)])
    }

    /// Appends to several streams in one atomic step. Each part has the arguments of [`Streams::append`].
    ///
    /// A part without events is only a condition. A stream can have several parts, and the later ones then expect
    /// the version that the earlier ones leave.
    ///
    /// # Errors
    /// See [`Streams::append`]. A kill gives no error if any part has events and expects a version.
    pub fn append_all<S, V, E>(&self, parts: impl IntoIterator<Item = (S, V, E)>) -> Result<Range<u64>>
    where
        S: AsRef<str>,
        V: Into<Expected>,
        E: IntoIterator<Item: AsRef<[u8]>>,
    {
        now(self.send(self.call(parts)?, Mode::Blocking))
    }

    /// Like [`Streams::append`], without blocking the thread. It works on any runtime. If you drop the future
    /// after its first poll, the events may still be appended.
    ///
    /// # Errors
    /// See [`Streams::append`].
    pub async fn append_async(
        &self,
        stream: &str,
        expected: impl Into<Expected>,
        events: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Range<u64>> {
        self.append_all_async([(stream, expected, events)]).await
    }

    /// Like [`Streams::append_all`], without blocking the thread. See [`Streams::append_async`].
    ///
    /// # Errors
    /// See [`Streams::append_all`].
    pub async fn append_all_async<S, V, E>(
        &self,
        parts: impl IntoIterator<Item = (S, V, E)>,
    ) -> Result<Range<u64>>
    where
        S: AsRef<str>,
        V: Into<Expected>,
        E: IntoIterator<Item: AsRef<[u8]>>,
    {
        let call = self.call(parts)?;
        self.send(call, Mode::Async).await
    }

    fn call<S, V, E>(&self, parts: impl IntoIterator<Item = (S, V, E)>) -> Result<Call>
    where
        S: AsRef<str>,
        V: Into<Expected>,
        E: IntoIterator<Item: AsRef<[u8]>>,
    {
        let own = |(stream, expected, events): (S, V, E)| (stream, expected.into(), Vec::from_iter(events));
        let owned: Vec<_> = parts.into_iter().map(own).collect();
        let parts = owned.iter().map(|(stream, expected, events)| Part {
            stream: stream.as_ref(),
            expected: match expected {
                Expected::Version(version) => Some(*version),
                Expected::Any => None,
            },
            events: events.iter().map(AsRef::as_ref).collect(),
        });
        self.call_for(parts.collect())
    }

    fn call_for(&self, parts: Vec<Part<'_>>) -> Result<Call> {
        let link = self.client.link()?;
        let options = &link.role.options;
        let append = Append { id: options.disk.random(), parts };
        let most_bytes = append.check(options.max_record_bytes)?;
        let is_repeatable = append.witness().is_some() || append.events() == 0;
        let repeat = if is_repeatable || mutant::on(Mutant::StreamsAnyRepeated) {
            Repeat::Freely
        } else {
            Repeat::Never
        };
        Ok(Call::new(Request::Append(append).encode(most_bytes), repeat))
    }

    async fn send(&self, call: Call, mode: Mode) -> Result<Range<u64>> {
        self.client.link()?.ask(call, mode, |body| Decoder(body).range()).await
    }

    /// Returns the version of the stream's last event, or 0 if it has none.
    ///
    /// # Errors
    /// [`Error::Damaged`] if a damaged record could belong to this stream.
    pub fn version(&self, stream: &str) -> Result<u64> {
        now(self.ask_version(stream, Mode::Blocking))
    }

    /// Like [`Streams::version`], without blocking the thread.
    ///
    /// # Errors
    /// See [`Streams::version`].
    pub async fn version_async(&self, stream: &str) -> Result<u64> {
        self.ask_version(stream, Mode::Async).await
    }

    async fn ask_version(&self, stream: &str, mode: Mode) -> Result<u64> {
        check_name(stream)?;
        self.client.link()?.ask(call_of(&Request::Version(stream)), mode, |body| Decoder(body).u64()).await
    }

    /// Iterates over the events of a stream that have these versions. `rev` reads backwards.
    ///
    /// An event that cannot be read gives [`Error::Damaged`] in its place. Events that a repair has given up give
    /// [`Error::LostEvents`].
    pub fn read(&self, stream: &str, versions: impl RangeBounds<u64>) -> Events {
        Events::new(self.client.clone(), Some(stream), half_open(&versions))
    }

    /// Iterates over the events of all streams that have these offsets. `rev` reads backwards.
    ///
    /// An event that cannot be read gives [`Error::Damaged`] or [`Error::Lost`] in its place.
    pub fn read_all(&self, offsets: impl RangeBounds<u64>) -> Events {
        Events::new(self.client.clone(), None, half_open(&offsets))
    }

    /// Iterates over the names that begin with `prefix`, in the order of their bytes. A stream exists from its
    /// first event on.
    pub fn names(&self, prefix: &str) -> StreamNames {
        StreamNames::new(self.client.clone(), prefix)
    }

    /// Returns a follower of all events that begins at the offset `from`.
    pub fn follow(&self, from: u64) -> EventFollower {
        self.resume(Position { offset: from, ..self.origin })
    }

    /// Returns a follower that continues at a saved [`EventFollower::position`]. Its first read checks that the
    /// position belongs to these events.
    pub fn resume(&self, position: Position) -> EventFollower {
        EventFollower::new(self.client.clone(), position)
    }

    /// Closes the handle for all its clones, iterators and followers. The other processes see no error. Dropping
    /// the last of them does the same.
    ///
    /// # Errors
    /// See [`Log::close`](crate::Log::close).
    pub fn close(&self) -> Result<()> {
        self.client.close()
    }
}

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("directory", &self.client.directory).finish_non_exhaustive()
    }
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
