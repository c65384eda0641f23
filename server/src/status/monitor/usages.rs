//! Measures the limits that several programs share, and finds who takes the most of each.
//!
//! Invariant: a search through all offsets is rare, runs on a thread of its own, and only for a full budget.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use stonelog_cluster::Status;
use stonelog_cluster::kafka::{MOST_SENDERS, Values, most_recent_senders};
use tokio::time::Instant;

use crate::broker::Broker;
use crate::budgets::connections::Connections;
use crate::budgets::prefixes::{Tally, prefix_of};
use crate::budgets::{Claimant, Limit, Portion};
use crate::groups::parse_offset_key;
use crate::groups::stored::group_in_pending_key;
use crate::protocol::codes::Code;
use crate::registry;
use crate::registry::permissions::RULES_KEY;
use crate::registry::room::{ENLISTED, Fill, GROUP, Kind, OFFSET, PENDING};
use crate::status::vitals::Usage;
use crate::support::limits::{ANSWERS_BYTES, PARTITIONS, RULES, RULES_BYTES, SESSIONS_BYTES, SHARED_BYTES};
use crate::support::system::spawn_blocking;
use crate::transactions::stored::id_in_enlisted_key;

/// The result of a search through the registry holds for this long.
const SEARCH_PAUSE: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 30 });
/// Memory fills and empties all the time. Only the least of this many samples counts.
const MEMORY_SAMPLES: usize = 6;

#[derive(Default)]
pub struct Meter {
    /// The last search for each limit, with its time.
    searched: BTreeMap<Limit, (Instant, Option<Portion>)>,
    memory: BTreeMap<Limit, VecDeque<usize>>,
}

fn usage_of(fill: Fill) -> Usage {
    Usage::new(fill.kind.limit(), fill.used, fill.most)
}

/// The prefix that takes the most of a limit whose `used` is the sum of `values`.
fn search(values: &Values, limit: Limit, used: usize) -> Option<Portion> {
    let mut tally = Tally::default();
    let mut add = |prefix: &str, name_in: fn(&str) -> Option<&str>, is_count: bool| {
        values.for_each(prefix, |key, value| {
            let amount = if is_count { 1 } else { key.len() + value.len() };
            tally.add(prefix_of(name_in(key).unwrap_or_default()), amount);
        });
    };
    match limit {
        Limit::Groups => add(GROUP, |key| key.strip_prefix(GROUP), true),
        Limit::Offsets | Limit::Registry => add(OFFSET, |key| Some(parse_offset_key(key)?.0), false),
        Limit::Transactions => {
            add(ENLISTED, id_in_enlisted_key, false);
            add(PENDING, group_in_pending_key, false);
        }
        _ => return None,
    }
    let total = if limit == Limit::Registry { used } else { tally.amounts().sum() };
    let largest = tally.largest()?;
    let amount = largest.amount as u64 * used as u64 / total.max(1) as u64;
    Some(Portion { amount: amount.try_into().unwrap_or(used), ..largest })
}

/// An ACL with long names counts as several.
fn of_acls(broker: &Broker) -> Option<Usage> {
    let rules = broker.permissions.known_rules().ok()?;
    let bytes = broker.registry.log.with_values(|values| values.size_of(RULES_KEY).bytes).ok()?;
    let mut tally = Tally::default();
    rules.all().iter().for_each(|rule| tally.add(&rule.principal, 1));
    let used = rules.all().len().max(bytes / RULES_BYTES.div_ceil(RULES));
    Some(Usage { largest: tally.largest(), ..Usage::new(Limit::Acls, used, RULES) })
}

fn of_partitions(broker: &Broker) -> Option<Usage> {
    let mut tally = Tally::default();
    for (name, topic) in broker.topics.all().ok()? {
        tally.add(prefix_of(&name), topic.wanted as usize);
    }
    let usage = Usage::new(Limit::Partitions, tally.amounts().sum(), PARTITIONS as usize);
    Some(Usage { largest: tally.largest(), ..usage })
}

fn of_node_partitions(broker: &Broker, status: &Status) -> Usage {
    let mut tally = Tally::default();
    for log in status.logs.iter().filter(|log| log.name != registry::NAME) {
        let topic = log.name.rsplit_once('-').map_or(&*log.name, |(topic, _)| topic);
        tally.add(prefix_of(topic), 1);
    }
    let usage = Usage::new(Limit::NodePartitions, tally.amounts().sum(), broker.most_partitions as usize);
    Usage { largest: tally.largest(), ..usage }
}

fn of_producers(broker: &Broker) -> Usage {
    let largest = most_recent_senders(&broker.node).map(|(name, amount)| Portion { name, amount });
    let used = largest.as_ref().map_or(0, |largest| largest.amount);
    Usage { largest, ..Usage::new(Limit::Producers, used, MOST_SENDERS) }
}

impl Meter {
    /// Only the coordinator has the limits of the cluster.
    pub async fn measure(
        &mut self,
        broker: &Broker,
        connections: &Connections,
        status: &Status,
    ) -> Vec<Usage> {
        let mut usages = self.of_registry(broker).await.unwrap_or_default();
        if !usages.is_empty() {
            usages.extend(of_acls(broker));
            usages.extend(of_partitions(broker));
        }
        usages.push(of_node_partitions(broker, status));
        usages.push(of_producers(broker));
        let open = Usage::new(Limit::Connections, connections.count(), connections.most());
        usages.push(Usage { largest: connections.largest(), ..open });
        for usage in &mut usages {
            let is_full = usage.used >= usage.most;
            usage.refuses =
                broker.registry.refusals.recent(usage.limit).or(is_full.then_some(Claimant::Newcomer));
        }
        usages.extend(self.of_memory(broker));
        usages
    }

    async fn of_registry(&mut self, broker: &Broker) -> Result<Vec<Usage>, Code> {
        broker.groups.enter().await?;
        let registry = &broker.registry;
        let (groups, members_bytes) = broker.groups.counts();
        let mut usages = Vec::new();
        for (kind, unstored) in
            [(Kind::Groups, groups), (Kind::Offsets, 0), (Kind::Transactions, 0), (Kind::All, 0)]
        {
            let mut usage = usage_of(registry.fill(kind)?.plus(unstored));
            if usage.is_high() {
                usage.largest = self.largest(broker, &usage).await;
            }
            usages.push(usage);
        }
        let members = usage_of(registry.fill(Kind::Members)?.plus(members_bytes));
        usages.push(Usage { largest: broker.groups.largest_members(), ..members });
        let (ids, largest) = broker.transactions.ids.usage().await?;
        usages.push(Usage { largest, ..usage_of(ids) });
        Ok(usages)
    }

    async fn largest(&mut self, broker: &Broker, usage: &Usage) -> Option<Portion> {
        let Usage { limit, used, .. } = *usage;
        if let Some((_, known)) = self.searched.get(&limit).filter(|(time, _)| time.elapsed() < SEARCH_PAUSE)
        {
            return known.clone();
        }
        let values = broker.registry.log.all_values().ok()?;
        let largest = spawn_blocking(move || search(&values, limit, used)).await.ok()?;
        self.searched.insert(limit, (Instant::now(), largest.clone()));
        largest
    }

    /// These refuse nobody. Clients wait, or get less at a time.
    fn of_memory(&mut self, broker: &Broker) -> [Usage; 4] {
        let all = [
            (Limit::RequestMemory, SHARED_BYTES, broker.requests.free()),
            (Limit::DecompressionMemory, SHARED_BYTES, broker.inflated.free()),
            (Limit::AnswerMemory, ANSWERS_BYTES, broker.fetched.free()),
            (Limit::FetchSessions, SESSIONS_BYTES, broker.sessions.free()),
        ];
        all.map(|(limit, most, free)| {
            let samples = self.memory.entry(limit).or_insert_with(|| [0; MEMORY_SAMPLES].into());
            samples.pop_front();
            samples.push_back(most.saturating_sub(free));
            Usage::new(limit, samples.iter().copied().min().unwrap_or(0), most)
        })
    }
}
