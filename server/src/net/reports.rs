//! Gathers what the routes for status and metrics show. The module `status` judges and prints it.
//!
//! Invariant: a node that never gets ready, for example with a damaged registry, still says what helps.

use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::Node;
use tokio::time::timeout;

use super::shared::Port;
use crate::broker::Broker;
use crate::registry::Address;
use crate::security::rights::Rights;
use crate::status::positions::has_groups;
use crate::status::problems::{Viewer, find, restart_risk};
use crate::status::snapshot::{Snapshot, Stores, unfinished};
use crate::status::{self, Length, NO_RESTART, Shown};

/// After this time, a scrape goes on without the lag of groups.
const LAG_TIME: Duration = Duration::from_secs(4);

fn started(port: &Port) -> Result<Arc<Node>, String> {
    let stage = port.stage.borrow();
    stage.node.clone().ok_or_else(|| stage.why_not_ready())
}

pub async fn snapshot(port: &Port) -> Result<Arc<Snapshot>, String> {
    let stores = port.ready().await.map(|broker| Stores::of(&broker));
    port.page.snapshot(started(port)?, stores, Duration::ZERO).await
}

/// Asks the other nodes only if there are groups.
async fn for_lag(port: &Port) -> Option<Arc<Snapshot>> {
    let broker = port.stage.borrow().broker.clone()?;
    if !has_groups(&broker.registry) {
        return None;
    }
    timeout(LAG_TIME, snapshot(port)).await.ok()?.ok()
}

pub async fn metrics(port: &Port, shown: &Shown) -> String {
    let Ok(node) = started(port) else {
        return if shown.rights.is_admin() { port.metrics.render() } else { String::new() };
    };
    let lags = for_lag(port).await.map(|now| status::lag_metrics(&now, shown)).unwrap_or_default();
    let unhealthy = status::unhealthy_partitions(&status::judged(&node));
    metrics::gauge!("stonelogd_unhealthy_partitions").set(unhealthy as f64);
    let broker = port.stage.borrow().broker.clone();
    let is_healthy = broker.as_ref().is_some_and(|broker| status::health(broker, false).is_ok());
    metrics::gauge!("stonelogd_healthy").set(f64::from(is_healthy));
    if let Some(archive) = broker.as_ref().and_then(|broker| broker.archive.as_ref()) {
        let standing = archive.standing();
        metrics::gauge!("stonelogd_archive_lag_seconds").set(standing.lag.age.as_secs_f64());
        metrics::gauge!("stonelogd_archive_damaged").set(f64::from(standing.is_damaged()));
    }
    let open = broker.map(|broker| unfinished(&broker.registry)).unwrap_or_default();
    metrics::gauge!("stonelogd_open_transactions").set(open.len() as f64);
    metrics::gauge!("stonelogd_oldest_transaction_seconds")
        .set(open.first().map_or(0, |(age, _)| *age) as f64);
    status::current_metrics(&shown.only(node.status()), &port.metrics.render()) + &lags
}

async fn view<T>(
    port: &Port,
    rights: &Rights,
    length: Length,
    show: impl FnOnce(&Snapshot, &Viewer<'_>) -> T,
) -> Result<T, String> {
    let now = snapshot(port).await?;
    let broker = port.stage.borrow().broker.clone();
    let own = broker.map(|broker| broker.registry.listeners.get(&port.listener).address());
    let (address, login) = (own.as_deref().unwrap_or("HOST:PORT"), &port.login_flags(&rights.client));
    Ok(show(&now, &Viewer { rights, address, login, length }))
}

pub async fn problems(port: &Port, rights: &Rights, length: Length) -> Result<String, String> {
    view(port, rights, length, |now, viewer| status::of_problems(&find(now, viewer), length)).await
}

/// Like [`problems`], with a last line if no node should be restarted now.
pub async fn strict_problems(port: &Port, rights: &Rights, length: Length) -> Result<String, String> {
    view(port, rights, length, |now, viewer| {
        let problems = find(now, viewer);
        let last = restart_risk(now, &problems).map(|why| format!("{NO_RESTART}{why}\n"));
        status::of_problems(&problems, length) + &last.unwrap_or_default()
    })
    .await
}

pub async fn json(port: &Port, rights: &Rights) -> Result<serde_json::Value, String> {
    view(port, rights, Length::Full, |now, viewer| {
        let broker = port.stage.borrow().broker.clone();
        let brokers = broker.and_then(|broker| broker.registry.brokers_on(&port.listener).ok());
        status::as_json(now, viewer, &brokers.unwrap_or_default())
    })
    .await
}

pub async fn node(port: &Port, shown: &Shown, length: Length) -> Result<String, String> {
    let (broker, node) = (port.ready().await, started(port)?);
    let text = status::of_node(&node, &shown.only(status::judged(&node)), length);
    let Ok(broker) = broker else { return Ok(text + "  is not ready for clients\n") };
    let now = if broker.groups.enter().await.is_ok() { for_lag(port).await } else { None };
    let groups = now.map(|now| status::of_groups(&now, shown, length)).unwrap_or_default();
    Ok(text + &status::of_archive(&broker) + &groups)
}

/// One line for each member: its id, its address for clients or `-`, and its address for peers. A
/// member that lacks the `listener` has its first address here, because it is no less a member.
pub fn members(broker: &Broker, listener: &str) -> Result<String, String> {
    let (registry, members) = (&broker.registry, broker.node.status().members);
    let brokers = [registry.brokers_on(listener), registry.brokers()].map(Result::unwrap_or_default).concat();
    let line = |(id, peer): &(u64, String)| {
        let own = (*id == registry.own).then(|| registry.listeners.get(listener).address());
        let listed = brokers.iter().find(|it| u64::try_from(it.id) == Ok(*id)).map(Address::to_string);
        format!("{id} {} {peer}\n", own.or(listed).as_deref().unwrap_or("-"))
    };
    match members.is_empty() {
        true => Err("this node does not know the members at the moment. Ask another node".to_string()),
        false => Ok(members.iter().map(line).collect()),
    }
}
