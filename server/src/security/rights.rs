//! What one client may do at one moment, and the log of refusals.
//!
//! Invariant: a refusal depends only on the name in the request. So it does not tell whether that
//! topic or group exists.

use std::sync::{Arc, LazyLock};

use super::acl::{Client, Rules};
pub use super::acl::{Operation, Resource};
use super::log_limit::LogLimit;
use crate::protocol::codes::{self, Answer, Refusal};

#[derive(Clone)]
pub struct Rights {
    pub client: Arc<Client>,
    /// `None` if the client may do everything.
    pub rules: Option<Arc<Rules>>,
}

impl Rights {
    /// With neither `--admins` nor rules, each client is one.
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

    pub fn sees_all_topics(&self) -> bool {
        self.rules.as_ref().is_none_or(|rules| rules.show_all_topics(&self.client))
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
            Resource::Transaction(id) => {
                (codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "transactional id", id)
            }
            Resource::Cluster => (codes::CLUSTER_AUTHORIZATION_FAILED, "cluster", ""),
        };
        static LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
        let (user, host) = (self.client.principal.as_str(), self.client.host);
        let resource = format!("{kind} {name:.255}");
        if let Some(skipped) = LOG.admit(format!("{user} {host} {operation:?} {resource}")) {
            let (resource, skipped) = (resource.trim_end(), Some(skipped).filter(|count| *count > 0));
            tracing::warn!(user, %host, ?operation, resource, skipped, "a request is not allowed");
        }
        metrics::counter!("stonelogd_failed_authorizations_total").increment(1);
        let why =
            format!("{user} lacks the permission {operation:?} on this {kind}. See `stonelogd acl grant`");
        Refusal::new(code, why)
    }
}
