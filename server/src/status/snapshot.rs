//! The whole cluster at one moment. All viewers share it, whatever their rights are.
//!
//! Invariant: a snapshot is made from what this node has in memory, and from the reports of the nodes.
//! It opens no log and asks no leader, so it wakes nothing, and it works without a majority.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use stonelog_cluster::kafka::{CopyReport, NodeReport};
use stonelog_cluster::{MemberStatus, Node, Placement, Status};
use tokio::time::Instant;

use super::partitions::{Evidence, Partition};
use crate::archive::{Archiving, Standing};
use crate::broker::Broker;
use crate::groups::stored::{GROUP, decode_group};
use crate::groups::{Committed, OFFSET, parse_offset_key};
use crate::protocol::codes::Answer;
use crate::registry::permissions::RULES_KEY;
use crate::registry::{self, Registry};
use crate::support::system::now_millis;
use crate::topics::Topics;
use crate::topics::topic::log_prefix;
use crate::transactions::stored::{Transaction, Values};

/// Where the topics and the groups are stored.
pub struct Stores {
    pub registry: Registry,
    pub topics: Arc<Topics>,
    pub archive: Option<Arc<Archiving>>,
}

impl Stores {
    pub fn of(broker: &Broker) -> Stores {
        Stores {
            registry: broker.registry.clone(),
            topics: broker.topics.clone(),
            archive: broker.archive.clone(),
        }
    }
}

pub struct Member {
    pub id: u64,
    pub share: Option<MemberStatus>,
    /// Without its copies. `None` if it has not answered.
    pub report: Option<NodeReport>,
}

pub struct Topic {
    pub name: String,
    pub id: i64,
    pub partitions: Vec<Partition>,
}

impl Topic {
    /// The sum of the next offsets, if all are known. Without a leader, a copy may not have replayed its
    /// records yet, and that would look like traffic later.
    pub fn end(&self) -> Option<u64> {
        self.partitions
            .iter()
            .try_fold(0, |sum: u64, it| Some(sum.saturating_add(it.leader.and(it.offsets)?.1)))
    }

    pub fn next_offset(&self, partition: usize) -> Option<u64> {
        Some(self.partitions.get(partition)?.offsets?.1)
    }

    pub fn lag(&self, commit: &Commit) -> Option<u64> {
        Some(self.next_offset(commit.partition)?.saturating_sub(commit.offset))
    }
}

pub struct Commit {
    pub partition: usize,
    pub offset: u64,
}

#[derive(Default)]
pub struct Group {
    pub members: usize,
    /// By the position of their topic in [`Snapshot::topics`].
    pub commits: BTreeMap<usize, Vec<Commit>>,
}

pub struct Snapshot {
    pub taken: Instant,
    /// Without its logs.
    pub status: Status,
    pub members: Vec<Member>,
    /// The catalogue and the registry, each with its name for people.
    pub internal: Vec<(String, Partition)>,
    /// The logs that are no partitions of a usable topic.
    pub others: Vec<(String, Partition)>,
    /// The names of those that look like partitions, but have no topic at all.
    pub orphans: BTreeSet<String>,
    pub placements: Vec<Placement>,
    /// The names of the placed logs that lack a majority.
    pub without_majority: BTreeSet<String>,
    pub topics: Vec<Topic>,
    pub groups: BTreeMap<String, Group>,
    /// Why the topics and the groups are missing.
    pub unread: Option<String>,
    /// The nodes that check no permissions, although others do or ACLs are stored.
    pub unchecked: Vec<u64>,
    pub has_rules: bool,
    /// Those that are not complete, each with its age in seconds. The oldest comes first.
    pub transactions: Vec<(u64, Transaction)>,
    pub archive: Option<Standing>,
}

impl Snapshot {
    /// Without `reports`, only the copies of this node are known. This looks at every log.
    pub fn take(
        node: &Node,
        stores: Result<Stores, String>,
        reports: Option<BTreeMap<u64, NodeReport>>,
    ) -> Snapshot {
        let (mut status, placements, shares) = (node.status(), node.placements(), node.members());
        let mut reports = reports.unwrap_or_else(|| {
            let copies = status.logs.iter().map(CopyReport::of).collect();
            [(status.id, NodeReport { copies, ..NodeReport::default() })].into()
        });
        let ids = status.peers.iter().copied().chain([status.id]);
        let ids = Vec::from_iter(ids.collect::<BTreeSet<u64>>());
        let evidence = Evidence::new(&status, &ids, &placements, &reports);
        let internal = [("the catalogue", status.catalogue.name.as_str()), ("the registry", registry::NAME)];
        let internal = internal.map(|(name, log)| (name.to_string(), evidence.judge(log))).into();
        let has_rules =
            stores.iter().any(|it| it.registry.log.value(RULES_KEY).is_ok_and(|rules| rules.is_some()));
        let unchecked =
            stores.iter().flat_map(|it| it.registry.unchecked(has_rules).unwrap_or_default()).collect();
        let placed = placements.iter().map(|placement| placement.log.as_str());
        let mut logs: BTreeSet<&str> =
            status.logs.iter().map(|log| log.name.as_str()).chain(placed.clone()).collect();
        let orphans = stores
            .iter()
            .flat_map(|it| it.topics.orphans(logs.iter().copied()).unwrap_or_default())
            .collect();
        let without_majority =
            placed.filter(|log| evidence.judge(log).lacks_majority).map(String::from).collect();
        let transactions = stores.iter().flat_map(|it| unfinished(&it.registry)).collect();
        let archive = stores.iter().find_map(|it| it.archive.as_deref()).map(Archiving::standing);
        let read = stores.and_then(|stores| {
            let topics = topics(&stores.topics, &evidence).map_err(|refusal| refusal.message)?;
            Ok((groups(&stores.registry, &topics).map_err(|refusal| refusal.message)?, topics))
        });
        let unread = read.as_ref().err().cloned();
        let (groups, topics) = read.unwrap_or_default();
        for topic in &topics {
            let prefix = log_prefix(&topic.name);
            (0..topic.partitions.len()).for_each(|index| _ = logs.remove(&*format!("{prefix}{index}")));
        }
        logs.remove(registry::NAME);
        let others = logs.into_iter().map(|log| (log.to_string(), evidence.judge(log))).collect();
        let member = |id: u64| Member {
            id,
            share: shares.iter().find(|share| share.id == id).cloned(),
            report: reports.remove(&id).map(|report| NodeReport { copies: Vec::new(), ..report }),
        };
        let members = ids.into_iter().map(member).collect();
        status.logs = Vec::new();
        Snapshot {
            taken: Instant::now(),
            status,
            members,
            internal,
            others,
            orphans,
            placements,
            without_majority,
            topics,
            groups,
            unread,
            unchecked,
            has_rules,
            transactions,
            archive,
        }
    }
}

/// See [`Snapshot::transactions`].
pub fn unfinished(registry: &Registry) -> Vec<(u64, Transaction)> {
    let (mut all, now) = (registry.unfinished().unwrap_or_default(), now_millis());
    all.sort_by_key(Transaction::started_millis);
    all.into_iter().map(|transaction| (transaction.age_millis(now) / 1000, transaction)).collect()
}

fn topics(topics: &Topics, evidence: &Evidence<'_>) -> Answer<Vec<Topic>> {
    let usable = topics.all()?.into_iter().filter(|(_, topic)| topic.has(0));
    let topics = usable.map(|(name, topic)| {
        let prefix = log_prefix(&name);
        let partitions = (0..topic.partitions).map(|index| evidence.judge(&format!("{prefix}{index}")));
        Topic { name, id: topic.id, partitions: partitions.collect() }
    });
    Ok(topics.collect())
}

/// Every node has the groups as the coordinator last stored them, which it does after each rebalance.
fn groups(registry: &Registry, topics: &[Topic]) -> Answer<BTreeMap<String, Group>> {
    let mut groups = BTreeMap::new();
    for (key, bytes) in registry.log.values(GROUP)? {
        let members = decode_group(&bytes, Instant::now()).map_or(0, |group| group.members.len());
        let name = key.strip_prefix(GROUP).unwrap_or_default().to_string();
        groups.insert(name, Group { members, ..Group::default() });
    }
    let places: HashMap<(&str, i64), usize> =
        topics.iter().enumerate().map(|(place, it)| ((it.name.as_str(), it.id), place)).collect();
    for (key, bytes) in registry.log.values(OFFSET)? {
        if let (Some((group, topic, partition)), Ok(it)) = (parse_offset_key(&key), Committed::decode(&bytes))
            && let (Some(group), Some(place)) = (groups.get_mut(group), places.get(&(topic, it.topic)))
            && let (Ok(partition), Ok(offset)) = (partition.try_into(), it.offset.try_into())
        {
            group.commits.entry(*place).or_default().push(Commit { partition, offset });
        }
    }
    Ok(groups)
}
