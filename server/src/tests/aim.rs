//! Chooses the targets of steps. Steps meet only if they hit the same partition, and if what they begin lasts.
//!
//! Invariant: an aim only changes the odds. Every target stays possible.

use super::clients::connection::Partition;
use super::dice::{chance, pick, shuffled};
use super::world::{State, World};

/// Mostly the first one.
pub fn partition(all: &[Partition]) -> Option<Partition> {
    if chance(3) { pick(all) } else { all.first().cloned() }
}

/// Mostly a machine with a copy of the first partition.
pub fn machine(world: &World, among: Vec<usize>) -> Option<usize> {
    let first = world.nodes().iter().find_map(|node| node.placements().into_iter().next());
    let holders =
        first.filter(|_| !chance(4)).map(|log| [log.nodes, log.removing].concat()).unwrap_or_default();
    shuffled(among).into_iter().max_by_key(|machine| holders.contains(&(*machine as u64)))
}

/// Whether to leave an outage out. Without a majority, most later steps would only time out.
pub fn spares_majority(world: &World) -> bool {
    let all = world.in_use().len();
    all > 2 && world.running().len().saturating_sub(1) * 2 <= all && !chance(3)
}

/// New replicas. Often they keep one that is down, so that the move lasts, and drop the others.
pub fn replicas(world: &World, old: &[i32]) -> Vec<i32> {
    let (mut nodes, keeps_down, prefers_new) = (shuffled(world.in_use()), !chance(3), chance(2));
    nodes.sort_by_key(|node| match (old.contains(&(*node as i32)), world.machines[*node].state) {
        (true, State::Stopped | State::Lost) if keeps_down => 0,
        (false, State::Running) if prefers_new => 1,
        _ => 2,
    });
    nodes.truncate(pick(&[1, 2, 3, 3, 3, 3]).unwrap());
    shuffled(nodes).into_iter().map(|node| node as i32).collect()
}
