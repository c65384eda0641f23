//! The table of the HTTP routes, and their answers.
//!
//! Invariant: nothing outside the table is answered, and each row says which permission it needs.

use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::offline::tool::wrap;
use tokio::time::timeout;

use super::shared::{Port, Stage};
use crate::archive::topic::{Job, Request};
use crate::broker::Broker;
use crate::broker::removal;
use crate::page::query::Query;
use crate::page::{self, Response, Visit};
use crate::protocol::codes::{self, Refusal};
use crate::registry::Address;
use crate::registry::permissions;
use crate::security::acl::Client;
use crate::security::rights::{Operation, Resource, Rights};
use crate::status::problems::{Viewer, find};
use crate::status::snapshot::{Snapshot, Stores};
use crate::status::{self, Length, Shown};
use crate::support::system::spawn_blocking;

/// `/health` waits this long for the state of the node, and the other pages for the node's start.
const HEALTH_TIME: Duration = Duration::from_secs(1);
const START_TIME: Duration = Duration::from_secs(3);

pub const FORBIDDEN: &str = "403 Forbidden";
const NOT_FOUND: &str = "404 Not Found";
pub const UNAVAILABLE: &str = "503 Service Unavailable";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Page,
    Members,
    Metrics,
    Status,
    Placement,
    Problems,
    Remove,
    CancelRemoval,
    SetFactor,
    DeleteLog,
    RestoreTopic,
}

/// This route needs no login, so it is answered first.
pub const HEALTH: &str = "GET /health";

/// Each route, with the operation on the cluster that it needs. `*` stands for one part of a path.
const ROUTES: [(&str, Route, Option<Operation>); 12] = [
    // The page shows each user their own part.
    ("GET /", Route::Page, None),
    ("GET /page/*", Route::Page, None),
    // Kafka's Metadata tells each client about the nodes too.
    ("GET /members", Route::Members, None),
    ("GET /metrics", Route::Metrics, Some(Operation::Describe)),
    ("GET /status", Route::Status, Some(Operation::Describe)),
    ("GET /placement", Route::Placement, Some(Operation::Describe)),
    ("GET /problems", Route::Problems, Some(Operation::Describe)),
    ("DELETE /logs/*", Route::DeleteLog, Some(Operation::Alter)),
    ("DELETE /members/*", Route::Remove, Some(Operation::Alter)),
    ("DELETE /members/*/removal", Route::CancelRemoval, Some(Operation::Alter)),
    ("PUT /topics/*/factor/*", Route::SetFactor, Some(Operation::Alter)),
    ("PUT /topics/*/from/*", Route::RestoreTopic, Some(Operation::Alter)),
];

pub struct Call {
    pub method: String,
    pub path: String,
    pub query: String,
}

impl Call {
    pub fn is(&self, route: &str) -> bool {
        let (method, path) = route.split_once(' ').unwrap_or_default();
        let (wanted, parts) = (path.split('/'), self.path.split('/'));
        (self.method == method || (self.method == "HEAD" && method == "GET"))
            && wanted.clone().count() == parts.clone().count()
            && wanted.zip(parts).all(|(wanted, part)| wanted == part || wanted == "*")
    }

    pub fn is_for_page(&self) -> bool {
        ROUTES.iter().any(|(name, route, _)| *route == Route::Page && self.is(name))
    }

    fn part(&self, place: usize) -> &str {
        self.path.split('/').nth(place).unwrap_or_default()
    }

    /// Whether the query turns this option on.
    fn has(&self, option: &str) -> bool {
        let mut values = self.query.split('&').filter_map(|it| it.strip_prefix(option));
        values.any(|value| ["", "=", "=1", "=true"].contains(&value))
    }
}

fn plain(status: &'static str, body: String) -> Response {
    Response { status, content_type: "text/plain; version=0.0.4; charset=utf-8", body }
}

/// An answer of one line.
pub fn text(status: &'static str, line: &str) -> Response {
    plain(status, format!("{line}\n"))
}

fn reply(outcome: Result<String, String>) -> Response {
    outcome.map_or_else(|why| text(UNAVAILABLE, &why), |body| plain("200 OK", body))
}

fn not_found() -> Response {
    text(NOT_FOUND, "try /health, /metrics, /members, /status or /placement, or / in a browser")
}

/// An administrator must be able to look at a node that cannot read its rules.
async fn rights(port: &Port, client: &Arc<Client>) -> Result<Rights, String> {
    match permissions::unlimited(port.admins.as_deref(), client) {
        Some(rights) => Ok(rights),
        None => ready(port).await?.permissions.admit(client).await.map_err(|refusal| refusal.message),
    }
}

/// Answers a client that has logged in.
pub async fn answer(port: &Port, call: &Call, client: &Arc<Client>) -> Response {
    let Some((_, route, needed)) = ROUTES.iter().find(|(name, ..)| call.is(name)) else { return not_found() };
    let rights = match rights(port, client).await {
        Ok(rights) => rights,
        Err(why) => return reply(Err(why)),
    };
    if let Some(Err(refusal)) = needed.map(|operation| rights.require(operation, Resource::Cluster)) {
        return text(FORBIDDEN, &refusal.message);
    }
    let length = if call.has("brief") { Length::Brief } else { Length::Full };
    let shown = || Shown::of(&rights, port.stage.borrow().broker.as_deref());
    let outcome = async {
        Ok(match route {
            Route::Page => visit(port, call, &rights).await,
            Route::Members => reply(members(&*ready(port).await?, &port.listener)),
            Route::Metrics => reply(Ok(metrics(port, &shown()))),
            Route::Status if call.has("own") => reply(describe(port, &shown(), length).await),
            Route::Status => {
                let shown = shown();
                let (own, all) =
                    tokio::join!(describe(port, &shown, length), problems(port, &rights, length));
                reply(Ok(own? + &all?))
            }
            Route::Problems => reply(problems(port, &rights, length).await),
            Route::Placement => {
                ready(port).await?;
                reply(Ok(status::of_cluster(&*snapshot(port).await?, &shown(), length)))
            }
            Route::Remove | Route::CancelRemoval => {
                remove(&*ready(port).await?, call, *route, &shown()).await
            }
            Route::DeleteLog => delete_log(&*ready(port).await?, call.part(2), &rights).await,
            Route::RestoreTopic => restore_topic(&*ready(port).await?, call, &rights).await?,
            Route::SetFactor => set_factor(&*ready(port).await?, call, &rights).await,
        })
    };
    outcome.await.unwrap_or_else(|why| reply(Err(why)))
}

/// The page says by itself that the node is not ready, so this does not wait.
async fn visit(port: &Port, call: &Call, rights: &Rights) -> Response {
    let stage = port.stage.borrow().clone();
    let visit = Visit {
        page: &port.page,
        path: &call.path,
        query: &call.query,
        broker: stage.broker.clone().ok_or_else(|| not_ready(&stage)),
        node: stage.node,
        listener: &port.listener,
        rights,
    };
    page::answer(visit).await.unwrap_or_else(not_found)
}

async fn remove(broker: &Broker, call: &Call, route: Route, shown: &Shown) -> Response {
    let Some(id) = call.part(2).parse().ok().filter(|id| removal::is_known(broker, *id)) else {
        return text(NOT_FOUND, removal::NO_SUCH_MEMBER);
    };
    let outcome = match route {
        Route::CancelRemoval => removal::cancel(broker, id).await,
        _ => removal::remove(broker, id, call.has("repeated")).await,
    };
    reply(outcome.map_err(|why| shown.censored(&why)))
}

async fn set_factor(broker: &Broker, call: &Call, rights: &Rights) -> Response {
    let (name, factor) = (call.part(2), call.part(4).parse().unwrap_or(0));
    if let Err(refusal) = rights.require(Operation::Describe, Resource::Topic(name)) {
        return text(FORBIDDEN, &refusal.message);
    }
    match broker.topics.set_factor(name, factor).await {
        Ok(copies) => reply(Ok(format!(
            "Each partition of {name} gets {copies} copies. `stonelogd status` shows the moves.\n"
        ))),
        Err(refusal) => refused(refusal),
    }
}

/// The archive has topics that today's rules no longer cover, so this needs an administrator.
async fn restore_topic(broker: &Broker, call: &Call, rights: &Rights) -> Result<Response, String> {
    if !rights.is_admin() {
        return Ok(text(FORBIDDEN, "only a user of --admins may restore a topic"));
    }
    let (archive, query) =
        (broker.archive.clone().ok_or("this node runs without --archive")?, Query(&call.query));
    let (source, target) = (call.part(4).to_string(), call.part(2).to_string());
    let request = Request { source, target, time: query.get("time")?, cluster: query.get("cluster")? };
    let job = Job::new(archive, broker.registry.clone(), broker.topics.clone(), request);
    let answer = broker.restores.ask(job, call.has("repeated")).await;
    Ok(answer.map_or_else(refused, |lines| reply(Ok(lines.iter().map(|line| wrap("", line)).collect()))))
}

fn refused(Refusal { code, message }: Refusal) -> Response {
    match code {
        codes::UNKNOWN_TOPIC_OR_PARTITION => text(NOT_FOUND, &message),
        codes::INVALID_REPLICATION_FACTOR | codes::POLICY_VIOLATION => text("400 Bad Request", &message),
        _ => reply(Err(format!("{message}. Repeat this call"))),
    }
}

/// No rule covers a log without a topic, so only an administrator may see or delete one.
async fn delete_log(broker: &Broker, name: &str, rights: &Rights) -> Response {
    if !rights.is_admin() {
        return text(FORBIDDEN, "only a user of --admins may delete a log");
    }
    match broker.topics.delete_orphan(name).await {
        Ok(()) => reply(Ok(format!("Log {name} is deleted.\n"))),
        Err(refusal) => refused(refusal),
    }
}

fn not_ready(stage: &Stage) -> String {
    match stage {
        Stage { is_stopping: true, .. } => "this node is stopping",
        Stage { node: None, .. } => "this node is starting. A new node waits for its --peers",
        Stage { .. } => "this node is starting, and waits for its registry. Run `stonelogd status`",
    }
    .to_string()
}

async fn ready(port: &Port) -> Result<Arc<Broker>, String> {
    timeout(START_TIME, port.broker()).await.ok().flatten().ok_or_else(|| not_ready(&port.stage.borrow()))
}

/// The state of the node needs locks, and a disk that hangs may hold one of them.
pub async fn health(port: &Port, call: &Call) -> Response {
    let (stage, is_strict) = (port.stage.borrow().clone(), call.has("strict"));
    let Some(broker) = stage.broker.clone().filter(|_| !stage.is_stopping) else {
        return reply(Err(not_ready(&stage)));
    };
    let asked = timeout(HEALTH_TIME, async {
        let turn = port.health_checks.clone().acquire_owned().await;
        spawn_blocking(move || {
            let _turn = turn;
            status::health(&broker, is_strict)
        })
        .await
    });
    reply(asked.await.ok().and_then(Result::ok).unwrap_or(Err("this node is stalled".to_string())))
}

fn metrics(port: &Port, shown: &Shown) -> String {
    let node = port.stage.borrow().node.clone();
    let Some(node) = node else {
        return if shown.rights.is_admin() { port.metrics.render() } else { String::new() };
    };
    let unhealthy = status::unhealthy_partitions(&status::judged(&node));
    metrics::gauge!("stonelogd_unhealthy_partitions").set(unhealthy as f64);
    let broker = port.stage.borrow().broker.clone();
    if let Some(archive) = broker.as_ref().and_then(|broker| broker.archive.as_ref()) {
        metrics::gauge!("stonelogd_archive_lag_seconds").set(archive.standing().lag.age.as_secs_f64());
    }
    let open = broker.map(|broker| status::snapshot::unfinished(&broker.registry)).unwrap_or_default();
    metrics::gauge!("stonelogd_open_transactions").set(open.len() as f64);
    metrics::gauge!("stonelogd_oldest_transaction_seconds")
        .set(open.first().map_or(0, |(age, _)| *age) as f64);
    status::current_metrics(&shown.only(node.status()), &port.metrics.render())
}

/// A node whose registry is damaged never gets ready, and must still say what helps.
async fn snapshot(port: &Port) -> Result<Arc<Snapshot>, String> {
    let stores = ready(port).await.map(|broker| Stores::of(&broker));
    let node = port.stage.borrow().node.clone();
    let node = node.ok_or_else(|| not_ready(&port.stage.borrow()))?;
    port.page.snapshot(node, stores, Duration::ZERO).await
}

async fn problems(port: &Port, rights: &Rights, length: Length) -> Result<String, String> {
    let now = snapshot(port).await?;
    let own =
        port.stage.borrow().broker.as_ref().map(|it| it.registry.listeners.get(&port.listener).address());
    let viewer = Viewer { rights, address: own.as_deref().unwrap_or("HOST:PORT"), length };
    Ok(status::of_problems(&find(&now, &viewer), length))
}

async fn describe(port: &Port, shown: &Shown, length: Length) -> Result<String, String> {
    let broker = ready(port).await;
    let node = port.stage.borrow().node.clone();
    let node = node.ok_or_else(|| not_ready(&port.stage.borrow()))?;
    let status = shown.only(status::judged(&node));
    let rest = match broker {
        Ok(broker) => status::of_archive(&broker) + &status::of_groups(&broker, &status, shown, length).await,
        Err(_) => "  is not ready for clients\n".to_string(),
    };
    Ok(status::of_node(&node, &status, length) + &rest)
}

/// One line for each member: its id, its address for clients or `-`, and its address for peers. A
/// member that lacks the `listener` has its first address here, because it is no less a member.
fn members(broker: &Broker, listener: &str) -> Result<String, String> {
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
