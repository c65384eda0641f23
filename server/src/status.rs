//! Describes a running node in text, for `/health`, `/members` and `/status`.
//!
//! Invariant: text from clients is escaped, because it ends up in terminals.

use stonelog_cluster::{Health, LogStatus, Role};

use crate::broker::Broker;

/// Fails while this node cannot take records.
pub fn health(broker: &Broker) -> Result<String, String> {
    match broker.registry.log.leader() {
        None => Err("this node reaches no majority, or its registry is healing".to_string()),
        _ if broker.node.status().disk_full => Err("the disk is full".to_string()),
        _ => Ok("ok\n".to_string()),
    }
}

/// One line for each member: its id, its address for clients or `-`, and its address for peers.
pub fn members(broker: &Broker) -> Result<String, String> {
    let (brokers, members) = (broker.registry.brokers().unwrap_or_default(), broker.node.status().members);
    let line = |(id, peer): &(u64, String)| {
        let own = (*id == broker.registry.own).then(|| broker.address.clone());
        let listed =
            brokers.iter().find(|it| u64::try_from(it.id) == Ok(*id)).map(|it| match it.host.contains(':') {
                true => format!("[{}]:{}", it.host, it.port),
                false => format!("{}:{}", it.host, it.port),
            });
        format!("{id} {} {peer}\n", own.or(listed).as_deref().unwrap_or("-"))
    };
    match members.is_empty() {
        true => Err("this node does not know the members at the moment. Ask another node".to_string()),
        false => Ok(members.iter().map(line).collect()),
    }
}

fn led(log: &LogStatus) -> String {
    let lag = |it: &stonelog_cluster::FollowerStatus| {
        format!("node {} {}{}", it.id, it.lag, if it.voter { "" } else { " (joining)" })
    };
    let lags: Vec<String> = log.followers.iter().map(lag).collect();
    let lags = if lags.is_empty() { String::new() } else { format!(", lag: {}", lags.join(", ")) };
    format!("  leads {}: offsets {}..{}{lags}\n", log.name, log.first_offset, log.next_offset)
}

fn trouble(log: &LogStatus) -> Option<String> {
    let why = log
        .failure
        .as_deref()
        .map(|why| format!("\n    {}", crate::settings::in_flags(why)))
        .unwrap_or_default();
    match log.health {
        Health::Intact if log.leader.is_some() => None,
        Health::Intact => Some(format!("  {} has no leader{why}\n", log.name)),
        health => Some(format!(
            "  {} is {}, {} entries to heal{why}\n",
            log.name,
            health.name(),
            log.entries_to_heal
        )),
    }
}

/// The logs that this node leads, those in trouble, and on the coordinator the lag of each group.
pub async fn of_node(broker: &Broker) -> String {
    let status = broker.node.status();
    let all = || status.logs.iter().chain([&status.catalogue]);
    let mut text = format!(
        "  {} logs, {} repairs since the start{}\n",
        status.logs.len(),
        all().map(|log| log.healed).sum::<u64>(),
        if status.disk_full { ", THE DISK IS FULL" } else { "" }
    );
    text.extend(all().filter_map(trouble));
    text.extend(status.logs.iter().filter(|log| log.role == Role::Leader).map(led));
    for (group, _) in broker.groups.list().await.unwrap_or_default() {
        let members = broker.groups.with(&group, |group, _| group.members.len()).await.unwrap_or(0);
        let lag = |(topic, partition, committed): (String, i32, crate::groups::Committed)| {
            let name = format!("{}{partition}", crate::topics::topic::log_prefix(&topic));
            let end = status.logs.iter().find(|log| log.name == name).map_or(0, |log| log.next_offset);
            end.saturating_sub(committed.offset.max(0).cast_unsigned())
        };
        let lag: u64 = broker.groups.known_offsets(&group).unwrap_or_default().into_iter().map(lag).sum();
        text += &format!("  coordinates group {group:?}: {members} members, {lag} records behind\n");
    }
    text
}
