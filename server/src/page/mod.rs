//! The web page that shows the cluster. It only reads.
//!
//! `status` gathers and judges the state of all nodes. Here, `history` keeps the last minutes, and `views`
//! picks what one viewer may see, with `counting`. `reading` answers the requests for records, with
//! `records`, `search` and `content`. The browser's part is in `assets`, and is served as it is.
//!
//! Invariant: viewers share one snapshot and a few turns, so more viewers cost no more memory or
//! messages. A forbidden name gets the same answer as a missing one.

mod content;
mod counting;
mod history;
mod needle;
pub mod query;
mod reading;
mod records;
mod search;
mod table;
mod views;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use hyper::StatusCode;
use serde_json::{Value, json};
use stonelog_cluster::Node;
use stonelog_cluster::kafka::survey;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::Broker;
use crate::protocol::codes::Refusal;
use crate::security::rights::Rights;
use crate::status::positions::has_groups;
use crate::status::snapshot::{Snapshot, Stores};
use crate::support::system::spawn_blocking;
use counting::Doubts;
use history::History;
use query::Query;
use views::{Filter, View};

/// A snapshot serves all viewers for this long.
const FRESH: Duration = Duration::from_secs(1);
/// Without viewers, the history gets a sample this often.
const SAMPLE: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(15);
const LATE: &str = "the node is busy, or the partition does not answer";
const JSON: &str = "application/json";

/// A script of modules would be fetched with an `Origin`, which the server refuses.
const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("assets/common.js"),
    include_str!("assets/map.js"),
    include_str!("assets/tables.js"),
    include_str!("assets/overview.js"),
    include_str!("assets/records.js"),
    include_str!("assets/live.js"),
    include_str!("assets/copying.js"),
    include_str!("assets/search.js"),
    include_str!("assets/main.js"),
);

/// What all viewers of one node share.
pub struct Page {
    latest: Arc<tokio::sync::Mutex<Option<Arc<Snapshot>>>>,
    history: Mutex<History>,
    /// A read may hold a few decompressed batches.
    reads: Semaphore,
    views: Semaphore,
    downloads: Arc<Semaphore>,
}

impl Page {
    pub fn new() -> Page {
        let [reads, views, downloads] = [2; 3].map(Semaphore::new);
        Page {
            latest: Arc::default(),
            history: Mutex::new(History::new()),
            reads,
            views,
            downloads: downloads.into(),
        }
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A snapshot that was taken within `age` before this call, or later.
    pub async fn snapshot(
        self: &Arc<Page>,
        node: Arc<Node>,
        stores: Result<Stores, String>,
        age: Duration,
    ) -> Result<Arc<Snapshot>, String> {
        let (asked, mut latest) = (Instant::now(), self.latest.clone().lock_owned().await);
        if let Some(fresh) = latest.take().filter(|snapshot| snapshot.taken + age > asked) {
            return Ok(latest.insert(fresh).clone());
        }
        let (reports, page) = (survey(&node).await, self.clone());
        // The lock goes along, so that a disk that hangs holds only one thread.
        let taken = spawn_blocking(move || {
            let snapshot = Snapshot::take(&node, stores, Some(reports));
            page.history().note(&snapshot);
            latest.insert(Arc::new(snapshot)).clone()
        });
        taken.await.map_err(|_| "this node is stopping".to_string())
    }
}

/// A request for `/` or `/page/NAME`, from a client that has logged in.
pub struct Visit<'a> {
    pub page: &'a Arc<Page>,
    pub path: &'a str,
    pub query: &'a str,
    /// The error says why the node is not ready.
    pub broker: Result<Arc<Broker>, String>,
    pub node: Option<Arc<Node>>,
    pub listener: &'a str,
    /// The flags that the viewer needs for a command.
    pub login: &'a str,
    pub rights: &'a Rights,
}

impl Visit<'_> {
    fn broker(&self) -> Result<&Broker, Failure> {
        self.broker.as_deref().map_err(|why| Failure::Unavailable(why.clone()))
    }
}

pub struct Response {
    pub status: StatusCode,
    pub content_type: &'static str,
    pub body: Bytes,
}

impl Response {
    pub fn json(status: StatusCode, value: &Value) -> Response {
        Response { status, content_type: JSON, body: value.to_string().into() }
    }
}

/// Why a request gets no data.
enum Failure {
    Malformed(String),
    Forbidden(&'static str),
    Missing(&'static str),
    Unavailable(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::Malformed(why)
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure::Unavailable(refusal.message)
    }
}

impl From<stonelog_cluster::Error> for Failure {
    fn from(error: stonelog_cluster::Error) -> Failure {
        Failure::Unavailable(crate::settings::in_flags(&error.to_string()))
    }
}

impl Failure {
    fn response(self) -> Response {
        let (status, why) = match self {
            Failure::Malformed(why) => (StatusCode::BAD_REQUEST, why),
            Failure::Forbidden(why) => (StatusCode::FORBIDDEN, why.to_string()),
            Failure::Missing(what) => {
                (StatusCode::NOT_FOUND, format!("there is no such {what}, or you may not see it"))
            }
            Failure::Unavailable(why) => (StatusCode::SERVICE_UNAVAILABLE, why),
        };
        Response::json(status, &json!({ "error": why }))
    }
}

/// `None` if the path is not one of the page.
pub async fn answer(visit: Visit<'_>) -> Option<Response> {
    let file = |content_type, body: &'static str| {
        Some(Response { status: StatusCode::OK, content_type, body: body.into() })
    };
    let small = |answer: Result<Value, Failure>| answer.map(|value| Bytes::from(value.to_string()));
    let answering = match visit.path {
        "/" => return file("text/html; charset=utf-8", include_str!("assets/page.html")),
        "/page/page.css" => return file("text/css; charset=utf-8", include_str!("assets/page.css")),
        "/page/page.js" => return file("text/javascript; charset=utf-8", SCRIPT),
        "/page/overview" | "/page/topic" | "/page/group" | "/page/acls" => {
            describe(&visit).map(small).boxed()
        }
        "/page/records" => reading::records(&visit).map(small).boxed(),
        "/page/bounds" => reading::bounds(&visit).map(small).boxed(),
        "/page/search" => reading::search(&visit).map(small).boxed(),
        "/page/record" => reading::whole_record(&visit).boxed(),
        _ => return None,
    };
    let answered =
        timeout(PATIENCE, answering).await.unwrap_or_else(|_| Err(Failure::Unavailable(LATE.to_string())));
    Some(answered.map_or_else(Failure::response, |body| Response {
        status: StatusCode::OK,
        content_type: JSON,
        body,
    }))
}

async fn latest(visit: &Visit<'_>) -> Result<Arc<Snapshot>, Failure> {
    let stores = visit.broker.as_deref().map(Stores::of).map_err(String::clone);
    let starting = || Failure::Unavailable(stores.as_ref().err().cloned().unwrap_or_default());
    let node = visit.node.clone().ok_or_else(starting)?;
    visit.page.snapshot(node, stores, FRESH).await.map_err(Failure::Unavailable)
}

async fn describe(visit: &Visit<'_>) -> Result<Value, Failure> {
    let (query, _turn) = (Query(visit.query), visit.page.views.acquire().await);
    let now = latest(visit).await?;
    let (broker, history) = (visit.broker.as_deref().ok(), &visit.page.history());
    let Visit { rights, listener, login, .. } = *visit;
    let doubts = Doubts::new(&now, broker);
    let view = View { now: &now, history, doubts, rights, broker, listener, login, query: &query };
    let filter = Filter {
        text: query.get("find")?.unwrap_or_default(),
        only_troubled: query.get("troubled")?.unwrap_or_default(),
    };
    match visit.path {
        "/page/overview" => Ok(view.overview(&filter)),
        "/page/acls" if view.sees_cluster() => Ok(view.acls(visit.broker()?, &filter)?),
        "/page/acls" => Err(Failure::Forbidden("the ACLs need the permission Describe on the cluster")),
        _ if now.unread.is_some() => {
            Err(Failure::Unavailable("this node cannot list the topics".to_string()))
        }
        "/page/topic" => {
            let (name, partition): (String, _) = (query.need("topic")?, query.get("partition")?);
            view.topic(&name, partition.unwrap_or(0)).ok_or(Failure::Missing("topic"))
        }
        _ => view.group(&query.need::<String>("group")?).ok_or(Failure::Missing("group")),
    }
}

/// Keeps the history while nobody looks, so that the plots show at once. This asks no other node, so it
/// covers only the topics of which this node has all partitions. Never returns.
pub async fn remember(page: &Page, broker: &Broker) {
    loop {
        sleep(SAMPLE).await;
        let mut latest = page.latest.lock().await;
        latest.take_if(|it| it.taken.elapsed() >= SAMPLE / 2);
        if latest.is_none() && page.history().is_due() && has_groups(&broker.registry) {
            let (node, stores) = (broker.node.clone(), Ok(Stores::of(broker)));
            if let Ok(snapshot) = spawn_blocking(move || Snapshot::take(&node, stores, None)).await {
                page.history().note(&snapshot);
            }
        }
    }
}
