//! The coordinator's copy of the topics, which all consumer groups share.
//!
//! Invariant: its edition rises only if the topics or the ACLs have changed. So an idle heartbeat costs a
//! comparison, however many topics there are.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::modern::metadata::{Metadata, TopicMetadata};
use crate::protocol::codes::Answer;
use crate::registry::permissions::Permissions;
use crate::security::acl::Rules;
use crate::topics::Topics;

/// The copy is fresh for this long for each topic. Reading them again then takes about a hundredth of the time.
const LIFE_PER_TOPIC: Duration = Duration::from_micros(200);
const SHORTEST_LIFE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct MetadataCache {
    metadata: Arc<Metadata>,
    /// They decide which topics a pattern gives a member.
    rules: Arc<Rules>,
    fresh_until: Option<Instant>,
}

impl MetadataCache {
    pub fn current(&self) -> Arc<Metadata> {
        self.metadata.clone()
    }

    pub fn expire(&mut self) {
        self.fresh_until = None;
    }

    pub fn refresh(&mut self, topics: &Topics, permissions: &Permissions) -> Answer<()> {
        let now = Instant::now();
        if self.fresh_until.is_some_and(|end| now < end) {
            return Ok(());
        }
        let mut all = BTreeMap::new();
        for (name, topic) in topics.all()?.into_iter().filter(|(_, topic)| !topic.is_going()) {
            all.insert(name, TopicMetadata { id: topic.uuid(), partitions: topic.partitions });
        }
        let rules = permissions.known_rules()?;
        let life = LIFE_PER_TOPIC.saturating_mul(all.len().try_into().unwrap_or(u32::MAX));
        self.fresh_until = Some(now + life.max(SHORTEST_LIFE));
        if all != self.metadata.topics || !Arc::ptr_eq(&rules, &self.rules) {
            self.metadata = Arc::new(Metadata::new(self.metadata.edition + 1, all));
            self.rules = rules;
        }
        Ok(())
    }
}
