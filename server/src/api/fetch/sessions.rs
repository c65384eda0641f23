//! The fetch sessions of one connection (KIP-227). In a session, requests and answers name only the
//! partitions that have changed.
//!
//! Clients must expect that a broker forgets a session, and they begin a new one on a new connection.
//! Invariant: what a connection keeps between two fetches has its share of [`Broker::sessions`].

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use super::partitions::{Key, Partitions};
use crate::broker::Broker;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::FetchRequest;
use crate::registry::random_id;
use crate::support::limits::{CONNECTION_SESSIONS, REQUEST_ITEMS};
use crate::support::memory::Lease;

/// The id in an answer without a session.
const NO_ID: i32 = 0;
/// The epochs of a request that names all its partitions. Only the first asks for a session.
const OPENING: i32 = 0;
const CLOSING: i32 = -1;
/// The version from which a request names topics by their ids.
const TOPIC_IDS_VERSION: i16 = 13;

/// The one that was used last comes first.
#[derive(Clone, Default)]
pub struct Sessions(Arc<Mutex<VecDeque<Session>>>);

/// With [`NO_ID`], this has the partitions of the last fetch without a session. The next one often
/// has the same.
pub struct Session {
    pub id: i32,
    pub partitions: Partitions,
    /// When the last fetch ended.
    pub answered: Option<Instant>,
    /// The epoch of the next request.
    epoch: i32,
    has_topic_ids: bool,
    lease: Lease,
}

impl Session {
    fn pay(&mut self) -> bool {
        self.partitions.len() <= REQUEST_ITEMS && self.lease.resize(self.partitions.bytes())
    }
}

impl Sessions {
    fn all(&self) -> MutexGuard<'_, VecDeque<Session>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, id: i32) -> Option<Session> {
        let mut all = self.all();
        let place = all.iter().position(|session| session.id == id)?;
        all.remove(place)
    }

    /// Takes the session for a request, and applies the request to it. If the answer must name all
    /// partitions, also returns them.
    pub(super) fn begin(
        &self,
        broker: &Broker,
        request: &FetchRequest,
        version: i16,
    ) -> Result<(Session, Option<Vec<Key>>), Code> {
        let has_topic_ids = version >= TOPIC_IDS_VERSION;
        let named = (request.session_id != NO_ID).then(|| self.take(request.session_id)).flatten();
        if ![OPENING, CLOSING].contains(&request.session_epoch) {
            let session = named.ok_or(codes::FETCH_SESSION_ID_NOT_FOUND)?;
            return Ok((self.resume(session, request, has_topic_ids)?, None));
        }
        let (partitions, answered, lease) = match named.or_else(|| self.take(NO_ID)) {
            Some(earlier) => (earlier.partitions, earlier.answered, earlier.lease),
            None => (Partitions::default(), None, broker.sessions.nothing()),
        };
        let mut session = Session { id: NO_ID, partitions, answered, epoch: 1, has_topic_ids, lease };
        let order = session.partitions.replace(&request.topics);
        if request.session_epoch == OPENING && session.pay() {
            session.id = (random_id() >> 32).try_into().unwrap_or(NO_ID);
        }
        Ok((session, Some(order)))
    }

    fn resume(
        &self,
        mut session: Session,
        request: &FetchRequest,
        has_topic_ids: bool,
    ) -> Result<Session, Code> {
        let refusal = match session.epoch == request.session_epoch {
            true => (session.has_topic_ids != has_topic_ids).then_some(codes::FETCH_SESSION_TOPIC_ID_ERROR),
            false => Some(codes::INVALID_FETCH_SESSION_EPOCH),
        };
        if let Some(code) = refusal {
            self.keep(session);
            return Err(code);
        }
        session.partitions.change(&request.topics, &request.forgotten_topics_data);
        session.epoch = session.epoch.checked_add(1).unwrap_or(1);
        if session.partitions.len() == 0 {
            session.id = NO_ID;
        }
        if session.pay() { Ok(session) } else { Err(codes::FETCH_SESSION_ID_NOT_FOUND) }
    }

    /// Keeps a session for the next request, if there is memory for it.
    pub(super) fn keep(&self, mut session: Session) {
        if session.pay() {
            let mut all = self.all();
            all.retain(|other| other.id != session.id);
            all.truncate(CONNECTION_SESSIONS - 1);
            all.push_front(session);
        }
    }
}
