//! Judges each partition from what the nodes report. All is pure.
//!
//! Invariant: a copy counts as good only if its own node says so. Silence is never taken for health.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Serialize;
use stonelog_cluster::kafka::{CopyReport, NodeReport};
use stonelog_cluster::{Health, Placement, Status};

use crate::support::system::{Rule, broken};

/// The state of one copy. The later ones are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Good,
    Leaving,
    Arriving,
    Unknown,
    Behind,
    Healing,
    Down,
    Fenced,
    Damaged,
}

impl State {
    /// Its letter in the map. `map.js` has the same list.
    pub fn letter(self) -> char {
        match self {
            State::Good => 'g',
            State::Leaving => 'l',
            State::Arriving => 'a',
            State::Unknown => 'u',
            State::Behind => 'b',
            State::Healing => 'h',
            State::Down => 'd',
            State::Fenced => 'f',
            State::Damaged => 'x',
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Replica {
    pub node: u64,
    pub state: State,
    pub bytes: Option<u64>,
    /// The entries that it lacks, or that it has to heal.
    pub entries: u64,
    pub failure: Option<String>,
}

#[derive(Debug)]
pub struct Partition {
    pub leader: Option<u64>,
    /// The first offset and the next one, if a copy tells.
    pub offsets: Option<(u64, u64)>,
    /// The size of one copy.
    pub bytes: Option<u64>,
    pub idle_millis: Option<u64>,
    pub lacks_majority: bool,
    pub lacks_copies: bool,
    /// Why its compaction cannot go on.
    pub blocked: Option<String>,
    pub copies: Vec<Replica>,
    /// The node with the only copy, if there is just one.
    pub sole_node: Option<u64>,
}

impl Partition {
    pub fn on(&self, node: u64) -> Option<&Replica> {
        self.copies.iter().find(|copy| copy.node == node)
    }

    pub fn has(&self, state: State) -> bool {
        self.copies.iter().any(|copy| copy.state == state)
    }

    pub fn needs_a_look(&self) -> bool {
        let is_odd = self.leader.is_none() || self.lacks_copies || self.blocked.is_some();
        is_odd || self.copies.iter().any(|copy| copy.state != State::Good)
    }
}

/// Whether too many nodes of a placed log are `down`, as far as the catalogue shows. It does not show who
/// votes during a move. Then the log's own nodes say whether they have a leader with a majority.
pub fn lacks_majority(placement: &Placement, down: &[u64]) -> bool {
    let staying = placement.nodes.iter().filter(|id| !placement.adding.contains(id));
    let voters: Vec<&u64> = staying.chain(&placement.removing).collect();
    let silent = voters.iter().filter(|id| down.contains(id)).count();
    (!placement.is_moving || broken(Rule::VotersMakeMajority)) && silent > 0 && silent * 2 >= voters.len()
}

/// All that is known about the logs, by their names.
pub struct Evidence<'a> {
    down: &'a [u64],
    has_majority: bool,
    members: &'a [u64],
    reports: &'a BTreeMap<u64, NodeReport>,
    placements: HashMap<&'a str, &'a Placement>,
    copies: HashMap<(&'a str, u64), &'a CopyReport>,
    /// The leaders that this node follows. They count where the leader itself does not report.
    followed: HashMap<&'a str, u64>,
    /// The logs of which this node reaches too few voters.
    short: BTreeSet<&'a str>,
}

impl<'a> Evidence<'a> {
    pub fn new(
        status: &'a Status,
        members: &'a [u64],
        placements: &'a [Placement],
        reports: &'a BTreeMap<u64, NodeReport>,
    ) -> Evidence<'a> {
        let copies = reports.iter().flat_map(|(id, it)| it.copies.iter().map(|it| ((&*it.log, *id), it)));
        let own = status.logs.iter().chain([&status.catalogue]).map(|it| (&*it.name, it.leader));
        let leaders = own.chain(placements.iter().map(|it| (&*it.log, it.leader)));
        Evidence {
            down: &status.down,
            has_majority: status.has_majority,
            members,
            reports,
            placements: placements.iter().map(|it| (&*it.log, it)).collect(),
            copies: copies.collect(),
            short: status.logs.iter().filter(|log| log.lacks_majority).map(|log| &*log.name).collect(),
            followed: leaders.filter_map(|(log, leader)| Some((log, leader?))).collect(),
        }
    }

    pub fn is_placed(&self, log: &str) -> bool {
        self.placements.contains_key(log)
    }

    fn lacks_majority(&self, log: &str) -> bool {
        self.placements.get(log).map_or(!self.has_majority, |it| lacks_majority(it, self.down))
    }

    fn leader(&self, log: &str, holders: &[u64]) -> Option<u64> {
        // A leader does not notice that it has lost its followers while its log is idle.
        if self.lacks_majority(log) {
            return None;
        }
        let claims = holders.iter().filter_map(|id| Some((self.copies.get(&(log, *id))?.led_term?, *id)));
        let is_unasked = |id: &u64| !self.reports.contains_key(id) && !self.down.contains(id);
        claims.max().map(|(_, id)| id).or(self.followed.get(log).copied().filter(is_unasked))
    }

    fn replica(&self, log: &str, node: u64, led: Option<&CopyReport>) -> Replica {
        let (copy, placement) = (self.copies.get(&(log, node)), self.placements.get(log));
        let is_dropped = led.is_some_and(|it| !it.in_sync.is_empty() && !it.in_sync.contains(&node));
        let state = match copy.map(|copy| copy.health) {
            _ if self.down.contains(&node) => State::Down,
            Some(Health::Damaged) => State::Damaged,
            // A copy that moves may vote too. Then its fence can be why the log has stopped.
            Some(Health::Fenced) => State::Fenced,
            _ if placement.is_some_and(|it| it.adding.contains(&node)) => State::Arriving,
            _ if placement.is_some_and(|it| it.removing.contains(&node)) => State::Leaving,
            Some(Health::Healing) => State::Healing,
            _ if !self.reports.contains_key(&node) => State::Unknown,
            _ if is_dropped || copy.is_none_or(|copy| copy.offsets.is_none()) => State::Behind,
            _ => State::Good,
        };
        let lag = led.and_then(|it| it.lags.iter().find(|(id, _)| *id == node)).map_or(0, |(_, lag)| *lag);
        Replica {
            node,
            state,
            bytes: copy.and_then(|copy| copy.bytes),
            entries: copy.map(|copy| copy.entries_to_heal).filter(|count| *count > 0).unwrap_or(lag),
            failure: copy.and_then(|copy| copy.failure.as_deref()).map(crate::settings::in_flags),
        }
    }

    pub fn judge(&self, log: &str) -> Partition {
        let placement = self.placements.get(log);
        let holders = placement.map_or(self.members.to_vec(), |it| [&it.nodes[..], &it.removing].concat());
        let leader = self.leader(log, &holders);
        let led = leader.and_then(|id| self.copies.get(&(log, id)).copied());
        let copies: Vec<Replica> = holders.iter().map(|node| self.replica(log, *node, led)).collect();
        let whole = copies.iter().filter(|copy| copy.state != State::Arriving);
        let whole = whole.filter_map(|copy| self.copies.get(&(log, copy.node)).copied());
        let best = led.or_else(|| whole.max_by_key(|copy| copy.offsets.map(|(_, next)| next)));
        // Without any such sign, a missing leader is only an election.
        let is_short = copies.iter().any(|copy| copy.state >= State::Healing && copy.state != State::Down)
            || match placement {
                Some(placement) => placement.is_moving,
                None => self.short.contains(log) || copies.iter().any(|copy| copy.state != State::Good),
            };
        Partition {
            leader,
            offsets: best.and_then(|copy| copy.offsets),
            bytes: best.and_then(|copy| copy.bytes),
            idle_millis: led.and_then(|copy| copy.idle_millis),
            lacks_majority: self.lacks_majority(log) || leader.is_none() && is_short,
            lacks_copies: placement.is_some_and(|it| it.lacks_copies),
            blocked: led.and_then(|copy| copy.blocked.clone()),
            sole_node: self.sole_node(log, &holders),
            copies,
        }
    }

    fn sole_node(&self, log: &str, holders: &[u64]) -> Option<u64> {
        if let [only] = holders {
            return Some(*only);
        }
        // A damaged log cannot end its cancelled move. So its placement lists nodes that have got nothing.
        let placement = self.placements.get(log).filter(|it| it.adding.is_empty() && it.copies == 1)?;
        let [staying] = placement.nodes[..] else { return None };
        let has_nothing = |node: &u64| {
            let offsets = self.copies.get(&(log, *node)).and_then(|copy| copy.offsets);
            self.reports.contains_key(node) && offsets.is_none_or(|(_, next)| next == 0)
        };
        placement.removing.iter().all(has_nothing).then_some(staying)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(health: Health, led_term: Option<u64>, in_sync: &[u64]) -> CopyReport {
        CopyReport {
            log: "a-0".to_string(),
            health,
            failure: None,
            blocked: None,
            entries_to_heal: 0,
            offsets: Some((0, 5)),
            bytes: None,
            idle_millis: None,
            led_term,
            in_sync: in_sync.to_vec(),
            lags: vec![(3, 40)],
        }
    }

    #[test]
    fn the_newest_leader_counts_and_silence_is_not_health() {
        let copies = [
            copy(Health::Intact, Some(4), &[1, 2, 4, 5, 6, 7, 8]),
            copy(Health::Intact, Some(3), &[2, 3]),
            copy(Health::Intact, None, &[]),
            copy(Health::Healing, None, &[]),
            copy(Health::Fenced, None, &[]),
            copy(Health::Damaged, None, &[]),
        ];
        let mut evidence = Evidence {
            down: &[8],
            has_majority: true,
            members: &[1, 2, 3, 4, 5, 6, 7, 8],
            reports: &(1..=6).map(|id| (id, NodeReport::default())).collect(),
            placements: HashMap::new(),
            short: BTreeSet::new(),
            copies: (1..).map(|id| ("a-0", id)).zip(&copies).collect(),
            followed: [("a-0", 2), ("b-0", 7), ("c-0", 8)].into(),
        };
        let judged = evidence.judge("a-0");
        let letters: String = judged.copies.iter().map(|copy| copy.state.letter()).collect();
        assert_eq!((judged.leader, letters.as_str(), judged.copies[2].entries), (Some(1), "ggbhfxud", 40));
        assert_eq!(["b-0", "c-0"].map(|log| evidence.judge(log).leader), [Some(7), None]);
        evidence.has_majority = false;
        assert_eq!(evidence.judge("a-0").leader, None);
    }
}
