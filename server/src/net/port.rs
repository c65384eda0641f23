//! Accepts connections on all listeners, from the start of the process to its end.
//!
//! Invariant: `/health` gets an answer in every stage, and also when all connections are taken.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::handshake;
use super::shared::{Port, Stage};
use crate::page::Page;
use crate::settings::Settings;
use crate::support::limits::SPARE_CONNECTIONS;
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
    most: usize,
    connections: JoinSet<()>,
    /// The connections above the limit. They may only ask for `/health`.
    spare: JoinSet<()>,
    is_full: bool,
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
            hosts: settings.listeners.iter().map(|it| it.host.clone()).collect(),
            page: Arc::new(Page::new()),
            health_checks: Arc::new(tokio::sync::Semaphore::new(2)),
            metrics,
            log_limit: Arc::default(),
            stage: watch::Sender::default(),
        };
        let ports = settings.listeners.iter().map(|it| Port { listener: it.name.clone(), ..port.clone() });
        let sockets = sockets.into_iter().zip(ports.map(Arc::new)).collect();
        let (connections, spare, stopping) = Default::default();
        Acceptor { port: Arc::new(port), sockets, most, connections, spare, is_full: false, stopping }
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
        metrics::gauge!("stonelogd_connections").set(self.connections.len() as f64);
        let accepted = tokio::select! {
            biased;
            Some(_) = self.connections.join_next() => return,
            Some(_) = self.spare.join_next() => return,
            accepted = next(&mut self.sockets) => accepted,
        };
        let was_full = std::mem::replace(&mut self.is_full, self.connections.len() >= self.most);
        match accepted {
            Ok((port, stream, from)) if self.is_full => {
                metrics::counter!("stonelogd_refused_connections_total").increment(1);
                if !was_full {
                    let most = self.most;
                    tracing::warn!(most, "connections are refused. Raise --max-connections and `ulimit -n`");
                }
                if self.spare.len() < SPARE_CONNECTIONS {
                    spawn_in(&mut self.spare, handshake::serve_health(port, stream, from));
                }
            }
            Ok((port, stream, from)) => {
                spawn_in(
                    &mut self.connections,
                    handshake::serve(port, stream, from, self.stopping.subscribe()),
                );
            }
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }

    pub fn has_connections(&self) -> bool {
        !self.connections.is_empty()
    }

    /// Lets each connection answer what it has read, and then closes it. Afterwards, the port holds
    /// no reference to the node.
    pub async fn drain(&mut self) {
        self.port.stage.send_replace(Stage { is_stopping: true, ..Stage::default() });
        self.stopping.send_replace(());
        let mut open = std::mem::take(&mut self.connections);
        let _ = self.during(timeout(DRAIN, async { while open.join_next().await.is_some() {} })).await;
        open.shutdown().await;
    }
}
