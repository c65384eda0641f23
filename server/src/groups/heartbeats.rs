//! The coordinator's part of the `consumer` protocol: whether it is offered, and the steps of a heartbeat.
//!
//! Invariant: an answer leaves only when the registry has all that it shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stonelog_cluster::kafka::{LARGE_STATES_LEVEL, has_level};
use tokio::time::{Instant, sleep};

use super::group::{Group, Protocol, must_join, not_found};
use super::modern::configs::{GroupConfigs, configs_key};
use super::modern::group::Context;
use super::modern::heartbeat::{Heartbeat, Reply};
use super::modern::member::JOINING;
use super::modern::metadata::{Matched, Matches, Metadata, PatternSubscription};
use super::{Coordinator, refusal_of};
use crate::protocol::codes::{self, Answer, Refusal};
use crate::registry::permissions::Permissions;
use crate::registry::{unreadable, with_timeout};
use crate::security::acl::Client;
use crate::support::pattern::Pattern;
use crate::support::system::spawn_blocking;

/// The format level from which all nodes can read a consumer group.
const LEVEL: u32 = LARGE_STATES_LEVEL;
const NOT_UPGRADED: &str =
    "a node runs an older version of stonelogd, which lacks group.protocol=consumer. Upgrade all nodes";

impl Coordinator {
    /// A node that has just started does not know the cluster's level. It offers the protocol then, because
    /// a client that once misses it gives up.
    pub fn offers_consumer_protocol(&self) -> bool {
        !self.has_seen_old_node.load(Ordering::Relaxed) || self.node.level() >= LEVEL
    }

    /// Finds out whether a node is too old for the protocol. Its clients would fail without a request.
    pub async fn look_for_old_nodes(&self) {
        loop {
            sleep(Duration::from_millis(500)).await;
            match has_level(&self.node, LEVEL).await {
                Ok(true) => return,
                Ok(false) => break,
                Err(error) => tracing::debug!(%error, "the cluster's format level is not known yet"),
            }
        }
        self.has_seen_old_node.store(true, Ordering::Relaxed);
        tracing::info!("the new group protocol is not offered yet: {NOT_UPGRADED}");
    }

    async fn check_level(&self) -> Answer<()> {
        match with_timeout(has_level(&self.node, LEVEL)).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(Refusal::new(codes::UNSUPPORTED_VERSION, NOT_UPGRADED)),
            Err(refusal) => Err(Refusal { code: codes::COORDINATOR_NOT_AVAILABLE, ..refusal }),
        }
    }

    /// As far as this node knows.
    pub fn configs(&self, group: &str) -> Answer<GroupConfigs> {
        let key = configs_key(group);
        let value = self.registry.log.value(&key)?;
        GroupConfigs::decode(value.as_deref()).map_err(|why| unreadable(&key, why))
    }

    /// Also returns the time until the member's next heartbeat.
    pub async fn consumer_heartbeat(self: &Arc<Self>, heartbeat: &Heartbeat) -> Answer<(Reply, Duration)> {
        self.check_level().await?;
        self.enter().await.map_err(refusal_of)?;
        let matches = self.match_patterns(heartbeat).await?;
        let name = heartbeat.group.as_str();
        let configs = self.configs(name).map_err(|_| refusal_of(codes::NOT_COORDINATOR))?;
        let (reply, written) = {
            let mut state = self.state();
            let more = heartbeat.more_bytes(state.groups.get(name).and_then(Group::consumer));
            state.admit_members(&self.registry, name, more).map_err(refusal_of)?;
            if heartbeat.epoch == JOINING {
                state.ensure(&self.registry, name).map_err(refusal_of)?;
            } else if state.term.is_some() && !state.groups.contains_key(name) {
                return Err(if heartbeat.is_leaving() { not_found(name) } else { must_join() });
            }
            let metadata = state.metadata.current();
            let context = Context { metadata: &metadata, matches: &matches, now: Instant::now() };
            let answer = |group: &mut Group| {
                let reply = group.consumer_heartbeat(heartbeat, context)?;
                if let Protocol::Consumer(group) = &mut group.protocol
                    && let Some(member) = group.members.get_mut(&heartbeat.member)
                {
                    member.session = configs.session;
                }
                Answer::Ok(reply)
            };
            self.change_group(&mut state, name, answer).map_err(refusal_of)?
        };
        // A refusal waits too. A member must not give up because of a change that a failover takes back.
        self.settle(written).await.map_err(refusal_of)?;
        Ok((reply?, configs.applied_to(self.timeouts).heartbeat_interval))
    }

    /// Reads the topics, and matches the patterns for which the group lacks them.
    async fn match_patterns(&self, heartbeat: &Heartbeat) -> Answer<Matches> {
        let (metadata, mut wanted) = {
            let mut state = self.state();
            let named = heartbeat.topics.iter().flatten();
            let metadata = self.read_metadata(&mut state, named).map_err(refusal_of)?;
            let group = state.groups.get(&heartbeat.group).and_then(Group::consumer);
            let unmatched = group.map(|group| group.unmatched(metadata.edition));
            (metadata, unmatched.unwrap_or_default())
        };
        wanted.extend(heartbeat.pattern_subscription());
        if wanted.is_empty() || heartbeat.is_leaving() {
            return Ok(Matches::new());
        }
        // A large pattern on thousands of topics must not hold up the other groups.
        let permissions = self.permissions.clone();
        let matching = spawn_blocking(move || match_all(wanted, &metadata, &permissions));
        matching.await.unwrap_or_else(|_| Err(refusal_of(codes::NOT_COORDINATOR)))
    }
}

fn match_all(
    wanted: BTreeSet<PatternSubscription>,
    metadata: &Metadata,
    permissions: &Permissions,
) -> Answer<Matches> {
    let mut by_pattern: BTreeMap<String, Arc<BTreeSet<String>>> = BTreeMap::new();
    let mut matches = Matches::new();
    for subscription in wanted {
        let all = match by_pattern.get(&subscription.pattern) {
            Some(all) => all.clone(),
            None => Arc::new(matching_topics(&subscription.pattern, metadata)?),
        };
        by_pattern.insert(subscription.pattern.clone(), all.clone());
        let topics = visible(all, &subscription, permissions);
        matches.insert(subscription, Matched { edition: metadata.edition, topics });
    }
    Ok(matches)
}

fn matching_topics(text: &str, metadata: &Metadata) -> Answer<BTreeSet<String>> {
    let pattern = Pattern::new(text).map_err(|why| {
        Refusal::new(codes::INVALID_REGULAR_EXPRESSION, format!("{text:.200} is no valid pattern: {why}"))
    })?;
    Ok(metadata.topics.keys().filter(|name| pattern.matches(name)).cloned().collect())
}

/// The topics that the client may describe.
fn visible(
    topics: Arc<BTreeSet<String>>,
    PatternSubscription { principal, host, .. }: &PatternSubscription,
    permissions: &Permissions,
) -> Arc<BTreeSet<String>> {
    let Ok(host) = host.parse() else { return Arc::default() };
    let rights = permissions.rights(&Arc::new(Client { principal: principal.clone(), host }));
    if topics.iter().all(|name| rights.sees(name)) {
        return topics;
    }
    Arc::new(topics.iter().filter(|name| rights.sees(name)).cloned().collect())
}
