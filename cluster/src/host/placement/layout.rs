//! What each member holds, and which members a log should get or lose. All is pure.
//!
//! Invariant: zones come before load. The copies of a log share a rack only if no other rack can take one.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::catalogue::Catalogue;
use crate::format::operation::Operation;
use crate::format::parts::placement::{MAX_LOGS, Site, Spread, Wish, most_logs_at};

/// One member, with the moves that have begun counted as done.
#[derive(Debug, Clone, Default)]
pub(crate) struct Load {
    pub(crate) id: u64,
    pub(crate) site: Site,
    /// The placed logs that it should hold, and those of them that it should lead.
    pub(crate) copies: u32,
    pub(crate) leads: u32,
    /// All logs that it has files for. That includes copies that are about to go.
    pub(crate) held: u32,
}

impl Load {
    pub(crate) fn has_room(&self) -> bool {
        self.held < self.site.most_logs
    }
}

/// The members, by their raft ids.
#[derive(Debug, Clone)]
pub(crate) struct Layout(pub(crate) BTreeMap<u64, Load>);

impl Layout {
    pub(crate) fn of(catalogue: &Catalogue) -> Layout {
        let held = u32::try_from(catalogue.unplaced()).unwrap_or(u32::MAX);
        let members = catalogue.members.iter().map(|(id, member)| {
            let mut site = catalogue.sites.get(&member.raft).cloned().unwrap_or_default();
            site.most_logs = site.most_logs.min(most_logs_at(member.level));
            (member.raft, Load { id: *id, site, held, ..Load::default() })
        });
        let mut layout = Layout(members.collect());
        for placement in catalogue.placements.values() {
            layout.each(&placement.holders, |load| load.held += 1);
            layout.count(&[], &placement.wish.nodes);
        }
        layout
    }

    pub(crate) fn each<'a>(&mut self, nodes: impl IntoIterator<Item = &'a u64>, change: impl Fn(&mut Load)) {
        for raft in nodes {
            self.0.get_mut(raft).into_iter().for_each(&change);
        }
    }

    /// Notes that a log goes from the nodes `old` to the nodes `new`.
    pub(crate) fn count(&mut self, old: &[u64], new: &[u64]) {
        self.each(old, |load| load.copies -= 1);
        self.each(old.first(), |load| load.leads -= 1);
        self.each(new, |load| load.copies += 1);
        self.each(new.first(), |load| load.leads += 1);
    }

    pub(crate) fn stays(&self, raft: u64) -> bool {
        self.0.get(&raft).is_some_and(|load| !load.site.is_leaving)
    }

    pub(crate) fn copies(&self, raft: u64) -> u32 {
        self.0.get(&raft).map_or(0, |load| load.copies)
    }

    pub(crate) fn leads(&self, raft: u64) -> u32 {
        self.0.get(&raft).map_or(0, |load| load.leads)
    }

    /// How many copies a log with this factor can have.
    pub(crate) fn size(&self, factor: u32) -> usize {
        self.0.values().filter(|load| !load.site.is_leaving).count().min(factor as usize)
    }

    /// How many other `nodes` are in the rack of the node `raft`.
    pub(crate) fn neighbours(&self, raft: u64, nodes: &[u64]) -> usize {
        let rack = |raft: &u64| self.0.get(raft).map(|load| &load.site.rack);
        nodes.iter().filter(|other| **other != raft && rack(other) == rack(&raft)).count()
    }

    /// The best further node for the log `key`, among those that `fit`.
    pub(crate) fn best(&self, key: &str, nodes: &[u64], fits: impl Fn(u64) -> bool) -> Option<u64> {
        let is_free = |(raft, load): &(&u64, &Load)| !nodes.contains(raft) && !load.site.is_leaving;
        let free = self.0.iter().filter(is_free).map(|(raft, _)| *raft).filter(|raft| fits(*raft));
        free.min_by_key(|raft| (self.neighbours(*raft, nodes), self.copies(*raft), shuffled(key, *raft)))
    }

    /// Chooses the nodes of a new log.
    fn choose(&self, name: &str, factor: u32, avoid: &[u64]) -> Result<Wish, String> {
        let has_room = |raft: u64| self.0.get(&raft).is_some_and(Load::has_room);
        let mut nodes = Vec::new();
        while nodes.len() < self.size(factor) {
            let best = self.best(name, &nodes, |raft| has_room(raft) && !avoid.contains(&raft));
            nodes.push(best.or_else(|| self.best(name, &nodes, has_room)).ok_or_else(|| {
                let wanted = self.size(factor);
                format!("the log needs {wanted} nodes, but too many have all the logs that they can hold. {ADVICE}")
            })?);
        }
        nodes.sort_by_key(|raft| (avoid.contains(raft), self.leads(*raft), shuffled(name, *raft)));
        Ok(Wish { factor, is_pinned: false, nodes })
    }

    /// Refuses to give one more log to a node that is leaving or has no room.
    fn check(&self, newcomers: &BTreeSet<u64>) -> Result<(), String> {
        for load in newcomers.iter().filter_map(|raft| self.0.get(raft)) {
            if load.site.is_leaving {
                return Err(format!("node {} is being removed, so it takes no log", load.id));
            }
            load.check_room()?;
        }
        Ok(())
    }
}

const ADVICE: &str = "Delete a log, or add a node. Below 4,096 logs, raise `ulimit -n`";

impl Load {
    fn check_room(&self) -> Result<(), String> {
        match self.has_room() {
            true => Ok(()),
            false => Err(format!("node {} has {} logs, which is its limit. {ADVICE}", self.id, self.held)),
        }
    }
}

/// Breaks ties in another way for each log, so that two nodes do not share all their logs.
pub(crate) fn shuffled(key: &str, raft: u64) -> u64 {
    (u64::from(crc32fast::hash(key.as_bytes())) ^ raft).wrapping_mul(0x9e37_79b9_7f4a_7c15).swap_bytes()
}

/// Judges an operation that may give a node one more log, and chooses the nodes if it asks for that. The
/// leader does this, so that a later version can choose in another way.
pub(crate) fn admit(catalogue: &Catalogue, operation: &mut Operation) -> Result<(), String> {
    let exists = |name: &str| catalogue.logs.contains_key(&catalogue.key(name));
    match operation {
        Operation::Create { log } if exists(log) => Ok(()),
        Operation::Create { .. } if catalogue.unplaced() >= MAX_LOGS as usize => {
            Err(format!("the cluster has {MAX_LOGS} logs, which is the limit. Delete a log first"))
        }
        Operation::Create { .. } => Layout::of(catalogue).0.values().try_for_each(Load::check_room),
        Operation::Spread(spread) => match &**spread {
            Spread::Choose { log, .. } | Spread::Create { log, .. } if exists(log) => {
                *operation = Operation::Create { log: log.clone() };
                Ok(())
            }
            Spread::Choose { log, factor, avoid } => {
                let wish = Layout::of(catalogue).choose(log, *factor, avoid)?;
                **spread = Spread::Create { log: log.clone(), wish };
                Ok(())
            }
            Spread::Create { wish, .. } => Layout::of(catalogue).check(&wish.voters()),
            Spread::Place { key, wish, .. } => match &wish.voters() - &catalogue.placement_of(key).holders {
                newcomers if newcomers.is_empty() => Ok(()),
                newcomers => Layout::of(catalogue).check(&newcomers),
            },
            Spread::Gather { .. } => Err("only an offline tool may write this".to_string()),
            Spread::Arrive { .. } | Spread::Describe { .. } | Spread::Drain { .. } => Ok(()),
        },
        _ => Ok(()),
    }
}
