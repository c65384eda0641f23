//! The steps of the admin client, and what they allow the cluster to do.
//!
//! Invariant: the model allows an effect before the request is sent, and demands it only after the answer.

use crate::tests::clients::admin::Cleanup;
use crate::tests::clients::connection::{Answered, Client, Partition, SILENCE};
use crate::tests::story::Request;
use crate::tests::world::World;
use crate::topics::configs::Configs;
use crate::topics::declared::Declared;

/// Returns whether the request has succeeded.
pub async fn ask(world: &mut World, request: Request) -> bool {
    let patience = world.next_patience.take();
    let mut client = world.client();
    let Ok(known) = client.metadata().await else { return false };
    client.patience = patience.unwrap_or(client.patience);
    let Some(outcome) = send(world, &mut client, &request, &known.partitions).await else { return false };

    let changes_topic = !matches!(
        request,
        Request::Trim { .. } | Request::Move { .. } | Request::CancelMove { .. } | Request::Rule
    );
    world.is_unsettled |= changes_topic && outcome.is_err();
    world.is_request_open = patience.is_some() && outcome == Err(SILENCE);
    world.is_reconfigured = matches!(request, Request::Configure { .. }) && outcome.is_ok();
    world.archive.has_deletion |= matches!(request, Request::Delete { .. });
    let words = outcome.map_or_else(|code| format!("error {code}"), |()| "done".to_string());
    world.history.note(format!("{request:?}: {words}"));
    outcome.is_ok()
}

/// Returns `None` if the request does not fit the partitions in `all`.
async fn send(
    world: &World,
    client: &mut Client,
    request: &Request,
    all: &[Partition],
) -> Option<Answered<()>> {
    let of_topic = |name: &str| all.iter().find(|partition| partition.topic == name);
    let of_log = |name: &str| all.iter().find(|partition| partition.name() == name);
    let model = &world.model;
    Some(match request {
        Request::Create { topic, .. } | Request::CreateOn { topic, .. } if of_topic(topic).is_some() => {
            return None;
        }
        Request::Create { topic, partitions, factor, cleanup } => {
            model.borrow_mut().allow(topic, *cleanup);
            client.create(topic, (*partitions, *factor), Vec::new(), *cleanup).await
        }
        Request::CreateOn { topic, replicas, cleanup } => {
            create_on(world, client, topic, replicas, *cleanup).await
        }
        Request::Grow { topic, partitions } => client.grow(&of_topic(topic)?.topic, *partitions).await,
        Request::Delete { topic } => {
            let id = of_topic(topic)?.id;
            model.borrow_mut().delete(id, false);
            client.delete(id).await.inspect(|()| model.borrow_mut().delete(id, true))
        }
        Request::Configure { topic, cleanup } => {
            model.borrow_mut().allow(&of_topic(topic)?.topic, *cleanup);
            client.configure(topic, *cleanup).await
        }
        Request::Trim { log, percent } => {
            let partition = of_log(log)?;
            let offset = client.offset(partition, -1).await.ok()? * percent / 100;
            model.borrow_mut().trim(partition, offset, false);
            client
                .trim(partition, offset)
                .await
                .inspect(|()| model.borrow_mut().trim(partition, offset, true))
        }
        Request::Move { log, to } => client.reassign(of_log(log)?, Some(to.clone())).await,
        Request::CancelMove { log } => client.reassign(of_log(log)?, None).await,
        Request::Rule => change_rule(world, client).await,
    })
}

async fn create_on(
    world: &World,
    client: &mut Client,
    topic: &str,
    replicas: &[Vec<i32>],
    cleanup: Cleanup,
) -> Answered<()> {
    world.model.borrow_mut().allow(topic, cleanup);
    let outcome = client.create(topic, (-1, -1), replicas.to_vec(), cleanup).await;
    for (index, nodes) in replicas.iter().enumerate() {
        let has_absent_node = nodes.iter().any(|node| !world.running().contains(&(*node as usize)));
        if outcome.is_err() && has_absent_node {
            world.model.borrow_mut().leftovers.insert(format!("{topic}-{index}"));
        }
    }
    outcome
}

/// A rule is granted once and revoked once, so that no late request can undo a later one.
async fn change_rule(world: &World, client: &mut Client) -> Answered<()> {
    let rules = world.model.borrow().rules.clone();
    let granted = rules.iter().find(|(_, exists)| **exists == Some(true)).map(|(rule, _)| rule.clone());
    let is_grant = granted.is_none();
    let rule = granted.unwrap_or(format!("rule{}", rules.len()));
    let outcome = if is_grant { client.grant(&rule).await } else { client.revoke(&rule).await };
    world.model.borrow_mut().rules.insert(rule, outcome.ok().map(|()| is_grant));
    outcome
}

pub async fn declare(world: &mut World, topic: String, partitions: u32, cleanup: Cleanup) {
    world.history.note(format!("the settings declare topic {topic}, with {cleanup:?}"));
    let known = world.client().metadata().await.unwrap_or_default();
    let existing = known.partitions.iter().find(|partition| partition.topic == topic);
    world.model.borrow_mut().declare(&topic, cleanup, existing.map(|partition| partition.id));
    let configs = Configs(cleanup.configs().filter_map(|(name, value)| Some((name, value?))).collect());
    world.declared.retain(|declared| declared.name != topic);
    world.declared.push(Declared { name: topic, partitions, factor: None, configs });
}
