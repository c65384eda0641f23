//! The table of the HTTP routes, and their answers.
//!
//! Invariant: nothing outside the table is answered, and each row says which permission it needs.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use stonelog_cluster::archive::When;
use stonelog_cluster::offline::tool::wrap;
use tokio::time::timeout;

use super::reports;
use super::shared::Port;
use crate::archive::topic::{Job, Request};
use crate::broker::Broker;
use crate::broker::removal;
use crate::page::query::Query;
use crate::page::{self, Response, Visit};
use crate::protocol::codes::{self, Refusal};
use crate::registry::permissions;
use crate::security::acl::{Client, Rules};
use crate::security::rights::{Operation, Resource, Rights};
use crate::status::{self, Length, Shown};
use crate::support::system::spawn_blocking;

/// `/health` waits this long for the state of the node.
const HEALTH_TIME: Duration = Duration::from_secs(1);

pub const FORBIDDEN: StatusCode = StatusCode::FORBIDDEN;
const NOT_FOUND: StatusCode = StatusCode::NOT_FOUND;
pub const UNAVAILABLE: StatusCode = StatusCode::SERVICE_UNAVAILABLE;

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

fn plain(status: StatusCode, body: String) -> Response {
    Response { status, content_type: "text/plain; version=0.0.4; charset=utf-8", body: body.into() }
}

/// An answer of one line.
pub fn text(status: StatusCode, line: &str) -> Response {
    plain(status, format!("{line}\n"))
}

fn reply(outcome: Result<String, String>) -> Response {
    outcome.map_or_else(|why| text(UNAVAILABLE, &why), |body| plain(StatusCode::OK, body))
}

fn not_found() -> Response {
    text(NOT_FOUND, "try /health, /metrics, /members, /status or /placement, or / in a browser")
}

/// An operator must be able to look at a node that cannot learn its rules, also without `--admins`.
async fn rights(port: &Port, client: &Arc<Client>, needed: Option<Operation>) -> Result<Rights, String> {
    if let Some(rights) = permissions::of_admin(port.admins.as_deref(), client) {
        return Ok(rights);
    }
    if port.admins.is_some() || needed == Some(Operation::Alter) {
        return port.ready().await?.permissions.admit(client).await.map_err(|refusal| refusal.message);
    }
    let broker = port.stage.borrow().broker.clone();
    if let Some(broker) = broker
        && let Some(rights) = broker.permissions.admit_unless_cut_off(client).await
    {
        return Ok(rights);
    }
    // Rules are about users, so a node that tells none apart is not meant to have any.
    let rules = port.has_logins().then(|| Arc::new(Rules::for_onlookers()));
    Ok(Rights { client: client.clone(), rules })
}

/// Answers a client that has logged in.
pub async fn answer(port: &Port, call: &Call, client: &Arc<Client>) -> Response {
    let Some((_, route, needed)) = ROUTES.iter().find(|(name, ..)| call.is(name)) else { return not_found() };
    let rights = match rights(port, client, *needed).await {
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
            Route::Members => reply(reports::members(&*port.ready().await?, &port.listener)),
            Route::Metrics => reply(Ok(reports::metrics(port, &shown()).await)),
            Route::Status if call.has("json") => {
                Response::json(StatusCode::OK, &reports::json(port, &rights).await?)
            }
            Route::Status if call.has("own") => reply(reports::node(port, &shown(), length).await),
            Route::Status => {
                let shown = shown();
                let (own, all) = tokio::join!(
                    reports::node(port, &shown, length),
                    reports::problems(port, &rights, length)
                );
                reply(Ok(own? + &all?))
            }
            Route::Problems if call.has("strict") => {
                reply(reports::strict_problems(port, &rights, length).await)
            }
            Route::Problems => reply(reports::problems(port, &rights, length).await),
            Route::Placement => {
                port.ready().await?;
                reply(Ok(status::of_cluster(&*reports::snapshot(port).await?, &shown(), length)))
            }
            Route::Remove | Route::CancelRemoval => {
                remove(&*port.ready().await?, call, *route, &shown()).await
            }
            Route::DeleteLog => delete_log(&*port.ready().await?, call.part(2), &rights).await,
            Route::RestoreTopic => restore_topic(&*port.ready().await?, call, &rights).await?,
            Route::SetFactor => set_factor(&*port.ready().await?, call, &rights).await,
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
        broker: stage.broker.clone().ok_or_else(|| stage.why_not_ready()),
        node: stage.node,
        listener: &port.listener,
        login: &port.login_flags(&rights.client),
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
    match broker.topics.set_factor(name, factor, &rights.client).await {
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
    let when = query.get("moment")?.map(When::Number).or(query.get("time")?.map(When::Time));
    let request = Request {
        source,
        target,
        when: when.unwrap_or(When::Newest),
        cluster: query.get("cluster")?,
        accepts_loss: call.has("accept-loss"),
    };
    let job = Job::new(archive, broker.node.clone(), broker.topics.clone(), request, rights.client.clone());
    let answer = broker.restores.ask(job, call.has("repeated")).await;
    Ok(answer.map_or_else(refused, |lines| reply(Ok(lines.iter().map(|line| wrap("", line)).collect()))))
}

fn refused(Refusal { code, message }: Refusal) -> Response {
    match code {
        codes::UNKNOWN_TOPIC_OR_PARTITION => text(NOT_FOUND, &message),
        codes::INVALID_REPLICATION_FACTOR | codes::POLICY_VIOLATION => {
            text(StatusCode::BAD_REQUEST, &message)
        }
        _ => reply(Err(format!("{message}. Repeat this call"))),
    }
}

/// No rule covers a log without a topic, so only an administrator may see or delete one.
async fn delete_log(broker: &Broker, name: &str, rights: &Rights) -> Response {
    if !rights.is_admin() {
        return text(FORBIDDEN, "only a user of --admins may delete a log");
    }
    match broker.topics.delete_orphan(name, &rights.client).await {
        Ok(()) => reply(Ok(format!("Log {name} is deleted.\n"))),
        Err(refusal) => refused(refusal),
    }
}

/// The state of the node needs locks, and a disk that hangs may hold one of them.
pub async fn health(port: &Port, call: &Call) -> Response {
    let (stage, is_strict) = (port.stage.borrow().clone(), call.has("strict"));
    // A restart would not bring a majority back, free the disk, or shorten a start.
    let only_stall_fails = call.has("live");
    let judge = |verdict| if only_stall_fails { Ok("ok\n".to_string()) } else { verdict };
    let Some(broker) = stage.broker.clone().filter(|_| !stage.is_stopping) else {
        return reply(judge(Err(stage.why_not_ready())));
    };
    let asked = timeout(HEALTH_TIME, async {
        let turn = port.health_checks.clone().acquire_owned().await;
        spawn_blocking(move || {
            let _turn = turn;
            status::health(&broker, is_strict)
        })
        .await
    });
    reply(asked.await.ok().and_then(Result::ok).map_or(Err("this node is stalled".to_string()), judge))
}
