//! Accepts connections on the port for clients, from the start of the process to its end.
//!
//! Invariant: `/health` gets an answer in every stage, and also when all connections are taken.

use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusHandle;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::door;
use super::shared::{Port, Stage};
use crate::limits::SPARE_CONNECTIONS;
use crate::settings::Settings;

/// How long a stopping node waits for its connections.
const DRAIN: Duration = Duration::from_secs(1);

pub struct Listener {
    pub port: Arc<Port>,
    socket: TcpListener,
    most: usize,
    connections: JoinSet<()>,
    /// The connections above the limit. They may only ask for `/health`.
    spare: JoinSet<()>,
    is_full: bool,
    stopping: watch::Sender<()>,
}

impl Listener {
    pub fn new(socket: TcpListener, most: usize, settings: &Settings, metrics: PrometheusHandle) -> Listener {
        let port = Port {
            tls: settings.tls.clone(),
            users: settings.users.clone(),
            data: std::path::absolute(&settings.data).unwrap_or_else(|_| settings.data.clone()),
            metrics,
            stage: watch::Sender::default(),
        };
        let (connections, spare, stopping) = Default::default();
        Listener { port: Arc::new(port), socket, most, connections, spare, is_full: false, stopping }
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
            accepted = self.socket.accept() => accepted,
        };
        let was_full = std::mem::replace(&mut self.is_full, self.connections.len() >= self.most);
        match accepted {
            Ok((stream, _)) if self.is_full => {
                metrics::counter!("stonelogd_refused_connections_total").increment(1);
                if !was_full {
                    let most = self.most;
                    tracing::warn!(most, "connections are refused. Raise --max-connections and `ulimit -n`");
                }
                if self.spare.len() < SPARE_CONNECTIONS {
                    self.spare.spawn(door::serve_health(self.port.clone(), stream));
                }
            }
            Ok((stream, from)) => {
                self.connections.spawn(door::serve(
                    self.port.clone(),
                    stream,
                    from,
                    self.stopping.subscribe(),
                ));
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
