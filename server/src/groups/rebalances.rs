//! Tells all nodes which classic groups rebalance. A stored one is always stable or empty.
//!
//! Invariant: the list counts only in the term that wrote it, because an older release never removes it.

use std::collections::BTreeMap;
use std::time::Duration;

use stonelog_cluster::Change;
use tokio::time::sleep;

use super::Coordinator;
use super::classic::Phase;
use super::group::Protocol;
use crate::protocol::codec::{Decoded, Writer, versioned};
use crate::registry::Registry;

/// Older releases never read this value, so it needs no format level.
const KEY: &str = "rebalancing";
const MOST_GROUPS: usize = 1000;

/// The names of groups, each with that of its phase.
type Phases = BTreeMap<String, &'static str>;

fn encode(term: u64, groups: &Phases) -> Option<Vec<u8>> {
    let mut out = Writer::default();
    out.i8(1).i64(term.cast_signed()).array(groups, |out, (name, phase)| out.string(name).string(phase));
    (!groups.is_empty()).then_some(out.0)
}

fn decode(bytes: &[u8], term: u64) -> Decoded<Phases> {
    let mut input = versioned(bytes)?;
    if input.i64()?.cast_unsigned() != term {
        return Ok(Phases::new());
    }
    let known = |(name, phase)| Some((name, Phase::NAMES.into_iter().find(|known| *known == phase)?));
    Ok(input.array(|input| Ok((input.string()?, input.string()?)))?.into_iter().filter_map(known).collect())
}

pub fn current(registry: &Registry) -> Phases {
    let stored = registry.log.value(KEY).ok().flatten().zip(registry.log.leader());
    stored.and_then(|(bytes, (_, term))| decode(&bytes, term).ok()).unwrap_or_default()
}

impl Coordinator {
    /// Writes at most once a second, and no client waits for it. Never returns.
    pub async fn publish_rebalances(&self) {
        loop {
            sleep(Duration::from_secs(1)).await;
            let Some(term) = self.registry.term_in(&self.registry.log) else { continue };
            let wanted = encode(term, &self.rebalancing());
            if self.registry.log.value(KEY).is_ok_and(|stored| stored != wanted) {
                let _ = self.registry.log.change(Change::default().set(KEY, wanted).as_leader(term)).await;
            }
        }
    }

    fn rebalancing(&self) -> Phases {
        let state = self.state();
        let busy = state.active_groups().filter_map(|(name, group)| match &group.protocol {
            Protocol::Classic(group) if !matches!(group.phase, Phase::Empty | Phase::Stable) => {
                Some((name.clone(), group.phase.name()))
            }
            _ => None,
        });
        busy.take(MOST_GROUPS).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_another_term_is_ignored() {
        let groups = Phases::from([("billing".to_string(), "PreparingRebalance")]);
        let bytes = encode(7, &groups).unwrap();
        assert_eq!([7, 8].map(|term| decode(&bytes, term).ok()), [Some(groups), Some(Phases::new())]);
    }
}
