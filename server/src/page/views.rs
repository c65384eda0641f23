//! Turns a snapshot into the JSON for one viewer: the overview, a topic, or a group.
//!
//! Invariant: every topic passes [`Rights::sees`] before it is named, counted or summed. Each list has a
//! limit. Offsets are strings, because the numbers of JavaScript end at 2^53.

use std::cmp::Reverse;
use std::collections::HashSet;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::counting::{self, Doubts};
use super::history::History;
use super::query::Query;
use super::table::{ROWS, first_rows};
use crate::api::configs::of_topic;
use crate::broker::Broker;
use crate::groups::group::MemberSummary;
use crate::groups::stored::{group_key, load_group};
use crate::protocol::codes::Answer;
use crate::security::rights::{Operation, Resource, Rights};
use crate::status::Length;
use crate::status::partitions::{Partition, State};
use crate::status::positions::{self, Group, Position};
use crate::status::problems::{self, Viewer};
use crate::status::snapshot::{Member, Snapshot, Topic, locator};
use crate::topics::configs::Defaults;

/// The partitions in the map.
const MAPPED: usize = 4000;
/// What a client says about itself is cut after this many characters.
const NAME_CHARS: usize = 300;

pub struct View<'a> {
    pub now: &'a Snapshot,
    pub history: &'a History,
    pub doubts: Doubts<'a>,
    pub rights: &'a Rights,
    pub broker: Option<&'a Broker>,
    pub listener: &'a str,
    pub login: &'a str,
    pub query: &'a Query<'a>,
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
    /// The field by which the viewer sorts this table.
    fn order(&self, table: &str) -> Option<String> {
        self.query.get(&format!("sort-{table}")).ok().flatten()
    }

    fn rows(&self, table: &str, rows: impl IntoIterator<Item = Value>) -> Vec<Value> {
        first_rows(rows.into_iter(), self.order(table).as_deref())
    }

    pub fn sees_cluster(&self) -> bool {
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
        topics.retain(|topic| !filter.only_troubled || self.troubled(topic) > 0);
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
                "rows": self.rows("topics", topics.iter().map(|topic| self.topic_row(topic))),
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
        let viewer = Viewer { rights: self.rights, address: &own, login: self.login, length: Length::Brief };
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
        json!({
            "id": id,
            "state": self.now.state_of(member),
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
            "id": topic.id.to_string(),
            "records": sum(topic.partitions.iter().map(counting::records)),
            "doubt": self.doubts.about(topic),
            "partitions": topic.partitions.len(),
            "copies": topic.partitions.iter().map(staying).min(),
            "bytes": bytes(topic),
            "rate": self.history.rate(topic, self.now.taken),
            "troubled": self.troubled(topic),
        })
    }

    /// Unless the viewer sorts, the groups with the most lag in the `topics`, by name.
    fn group_rows(&self, mut groups: Vec<(&String, &Group)>, topics: &[Option<&Topic>]) -> Value {
        let count = groups.len();
        if self.order("groups").is_none() {
            groups.sort_by_cached_key(|(_, group)| Reverse(sum(lags(group, topics))));
            groups.truncate(ROWS);
            groups.sort_by_key(|(name, _)| *name);
        }
        let rows = groups.into_iter().map(|(name, group)| self.group_row(name, group, topics));
        json!({ "count": count, "rows": self.rows("groups", rows) })
    }

    fn group_row(&self, name: &str, group: &Group, topics: &[Option<&Topic>]) -> Value {
        let read: Vec<&Topic> = read_by(group, topics).map(|(topic, _)| topic).collect();
        json!({
            "name": name,
            "state": group.state,
            "members": group.members,
            "lag": sum(lags(group, topics)),
            "silent": lags(group, topics).filter(Option::is_none).count(),
            "uncounted": uncounted(group, topics),
            "plot": self.history.lags(name, &read, self.now.taken),
        })
    }

    /// The table of partitions is the part that has `partition`. `None` if there is no such topic.
    pub fn topic(&self, name: &str, partition: usize) -> Option<Value> {
        let place =
            self.now.topics.iter().position(|topic| topic.name == name).filter(|_| self.rights.sees(name))?;
        let (topic, sees_cluster) = (self.now.topics.get(place)?, self.sees_cluster());
        let partition = if self.order("partitions").is_some() { 0 } else { partition };
        let first = partition.min(topic.partitions.len().saturating_sub(1)) / ROWS * ROWS;
        let rows = topic.partitions.iter().enumerate().skip(first).map(|(index, it)| {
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
        let readers = self.groups().filter(|(_, group)| group.positions.contains_key(&place));
        let may = |operation| self.rights.allows(operation, Resource::Topic(name));
        let configs = self.broker.filter(|_| may(Operation::DescribeConfigs));
        Some(json!({
            "topic": self.topic_row(topic),
            "partitions": self.rows("partitions", rows),
            "groups": self.group_rows(readers.collect(), &only),
            "configs": configs.and_then(|broker| configs_of(broker, name).ok()).map(|rows| self.rows("configs", rows)),
            "mayRead": may(Operation::Read),
        }))
    }

    /// `None` if there is no such group.
    pub fn group(&self, name: &str) -> Option<Value> {
        let (_, group) = self.groups().find(|(it, _)| *it == name)?;
        let broker = self.broker.filter(|_| group.is_unread);
        let read = broker.and_then(|it| positions::of_one(&it.registry, name, &locator(&self.now.topics)));
        let group = read.as_ref().unwrap_or(group);
        let topics = self.visible();
        let mut positions = Vec::from_iter(self.now.positions(group, self.rights));
        let count = positions.len();
        if self.order("offsets").is_none() {
            positions.sort_by_key(|(topic, position)| Reverse(topic.lag(position)));
            positions.truncate(ROWS);
            positions.sort_by_key(|(topic, position)| (&topic.name, position.partition));
        }
        let rows = positions.into_iter().map(|(topic, position)| {
            json!({
                "topic": topic.name,
                "partition": position.partition,
                "offset": position.committed.map(|offset| offset.to_string()),
                "next": topic.next_offset(position.partition).map(|next| next.to_string()),
                "lag": topic.lag(position),
            })
        });
        let names = topics.iter().flatten().map(|topic| topic.name.as_str()).collect();
        let members = self
            .broker
            .and_then(|broker| members_of(broker, name, &names, &locator(&self.now.topics)))
            .unwrap_or_default();
        Some(json!({
            "group": self.group_row(name, group, &topics),
            "members": self.rows("members", members),
            "offsets": { "count": count, "rows": self.rows("offsets", rows) },
        }))
    }

    /// Check [`View::sees_cluster`] first. As in Kafka, that shows all rules, whatever topics they name.
    pub fn acls(&self, broker: &Broker, filter: &Filter) -> Answer<Value> {
        let rules = broker.permissions.known_rules()?;
        let wanted =
            rules.all().iter().filter(|rule| filter.matches(&rule.principal) || filter.matches(&rule.name));
        let rows = wanted.clone().map(|rule| {
            let [permission, operation, kind, pattern] = rule.words();
            json!({
                "principal": cut(&rule.principal),
                "permission": permission,
                "operation": operation,
                "kind": kind,
                "pattern": pattern,
                "name": cut(&rule.name),
                "host": cut(&rule.host),
            })
        });
        Ok(
            json!({ "areOn": broker.permissions.are_on(), "count": wanted.count(), "rows": self.rows("acls", rows) }),
        )
    }
}

/// Those of the `topics` that the group reads, each with its positions there.
fn read_by<'a>(
    group: &'a Group,
    topics: &'a [Option<&'a Topic>],
) -> impl Iterator<Item = (&'a Topic, &'a [Position])> {
    group.positions.iter().filter_map(|(place, all)| Some(((*topics.get(*place)?)?, all.as_slice())))
}

/// The lag in each partition of the `topics` that the group reads.
fn lags<'a>(group: &'a Group, topics: &'a [Option<&'a Topic>]) -> impl Iterator<Item = Option<u64>> {
    read_by(group, topics).flat_map(|(topic, all)| all.iter().map(|position| topic.lag(position)))
}

/// The records in the other partitions of those topics. The group may never want them, so they are no lag.
fn uncounted(group: &Group, topics: &[Option<&Topic>]) -> u64 {
    read_by(group, topics).flat_map(|(topic, all)| counting::beside(topic, all)).fold(0, u64::saturating_add)
}

fn configs_of(broker: &Broker, name: &str) -> Answer<Vec<Value>> {
    let (stored, defaults) = (broker.topics.stored(name)?, broker.topics.defaults());
    let stored = stored.ok_or_else(crate::topics::unknown)?;
    let nodes = broker.topics.placements().copies(name, &stored, defaults.nodes);
    let configs = of_topic(&stored, Defaults { nodes, ..defaults }).into_iter();
    let row = |name, value: Option<&str>, is_default| json!({ "name": name, "value": value.map(cut), "isDefault": is_default });
    Ok(configs.map(|it| row(it.name, it.value.as_deref(), it.is_default)).collect())
}

/// The members, each with the first of its partitions in the `topics`.
fn members_of(
    broker: &Broker,
    name: &str,
    topics: &HashSet<&str>,
    all: &positions::Locator<'_>,
) -> Option<Vec<Value>> {
    let values = broker.registry.log.all_values().ok()?;
    let group = load_group(&values, name, &values.get(&group_key(name))?, Instant::now()).ok()?;
    let members = group.members(|topic| all.name_of(topic));
    let rows = members.into_iter().map(|MemberSummary { id, profile, mut assigned }| {
        assigned.retain(|(topic, partitions)| topics.contains(topic.as_str()) && !partitions.is_empty());
        let count: usize = assigned.iter().map(|(_, partitions)| partitions.len()).sum();
        assigned.truncate(ROWS / 10);
        assigned.iter_mut().for_each(|(_, partitions)| partitions.truncate(ROWS / 4));
        json!({
            "id": cut(id),
            "client": cut(&profile.client),
            "host": profile.host,
            "count": count,
            "assigned": assigned,
        })
    });
    Some(rows.collect())
}
