//! One call to the owner from a process that is no client, such as a command that shows counts.
//!
//! Invariant: a visit writes no file, and never makes its process the owner. So its call must only read.

use std::time::Duration;

use super::connection::Connection;
use super::errors;
use super::frames::{Frame, MOST_FRAME_BYTES, VERSION};
use super::service::{Garbage, Role};
use crate::disk::host::Host;
use crate::error::Result;

/// An owner that ends has a successor after about this time.
const TAKEOVER_PAUSE: Duration = Duration::from_millis(100);

/// What a question to the owner has brought.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Visit<T> {
    /// No process listens.
    NoOwner,
    /// The owner lives, but speaks an older protocol, or shares something else.
    Refused,
    /// The owner's answer.
    Answer(T),
}

/// Fails with [`Error::Unanswered`](crate::Error::Unanswered) if the owner is silent for `patience`.
pub(crate) fn visit<T>(
    host: &dyn Host,
    role: &dyn Role,
    body: &[u8],
    patience: Duration,
    decode: impl Fn(&[u8]) -> Option<T>,
) -> Result<Visit<T>> {
    let directory = host.directory();
    let unreadable = || errors::unreadable_answer(directory);
    let start_millis = host.steady_millis();
    let Some(mut connection) = greet(host, role)? else { return Ok(Visit::NoOwner) };
    loop {
        connection.flush();
        connection.receive();
        while let Some(frame) = connection.next_frame(MOST_FRAME_BYTES).map_err(|Garbage| unreadable())? {
            match Frame::decode(&frame).ok_or_else(unreadable)? {
                Frame::Welcome { .. } => {
                    let call = Frame::Call { number: 0, slot: 0, is_repeat: false, may_wait: false, body };
                    connection.queue(&call.encode());
                }
                Frame::Answer(_, answer) => return decode(answer).map(Visit::Answer).ok_or_else(unreadable),
                Frame::Failure(_, error) => return Err(errors::decode(error, directory)),
                Frame::Refusal(_) => return Ok(Visit::Refused),
                _ => {}
            }
        }
        let passed = Duration::from_millis(host.steady_millis().saturating_sub(start_millis));
        let Some(left) = patience.checked_sub(passed).filter(|left| !left.is_zero()) else {
            let why = format!("has not answered for {patience:?}. If it is frozen, let it go on, or end it");
            return Err(errors::unanswered(directory, host.owner_process(), &why));
        };
        if connection.has_ended {
            let Some(next) = greet(host, role)? else { return Ok(Visit::NoOwner) };
            connection = next;
        }
        host.wait(connection.interest(true).as_slice(), left);
    }
}

fn greet(host: &dyn Host, role: &dyn Role) -> Result<Option<Connection>> {
    let failed = |error| errors::of_host(host.directory(), error);
    let mut socket = host.connect().map_err(failed)?;
    if socket.is_none() {
        // A successor may be about to listen. And the first try has woken an owner whose socket was deleted.
        host.wait(&[], TAKEOVER_PAUSE);
        socket = host.connect().map_err(failed)?;
    }
    let Some(mut connection) = socket.map(Connection::new) else { return Ok(None) };
    // The lowest numbers have a meaning.
    let client = (host.disk().random() >> 32) as u32 | 1 << 31;
    let hello = Frame::Hello { version: VERSION, role: role.name(), client, greeting: &role.greeting() };
    connection.queue(&hello.encode());
    Ok(Some(connection))
}
