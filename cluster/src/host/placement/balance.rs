//! Spreads the leaders of many logs evenly over the nodes. `leads` does that for placed logs.
//!
//! Invariant: a node gives a log away only to a node that leads clearly fewer. So a few logs never
//! move, and many logs come to rest.

use std::sync::atomic::Ordering;

use crate::format::state::CATALOGUE;
use crate::host::core::Host;
use crate::host::placement::leads;
use crate::support::runtime::random;

/// The nodes may differ by this many logs.
const TOLERATED: u64 = 2;
/// The most logs that one step moves. Each needs an election.
const MOST_MOVES: u64 = 4;

/// Counts the logs that this node leads, and starts to hand a few of them over if they are too many.
pub(crate) fn step(host: &Host) {
    let (peers, groups) = (&host.shared.peers, host.groups());
    let is_unfit = host.shared.space.is_full()
        || host.is_leaving.load(Ordering::Relaxed)
        || host.is_starting_logs()
        || groups.iter().any(|group| group.is_stalled.load(Ordering::Relaxed));
    let own = peers.raft();
    let mut led: Vec<_> =
        groups.iter().filter(|it| &*it.name != CATALOGUE && it.leader() == Some(own)).collect();
    peers.pulses.set_awake(led.iter().filter(|group| group.rest.parked().is_none()).count());
    leads::step(host, &groups);
    led.retain(|group| host.shared.map.get(&group.name).is_none());
    let count = led.len() as u64;
    peers.pulses.set_leading((!is_unfit).then_some(count));
    let others =
        peers.others().into_iter().filter_map(|raft| Some((peers.pulses.heard(raft).leading?, raft)));
    let Some((fewest, heir)) = others.min().filter(|(fewest, _)| count > fewest.saturating_add(TOLERATED))
    else {
        return;
    };
    if is_unfit || led.iter().any(|group| group.heir.borrow().is_some()) {
        return;
    }
    // Prefer parked logs, because a move interrupts appends.
    led.sort_by_cached_key(|group| (group.rest.parked().is_none(), random()));
    for (group, _) in led.iter().zip(0..((count - fewest) / 8).clamp(1, MOST_MOVES)) {
        let _ = group.heir.send_replace(Some(heir));
    }
}
