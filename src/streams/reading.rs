//! The iterators and the follower. They fetch their items from the owner, a page at a time.
//!
//! Invariant: their state changes only when a page has arrived. So a dropped future loses nothing.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::event::Event;
use super::messages::{LARGEST_PAGE, Page, Request, Window, check_name, check_prefix};
use super::service::Streaming;
use crate::error::{Error, Result};
use crate::format::fields::Decoder;
use crate::position::Position;
use crate::sharing::{Call, Client, Mode, Repeat, now};

/// Pages begin small, and then grow. So a program that stops early has not paid for much.
const FIRST_PAGE: u32 = 32;

type Shared = Arc<Client<Streaming>>;

pub(super) fn call_of(request: &Request<'_>) -> Call {
    Call::new(request.encode(0), Repeat::Freely)
}

fn page_decoder(client: &Shared) -> impl FnOnce(&[u8]) -> Option<Page<Event>> + use<> {
    let directory = client.directory.clone();
    move |body| Page::decode(body, &directory, Event::of)
}

/// An iterator over events, in either direction. See [`Streams::read`](crate::Streams::read).
///
/// Its first step fixes the end, so later appends do not appear. It goes on after an error about single events,
/// and ends after any other.
#[must_use = "it reads nothing until it is asked for events"]
pub struct Events {
    client: Shared,
    stream: Option<String>,
    front: VecDeque<Result<Event>>,
    /// The versions or offsets between `front` and `back`.
    unread: Range<u64>,
    /// The last event comes first.
    back: VecDeque<Result<Event>>,
    page: u32,
}

impl Events {
    pub(super) fn new(client: Shared, stream: Option<&str>, unread: Range<u64>) -> Events {
        let mut events = Events {
            client,
            stream: None,
            front: VecDeque::new(),
            unread,
            back: VecDeque::new(),
            page: FIRST_PAGE,
        };
        match stream.map_or(Ok(()), check_name) {
            Ok(()) => events.stream = stream.map(str::to_string),
            Err(error) => {
                events.front.push_back(Err(error));
                events.unread = 0..0;
            }
        }
        events
    }

    /// Like `next`, without blocking the thread. It works on any runtime.
    pub async fn next_async(&mut self) -> Option<Result<Event>> {
        self.step(false, Mode::Async).await.transpose()
    }

    /// Like `next_back`, without blocking the thread.
    pub async fn next_back_async(&mut self) -> Option<Result<Event>> {
        self.step(true, Mode::Async).await.transpose()
    }

    /// The fetched events at this end, and those at the other.
    fn ends(&mut self, is_backwards: bool) -> [&mut VecDeque<Result<Event>>; 2] {
        if is_backwards { [&mut self.back, &mut self.front] } else { [&mut self.front, &mut self.back] }
    }

    async fn step(&mut self, is_backwards: bool, mode: Mode) -> Result<Option<Event>> {
        while self.ends(is_backwards)[0].is_empty() && !self.unread.is_empty() {
            let page = self.fetch(is_backwards, mode).await.inspect_err(|_| {
                self.unread = 0..0;
                self.ends(is_backwards)[1].clear();
            })?;
            *self.ends(is_backwards)[0] = page.items.into();
            self.unread = page.rest;
            self.page = LARGEST_PAGE.min(self.page * 4);
        }
        let [near, far] = self.ends(is_backwards);
        near.pop_front().or_else(|| far.pop_back()).transpose()
    }

    async fn fetch(&self, is_backwards: bool, mode: Mode) -> Result<Page<Event>> {
        let window = Window { range: self.unread.clone(), is_backwards, most: self.page };
        let call = call_of(&Request::Read { stream: self.stream.as_deref(), window });
        self.client.link()?.ask(call, mode, page_decoder(&self.client)).await
    }
}

impl Iterator for Events {
    type Item = Result<Event>;

    fn next(&mut self) -> Option<Result<Event>> {
        now(self.step(false, Mode::Blocking)).transpose()
    }

    fn last(mut self) -> Option<Result<Event>> {
        self.next_back()
    }

    /// The lower bound counts the items that are already fetched.
    fn size_hint(&self) -> (usize, Option<usize>) {
        let fetched = self.front.len() + self.back.len();
        (fetched, self.unread.is_empty().then_some(fetched))
    }
}

impl DoubleEndedIterator for Events {
    fn next_back(&mut self) -> Option<Result<Event>> {
        now(self.step(true, Mode::Blocking)).transpose()
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events")
            .field("stream", &self.stream)
            .field("unread", &self.unread)
            .finish_non_exhaustive()
    }
}

/// An iterator over the names of streams. See [`Streams::names`](crate::Streams::names). It ends after an error.
#[must_use = "it reads nothing until it is asked for names"]
pub struct StreamNames {
    client: Shared,
    prefix: String,
    fetched: VecDeque<Result<String>>,
    /// Where the next page begins. `None` after the last one.
    start: Option<String>,
}

impl StreamNames {
    pub(super) fn new(client: Shared, prefix: &str) -> StreamNames {
        match check_prefix(prefix) {
            Ok(()) => {
                StreamNames { client, prefix: prefix.into(), fetched: [].into(), start: Some(String::new()) }
            }
            Err(error) => {
                StreamNames { client, prefix: String::new(), fetched: [Err(error)].into(), start: None }
            }
        }
    }

    /// Like `next`, without blocking the thread. It works on any runtime.
    pub async fn next_async(&mut self) -> Option<Result<String>> {
        self.step(Mode::Async).await.transpose()
    }

    async fn step(&mut self, mode: Mode) -> Result<Option<String>> {
        if let Some(start) = self.start.as_deref().filter(|_| self.fetched.is_empty()) {
            let page = self.fetch(start, mode).await;
            self.start = None;
            let mut names = page?;
            if names.len() == LARGEST_PAGE as usize {
                self.start = names.pop();
            }
            self.fetched = names.into_iter().map(Ok).collect();
        }
        self.fetched.pop_front().transpose()
    }

    async fn fetch(&self, start: &str, mode: Mode) -> Result<Vec<String>> {
        let call = call_of(&Request::Names { prefix: &self.prefix, start });
        let names = |body: &[u8]| Decoder(body).list(|fields| fields.text().map(str::to_string));
        self.client.link()?.ask(call, mode, names).await
    }
}

impl Iterator for StreamNames {
    type Item = Result<String>;

    fn next(&mut self) -> Option<Result<String>> {
        now(self.step(Mode::Blocking)).transpose()
    }

    /// The lower bound counts the names that are already fetched.
    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.fetched.len(), self.start.is_none().then_some(self.fetched.len()))
    }
}

impl fmt::Debug for StreamNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamNames").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

/// Reads all events in their global order, and waits for new ones. It returns only durable events. See
/// [`Streams::follow`](crate::Streams::follow).
#[must_use = "a follower reads nothing until it is asked for events"]
pub struct EventFollower {
    client: Shared,
    position: Position,
    fetched: VecDeque<Result<Event>>,
}

impl EventFollower {
    pub(super) fn new(client: Shared, position: Position) -> EventFollower {
        EventFollower { client, position, fetched: VecDeque::new() }
    }

    /// Where the next event is. Save it, and later pass it to [`Streams::resume`](crate::Streams::resume).
    pub fn position(&self) -> Position {
        self.position
    }

    /// Waits for the next event. Returns `None` if none comes within `timeout`.
    ///
    /// # Errors
    /// After [`Error::Damaged`] or [`Error::Lost`] for one event, the next call goes on behind it. Any other error
    /// leaves the position as it was. [`Error::PositionMismatch`] and [`Error::OutOfRange`] mean that the position
    /// does not belong to these events, for example after a restore.
    pub fn wait(&mut self, timeout: Duration) -> Result<Option<Event>> {
        now(self.step(timeout, Mode::Blocking))
    }

    /// Like [`EventFollower::wait`], without blocking the thread. Dropping the future loses no event.
    ///
    /// # Errors
    /// See [`EventFollower::wait`].
    pub async fn wait_async(&mut self, timeout: Duration) -> Result<Option<Event>> {
        self.step(timeout, Mode::Async).await
    }

    /// How many events it can return without asking the serving process.
    pub fn fetched(&self) -> usize {
        self.fetched.len()
    }

    /// Waits for the next event without blocking the thread. Returns `None` once the streams are closed. For the
    /// errors, see [`EventFollower::wait`]. Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<Result<Event>> {
        self.step(Duration::MAX, Mode::Async).await.transpose().filter(|it| !matches!(it, Err(Error::Closed)))
    }

    async fn step(&mut self, timeout: Duration, mode: Mode) -> Result<Option<Event>> {
        // An empty page says that the next one has an event.
        while self.fetched.is_empty() {
            let mut call = call_of(&Request::Follow { from: self.position, most: LARGEST_PAGE / 4 });
            call.wait.timeout = timeout;
            let page = self.client.link()?.call(call, mode, page_decoder(&self.client)).await?;
            let Some(page) = page else { return Ok(None) };
            self.position.epoch = page.epoch;
            self.fetched = page.items.into();
        }
        self.position.offset = self.position.offset.saturating_add(1);
        self.fetched.pop_front().transpose()
    }
}

impl fmt::Debug for EventFollower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventFollower").field("position", &self.position).finish_non_exhaustive()
    }
}
