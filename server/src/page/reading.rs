//! Answers the page's requests for records.
//!
//! Invariant: each log comes from a [`Readable`], which has checked the viewer's rights. A partition that does
//! not answer fails alone.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, json};
use stonelog_cluster::{Error, Node, ReplicatedLog};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout};

use super::query::Query;
use super::records::{self, Read, Start};
use super::search::{self, Budget, Wanted};
use super::{Failure, Visit, content};
use crate::security::rights::{Operation, Resource};
use crate::settings::in_flags;
use crate::topics::topic::log_prefix;

/// The budget of one request of a search. Its partitions share it. `search.js` has the first number too.
const MOST_PARTITIONS: usize = 16;
const MOST_MATCHES: usize = 64;
const SEARCH_BYTES: usize = 16 << 20;
const SEARCH_TIME: Duration = Duration::from_secs(1);
const PARTITION_TIME: Duration = Duration::from_secs(6);
/// Only a node with a copy can tell damage from silence, and can read past it.
const SILENT: &str = "it does not answer. If it is damaged, use the page of a node that has it";

/// A topic that the viewer may read.
struct Readable<'a> {
    node: &'a Node,
    prefix: String,
}

impl<'a> Readable<'a> {
    fn of(visit: &'a Visit<'_>, partitions: &[i32]) -> Result<Readable<'a>, Failure> {
        let (name, broker, rights) =
            (Query(visit.query).need::<String>("topic")?, visit.broker()?, visit.rights);
        let topic = if rights.sees(&name) { broker.topics.known(&name)? } else { None };
        if !topic.is_some_and(|topic| partitions.iter().all(|partition| topic.has(*partition))) {
            return Err(Failure::Missing("partition"));
        }
        let allowed = rights.require(Operation::Read, Resource::Topic(&name));
        allowed.map_err(|_| Failure::Forbidden("you may not read this topic"))?;
        Ok(Readable { node: &broker.node, prefix: log_prefix(&name) })
    }

    /// Call this before you take a turn, so that a partition that does not answer holds none.
    async fn open(&self, partition: i32) -> Result<ReplicatedLog, Error> {
        // `Topics::partition` needs a majority, and a cluster without one is worth a look.
        let log = self.node.existing_log(&format!("{}{partition}", self.prefix)).await?;
        log.offsets().await.map(|_| log)
    }
}

async fn one_log(visit: &Visit<'_>) -> Result<ReplicatedLog, Failure> {
    let partition = Query(visit.query).need("partition")?;
    Ok(Readable::of(visit, &[partition])?.open(partition).await?)
}

pub(super) async fn records(visit: &Visit<'_>) -> Result<Value, Failure> {
    let query = Query(visit.query);
    let start = match (query.get("offset")?, query.get("time")?) {
        (Some(offset), _) => Start::Offset(offset),
        (None, Some(time)) => Start::Time(time),
        (None, None) => {
            Start::Last(query.get("since")?.unwrap_or(0)..query.get("before")?.unwrap_or(u64::MAX))
        }
    };
    let (log, _turn) = (one_log(visit).await?, visit.page.reads.acquire().await);
    Ok(records::read(&log, start).await?)
}

/// A large answer keeps its turn until it is sent. So slow viewers cannot pile them up.
struct Download {
    json: String,
    _turn: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Download {
    fn as_ref(&self) -> &[u8] {
        self.json.as_bytes()
    }
}

pub(super) async fn whole_record(visit: &Visit<'_>) -> Result<Bytes, Failure> {
    let (log, offset) = (one_log(visit).await?, Query(visit.query).need::<u64>("offset")?);
    let _turn = visit.page.downloads.clone().acquire_owned().await.ok();
    if log.offsets().await?.contains(&offset)
        && let Read::Records(records) = records::read_some(&log, offset..offset + 1, 0).await?
        && let Some((_, record)) = records.first().filter(|(_, record)| record.offset == offset)
    {
        return Ok(Bytes::from_owner(Download { json: content::whole(record).to_string(), _turn }));
    }
    Err(Failure::Missing("record"))
}

/// Reads a list with commas.
fn list<T>(query: &Query<'_>, name: &str, parse: fn(&str) -> Option<T>) -> Result<Vec<T>, String> {
    let items: Option<Vec<T>> = query.need::<String>(name)?.split(',').map(parse).collect();
    items
        .filter(|items| items.len() <= MOST_PARTITIONS)
        .ok_or_else(|| format!("this is not a valid list of {name}"))
}

fn range(text: &str) -> Option<Range<u64>> {
    let (start, end) = text.split_once('-')?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

/// The error is the answer for that partition.
async fn in_time<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Value> {
    let done = timeout(PARTITION_TIME, work).await.map_err(|_| json!({ "error": SILENT }))?;
    done.map_err(|error| json!({ "error": in_flags(&error.to_string()) }))
}

async fn many_logs(visit: &Visit<'_>) -> Result<Vec<Result<ReplicatedLog, Value>>, Failure> {
    let partitions = list(&Query(visit.query), "partitions", |number| number.parse().ok())?;
    let topic = Readable::of(visit, &partitions)?;
    Ok(join_all(partitions.into_iter().map(|partition| in_time(topic.open(partition)))).await)
}

pub(super) async fn bounds(visit: &Visit<'_>) -> Result<Value, Failure> {
    let (logs, wanted) = (many_logs(visit).await?, &Wanted::of(&Query(visit.query))?);
    let _turn = visit.page.reads.acquire().await;
    let answers =
        join_all(logs.into_iter().map(|log| async move { in_time(wanted.bounds(&log?)).await })).await;
    Ok(answers.into_iter().map(|(Ok(answer) | Err(answer))| answer).collect())
}

/// Answers for the first partitions, as far as the time allows.
pub(super) async fn search(visit: &Visit<'_>) -> Result<Value, Failure> {
    let (logs, query) = (many_logs(visit).await?, Query(visit.query));
    let (wanted, ranges) = (Wanted::of(&query)?, list(&query, "ranges", range)?);
    let (_turn, mut answers) = (visit.page.reads.acquire().await, Vec::new());
    let deadline = Instant::now() + SEARCH_TIME;
    let budget = Budget { matches: MOST_MATCHES / logs.len(), bytes: SEARCH_BYTES / logs.len(), deadline };
    for (log, offsets) in logs.into_iter().zip(ranges) {
        let (Ok(answer) | Err(answer)) =
            async { in_time(search::search(&log?, offsets, &wanted, budget)).await }.await;
        answers.push(answer);
        if Instant::now() > deadline {
            break;
        }
    }
    Ok(answers.into())
}
