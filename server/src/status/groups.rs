//! Says how far the groups are behind, as text and as metrics. All is pure.
//!
//! Invariant: a partition that does not answer never counts as 0, because the lag would look too low.

use super::positions::Group;
use super::snapshot::Snapshot;
use super::{Length, Shown};
use crate::support::recorder::escaped;

const LAG: &str = "stonelogd_group_lag_records";
/// This bounds the memory of a scrape.
const MOST_SERIES: usize = 100_000;

fn visible<'a>(now: &'a Snapshot, shown: &Shown) -> impl Iterator<Item = (&'a String, &'a Group)> {
    let mut groups = Vec::from_iter(now.groups.iter().filter(|(name, _)| shown.has_group(name)));
    // Only a long list is cut. Then the groups of a careless program come last.
    if groups.iter().any(|(_, group)| group.is_unread) || count_positions(&groups) > MOST_SERIES {
        groups.sort_by_key(|(_, group)| group.rank);
    }
    groups.into_iter()
}

fn count_positions(groups: &[(&String, &Group)]) -> usize {
    groups.iter().flat_map(|(_, group)| group.positions.values()).map(Vec::len).sum()
}

/// For the text of the coordinator.
pub fn of_groups(now: &Snapshot, shown: &Shown, length: Length) -> String {
    let line = |(name, group): (&String, &Group)| {
        if group.is_unread {
            return length.line(2, &format!("coordinates group {name:?}: 0 members"));
        }
        let (lag, silent) = now.total_lag(group, &shown.rights);
        let mut line = format!("coordinates group {name:?}: {} members, {lag} records behind", group.members);
        line.extend((silent > 0).then(|| format!(", and no answer from {silent} partitions")));
        length.line(2, &line)
    };
    length.list(2, visible(now, shown).map(line).collect())
}

/// These series are made anew for each scrape, so those of a deleted topic or group go with it.
pub fn lag_metrics(now: &Snapshot, shown: &Shown) -> String {
    let lines = visible(now, shown).flat_map(|(name, group)| {
        let name = escaped(name);
        now.positions(group, &shown.rights).filter_map(move |(topic, position)| {
            let (lag, topic, partition) = (topic.lag(position)?, &topic.name, position.partition);
            Some(format!("{LAG}{{group=\"{name}\",topic=\"{topic}\",partition=\"{partition}\"}} {lag}\n"))
        })
    });
    let help = "Offsets that a group has not committed yet. Each node reports the whole cluster.";
    format!("# HELP {LAG} {help}\n# TYPE {LAG} gauge\n") + &String::from_iter(lines.take(MOST_SERIES))
}
