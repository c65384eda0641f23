//! A durable job queue over HTTP. No job is lost, even after `kill -9`. If a worker takes a job but
//! does not finish it within a minute, another worker can take the job.
//!
//! ```text
//! cargo run --release --example queue -- DIRECTORY 127.0.0.1:7700
//! curl -d 'invoice 7' http://127.0.0.1:7700/jobs  returns the job's id once the job is durable
//! curl -X POST http://127.0.0.1:7700/take         waits for a job, and returns "ID BYTES"
//! curl -X DELETE http://127.0.0.1:7700/jobs/0     finishes job 0
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{delete, post};
use stonelog::{Job, Queue, QueueOptions};
use tokio::sync::Mutex;

/// The queue, and the jobs that workers have.
type Service = State<(Queue, Arc<Mutex<HashMap<u64, Job>>>)>;
type Reply<T> = Result<T, (StatusCode, String)>;

fn failed(error: stonelog::Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

async fn add(State((queue, _)): Service, job: Bytes) -> Reply<String> {
    Ok(format!("{}\n", queue.push_async(job).await.map_err(failed)?))
}

async fn take(State((queue, running)): Service) -> Reply<Vec<u8>> {
    let Some(job) = queue.take_async(Duration::MAX).await.map_err(failed)? else { return Ok(Vec::new()) };
    let id = job.id();
    let reply = [format!("{id} ").as_bytes(), &job].concat();
    running.lock().await.insert(id, job);
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        running.lock().await.remove(&id); // a job that is dropped comes again
    });
    Ok(reply)
}

async fn finish(State((_, running)): Service, Path(id): Path<u64>) -> Reply<StatusCode> {
    let Some(job) = running.lock().await.remove(&id) else { return Ok(StatusCode::NOT_FOUND) };
    job.ack_async().await.map(|()| StatusCode::NO_CONTENT).map_err(failed)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [directory, address] = arguments.as_slice() else {
        return Err("usage: queue DIRECTORY ADDRESS".into());
    };
    let queue = QueueOptions::new().max_attempts(100).open(directory)?;
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening on {}", listener.local_addr()?);
    let routes = axum::Router::new().route("/jobs", post(add)).route("/take", post(take));
    let routes = routes.route("/jobs/{id}", delete(finish)).with_state((queue, Arc::default()));
    Ok(axum::serve(listener, routes).await?)
}
