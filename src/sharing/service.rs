//! What a queue, a log or streams must provide to be shared.
//!
//! Invariant: a service answers each call once, unless its connection ends first.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::errors;
use super::frames::{Frame, STILL_WORKING, Slots};
use crate::disk::{Disk, is_passing};
use crate::error::{Error, Result};
use crate::log::Log;

/// The part of a client that knows what is shared.
pub(crate) trait Role: Send + Sync + 'static {
    /// What is shared, such as "a queue". Owner and client must agree.
    fn name(&self) -> &'static str;

    /// What this client is called, if there must be no second of its kind.
    fn sole_name(&self) -> Option<&'static str> {
        None
    }

    /// Whether its calls may be answered before their sync.
    fn has_interval(&self) -> bool {
        false
    }

    /// What each owner must know of this client. A later version can add fields at the end.
    fn greeting(&self) -> Vec<u8>;

    /// Gets [`Service::settings`] from the owner.
    fn learn_settings(&self, _settings: &[u8]) -> Result<(), Garbage> {
        Ok(())
    }

    /// The owner's log has failed. All its answers are handled before this.
    fn note_failure(&self, _why: &str) {}

    /// `is_takeover` is `false` while the program's opening has not returned.
    fn serve(&self, disk: Arc<dyn Disk>, directory: &Path, is_takeover: bool) -> Result<Box<dyn Service>>;

    /// The role of a forked child. It must take no lock of `self`.
    fn for_child(&self) -> Self
    where
        Self: Sized;
}

/// The part of the owner that knows what is shared. An error makes the owner step down.
pub(crate) trait Service: Send {
    fn log(&self) -> Result<&Log>;

    fn call(&mut self, call: &Incoming<'_>, answers: &mut Answers) -> Result<(), Garbage>;

    fn close(&mut self) -> Result<()>;

    fn greet(&mut self, _client: u32, _greeting: &[u8]) -> Result<(), Garbage> {
        Ok(())
    }

    /// Answers this call now, if it waits.
    fn end_wait(&mut self, _call: CallId, _answers: &mut Answers) {}

    /// Forgets the waiting calls of a connection.
    fn disconnect(&mut self, _connection: u64) {}

    /// Forgets the results of a client's calls in all other slots.
    fn keep_only_slots(&mut self, _client: u32, _in_use: Slots) {}

    /// Forgets all other clients.
    fn keep_only(&mut self, _living: &BTreeSet<u32>) {}

    /// The clients whose death it must learn of at once.
    fn workers(&self) -> BTreeSet<u32> {
        BTreeSet::new()
    }

    /// Runs `create`, and lends it what space it can, if the disk is full.
    fn with_space(&mut self, create: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        create()
    }

    /// Serves the waiting calls. Returns when it needs the next round.
    fn end_round(&mut self, _answers: &mut Answers) -> Duration {
        Duration::MAX
    }

    /// Whether a client may have got an answer that a failed sync would take back.
    fn answers_before_sync(&self) -> bool {
        false
    }

    /// The client gets these bytes after its welcome, and whenever they change.
    fn settings(&self, _client: u32) -> &[u8] {
        &[]
    }

    /// What it has logged since the last call.
    fn take_warnings(&mut self) -> Vec<String> {
        Vec::new()
    }
}

/// Bytes that no client of this release would send. Their connection ends.
#[derive(Debug)]
pub(crate) struct Garbage;

/// It names the connection, so that an answer never reaches the repetition of its call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CallId {
    pub(crate) connection: u64,
    pub(crate) number: u64,
}

pub(crate) struct Incoming<'a> {
    pub(crate) id: CallId,
    pub(crate) client: u32,
    pub(crate) slot: u8,
    /// Whether an earlier owner may have got this call.
    pub(crate) is_repeat: bool,
    pub(crate) may_wait: bool,
    pub(crate) body: &'a [u8],
}

/// What must happen to the records of a call before its caller gets the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Needs {
    Nothing,
    /// They then survive a kill.
    Write,
    Sync,
}

pub(super) struct Outgoing {
    pub(super) connection: u64,
    pub(super) frame: Vec<u8>,
    pub(super) needs: Needs,
}

/// The frames that a round sends when it ends.
#[derive(Default)]
pub(crate) struct Answers {
    pub(super) outgoing: Vec<Outgoing>,
    pub(super) bytes: usize,
    /// The calls that have failed only because this process lacks descriptors or memory.
    pub(super) for_successor: Vec<(CallId, Error)>,
}

impl Answers {
    pub(crate) fn answer(&mut self, call: CallId, outcome: Result<(Vec<u8>, Needs)>) {
        match outcome {
            Ok((body, needs)) => self.add(call, &Frame::Answer(call.number, &body), needs),
            Err(error) if matches!(&error, Error::Io { source, .. } if is_passing(source)) => {
                self.for_successor.push((call, error));
            }
            Err(error) => self.fail(call, &error),
        }
    }

    pub(super) fn fail(&mut self, call: CallId, error: &Error) {
        self.add(call, &Frame::Failure(call.number, &errors::encode(error)), Needs::Sync);
    }

    /// The call is of a later release.
    pub(crate) fn unknown(&mut self, call: CallId) {
        self.fail(call, &errors::unknown_call());
    }

    /// The call has got nothing in its time.
    pub(crate) fn nothing(&mut self, call: CallId) {
        self.add(call, &Frame::Nothing(call.number), Needs::Nothing);
    }

    /// The answer comes later, and the silence until then is no sign of a frozen owner.
    pub(crate) fn waiting(&mut self, call: CallId) {
        self.add(call, &Frame::Waiting(call.number), Needs::Nothing);
    }

    /// Renews the patience of a client whose calls have no answer yet. Unlike those that wait, they still end if
    /// the owner freezes.
    pub(crate) fn still_working(&mut self, connection: u64) {
        self.add(CallId { connection, number: 0 }, &STILL_WORKING, Needs::Nothing);
    }

    fn add(&mut self, call: CallId, frame: &Frame<'_>, needs: Needs) {
        let frame = frame.encode();
        self.bytes = self.bytes.saturating_add(frame.len());
        self.outgoing.push(Outgoing { connection: call.connection, frame, needs });
    }
}
