//! What all connections of a listener share.
//!
//! Invariant: it exists before the node does, and after the node has stopped.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use stonelog::internals::names::shell;
use stonelog_cluster::Node;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::broker::Broker;
use crate::budgets::connections::Connections;
use crate::page::Page;
use crate::security::acl::Client;
use crate::security::admins::Admins;
use crate::security::log_limit::LogLimit;
use crate::security::renewal::Certificates;
use crate::security::users::live::UsersFile;
use crate::support::recorder::Recorder;
use crate::support::system::watch;

/// An HTTP request waits this long for the node's start.
const START_TIME: Duration = Duration::from_secs(3);

/// What exists of the node at the moment.
#[derive(Clone, Default)]
pub struct Stage {
    pub node: Option<Arc<Node>>,
    /// It exists while the node serves Kafka clients.
    pub broker: Option<Arc<Broker>>,
    pub is_stopping: bool,
}

impl Stage {
    pub fn why_not_ready(&self) -> String {
        match self {
            Stage { is_stopping: true, .. } => "this node is stopping",
            Stage { node: None, .. } => "this node is starting. A new node waits for its --peers",
            Stage { .. } => "this node is starting, and waits for its registry. Run `stonelogd status`",
        }
        .to_string()
    }
}

/// What the connections of one listener share, also before the node is ready.
#[derive(Clone)]
pub struct Port {
    /// The name of the listener. All other fields are the same for all listeners.
    pub listener: String,
    pub tls: Option<Arc<Certificates>>,
    pub users: Option<Arc<UsersFile>>,
    pub admins: Option<Arc<Admins>>,
    /// The names that clients are told to use.
    pub hosts: Vec<String>,
    pub connections: Arc<Connections>,
    pub page: Arc<Page>,
    /// Limits the threads that `/health` can hold.
    pub health_checks: Arc<Semaphore>,
    pub metrics: Recorder,
    /// For the lines that strangers cause.
    pub log_limit: Arc<LogLimit>,
    pub stage: watch::Sender<Stage>,
}

impl Port {
    /// Counts a refused password or certificate, and logs it at a limited rate.
    pub fn note_failed_login(&self, from: SocketAddr, protocol: &str, why: &str) {
        metrics::counter!("stonelogd_failed_authentications_total").increment(1);
        if let Some(skipped) = self.log_limit.admit(format!("{} {protocol} {why}", from.ip())) {
            let skipped = Some(skipped).filter(|count| *count > 0);
            tracing::info!(%from, protocol, why, skipped, "a client was not let in");
        }
    }

    pub fn has_logins(&self) -> bool {
        self.users.is_some() || self.tls.as_ref().is_some_and(|tls| tls.has_client_ca())
    }

    /// The flags that this client needs for a command with `--server`. Each begins with a blank.
    pub fn login_flags(&self, client: &Client) -> String {
        let tls = match &self.tls {
            Some(tls) if tls.has_client_ca() => " --ca FILE --cert FILE --key FILE",
            Some(_) => " --ca FILE",
            None => "",
        };
        let user = self.users.as_ref().map(|_| format!(" --user {}", shell(client.user().as_ref())));
        user.unwrap_or_default() + tls
    }

    pub async fn ready(&self) -> Result<Arc<Broker>, String> {
        let broker = timeout(START_TIME, self.broker()).await.ok().flatten();
        broker.ok_or_else(|| self.stage.borrow().why_not_ready())
    }

    /// Waits while the node starts. `None` if it has stopped.
    pub async fn broker(&self) -> Option<Arc<Broker>> {
        let mut stage = self.stage.subscribe();
        stage.wait_for(|it| it.broker.is_some() || it.is_stopping).await.ok()?.broker.clone()
    }
}
