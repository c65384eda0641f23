//! A durable job queue over HTTP. No job is lost, even after `kill -9`. If a worker takes a job but
//! does not finish it, another worker can take the job.
//!
//! ```text
//! cargo run --release --example queue -- DIRECTORY 127.0.0.1:7700
//! curl -d 'invoice 7' http://127.0.0.1:7700/jobs  returns the job's number once the job is durable
//! curl -X POST http://127.0.0.1:7700/take         waits for a job, and returns "NUMBER BYTES"
//! curl -X DELETE http://127.0.0.1:7700/jobs/0     finishes job 0
//! ```
//! For each new job, the log gets a record `+BYTES`. The offset of this record is the job's number.
//! When the job is finished, the log gets a record `-NUMBER`. The queue in memory is built from
//! these records, so it is the same after a restart.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, post};
use stonelog::{Change, Follower, Log, Record};
use tokio::sync::Notify;

/// The time limit for a job. After this time, another worker can take the job.
const LONGEST_WORK: Duration = Duration::from_secs(60);

/// The unfinished jobs. For each job, the map also stores when a worker last took it.
type Jobs = BTreeMap<u64, (Vec<u8>, Option<Instant>)>;

struct Queue {
    log: Log,
    jobs: Mutex<Jobs>,
    arrived: Notify,
}

impl Queue {
    fn jobs(&self) -> MutexGuard<'_, Jobs> {
        self.jobs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, record: &Record) {
        if let Some(job) = record.strip_prefix(b"+") {
            self.jobs().insert(record.offset(), (job.to_vec(), None));
            self.arrived.notify_one();
        } else if let Some(number) = number_of_finished(record) {
            self.jobs().remove(&number);
        }
    }

    /// Applies each record after it is durable. Sometimes frees the space of finished jobs.
    async fn follow(&self, mut follower: Follower) -> stonelog::Result<()> {
        while let Some(record) = follower.next().await {
            self.apply(&record?);
            let oldest = self.jobs().keys().next().copied().unwrap_or(follower.offset());
            if oldest > self.log.offsets().start + 100_000 {
                self.log.start(Change::truncate_front(oldest))?.await?;
            }
        }
        Ok(())
    }
}

fn number_of_finished(record: &Record) -> Option<u64> {
    std::str::from_utf8(record.strip_prefix(b"-")?).ok()?.parse().ok()
}

type Reply<T> = Result<T, (StatusCode, String)>;

/// Appends a record, and waits until it is durable. After an error the client may try again.
async fn append(queue: &Queue, record: Vec<u8>) -> Reply<u64> {
    let failed = |error: stonelog::Error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string());
    let ticket = queue.log.submit(record).await.map_err(failed)?;
    Ok(ticket.await.map_err(failed)?.start)
}

async fn add(State(queue): State<Arc<Queue>>, job: Bytes) -> Reply<String> {
    Ok(format!("{}\n", append(&queue, [b"+", &job[..]].concat()).await?))
}

async fn finish(State(queue): State<Arc<Queue>>, Path(number): Path<u64>) -> Reply<StatusCode> {
    append(&queue, format!("-{number}").into()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn take(State(queue): State<Arc<Queue>>) -> Vec<u8> {
    loop {
        let is_free = |taken: &Option<Instant>| taken.is_none_or(|taken| taken.elapsed() > LONGEST_WORK);
        if let Some((number, (job, taken))) = queue.jobs().iter_mut().find(|(_, (_, taken))| is_free(taken)) {
            *taken = Some(Instant::now());
            return [format!("{number} ").as_bytes(), job].concat();
        }
        // Check again after a second, because a job also becomes free when its time limit is over.
        let _ = tokio::time::timeout(Duration::from_secs(1), queue.arrived.notified()).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, address] = arguments.as_slice() else {
        return Err("usage: queue DIRECTORY ADDRESS".into());
    };
    let queue =
        Arc::new(Queue { log: Log::open(directory)?, jobs: Mutex::default(), arrived: Notify::new() });
    let mut follower = queue.log.follow(queue.log.offsets().start);
    while let Some(record) = follower.try_next()? {
        queue.apply(&record);
    }
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let routes = axum::Router::new().route("/jobs", post(add)).route("/take", post(take));
    let routes = routes.route("/jobs/{number}", delete(finish)).with_state(queue.clone());
    tokio::select! {
        served = axum::serve(listener, routes) => Ok(served?),
        failed = queue.follow(follower) => Ok(failed?),
    }
}
