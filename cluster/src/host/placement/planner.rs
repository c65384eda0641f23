//! Decides which logs move next. All is pure.
//!
//! First come the logs with the wrong number of copies or with a leaving node. Then zones are spread,
//! then copies, then leaders. Invariant: each optional move makes the layout strictly better, so moves
//! come to an end. Invariant: no node loses a log only because it is down.

use std::collections::{BTreeMap, BTreeSet};

use crate::format::catalogue::Catalogue;
use crate::format::messages::inquiry::ByLog;
use crate::format::parts::placement::{Placement, Spread, Wish};
use crate::host::placement::layout::{Layout, Load, shuffled};

/// A node gets or gives away this many logs at a time.
const MOST_MOVES: u32 = 2;
/// One round changes the preferred leader of this many logs.
const MOST_LEADERS: usize = 32;

/// What the catalogue does not say about the members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    pub(crate) down: BTreeSet<u64>,
    pub(crate) full: BTreeSet<u64>,
    /// The bytes that each node can still take. A node that is not listed has no limit.
    pub(crate) room: BTreeMap<u64, u64>,
    pub(crate) sizes: ByLog,
}

struct Planner<'a> {
    catalogue: &'a Catalogue,
    facts: Facts,
    layout: Layout,
    /// The number of moves that each node takes part in. `None` if there is no limit.
    moves: Option<BTreeMap<u64, u32>>,
    plan: BTreeMap<&'a str, Spread>,
}

/// The changes that can begin now.
pub(crate) fn plan(catalogue: &Catalogue, facts: &Facts) -> Vec<Spread> {
    let mut planner = Planner::new(catalogue, facts);
    let mut logs: Vec<(&str, &Placement)> =
        catalogue.placements.iter().map(|(key, it)| (&**key, &**it)).collect();
    // By name, a new node would get whole topics.
    logs.sort_by_cached_key(|(key, _)| shuffled(key, 0));
    planner.pass(&logs, |planner, key, placement| {
        planner.turned_back(placement).or_else(|| planner.mended(key, placement).ok().flatten())
    });
    logs.retain(|(_, it)| !it.wish.is_pinned && it.before.is_none() && planner.is_well(&it.wish));
    planner.pass(&logs, |planner, key, it| planner.swapped(key, &it.wish, |_| false));
    let copies =
        planner.layout.0.values().filter(|load| !load.site.is_leaving).map(|load| load.copies as usize);
    let average = copies.sum::<usize>() / planner.layout.size(u32::MAX).max(1);
    planner
        .pass(&logs, |planner, key, it| planner.swapped(key, &it.wish, |copies| copies as usize > average));
    if planner.is_idle() {
        // Racks can keep the fullest nodes from giving anything away.
        planner.pass(&logs, |planner, key, it| planner.swapped(key, &it.wish, |_| true));
    }
    if planner.is_idle() {
        planner.pass(&logs, |planner, _, it| planner.reordered(&it.wish));
    }
    planner.plan.into_values().collect()
}

/// The first log that the other members could not take from those that are leaving.
pub(crate) fn unmovable(catalogue: &Catalogue, facts: &Facts) -> Option<String> {
    let mut planner = Planner { moves: None, ..Planner::new(catalogue, facts) };
    let leaves = |it: &Placement| it.wish.nodes.iter().any(|raft| catalogue.is_leaving(*raft));
    let mut logs: Vec<_> = catalogue.placements.iter().filter(|(_, it)| leaves(it)).collect();
    logs.sort_by_key(|(key, _)| std::cmp::Reverse(planner.size_of(key)));
    for (key, placement) in logs {
        match planner.mended(key, placement) {
            Ok(wish) => wish.into_iter().for_each(|wish| planner.note(key, placement, wish)),
            Err(NoNode) => return Some(key.clone()),
        }
    }
    None
}

/// No node can take a copy at the moment.
struct NoNode;

impl<'a> Planner<'a> {
    fn new(catalogue: &'a Catalogue, facts: &Facts) -> Planner<'a> {
        let (layout, moves) = (Layout::of(catalogue), Some(BTreeMap::new()));
        let mut planner = Planner { catalogue, facts: facts.clone(), layout, moves, plan: BTreeMap::new() };
        for (key, placement) in catalogue.placements.iter().filter(|(_, it)| it.before.is_some()) {
            // A move that waits for a dead node must not hold up the others.
            if planner.has_majority(placement) && !placement.wish.nodes.iter().any(|it| planner.is_down(*it))
            {
                planner.occupy(key, placement.complete(), &placement.wish.nodes);
            }
        }
        planner
    }

    fn pass(
        &mut self,
        logs: &[(&'a str, &Placement)],
        decide: impl Fn(&Self, &str, &Placement) -> Option<Wish>,
    ) {
        for (key, placement) in logs {
            if !self.plan.contains_key(key)
                && let Some(wish) = decide(self, key, placement)
            {
                self.note(key, placement, wish);
            }
        }
    }

    fn note(&mut self, key: &'a str, placement: &Placement, wish: Wish) {
        self.layout.count(&placement.wish.nodes, &wish.nodes);
        self.layout.each(&(&wish.voters() - &placement.holders), |load| load.held += 1);
        self.occupy(key, &placement.wish.nodes, &wish.nodes);
        self.plan.insert(key, Spread::Place { key: key.to_string(), version: placement.version, wish });
    }

    fn occupy(&mut self, key: &str, old: &[u64], new: &[u64]) {
        let size = self.size_of(key);
        for raft in old.iter().chain(new).filter(|raft| old.contains(raft) != new.contains(raft)) {
            self.moves.iter_mut().for_each(|moves| *moves.entry(*raft).or_default() += 1);
            let room = self.facts.room.get_mut(raft).filter(|_| new.contains(raft));
            room.into_iter().for_each(|room| *room = room.saturating_sub(size));
        }
    }

    fn size_of(&self, key: &str) -> u64 {
        self.facts.sizes.get(key).copied().unwrap_or(0)
    }

    fn is_idle(&self) -> bool {
        self.plan.is_empty() && self.moves.as_ref().is_none_or(BTreeMap::is_empty)
    }

    fn is_down(&self, raft: u64) -> bool {
        self.facts.down.contains(&raft)
    }

    fn has_majority(&self, placement: &Placement) -> bool {
        let has_majority =
            |nodes: &[u64]| nodes.iter().filter(|it| !self.is_down(**it)).count() * 2 > nodes.len();
        has_majority(placement.complete())
    }

    fn is_well(&self, wish: &Wish) -> bool {
        wish.nodes.iter().all(|raft| self.layout.stays(*raft) && !self.is_down(*raft))
    }

    fn has_turn(&self, raft: u64) -> bool {
        self.moves.as_ref().and_then(|moves| moves.get(&raft)).is_none_or(|moves| *moves < MOST_MOVES)
    }

    /// Whether the node can take a copy that needs this much room. Its rack must be known.
    fn can_take(&self, raft: u64, bytes: u64) -> bool {
        (self.catalogue.sites.contains_key(&raft) && self.layout.0.get(&raft).is_some_and(Load::has_room))
            && !(self.is_down(raft) || self.facts.full.contains(&raft))
            && self.facts.room.get(&raft).is_none_or(|room| *room >= bytes)
    }

    /// Takes a move back that has filled the disk of its target.
    fn turned_back(&self, placement: &Placement) -> Option<Wish> {
        let (before, wish) = (placement.before.as_ref()?, &placement.wish);
        let is_stuck =
            wish.nodes.iter().any(|raft| self.facts.full.contains(raft) && !before.nodes.contains(raft));
        let is_possible = before.nodes.iter().all(|raft| self.catalogue.is_member(*raft));
        (is_stuck && is_possible && !wish.is_pinned)
            .then(|| Wish { nodes: before.nodes.clone(), ..wish.clone() })
    }

    /// Gives a log its number of copies, on nodes that stay.
    fn mended(&self, key: &str, placement: &Placement) -> Result<Option<Wish>, NoNode> {
        let wish = &placement.wish;
        let (mut nodes, leaving): (Vec<u64>, Vec<u64>) =
            wish.nodes.iter().partition(|it| self.layout.stays(**it));
        let size = self.layout.size(wish.factor);
        if leaving.is_empty() && (placement.before.is_some() || nodes.len() == size || !self.is_well(wish)) {
            return Ok(None);
        }
        while nodes.len() > size {
            let rank = |raft: &u64| {
                (self.layout.neighbours(*raft, &nodes), self.layout.copies(*raft), shuffled(key, *raft))
            };
            let worst = nodes.iter().copied().max_by_key(rank);
            nodes.retain(|raft| Some(*raft) != worst);
        }
        let bytes = self.size_of(key).saturating_add(self.size_of(key) / 8);
        while nodes.len() < size {
            // A node that still has a whole copy needs nothing.
            let fits = |raft: u64| placement.is_complete_on(raft) || self.can_take(raft, bytes);
            match self.layout.best(key, &nodes, fits) {
                Some(best) => nodes.push(best),
                None if nodes.len() < wish.nodes.len() => return Err(NoNode),
                None => break,
            }
        }
        // Dropping copies costs nothing, so only the nodes that get one wait for their turn.
        let has_turn = nodes.iter().all(|raft| wish.nodes.contains(raft) || self.has_turn(*raft));
        let can_begin = self.moves.is_none() || placement.before.is_some() || self.has_majority(placement);
        let factor =
            if wish.is_pinned { u32::try_from(nodes.len()).unwrap_or(wish.factor) } else { wish.factor };
        Ok((nodes != wish.nodes && has_turn && can_begin).then_some(Wish { factor, nodes, ..*wish }))
    }

    /// Moves one copy to an emptier rack, or to a clearly emptier node if its own node `may_give`.
    fn swapped(&self, key: &str, wish: &Wish, may_give: impl Fn(u32) -> bool) -> Option<Wish> {
        let (layout, bytes) = (&self.layout, self.size_of(key).saturating_mul(2));
        let mut sources: Vec<u64> = wish.nodes.iter().copied().filter(|raft| self.has_turn(*raft)).collect();
        sources.sort_by_key(|raft| std::cmp::Reverse(layout.copies(*raft)));
        sources.into_iter().find_map(|source| {
            let rest: Vec<u64> = wish.nodes.iter().copied().filter(|raft| *raft != source).collect();
            let target = layout.best(key, &rest, |raft| raft != source && self.can_take(raft, bytes))?;
            let is_better = match layout.neighbours(target, &rest).cmp(&layout.neighbours(source, &rest)) {
                std::cmp::Ordering::Equal => {
                    may_give(layout.copies(source)) && layout.copies(target) + 1 < layout.copies(source)
                }
                order => order.is_lt(),
            };
            let nodes = wish.nodes.iter().map(|raft| if *raft == source { target } else { *raft }).collect();
            (is_better && self.has_turn(target)).then_some(Wish { nodes, ..*wish })
        })
    }

    /// Prefers another leader, if that one leads clearly fewer logs.
    fn reordered(&self, wish: &Wish) -> Option<Wish> {
        let leads = |raft: &u64| self.layout.leads(*raft);
        let (place, transferee) = wish.nodes.iter().enumerate().min_by_key(|(_, raft)| leads(raft))?;
        (self.plan.len() < MOST_LEADERS && leads(transferee) + 1 < leads(wish.nodes.first()?)).then(|| {
            let mut nodes = wish.nodes.clone();
            nodes.swap(0, place);
            Wish { nodes, ..*wish }
        })
    }
}
