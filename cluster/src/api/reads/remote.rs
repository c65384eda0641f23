//! Lets a node read a log of which it has no copy: sends the read to a node that has one.
//!
//! Invariant: a read carries what its handle has seen, and the answer says how far that copy had come. So
//! a handle never goes back in time, whichever node answers.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::api::log::ReplicatedLog;
use crate::format::codec::{Malformed, Put, Reader};
use crate::format::messages::inquiry::{Inquiry, Query, Reached, Wire};
use crate::format::messages::wire::{Answer, Reply, Request};
use crate::net::peers::Lane;
use crate::support::error::{Error, Result};
use crate::support::rules::{Rule, broken};

/// A node answers a read within this time, also if it has nothing to say yet.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(25);

impl ReplicatedLog {
    /// Runs `here` if this node serves the log. Otherwise, another node answers the `query`.
    pub(crate) async fn anywhere<T: Wire, F: Future<Output = Result<T>>>(
        &self,
        query: Query,
        here: impl Fn() -> F,
    ) -> Result<T> {
        let (host, key) = (self.host(), self.key());
        loop {
            if host.logs.serves(key) {
                tokio::select! {
                    biased;
                    read = here() => if read.is_ok() || host.logs.serves(key) { return read },
                    () = async { Box::pin(host.logs.stops_serving(key)).await } => {}
                }
            }
            if let Some(read) = Box::pin(self.elsewhere(&query)).await {
                return read;
            }
        }
    }

    /// Asks the holders until one answers. Returns `None` if this node serves the log by then.
    pub(crate) async fn elsewhere<T: Wire>(&self, query: &Query) -> Option<Result<T>> {
        let (host, key, deadline) = (self.host(), self.key(), self.deadline());
        let log = || self.name().to_string();
        let (mut failure, mut is_retry) = (Error::TimedOut { log: log() }, false);
        while !host.logs.serves(key) {
            match () {
                () if host.logs.is_closed() => return Some(Err(Error::Closed)),
                () if host.logs.is_deleted(key) => return Some(Err(Error::NoSuchLog { log: log() })),
                () if Instant::now() >= deadline => return Some(Err(failure)),
                () => {}
            }
            let seen = if broken(Rule::ReadsCarrySeen) { Reached::default() } else { self.seen() };
            let request = Request::Inquire {
                log: key.to_string(),
                inquiry: Inquiry::Read { seen, query: query.clone() },
            };
            if let Some(raft) = host.router.contact(key, is_retry) {
                let peers = &host.shared.peers;
                match timeout_at(deadline, peers.links.call(raft, Lane::Data, &request, ATTEMPT * 3 / 2))
                    .await
                {
                    Ok(Ok(Reply::Found(bytes))) => {
                        if let Ok((reached, read)) = <(Reached, Result<T>)>::decoded(bytes) {
                            self.saw(reached);
                            return Some(read);
                        }
                    }
                    Ok(Ok(Reply::Answer(Answer::Busy))) => failure = Error::Behind { log: log() },
                    Ok(Ok(Reply::Failed(why))) => {
                        let why = format!("it has no copy, and {} said: {why}", peers.addresses.name(raft));
                        failure = Error::Unavailable { log: log(), why };
                    }
                    _ => {}
                }
            }
            // The leader that this node knows may be the wrong one.
            is_retry = !is_retry;
            sleep(PAUSE).await;
        }
        None
    }
}

/// Whether every copy would give this error. Only those are sent.
pub(crate) fn is_about_records(error: &Error) -> bool {
    matches!(error, Error::OutOfRange { .. } | Error::Lost { .. } | Error::Compacted { .. })
}

impl<T: Wire> Wire for Result<T> {
    fn put(&self, bytes: &mut Vec<u8>) {
        let (kind, numbers) = match self {
            Ok(_) => (0, vec![]),
            Err(Error::OutOfRange { offset, first, next }) => (1, vec![*offset, *first, *next]),
            Err(Error::Lost { offsets }) => (2, vec![offsets.start, offsets.end]),
            Err(Error::Compacted { offsets }) => (3, vec![offsets.start, offsets.end]),
            Err(_) => (u8::MAX, vec![]),
        };
        bytes.put_u8(kind);
        numbers.iter().for_each(|number| number.put(bytes));
        self.iter().for_each(|value| value.put(bytes));
    }

    fn take(reader: &mut Reader) -> Result<Result<T>, Malformed> {
        Ok(Err(match reader.u8()? {
            0 => return T::take(reader).map(Ok),
            1 => Error::OutOfRange { offset: reader.u64()?, first: reader.u64()?, next: reader.u64()? },
            2 => Error::Lost { offsets: reader.u64()?..reader.u64()? },
            3 => Error::Compacted { offsets: reader.u64()?..reader.u64()? },
            _ => return Err(Malformed("result of a read")),
        }))
    }
}
