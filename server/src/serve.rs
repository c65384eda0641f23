//! Runs a node from its start to its end.
//!
//! Invariant: a node that is told to stop first answers the batches that it has read. Then it hands
//! its logs over.

use std::sync::Arc;
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use stonelog_cluster::{Error, Node};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

use crate::broker::Broker;
use crate::limits::Handles;
use crate::net::door;
use crate::registry::{self, Registry};
use crate::settings::{Settings, in_flags};

/// How long a stopping node waits for its connections.
const DRAIN: Duration = Duration::from_secs(1);

pub async fn run(settings: Settings) -> Result<(), String> {
    let level = settings.log_level;
    let targets =
        [("stonelog", level.min(tracing::Level::WARN)), ("stonelog_cluster", level), ("stonelogd", level)];
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_target(false)
        .log_internal_errors(false);
    tracing_subscriber::registry().with(lines).with(Targets::new().with_targets(targets)).init();
    let metrics = PrometheusBuilder::new().install_recorder().map_err(|error| error.to_string())?;
    let Handles { connections: most, partitions } = share_handles(settings.max_connections);
    let mut stop = Box::pin(stop_signal().map_err(|error| format!("cannot wait for signals: {error}"))?);
    let listener = TcpListener::bind(settings.listen).await;
    let listener = listener
        .map_err(|error| format!("cannot listen on {}: {error}. Change --listen", settings.listen))?;
    let address = match &settings.advertise {
        (host, 0) => format!("{host}:{}", listener.local_addr().map_err(|error| error.to_string())?.port()),
        (host, port) => format!("{host}:{port}"),
    };
    let (node, registry) = tokio::select! {
        started = start(&settings, &address) => started.map_err(|error| explain(&error))?,
        () = &mut stop => return Ok(()),
    };
    let broker = Arc::new(Broker::new(settings, node.clone(), registry, address, metrics, partitions));
    tracing::info!(
        id = broker.settings.id,
        clients = broker.address,
        peers = node.address(),
        "stonelogd is ready"
    );
    let (stopping, mut connections) = (watch::Sender::new(()), JoinSet::new());
    tokio::select! {
        () = accept(&broker, listener, most, &mut connections, &stopping) => {}
        () = broker.keep_house() => {}
        () = stop => tracing::info!("stonelogd hands its partitions over, and stops"),
    }
    stopping.send_replace(());
    let _ = timeout(DRAIN, async { while connections.join_next().await.is_some() {} }).await;
    connections.shutdown().await;
    drop(broker);
    shut_down(node).await
}

fn explain(error: &Error) -> String {
    match error {
        Error::Io { action: "listening", source } => {
            format!("cannot listen for peers: {source}. Change --peer-listen")
        }
        error => in_flags(&error.to_string()),
    }
}

async fn start(settings: &Settings, address: &str) -> Result<(Arc<Node>, Registry), Error> {
    let node = Node::start(settings.node.clone()).await?;
    let log = loop {
        match node.log(registry::NAME).await {
            Ok(log) => break log,
            Err(error @ (Error::Config(_) | Error::Closed)) => return Err(error),
            Err(error) => tracing::warn!(why = explain(&error), "this node waits for the registry"),
        }
        sleep(Duration::from_secs(1)).await;
    };
    let registry = Registry { log, own: settings.id };
    // Without a majority, the node starts anyway, and does this later.
    let _ = timeout(Duration::from_secs(1), registry.announce(&node, address)).await;
    Ok((Arc::new(node), registry))
}

async fn accept(
    broker: &Arc<Broker>,
    listener: TcpListener,
    most: usize,
    connections: &mut JoinSet<()>,
    stopping: &watch::Sender<()>,
) {
    let mut is_full = false;
    loop {
        metrics::gauge!("stonelogd_connections").set(connections.len() as f64);
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        let was_full = std::mem::replace(&mut is_full, connections.len() >= most);
        match accepted {
            Ok(_) if is_full => {
                metrics::counter!("stonelogd_refused_connections_total").increment(1);
                if !was_full {
                    tracing::warn!(most, "connections are refused. Raise --max-connections and `ulimit -n`");
                }
            }
            Ok((stream, from)) => {
                drop(connections.spawn(door::serve(broker.clone(), stream, from, stopping.subscribe())))
            }
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn shut_down(mut node: Arc<Node>) -> Result<(), String> {
    // A task that stores a group may still hold the node.
    for _ in 0..100 {
        match Arc::try_unwrap(node) {
            Ok(node) => return node.shutdown().await.map_err(|error| explain(&error)),
            Err(shared) => node = shared,
        }
        sleep(Duration::from_millis(20)).await;
    }
    Err("the node stopped without a handover, because no majority answered. Nothing is lost".to_string())
}

/// Raises the limit on file handles as far as allowed, and shares them out.
fn share_handles(wanted: Option<u32>) -> Handles {
    #[cfg(unix)]
    let handles = {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let raised = Some(maximum.unwrap_or(u64::MAX).min(1 << 20)).max(current);
        let _ = current.map(|_| setrlimit(Resource::Nofile, Rlimit { current: raised, maximum }));
        getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
    };
    #[cfg(not(unix))]
    let handles = u64::MAX;
    let shares = Handles::share(handles, wanted.unwrap_or(1000));
    if wanted.is_some_and(|wanted| shares.connections < wanted as usize) {
        tracing::warn!(
            most = shares.connections,
            "`ulimit -n` allows fewer connections than --max-connections"
        );
    }
    shares
}

/// Completes at SIGTERM or SIGINT.
#[cfg(unix)]
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

#[cfg(not(unix))]
fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    Ok(async { drop(tokio::signal::ctrl_c().await) })
}
