//! Kafka's topic ids, and finding a topic by its id.
//!
//! Invariant: an id follows from what the registry stores, so all nodes agree on it, and a topic that
//! is created again has another one.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use super::Topics;
use super::topic::Topic;
use crate::protocol::codes::{Answer, Refusal, UNKNOWN_TOPIC_ID};
use crate::protocol::wire::Uuid;

/// The upper half of each id. With it, no id is one that Kafka reserves, or begins with `-` in Base64.
const PREFIX: u64 = u64::from_be_bytes(*b"stonelog");

/// The name for each id, as of the last search. It is only a hint.
pub type Names = Mutex<HashMap<Uuid, String>>;

pub fn unknown_id() -> Refusal {
    Refusal::new(UNKNOWN_TOPIC_ID, "no topic has this id")
}

impl Topic {
    pub fn uuid(&self) -> Uuid {
        Topic::uuid_of(self.id)
    }

    pub fn uuid_of(id: i64) -> Uuid {
        Uuid(u128::from(PREFIX) << 64 | u128::from(id.cast_unsigned()))
    }
}

impl Topics {
    /// The name of a topic that a request names by its `id`, or in older versions by its `name`.
    pub async fn name_of(&self, name: &str, id: Option<Uuid>) -> Answer<String> {
        let Some(id) = id else { return Ok(name.to_string()) };
        let names = || self.names.lock().unwrap_or_else(PoisonError::into_inner);
        let hint = names().get(&id).cloned();
        // While this node's copy of the registry heals, its partitions go on.
        let is_current = |name: &String| {
            self.known(name).map_or(true, |topic| topic.is_some_and(|it| it.uuid() == id && !it.is_going()))
        };
        if let Some(name) = hint.filter(is_current) {
            return Ok(name);
        }
        let all: HashMap<_, _> = self.by_id().await?.into_iter().map(|(id, (name, _))| (id, name)).collect();
        let found = all.get(&id).cloned();
        *names() = all;
        found.ok_or_else(unknown_id)
    }

    /// All topics with their names. This is never stale.
    pub async fn by_id(&self) -> Answer<HashMap<Uuid, (String, Topic)>> {
        self.registry.catch_up().await?;
        let live = self.all()?.into_iter().filter(|(_, topic)| !topic.is_going());
        Ok(live.map(|(name, topic)| (topic.uuid(), (name, topic))).collect())
    }
}
