//! Starts the processes of the servers, and runs the writers. All measured systems use this module.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::Load;

/// Three servers and their directory. The servers end when this value is dropped.
#[derive(Debug)]
pub struct Servers {
    pub children: Vec<Child>,
    pub directory: TempDir,
}

impl Servers {
    pub fn new(directory: &Path) -> Result<Servers> {
        let directory = tempfile::Builder::new().prefix("cluster-bench-").tempdir_in(directory)?;
        Ok(Servers { children: Vec::new(), directory })
    }

    /// Starts a server. The server writes its messages to the file `messages` in the directory.
    pub fn spawn(&mut self, command: &mut Command) -> Result<&mut Child> {
        let messages = self.directory.path().join("messages");
        let messages = std::fs::File::options().create(true).append(true).open(messages)?;
        let program = command.as_std().get_program().to_string_lossy().into_owned();
        let child = command
            .kill_on_drop(true)
            .stderr(messages)
            .spawn()
            .with_context(|| format!("starting {program}"))?;
        self.children.push(child);
        self.children.last_mut().context("no child")
    }
}

/// Ports of this machine that are free at the moment.
pub fn ports(count: usize) -> Result<Vec<u16>> {
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

/// Repeats `attempt` until it succeeds, for at most one minute.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let begun = Instant::now();
    let mut last = None;
    while begun.elapsed() < Duration::from_secs(60) {
        match tokio::time::timeout(Duration::from_secs(5), attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => last = Some(error),
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    match last {
        Some(error) => Err(error.context(what.to_string())),
        None => bail!("{what}: no answer"),
    }
}

/// A client that appends one record after the other.
pub trait Writer: Send + 'static {
    /// Appends the record, and waits until it is acknowledged.
    fn append(&mut self, record: &[u8]) -> impl Future<Output = Result<()>> + Send;
}

/// Runs the writers. Returns the number of acknowledged records per second.
pub async fn run<W: Writer>(load: Load, writers: Vec<W>) -> Result<f64> {
    let record = vec![b'x'; load.bytes];
    let begun = Instant::now();
    let mut tasks = JoinSet::new();
    for mut writer in writers {
        let record = record.clone();
        tasks.spawn(async move {
            let mut count = 0;
            loop {
                writer.append(&record).await?;
                count += 1;
                if begun.elapsed() >= load.time {
                    return anyhow::Ok(count);
                }
            }
        });
    }
    let mut count = 0;
    while let Some(writer) = tasks.join_next().await {
        count += writer??;
    }
    Ok(f64::from(count) / begun.elapsed().as_secs_f64())
}
