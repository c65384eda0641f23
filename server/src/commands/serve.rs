//! Runs a node from its start to its end.
//!
//! Invariant: a node that is told to stop first hands its partitions over. Then it answers the batches
//! that it has read, and only then closes the connections.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stonelog_cluster::{Error, Node};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::Level;
use tracing_subscriber::filter::{Targets, filter_fn};
use tracing_subscriber::prelude::*;

use crate::broker::Broker;
use crate::net::port::{Acceptor, bind};
use crate::net::shared::Port;
use crate::registry::{self, Registry};
use crate::security::renewal::Renewal;
use crate::settings::{Settings, in_flags};
use crate::support::limits::Handles;
use crate::support::listeners::Listener;
use crate::support::recorder::Recorder;
use crate::support::system::{spawn, spawn_blocking, spawn_in};
use crate::support::version::version;

/// After the handover, clients have this long to learn of the new leaders.
const GRACE: Duration = Duration::from_secs(1);
/// The pause between two looks at the files of certificates and users.
const RELOAD: Duration = Duration::from_secs(1);

/// One dead node causes these events for each partition. Another event names that node, once.
const FOR_EACH_LOG: [&str; 2] = ["stonelog.cluster.leader", "stonelog.cluster.no_redundancy"];

/// Returns the exit code.
pub async fn run(settings: Settings) -> Result<u8, String> {
    let is_json = settings.logs_json;
    print_events(settings.log_level, is_json);
    match run_process(settings).await {
        Err(why) if is_json => {
            tracing::error!(why, "stonelogd fails");
            Ok(1)
        }
        ended => ended.map(|()| 0),
    }
}

async fn run_process(settings: Settings) -> Result<(), String> {
    // A thread waits for one sync at a time, and the disk merges those of many partitions.
    stonelog::disk::OsDisk::set_max_workers(64);
    let metrics = Recorder::default();
    metrics::set_global_recorder(metrics.clone()).map_err(|error| error.to_string())?;
    crate::status::metrics::start();
    let signals = stop_signal().and_then(|stop| Ok((stop, Hangups::new()?)));
    let (stop, hangups) = signals.map_err(|error| format!("cannot wait for signals: {error}"))?;
    serve(settings, metrics, share_handles, stop, |port| drop(spawn(reload(port.clone(), hangups)))).await
}

/// The part of a node that needs no process of its own. It calls `on_open` once its port is open.
pub async fn serve(
    mut settings: Settings,
    metrics: Recorder,
    share_handles: fn(Option<u32>) -> Handles,
    stop: impl Future<Output = ()>,
    on_open: impl FnOnce(&Arc<Port>),
) -> Result<(), String> {
    let mut stop = std::pin::pin!(stop);
    let sockets = bind(&mut settings.listeners).await?;
    tracing::info!(
        "stonelogd starts. Its version is {}. Its page is at {}",
        version(),
        page_address(&settings)
    );
    warn_of_missing_admins(&settings);
    let Handles { connections: most, partitions } = share_handles(settings.max_connections);
    // The registry is a log too.
    settings.node = settings.node.max_logs(partitions + 1);
    // After a recovery, a partition may have limits that its topic does not show.
    let may_clean = Arc::new(AtomicBool::new(false));
    settings.node = settings.node.clean_only_if(may_clean.clone());
    let address = settings.listeners.first.address();
    let mut acceptor = Acceptor::new(sockets, most, &settings, metrics.clone());
    let port = acceptor.port.clone();
    on_open(&port);
    let starting = async {
        let (node, registry) =
            start(&settings, &address, &port).await.map_err(|error| explain_start(&error, &settings.data))?;
        let broker = Arc::new(Broker::new(settings, node, registry, address, metrics, partitions));
        crate::broker::recovery::before_serving(&broker).await;
        may_clean.store(true, Ordering::Release);
        Ok::<_, String>(broker)
    };
    let broker = tokio::select! {
        biased;
        () = &mut stop => return Ok(()),
        started = acceptor.during(starting) => started?,
    };
    let node = broker.node.clone();
    port.stage.send_modify(|stage| stage.broker = Some(broker.clone()));
    let (archive, mut archiving) = (broker.archive.clone(), JoinSet::new());
    archive.iter().cloned().for_each(|archive| spawn_in(&mut archiving, async move { archive.run().await }));
    tokio::select! {
        biased;
        () = stop => tracing::info!("stonelogd hands its partitions over, and stops"),
        () = acceptor.during(broker.keep_house()) => {}
        () = crate::page::remember(&port.page, &broker) => {}
        () = crate::status::prune_metrics(&broker) => {}
        () = crate::status::monitor::watch(&broker, &port.connections) => {}
        () = finish_start(&broker) => {}
    }
    port.stage.send_modify(|stage| stage.is_stopping = true);
    let status = node.status();
    if status.has_majority && !status.peers.is_empty() {
        let grace = if acceptor.has_connections() { GRACE } else { Duration::ZERO };
        acceptor.during(node.hand_over()).await;
        acceptor.during(sleep(grace)).await;
    }
    acceptor.drain().await;
    drop(broker);
    if let Some(archive) = archive {
        acceptor.during(archive.before_stop(node.status().has_majority)).await;
    }
    drop(archiving);
    acceptor.during(shut_down(node)).await
}

/// The steps of a start that wait for logs or for other nodes, while clients are served. Never returns.
async fn finish_start(broker: &Broker) {
    let report = async {
        super::readiness::wait(&broker.node).await;
        tracing::info!(
            id = broker.settings.id,
            clients = broker.settings.listeners.iter().map(Listener::address).collect::<Vec<_>>().join(","),
            peers = broker.node.address(),
            "stonelogd is ready"
        );
    };
    let share_secret = async {
        if broker.settings.users.is_some() {
            broker.salt_secret.stored().await;
        }
    };
    tokio::join!(
        report,
        share_secret,
        broker.permissions.watch_without_admins(),
        std::future::pending::<()>()
    );
}

fn page_address(settings: &Settings) -> String {
    match (&settings.tls, &settings.listeners.first) {
        (Some(_), first) => format!("https://{}/", first.address()),
        (None, Listener { host, port, .. }) if host == "127.0.0.1" => format!("http://localhost:{port}/"),
        (None, first) => format!("http://{}/", first.address()),
    }
}

/// This is no error, because the file of users can change at any time.
fn warn_of_missing_admins(settings: &Settings) {
    let (Some(admins), Some(users)) = (&settings.admins, &settings.users) else { return };
    let users = users.current();
    for user in admins.names().filter(|name| !users.has(name)) {
        tracing::warn!(user, "--admins names a user whom --users lacks. Run `stonelogd add-user`");
    }
}

fn print_events(level: Level, is_json: bool) {
    let targets = [("stonelog", level.min(Level::WARN)), ("stonelog_cluster", level), ("stonelogd", level)];
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_target(false)
        .log_internal_errors(false);
    let lines = if is_json { lines.json().flatten_event(true).boxed() } else { lines.boxed() };
    let is_wanted = filter_fn(move |event| level >= Level::DEBUG || !FOR_EACH_LOG.contains(&event.name()));
    let targets = Targets::new().with_targets(targets);
    tracing_subscriber::registry().with(lines).with(is_wanted).with(targets).init();
}

/// Looks for new users and certificates regularly, and at each SIGHUP.
async fn reload(port: Arc<Port>, mut hangups: Hangups) {
    let (mut renewal, mut is_forced) = (port.tls.clone().map(Renewal::new), false);
    loop {
        let port = port.clone();
        let round = spawn_blocking(move || {
            port.users.iter().for_each(|users| users.sweep());
            if let Some(renewal) = &mut renewal {
                let node = port.stage.borrow().node.clone();
                renewal.round(node.as_deref(), is_forced);
            }
            renewal
        });
        let Ok(done) = round.await else { return };
        (renewal, is_forced) = (done, timeout(RELOAD, hangups.next()).await.is_ok());
    }
}

/// In a container, nobody sees which user runs the node.
fn explain_start(error: &Error, data: &Path) -> String {
    #[cfg(not(unix))]
    let _ = data;
    #[cfg(unix)]
    if let Error::Io { action: Error::OPENING_DIRECTORY, source } = error
        && source.kind() == std::io::ErrorKind::PermissionDenied
    {
        let user = rustix::process::geteuid().as_raw();
        let data = data.display();
        return format!(
            "the user {user} cannot use the data directory {data}: {source}.\n\
             Give it to that user with `chown -R {user}`. In a container, do that for the mounted folder"
        );
    }
    explain(error)
}

fn explain(error: &Error) -> String {
    match error {
        Error::Io { action: Error::LISTENING, source } => {
            format!("cannot listen for peers: {source}. Change --peer-listen")
        }
        error => in_flags(&error.to_string()),
    }
}

async fn start(settings: &Settings, address: &str, port: &Port) -> Result<(Arc<Node>, Registry), Error> {
    let node = Arc::new(Node::start(settings.node.clone()).await?);
    port.stage.send_modify(|stage| stage.node = Some(node.clone()));
    let mut told = String::new();
    let log = loop {
        match node.log(registry::NAME).await {
            Ok(log) => break log,
            Err(error @ (Error::Config(_) | Error::Closed)) => return Err(error),
            Err(error) if explain(&error) == told => {}
            Err(error) => {
                told = explain(&error);
                tracing::warn!(why = told, "this node waits for the registry");
            }
        }
        sleep(Duration::from_secs(1)).await;
    };
    let (listeners, checks) = (Arc::new(settings.listeners.clone()), settings.admins.is_some());
    let refusals = port.connections.refusals.clone();
    let registry =
        Registry { log, own: settings.id, listeners, checks, refusals, measurements: Arc::default() };
    // Without a majority, the node starts anyway, and does this later.
    let _ = timeout(Duration::from_secs(1), registry.announce(&node, address)).await;
    Ok((node, registry))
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
pub fn share_handles(wanted: Option<u32>) -> Handles {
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
pub(super) fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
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
pub(super) fn stop_signal() -> std::io::Result<impl Future<Output = ()>> {
    Ok(async { drop(tokio::signal::ctrl_c().await) })
}

/// The signal SIGHUP. Without a handler, it would end the process.
#[cfg(unix)]
struct Hangups(tokio::signal::unix::Signal);

#[cfg(unix)]
impl Hangups {
    fn new() -> std::io::Result<Hangups> {
        tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()).map(Hangups)
    }

    async fn next(&mut self) {
        self.0.recv().await;
    }
}

#[cfg(not(unix))]
struct Hangups;

#[cfg(not(unix))]
impl Hangups {
    fn new() -> std::io::Result<Hangups> {
        Ok(Hangups)
    }

    async fn next(&mut self) {
        std::future::pending().await
    }
}
