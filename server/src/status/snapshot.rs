//! The whole cluster at one moment. All viewers share it, whatever their rights are.
//!
//! Invariant: a snapshot is made from what this node has in memory, and from the reports of the nodes.
//! It opens no log and asks no leader, so it wakes nothing, and it works without a majority.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stonelog_cluster::kafka::{CopyReport, NodeReport};
use stonelog_cluster::{MemberStatus, Node, Placement, Status};
use tokio::time::Instant;

use super::partitions::{Evidence, Partition};
use super::positions::{self, Group, Locator, Position};
use crate::archive::{Archiving, Standing};
use crate::broker::Broker;
use crate::protocol::codes::Answer;
use crate::registry::permissions::RULES_KEY;
use crate::registry::{self, Registry};
use crate::security::rights::Rights;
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

    /// Without a commit, all records count. Otherwise a consumer that hangs at its first one would look well.
    /// Removed records never count.
    pub fn lag(&self, position: &Position) -> Option<u64> {
        let (first, next) = self.partitions.get(position.partition)?.offsets?;
        Some(next.saturating_sub(position.committed.unwrap_or(first).max(first)))
    }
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
    /// A member that does not vote yet in some log that is on every node.
    pub joining: Option<u64>,
    /// Those that are not complete, each with its age in seconds. The oldest comes first.
    pub transactions: Vec<(u64, Transaction)>,
    pub archive: Option<Standing>,
}

impl Snapshot {
    pub fn state_of(&self, Member { id, share, report }: &Member) -> &'static str {
        match report {
            _ if self.status.down.contains(id) => "down",
            None => "unknown",
            Some(report) if report.is_disk_full => "disk full",
            Some(_) if share.as_ref().is_some_and(|share| share.is_leaving) => "leaving",
            Some(_) => "up",
        }
    }

    /// Those in the topics that the viewer may see.
    pub fn positions<'a>(
        &'a self,
        group: &'a Group,
        rights: &'a Rights,
    ) -> impl Iterator<Item = (&'a Topic, &'a Position)> {
        let read = group.positions.iter().filter_map(|(place, all)| Some((self.topics.get(*place)?, all)));
        read.filter(|(topic, _)| rights.sees(&topic.name))
            .flat_map(|(topic, all)| std::iter::repeat(topic).zip(all))
    }

    /// The sum of the lags that are known, and the number of the others.
    pub fn total_lag(&self, group: &Group, rights: &Rights) -> (u64, usize) {
        let lags = || self.positions(group, rights).map(|(topic, position)| topic.lag(position));
        (
            lags().flatten().fold(0, u64::saturating_add),
            lags().filter(Option::is_none).count() + usize::from(group.is_unread),
        )
    }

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
        let on_every_node = status.logs.iter().filter(|log| !evidence.is_placed(&log.name));
        let joining = on_every_node.chain([&status.catalogue]).flat_map(|log| &log.joining).min().copied();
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
            let groups =
                positions::of_all(&stores.registry, &locator(&topics)).map_err(|refusal| refusal.message)?;
            Ok((groups, topics))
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
            joining,
            transactions,
            archive,
        }
    }
}

/// See [`Snapshot::transactions`].
pub fn unfinished(registry: &Registry) -> Vec<(u64, Transaction)> {
    let mut all = registry.unfinished().unwrap_or_default();
    let now = registry.now_millis();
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

pub fn locator(topics: &[Topic]) -> Locator<'_> {
    Locator::new(topics.iter().map(|topic| (topic.name.as_str(), topic.id, topic.partitions.len())))
}
