//! Turns a snapshot into the JSON for one viewer: the overview, a topic, or a group.
//!
//! Invariant: every topic passes [`Rights::sees`] before it is named, counted or summed. Each list has a
//! limit. Offsets are strings, because the numbers of JavaScript end at 2^53.

use std::cmp::Reverse;
use std::collections::HashSet;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::history::History;
use crate::api::configs::of_topic;
use crate::broker::Broker;
use crate::groups::consumers;
use crate::groups::stored::{decode_group, group_key};
use crate::protocol::codes::Answer;
use crate::security::rights::{Operation, Resource, Rights};
use crate::status::Length;
use crate::status::partitions::{Partition, State};
use crate::status::problems::{self, Viewer};
use crate::status::snapshot::{Group, Member, Snapshot, Topic};
use crate::topics::configs::Defaults;

/// The rows of a table.
const ROWS: usize = 100;
/// The partitions in the map.
const MAPPED: usize = 4000;
/// What a client says about itself is cut after this many characters.
const NAME_CHARS: usize = 300;

pub struct View<'a> {
    pub now: &'a Snapshot,
    pub history: &'a History,
    pub rights: &'a Rights,
    pub broker: Option<&'a Broker>,
    pub listener: &'a str,
}

/// What the viewer has typed and ticked.
pub struct Filter {
    pub text: String,
    pub only_troubled: bool,
}

impl Filter {
    fn matches(&self, name: &str) -> bool {
        self.text.is_empty() || name.to_lowercase().contains(&self.text.to_lowercase())
    }
}

fn cut(text: &str) -> String {
    let mut chars = text.chars();
    let start: String = chars.by_ref().take(NAME_CHARS).collect();
    if chars.next().is_some() { start + "…" } else { start }
}

/// The sum of the numbers that are known, unless none is.
fn sum(numbers: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    numbers.flatten().reduce(u64::saturating_add)
}

fn bytes(topic: &Topic) -> Option<u64> {
    sum(topic.partitions.iter().map(|partition| partition.bytes))
}

impl<'a> View<'a> {
    fn sees_cluster(&self) -> bool {
        self.rights.allows(Operation::Describe, Resource::Cluster)
    }

    fn groups(&self) -> impl Iterator<Item = (&'a String, &'a Group)> {
        self.now
            .groups
            .iter()
            .filter(|(name, _)| self.rights.allows(Operation::Describe, Resource::Group(name)))
    }

    /// The topics that the viewer may see, each at its position.
    fn visible(&self) -> Vec<Option<&'a Topic>> {
        self.now.topics.iter().map(|topic| self.rights.sees(&topic.name).then_some(topic)).collect()
    }

    fn troubled(&self, topic: &Topic) -> usize {
        let count = topic.partitions.iter().filter(|partition| partition.needs_a_look()).count();
        if count > 0 && self.sees_cluster() { count } else { 0 }
    }

    pub fn overview(&self, filter: &Filter) -> Value {
        let visible = self.visible();
        let all: Vec<&Topic> = visible.iter().flatten().copied().collect();
        let mut topics: Vec<&Topic> = all.iter().copied().filter(|it| filter.matches(&it.name)).collect();
        let cluster = self.sees_cluster().then(|| self.cluster(&all, &topics, filter));
        topics.sort_by_cached_key(|topic| self.troubled(topic) == 0);
        let groups = self.groups().filter(|(name, _)| filter.matches(name));
        let rates = all.iter().filter_map(|topic| self.history.rate(topic, self.now.taken));
        let archive = self.now.archive.as_ref().filter(|_| self.sees_cluster());
        json!({
            "node": self.now.status.id,
            "version": env!("CARGO_PKG_VERSION"),
            "isReady": self.now.unread.is_none(),
            "cluster": cluster,
            "totals": {
                "topics": all.len(),
                "partitions": all.iter().map(|topic| topic.partitions.len()).sum::<usize>(),
                "groups": self.groups().count(),
                "bytes": sum(all.iter().map(|topic| bytes(topic))),
                "rate": rates.reduce(|one, other| one + other),
                "archive": archive.map(|it| json!({ "seconds": it.lag.has_moment.then_some(it.lag.age.as_secs()) })),
            },
            "topics": {
                "count": topics.len(),
                "rows": Value::from_iter(topics.iter().take(ROWS).map(|topic| self.topic_row(topic))),
            },
            "groups": self.group_rows(groups.collect(), &visible),
        })
    }

    fn cluster(&self, all: &[&'a Topic], wanted: &[&Topic], filter: &Filter) -> Value {
        let brokers =
            self.broker.and_then(|it| it.registry.brokers_on(self.listener).ok()).unwrap_or_default();
        let address =
            |id: u64| brokers.iter().find(|it| u64::try_from(it.id) == Ok(id)).map(ToString::to_string);
        let nodes = self.now.members.iter().map(|member| self.node_row(member, address(member.id), all));
        let own = address(self.now.status.id).unwrap_or("HOST:PORT".to_string());
        let viewer = Viewer { rights: self.rights, address: &own, length: Length::Brief };
        json!({
            "problems": problems::find(self.now, &viewer),
            "nodes": Value::from_iter(nodes),
            "map": self.map(wanted, filter),
        })
    }

    fn node_row(&self, member: &Member, address: Option<String>, topics: &[&Topic]) -> Value {
        let (Member { id, share, report }, partitions) =
            (member, || topics.iter().flat_map(|it| &it.partitions));
        let copies = || partitions().filter_map(|partition| partition.on(*id));
        let state = match report {
            _ if self.now.status.down.contains(id) => "down",
            None => "unknown",
            Some(report) if report.is_disk_full => "disk full",
            Some(_) if share.as_ref().is_some_and(|share| share.is_leaving) => "leaving",
            Some(_) => "up",
        };
        json!({
            "id": id,
            "state": state,
            "address": address,
            "rack": share.as_ref().and_then(|share| share.rack.as_deref()),
            "copies": copies().count(),
            "leads": partitions().filter(|partition| partition.leader == Some(*id)).count(),
            "bytes": sum(copies().map(|copy| copy.bytes)),
            "room": report.as_ref().and_then(|report| report.room),
        })
    }

    /// Each partition is its number and a letter for each node. The leader has a capital letter. If
    /// there are too many partitions, those that need a look stay.
    fn map(&self, topics: &[&Topic], filter: &Filter) -> Value {
        let is_wanted = |it: &Partition| !filter.only_troubled || it.needs_a_look();
        let all = || topics.iter().flat_map(|topic| &topic.partitions).filter(|it| is_wanted(it));
        let troubled = all().filter(|it| it.needs_a_look()).count().min(MAPPED);
        let (mut troubled_left, mut others_left) = (troubled, MAPPED - troubled);
        let mut has_room = |it: &Partition| {
            let left = if it.needs_a_look() { &mut troubled_left } else { &mut others_left };
            std::mem::replace(left, left.saturating_sub(1)) > 0
        };
        let letters = |partition: &Partition| -> String {
            let letter = |member: &Member| match partition.on(member.id) {
                Some(copy) if partition.leader == Some(member.id) => copy.state.letter().to_ascii_uppercase(),
                copy => copy.map_or('.', |copy| copy.state.letter()),
            };
            self.now.members.iter().map(letter).collect()
        };
        let shown = topics.iter().filter_map(|topic| {
            let shown = topic.partitions.iter().enumerate().filter(|(_, it)| is_wanted(it) && has_room(it));
            let shown: Vec<_> = shown.map(|(index, it)| (index, letters(it))).collect();
            (!shown.is_empty()).then(|| json!({ "name": topic.name, "partitions": shown }))
        });
        json!({ "topics": Value::from_iter(shown), "leftOut": all().count().saturating_sub(MAPPED) })
    }

    fn topic_row(&self, topic: &Topic) -> Value {
        let staying = |it: &Partition| it.copies.iter().filter(|copy| copy.state != State::Leaving).count();
        json!({
            "name": topic.name,
            "partitions": topic.partitions.len(),
            "copies": topic.partitions.iter().map(staying).min(),
            "bytes": bytes(topic),
            "rate": self.history.rate(topic, self.now.taken),
            "troubled": self.troubled(topic),
        })
    }

    /// The groups with the most lag in the `topics`, by name.
    fn group_rows(&self, mut groups: Vec<(&String, &Group)>, topics: &[Option<&Topic>]) -> Value {
        let count = groups.len();
        groups.sort_by_cached_key(|(_, group)| Reverse(sum(lags(group, topics))));
        groups.truncate(ROWS);
        groups.sort_by_key(|(name, _)| *name);
        let rows = groups.into_iter().map(|(name, group)| self.group_row(name, group, topics));
        json!({ "count": count, "rows": Value::from_iter(rows) })
    }

    fn group_row(&self, name: &str, group: &Group, topics: &[Option<&Topic>]) -> Value {
        let read: Vec<&Topic> = group.commits.keys().filter_map(|place| *topics.get(*place)?).collect();
        json!({
            "name": name,
            "members": group.members,
            "lag": sum(lags(group, topics)),
            "silent": lags(group, topics).filter(Option::is_none).count(),
            "plot": self.history.lags(name, &read, self.now.taken),
        })
    }

    /// The table of partitions is the part that has `partition`. `None` if there is no such topic.
    pub fn topic(&self, name: &str, partition: usize) -> Option<Value> {
        let place =
            self.now.topics.iter().position(|topic| topic.name == name).filter(|_| self.rights.sees(name))?;
        let (topic, sees_cluster) = (self.now.topics.get(place)?, self.sees_cluster());
        let first = partition.min(topic.partitions.len().saturating_sub(1)) / ROWS * ROWS;
        let rows = topic.partitions.iter().enumerate().skip(first).take(ROWS).map(|(index, it)| {
            json!({
                "partition": index,
                "leader": it.leader,
                "offsets": it.offsets.map(|(first, next)| [first.to_string(), next.to_string()]),
                "bytes": it.bytes,
                "idleMillis": it.idle_millis,
                "copies": sees_cluster.then_some(&it.copies),
            })
        });
        let only: Vec<_> = self.now.topics.iter().map(|it| (it.name == name).then_some(it)).collect();
        let readers = self.groups().filter(|(_, group)| group.commits.contains_key(&place));
        let may = |operation| self.rights.allows(operation, Resource::Topic(name));
        let configs = self.broker.filter(|_| may(Operation::DescribeConfigs));
        Some(json!({
            "topic": self.topic_row(topic),
            "partitions": Value::from_iter(rows),
            "groups": self.group_rows(readers.collect(), &only),
            "configs": configs.and_then(|broker| configs_of(broker, name).ok()),
            "mayRead": may(Operation::Read),
        }))
    }

    /// `None` if there is no such group.
    pub fn group(&self, name: &str) -> Option<Value> {
        let ((_, group), topics) = (self.groups().find(|(it, _)| *it == name)?, self.visible());
        let mut commits = Vec::new();
        for (place, all) in &group.commits {
            let topic = topics.get(*place).copied().flatten();
            commits.extend(topic.into_iter().flat_map(|topic| all.iter().map(move |commit| (topic, commit))));
        }
        let count = commits.len();
        commits.sort_by_key(|(topic, commit)| Reverse(topic.lag(commit)));
        commits.truncate(ROWS);
        commits.sort_by_key(|(topic, commit)| (&topic.name, commit.partition));
        let rows = commits.into_iter().map(|(topic, commit)| {
            json!({
                "topic": topic.name,
                "partition": commit.partition,
                "offset": commit.offset.to_string(),
                "next": topic.next_offset(commit.partition).map(|next| next.to_string()),
                "lag": topic.lag(commit),
            })
        });
        let names = topics.iter().flatten().map(|topic| topic.name.as_str()).collect();
        Some(json!({
            "group": self.group_row(name, group, &topics),
            "members": self.broker.and_then(|broker| members_of(broker, name, &names)).unwrap_or_default(),
            "offsets": { "count": count, "rows": Value::from_iter(rows) },
        }))
    }
}

/// The lag in each partition of the `topics` that the group has committed.
fn lags(group: &Group, topics: &[Option<&Topic>]) -> impl Iterator<Item = Option<u64>> {
    let read = group.commits.iter().filter_map(|(place, commits)| Some(((*topics.get(*place)?)?, commits)));
    read.flat_map(|(topic, commits)| commits.iter().map(|commit| topic.lag(commit)))
}

fn configs_of(broker: &Broker, name: &str) -> Answer<Value> {
    let (stored, defaults) = (broker.topics.stored(name)?, broker.topics.defaults());
    let stored = stored.ok_or_else(crate::topics::unknown)?;
    let nodes = broker.topics.placements().copies(name, &stored, defaults.nodes);
    let configs = of_topic(&stored, Defaults { nodes, ..defaults }).into_iter();
    let row = |name, value: Option<&str>, is_default| json!({ "name": name, "value": value.map(cut), "isDefault": is_default });
    Ok(configs.map(|it| row(it.name, it.value.as_deref(), it.is_default)).collect())
}

/// The first members, each with the first of its partitions in the `topics`.
fn members_of(broker: &Broker, name: &str, topics: &HashSet<&str>) -> Option<Vec<Value>> {
    let group = decode_group(&broker.registry.log.value(&group_key(name)).ok()??, Instant::now()).ok()?;
    let rows = group.members.iter().take(ROWS).map(|(id, member)| {
        let assigned = consumers::assignment(&member.assignment).filter(|_| group.kind == consumers::KIND);
        let mut assigned = assigned.unwrap_or_default();
        assigned.retain(|(topic, partitions)| topics.contains(topic.as_str()) && !partitions.is_empty());
        let count: usize = assigned.iter().map(|(_, partitions)| partitions.len()).sum();
        assigned.truncate(ROWS / 10);
        assigned.iter_mut().for_each(|(_, partitions)| partitions.truncate(ROWS / 4));
        json!({
            "id": cut(id),
            "client": cut(&member.profile.client),
            "host": member.profile.host,
            "count": count,
            "assigned": assigned,
        })
    });
    Some(rows.collect())
}
