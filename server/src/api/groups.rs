//! Writes the answers of the coordinator. The module `groups` makes the decisions.

use std::collections::BTreeMap;

use crate::broker::Broker;
use crate::groups::group::{Group, Joined, Phase, Synced};
use crate::protocol::codec::{Writer, size};
use crate::protocol::codes::{self, Code};
use crate::protocol::requests::{Claim, Topics};

fn code<T>(outcome: &Result<T, Code>) -> Code {
    outcome.as_ref().err().copied().unwrap_or(codes::NONE)
}

pub fn joined(out: &mut Writer, version: i16, joined: Joined) {
    out.throttle(version >= 2).i16(joined.code).i32(joined.generation);
    out.string(&joined.protocol).string(&joined.leader).string(&joined.member);
    out.array(joined.members, |out, (id, instance, metadata)| {
        out.string(&id).when(version >= 5, |out| out.nullable_string(instance.as_deref())).bytes(&metadata)
    });
}

pub fn synced(out: &mut Writer, version: i16, synced: Synced) {
    out.throttle(version >= 1).i16(code(&synced)).bytes(&synced.unwrap_or_default());
}

pub async fn heartbeat(broker: &Broker, out: &mut Writer, version: i16, claim: &Claim) {
    let heard = broker.groups.with(&claim.group, |group, now| group.heartbeat(claim, now)).await;
    out.throttle(version >= 1).i16(code(&heard.and_then(|heard| heard)));
}

pub async fn leave(
    broker: &Broker,
    out: &mut Writer,
    version: i16,
    group: &str,
    members: Vec<(String, Option<String>)>,
) {
    let leave = |group: &mut Group, now| {
        members
            .iter()
            .map(|(id, instance)| code(&group.leave(id, instance.as_deref(), now)))
            .collect::<Vec<_>>()
    };
    let left = broker.groups.with(group, leave).await;
    let (overall, each) = (code(&left), left.unwrap_or_default());
    out.throttle(version >= 1);
    match version {
        3.. => out.i16(overall).array(members.iter().zip(each), |out, ((id, instance), code)| {
            out.string(id).nullable_string(instance.as_deref()).i16(code)
        }),
        _ => out.i16(each.first().copied().unwrap_or(overall)),
    };
}

pub async fn offsets(
    broker: &Broker,
    out: &mut Writer,
    version: i16,
    group: &str,
    wanted: Option<Topics<i32>>,
) {
    let offsets = broker.groups.offsets(group).await;
    let (code, mut all) = (code(&offsets), BTreeMap::<_, BTreeMap<_, _>>::new());
    for (name, partition, committed) in offsets.unwrap_or_default() {
        all.entry(name).or_default().insert(partition, committed);
    }
    let everything = || all.iter().map(|(name, all)| (name.clone(), all.keys().copied().collect())).collect();
    out.throttle(version >= 3).array(wanted.unwrap_or_else(everything), |out, (name, partitions)| {
        out.string(&name).array(partitions, |out, partition| {
            let committed = all.get(&name).and_then(|all| all.get(&partition));
            out.i32(partition)
                .i64(committed.map_or(-1, |it| it.offset))
                .when(version >= 5, |out| out.i32(-1));
            // Without the code here, a client could take -1 for "nothing is committed".
            out.string(committed.map_or("", |it| &it.metadata)).i16(code)
        })
    });
    out.when(version >= 2, |out| out.i16(code));
}

pub async fn describe(broker: &Broker, out: &mut Writer, version: i16, names: Vec<String>) {
    out.throttle(version >= 1).i32(size(names.len()));
    for name in names {
        if let Err(code) =
            broker.groups.with(&name, |group, _| describe_group(out, version, &name, group)).await
        {
            let (code, state) =
                if code == codes::UNKNOWN_MEMBER_ID { (codes::NONE, "Dead") } else { (code, "") };
            out.i16(code).string(&name).string(state).string("").string("").i32(0);
        }
        out.when(version >= 3, |out| out.i32(i32::MIN));
    }
}

fn describe_group(out: &mut Writer, version: i16, name: &str, group: &Group) {
    let state = match group.phase {
        Phase::Empty => "Empty",
        Phase::Preparing { .. } => "PreparingRebalance",
        Phase::Completing { .. } => "CompletingRebalance",
        Phase::Stable => "Stable",
    };
    out.i16(codes::NONE).string(name).string(state).string(&group.kind).string(&group.protocol);
    out.array(&group.members, |out, (id, member)| {
        let profile = &member.profile;
        out.string(id).when(version >= 4, |out| out.nullable_string(profile.instance.as_deref()));
        out.string(&profile.client)
            .string(&profile.host)
            .bytes(profile.metadata(&group.protocol).unwrap_or_default());
        out.bytes(if group.phase == Phase::Stable { &member.assignment } else { &[] })
    });
}

pub async fn list(broker: &Broker, out: &mut Writer, version: i16) {
    // Clients ask every node, and join the lists.
    let listed = match broker.groups.list().await {
        Err(_) if broker.registry.log.leader().is_some_and(|(id, _)| id != broker.registry.own) => {
            Ok(Vec::new())
        }
        listed => listed.map_err(|_| codes::COORDINATOR_NOT_AVAILABLE),
    };
    out.throttle(version >= 1).i16(code(&listed));
    out.array(listed.unwrap_or_default(), |out, (name, kind)| out.string(&name).string(&kind));
}

pub async fn delete(broker: &Broker, out: &mut Writer, names: Vec<String>) {
    out.throttle(true).i32(size(names.len()));
    for name in names {
        let deleted = broker.groups.delete(&name).await;
        out.string(&name).i16(code(&deleted));
    }
}
