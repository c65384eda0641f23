//! The web page that shows the cluster. It only reads.
//!
//! `status` gathers and judges the state of all nodes. Here, `history` keeps the last minutes, and `views`
//! picks what one viewer may see. `records` and `content` show records. The browser's part is in
//! `assets`, and is served as it is.
//!
//! Invariant: viewers share one snapshot and a few turns, so more viewers cost no more memory or
//! messages. A forbidden name gets the same answer as a missing one.

mod content;
mod history;
pub mod query;
mod records;
mod views;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::{Value, json};
use stonelog_cluster::Node;
use stonelog_cluster::kafka::survey;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::broker::Broker;
use crate::groups::stored::GROUP;
use crate::security::rights::{Operation, Resource, Rights};
use crate::status::snapshot::{Snapshot, Stores};
use crate::support::system::spawn_blocking;
use crate::topics::topic::log_prefix;
use history::History;
use query::Query;
use records::Start;
use views::{Filter, View};

/// A snapshot serves all viewers for this long.
const FRESH: Duration = Duration::from_secs(1);
/// Without viewers, the history gets a sample this often.
const SAMPLE: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(8);

/// A script of modules would be fetched with an `Origin`, which the server refuses.
const SCRIPT: &str = concat!(
    "\"use strict\";\n",
    include_str!("assets/common.js"),
    include_str!("assets/map.js"),
    include_str!("assets/tables.js"),
    include_str!("assets/overview.js"),
    include_str!("assets/records.js"),
    include_str!("assets/main.js"),
);

/// What all viewers of one node share.
pub struct Page {
    latest: Arc<tokio::sync::Mutex<Option<Arc<Snapshot>>>>,
    history: Mutex<History>,
    /// A read may hold a few decompressed batches.
    reads: Semaphore,
    views: Semaphore,
}

impl Page {
    pub fn new() -> Page {
        let [reads, views] = [2; 2].map(Semaphore::new);
        Page { latest: Arc::default(), history: Mutex::new(History::new()), reads, views }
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
    pub rights: &'a Rights,
}

pub struct Response {
    pub status: &'static str,
    pub content_type: &'static str,
    pub body: String,
}

impl Response {
    fn json(status: &'static str, value: &Value) -> Response {
        Response { status, content_type: "application/json", body: value.to_string() }
    }
}

/// Why a request gets no data.
enum Failure {
    Malformed(String),
    Forbidden,
    Missing(&'static str),
    Unavailable(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Failure {
        Failure::Malformed(why)
    }
}

impl Failure {
    fn response(self) -> Response {
        let (status, why) = match self {
            Failure::Malformed(why) => ("400 Bad Request", why),
            Failure::Forbidden => ("403 Forbidden", "you may not read this topic".to_string()),
            Failure::Missing(what) => {
                ("404 Not Found", format!("there is no such {what}, or you may not see it"))
            }
            Failure::Unavailable(why) => ("503 Service Unavailable", why),
        };
        Response::json(status, &json!({ "error": why }))
    }
}

/// `None` if the path is not one of the page.
pub async fn answer(visit: Visit<'_>) -> Option<Response> {
    let file =
        |content_type, body: &str| Some(Response { status: "200 OK", content_type, body: body.into() });
    let answered = match visit.path {
        "/" => return file("text/html; charset=utf-8", include_str!("assets/page.html")),
        "/page/page.css" => return file("text/css; charset=utf-8", include_str!("assets/page.css")),
        "/page/page.js" => return file("text/javascript; charset=utf-8", SCRIPT),
        "/page/overview" | "/page/topic" | "/page/group" => timeout(PATIENCE, describe(&visit)).await,
        "/page/records" => timeout(PATIENCE, read(&visit)).await,
        _ => return None,
    };
    let late = || Failure::Unavailable("the node is busy, or the partition does not answer".to_string());
    let answered = answered.unwrap_or_else(|_| Err(late()));
    Some(answered.map_or_else(Failure::response, |value| Response::json("200 OK", &value)))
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
    let view = View { now: &now, history, rights: visit.rights, broker, listener: visit.listener };
    match visit.path {
        "/page/overview" => Ok(view.overview(&Filter {
            text: query.get("find")?.unwrap_or_default(),
            only_troubled: query.get("troubled")?.unwrap_or_default(),
        })),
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

async fn read(visit: &Visit<'_>) -> Result<Value, Failure> {
    let (query, rights) = (Query(visit.query), visit.rights);
    let (name, partition): (String, i32) = (query.need("topic")?, query.need("partition")?);
    let start = match (query.get("offset")?, query.get("time")?) {
        (Some(offset), _) => Start::Offset(offset),
        (None, Some(time)) => Start::Time(time),
        (None, None) => {
            Start::Last(query.get("since")?.unwrap_or(0)..query.get("before")?.unwrap_or(u64::MAX))
        }
    };
    let broker = visit.broker.as_ref().map_err(|why| Failure::Unavailable(why.clone()))?;
    let topic = if rights.sees(&name) { broker.topics.known(&name) } else { Ok(None) };
    if !topic.map_err(|refusal| Failure::Unavailable(refusal.message))?.is_some_and(|it| it.has(partition)) {
        return Err(Failure::Missing("partition"));
    }
    rights.require(Operation::Read, Resource::Topic(&name)).map_err(|_| Failure::Forbidden)?;
    // `Topics::partition` needs a majority, and a cluster without one is worth a look.
    let log = broker.node.existing_log(&format!("{}{partition}", log_prefix(&name))).await;
    let read = async {
        let log = log?;
        // A partition that does not answer must not hold a turn.
        log.offsets().await?;
        let _turn = visit.page.reads.acquire().await;
        records::read(&log, start).await
    };
    read.await.map_err(|error| Failure::Unavailable(crate::settings::in_flags(&error.to_string())))
}

/// Keeps the history while nobody looks, so that the plots show at once. This asks no other node, so it
/// covers only the topics of which this node has all partitions. Never returns.
pub async fn remember(page: &Page, broker: &Broker) {
    let has_groups = || broker.registry.log.values(GROUP).is_ok_and(|groups| !groups.is_empty());
    loop {
        sleep(SAMPLE).await;
        let mut latest = page.latest.lock().await;
        latest.take_if(|it| it.taken.elapsed() >= SAMPLE / 2);
        if latest.is_none() && page.history().is_due() && has_groups() {
            let (node, stores) = (broker.node.clone(), Ok(Stores::of(broker)));
            if let Ok(snapshot) = spawn_blocking(move || Snapshot::take(&node, stores, None)).await {
                page.history().note(&snapshot);
            }
        }
    }
}
