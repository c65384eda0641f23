//! What one client may do at one moment, and the log of refusals.
//!
//! Invariant: a refusal depends only on the name in the request. So it does not tell whether that
//! topic or group exists.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::acl::{Client, Rules};
pub use super::acl::{Operation, Resource};
use crate::protocol::codes::{self, Answer, Refusal};

/// A part of each refusal. The command `status` looks for it.
pub const LACKS: &str = "lacks the permission";
/// The log has each refusal once in this time, and at most this many different ones.
const LOG_TIME: Duration = Duration::from_secs(60);
const LOG_LINES: usize = 100;

#[derive(Clone)]
pub struct Rights {
    pub client: Arc<Client>,
    /// `None` if the client may do everything.
    pub rules: Option<Arc<Rules>>,
}

impl Rights {
    /// Without `--admins`, each client is one.
    pub fn is_admin(&self) -> bool {
        self.rules.is_none()
    }

    /// Use this to filter a list. It logs nothing.
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.rules.as_ref().is_none_or(|rules| rules.allow(&self.client, operation, resource))
    }

    /// Whether a list may have this topic.
    pub fn sees(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(topic))
    }

    pub fn require(&self, operation: Operation, resource: Resource<'_>) -> Answer<()> {
        if self.allows(operation, resource) { Ok(()) } else { Err(self.refuse(operation, resource)) }
    }

    /// For the operations that a rule on the cluster allows on all topics.
    pub fn require_unless(&self, on_cluster: Operation, operation: Operation, topic: &str) -> Answer<()> {
        match self.allows(on_cluster, Resource::Cluster) {
            true => Ok(()),
            false => self.require(operation, Resource::Topic(topic)),
        }
    }

    /// An idempotent producer asks for its id before it names a topic.
    pub fn require_some_writing(&self) -> Answer<()> {
        match self.rules.as_ref().is_some_and(|rules| rules.allow_some_writing(&self.client)) {
            true => Ok(()),
            false => self.require(Operation::IdempotentWrite, Resource::Cluster),
        }
    }

    /// The allowed operations, as Kafka reports them. Each is one bit.
    pub fn operations(&self, resource: Resource<'_>) -> i32 {
        let allowed = resource.operations().iter().filter(|operation| self.allows(**operation, resource));
        allowed.map(|operation| 1 << *operation as i32).sum()
    }

    /// The message has no name, because the request may have had only the topic's id.
    fn refuse(&self, operation: Operation, resource: Resource<'_>) -> Refusal {
        let (code, kind, name) = match resource {
            Resource::Topic(name) => (codes::TOPIC_AUTHORIZATION_FAILED, "topic", name),
            Resource::Group(name) => (codes::GROUP_AUTHORIZATION_FAILED, "group", name),
            Resource::Cluster => (codes::CLUSTER_AUTHORIZATION_FAILED, "cluster", ""),
        };
        static LOG: Mutex<Option<Recent>> = Mutex::new(None);
        let (user, host) = (self.client.principal.as_str(), self.client.host);
        let resource = format!("{kind} {name:.255}");
        let line = format!("{user} {host} {operation:?} {resource}");
        let skipped = LOG
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_or_insert_default()
            .note(line, Instant::now());
        if let Some(skipped) = skipped {
            let (resource, skipped) = (resource.trim_end(), Some(skipped).filter(|count| *count > 0));
            tracing::warn!(user, %host, ?operation, resource, skipped, "a request is not allowed");
        }
        metrics::counter!("stonelogd_failed_authorizations_total").increment(1);
        let why = format!("{user} {LACKS} {operation:?} on this {kind}. See kafka-acls");
        Refusal::new(code, why)
    }
}

/// The refusals that the log has since `begun`.
#[derive(Default)]
struct Recent {
    begun: Option<Instant>,
    lines: HashSet<String>,
    skipped: u64,
}

impl Recent {
    /// If the line belongs into the log, returns how many were left out since the last one.
    fn note(&mut self, line: String, now: Instant) -> Option<u64> {
        if self.begun.is_none_or(|begun| now - begun >= LOG_TIME) {
            (self.begun, self.lines) = (Some(now), HashSet::new());
        }
        if self.lines.len() < LOG_LINES && self.lines.insert(line) {
            return Some(std::mem::take(&mut self.skipped));
        }
        self.skipped += 1;
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_has_a_refusal_once_a_minute_and_counts_the_others() {
        let (mut recent, now) = (Recent::default(), Instant::now());
        let noted = ["a", "a", "a", "b"].map(|line| recent.note(line.into(), now));
        assert_eq!(noted, [Some(0), None, None, Some(2)]);
        assert_eq!((0..1000).filter_map(|line| recent.note(line.to_string(), now)).count(), LOG_LINES - 2);
        assert_eq!(recent.note("a".into(), now + LOG_TIME), Some(902));
    }
}
