//! Accepts connections on all listeners, from the start of the process to its end.
//!
//! Invariant: `/health` gets an answer in every stage. HTTP also works when all connections are taken.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::handshake;
use super::shared::{Port, Stage};
use crate::budgets::connections::Connections;
use crate::page::Page;
use crate::settings::Settings;
use crate::support::listeners::Listeners;
use crate::support::recorder::Recorder;
use crate::support::system::{TcpListener, TcpStream, spawn_in, watch};

/// How long a stopping node waits for its connections.
const DRAIN: Duration = Duration::from_secs(1);

/// Opens all listeners, and fills in the ports that the system has chosen.
pub async fn bind(listeners: &mut Listeners) -> Result<Vec<TcpListener>, String> {
    let (mut sockets, are_named) = (Vec::new(), listeners.are_named);
    for listener in listeners.iter_mut() {
        let setting = if are_named { format!("{} in --listeners", listener.name) } else { "--listen".into() };
        let failed = |error| format!("cannot listen on {}: {error}. Change {setting}", listener.bound);
        let socket = TcpListener::bind(listener.bound).await.map_err(failed)?;
        listener.bound = socket.local_addr().map_err(failed)?;
        if listener.port == 0 {
            listener.port = listener.bound.port();
        }
        sockets.push(socket);
    }
    Ok(sockets)
}

/// Waits for a connection on any listener. They take turns, so a busy one does not starve the others.
async fn next(
    sockets: &mut [(TcpListener, Arc<Port>)],
) -> std::io::Result<(Arc<Port>, TcpStream, SocketAddr)> {
    sockets.rotate_left(1);
    std::future::poll_fn(|context| {
        let mut polled = sockets.iter().map(|(socket, port)| {
            socket.poll_accept(context).map_ok(|(stream, from)| (port.clone(), stream, from))
        });
        polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

pub struct Acceptor {
    /// That of the first listener.
    pub port: Arc<Port>,
    sockets: Vec<(TcpListener, Arc<Port>)>,
    tasks: JoinSet<()>,
    stopping: watch::Sender<()>,
}

impl Acceptor {
    /// `sockets` come from [`bind`].
    pub fn new(sockets: Vec<TcpListener>, most: usize, settings: &Settings, metrics: Recorder) -> Acceptor {
        let port = Port {
            listener: settings.listeners.first.name.clone(),
            tls: settings.tls.clone(),
            users: settings.users.clone(),
            admins: settings.admins.clone(),
            hosts: settings
                .listeners
                .iter()
                .map(|it| &it.host)
                .chain(&settings.page_hosts)
                .cloned()
                .collect(),
            connections: Connections::new(most, Arc::default()),
            page: Arc::new(Page::new()),
            health_checks: Arc::new(tokio::sync::Semaphore::new(2)),
            metrics,
            log_limit: Arc::default(),
            stage: watch::Sender::default(),
        };
        let ports = settings.listeners.iter().map(|it| Port { listener: it.name.clone(), ..port.clone() });
        let sockets = sockets.into_iter().zip(ports.map(Arc::new)).collect();
        Acceptor { port: Arc::new(port), sockets, tasks: JoinSet::new(), stopping: watch::Sender::default() }
    }

    /// Accepts connections until `work` is done.
    pub async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = self.accept() => {}
            }
        }
    }

    async fn accept(&mut self) {
        metrics::gauge!("stonelogd_connections").set(self.port.connections.count() as f64);
        let accepted = tokio::select! {
            biased;
            Some(_) = self.tasks.join_next() => return,
            accepted = next(&mut self.sockets) => accepted,
        };
        match accepted {
            Ok((port, stream, from)) => {
                let ticket = port.connections.open(from.ip());
                let is_spare = ticket.is_spare();
                spawn_in(
                    &mut self.tasks,
                    handshake::serve(port, stream, from, ticket, self.stopping.subscribe()),
                );
                if is_spare {
                    // An evicted connection must close before a flood of new ones takes all handles.
                    tokio::task::yield_now().await;
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }

    pub fn has_connections(&self) -> bool {
        !self.tasks.is_empty()
    }

    /// Lets each connection answer what it has read, and then closes it. Afterwards, the port holds
    /// no reference to the node.
    pub async fn drain(&mut self) {
        self.port.stage.send_replace(Stage { is_stopping: true, ..Stage::default() });
        self.stopping.send_replace(());
        let mut open = std::mem::take(&mut self.tasks);
        let _ = self.during(timeout(DRAIN, async { while open.join_next().await.is_some() {} })).await;
        open.shutdown().await;
    }
}
