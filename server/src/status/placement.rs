//! Describes where the logs of the whole cluster are, for `/placement`. Any node can do that.
//!
//! Invariant: each placed log appears once, under the worst thing that is true of it.

use stonelog_cluster::{MemberStatus, Placement};

use super::snapshot::Snapshot;
use super::{Length, Shown, nodes};

fn of_member(member: &MemberStatus, placements: &[Placement], down: &[u64]) -> String {
    let MemberStatus { id, logs, placed_logs, most_logs, .. } = member;
    let led = placements.iter().filter(|it| it.leader == Some(*id)).count();
    let rack = member.rack.as_ref().map(|rack| format!(" in rack {rack:?}")).unwrap_or_default();
    let mut text = format!(
        "node {id}{rack} holds {logs} of at most {most_logs} logs: {placed_logs} placed, {led} as leader"
    );
    if down.contains(id) {
        text += ", DOWN";
    }
    if member.is_leaving {
        text += ", LEAVING";
    }
    text
}

fn of_log(placement: &Placement) -> String {
    let mut text = format!("{} on {}", placement.log, nodes(&placement.nodes));
    if placement.is_pinned {
        text += " (by hand)";
    }
    for (verb, ids) in [("adding", &placement.adding), ("removing", &placement.removing)] {
        if !ids.is_empty() {
            text += &format!("; {verb} {}", nodes(ids));
        }
    }
    if placement.lacks_copies {
        text += &format!("; complete copies: {}", placement.copies);
    }
    text
}

fn section(title: &str, logs: &[&Placement], length: Length) -> String {
    let lines = logs.iter().map(|log| length.line(4, &of_log(log))).collect();
    match logs.len() {
        0 => String::new(),
        count => format!("  {title}: {count}\n{}", length.list(4, lines)),
    }
}

/// This is empty while every node has every log, and no node has a rack.
pub fn of_cluster(now: &Snapshot, shown: &Shown, length: Length) -> String {
    let members: Vec<&MemberStatus> = now.members.iter().filter_map(|member| member.share.as_ref()).collect();
    let (mut placements, down) = (now.placements.clone(), &now.status.down);
    placements.retain(|placement| shown.has_log(&placement.log));
    if placements.is_empty() && members.iter().all(|it| it.rack.is_none() && !it.is_leaving) {
        return String::new();
    }
    let mut text = format!("placed logs: {}. Each other log is on every node\n", placements.len());
    text.extend(members.iter().map(|member| length.line(2, &of_member(member, &placements, down))));
    let (stopped, rest): (Vec<_>, Vec<_>) =
        placements.iter().partition(|log| now.without_majority.contains(&log.log));
    let (moving, rest): (Vec<_>, Vec<_>) = rest.into_iter().partition(|log| log.is_moving);
    let (lacking, rest): (Vec<_>, Vec<_>) = rest.into_iter().partition(|log| log.lacks_copies);
    text += &section("logs WITHOUT A MAJORITY, which take no records", &stopped, length);
    text += &section("moving logs", &moving, length);
    text += &section("logs with too few copies", &lacking, length);
    text + &section("logs in place", &rest, length)
}
