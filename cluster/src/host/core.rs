//! Puts the components of a node together, and starts and stops them. None knows the [`Host`].
//!
//! Invariant: after [`Host::stop`], the data directory is unlocked, and no log is ever restarted.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use stonelog::disk::DiskLock;

use crate::files::journal;
use crate::format::state::CATALOGUE;
use crate::heal::monitors::announce_generations;
use crate::host::catalogue::LogNames;
use crate::host::deletion::Deleter;
use crate::host::inbox::ArchiveInbox;
use crate::host::lifecycle::Runner;
use crate::host::logs::{AT_A_TIME, Logs};
use crate::host::members::in_sync::InSync;
use crate::host::members::joining::Joining;
use crate::host::members::voters::Voters;
use crate::host::parking::Parking;
use crate::host::placement::balance::Balancer;
use crate::host::placement::dropping::Dropper;
use crate::host::placement::placing::Placer;
use crate::host::router::Router;
use crate::host::service::Requests;
use crate::host::supervisor::Supervisor;
use crate::host::tasks::Tasks;
use crate::replica::group::Shared;
use crate::support::error::Result;
use crate::support::io::Io;
use crate::support::lock;

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) shared: Shared,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) router: Arc<Router>,
    pub(crate) names: Arc<LogNames>,
    pub(crate) placer: Arc<Placer>,
    pub(crate) dropper: Arc<Dropper>,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) voters: Arc<Voters>,
    pub(crate) in_sync: Arc<InSync>,
    pub(crate) requests: Arc<Requests>,
    pub(crate) archive_inbox: Arc<ArchiveInbox>,
    /// See `NodeReport::note`.
    pub(crate) note: Mutex<String>,
    joining: Arc<Joining>,
    parking: Arc<Parking>,
    supervisor: Arc<Supervisor>,
    lock: Mutex<Option<Box<dyn DiskLock>>>,
}

impl Host {
    pub(crate) fn new(shared: Shared, lock: Box<dyn DiskLock>) -> Host {
        let tasks = Tasks::new(Io::of(&*shared.config.disk));
        let logs = Logs::new(&shared, tasks.clone());
        let router = Router::new(&shared, logs.clone());
        let names = LogNames::new(&shared, logs.clone(), router.clone());
        let placer = Placer::new(&shared, tasks.clone(), logs.clone(), router.clone());
        let dropper = Dropper::new(&shared, tasks.clone(), logs.clone(), router.clone());
        let balancer = Balancer::new(&shared, logs.clone());
        let joining = Joining::new(&shared, logs.clone(), router.clone(), placer.clone());
        let voters = Voters::new(&shared, logs.clone(), router.clone(), placer.clone());
        let in_sync = InSync::new(&shared, logs.clone(), router.clone());
        let parking = Parking::new(&shared, logs.clone(), balancer.clone(), voters.clone());
        let runner = Runner::new(
            shared.clone(),
            tasks.clone(),
            logs.clone(),
            router.clone(),
            voters.clone(),
            parking.clone(),
        );
        let supervisor = Supervisor::new(
            &shared,
            tasks.clone(),
            logs.clone(),
            dropper.clone(),
            voters.clone(),
            parking.clone(),
            runner,
        );
        let archive_inbox = Arc::<ArchiveInbox>::default();
        let requests = Requests::new(
            shared.clone(),
            logs.clone(),
            joining.clone(),
            in_sync.clone(),
            placer.clone(),
            archive_inbox.clone(),
        );
        Host {
            shared,
            tasks,
            logs,
            router,
            names,
            placer,
            dropper,
            balancer,
            voters,
            in_sync,
            requests,
            archive_inbox,
            note: Mutex::default(),
            joining,
            parking,
            supervisor,
            lock: Mutex::new(Some(lock)),
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.shared.config.timeout
    }

    /// Finds the cluster, starts the components, and waits until this node is a member.
    pub(crate) async fn start(&self) -> Result<()> {
        let Host { shared, tasks, logs, router, .. } = self;
        let founding = self.joining.enter().await;
        if founding.is_err() {
            // Release the port first, because the caller may restart the node immediately.
            self.shut_down().await;
        }
        self.supervisor.clone().supervise(CATALOGUE.to_string(), founding?);
        tasks.spawn(announce_generations(shared.peers.clone()));
        tasks.spawn(self.parking.clone().ping());
        tasks.spawn(self.parking.clone().wake_all());
        tasks.spawn(Deleter::new(shared, tasks.clone(), logs.clone(), router.clone()).sweep());
        let (supervisor, logs) = (self.supervisor.clone(), logs.clone());
        tasks.spawn(self.dropper.clone().sweep(move || supervisor.start_logs(&logs.catalogue())));
        tasks.spawn(self.placer.clone().plan());
        tasks.spawn(self.supervisor.clone().attend());
        tasks.spawn(self.joining.clone().advertise());
        self.joining.settle().await
    }

    /// Transfers leadership to other nodes, closes all logs, and ends all tasks.
    #[inline(never)]
    pub(crate) fn shut_down(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let groups = self.logs.groups();
            self.balancer.hand_over().await;
            self.logs.close();
            let closing: Vec<_> = groups.iter().map(|group| group.close()).collect();
            stream::iter(closing).for_each_concurrent(AT_A_TIME, |closing| closing).await;
            self.tasks.finish().await;
            let (open, ledger) = (self.logs.take_files(), self.shared.peers.ledger.clone());
            let config = self.shared.config.clone();
            let clock = self.shared.clock.clone();
            let closed = Io::of(&*self.shared.config.disk).run(move || {
                // The next run could not tell a jump of the last seconds from time that has passed.
                clock.read();
                clock.save();
                open.iter().for_each(|found| found.close());
                config.journal.get().into_iter().for_each(journal::close);
                if ledger.is_unsaved() { ledger.save().map(drop) } else { Ok(()) }
            });
            if let Err(error) = closed.await {
                tracing::warn!(%error, "the ledger could not be saved");
            }
            self.shared.peers.identity.stop_saving().await;
            self.stop();
        })
    }

    /// Aborts all tasks immediately, and unlocks the data directory.
    pub(crate) fn stop(&self) {
        self.tasks.abort();
        self.logs.clear();
        self.shared.peers.links.close();
        self.shared.peers.ledger.close();
        self.shared.clock.close();
        self.close_journal_soon();
        lock(&self.lock).take();
    }

    /// Handles of the node can outlive it. They must not keep the journal from the next node.
    fn close_journal_soon(&self) {
        let Some(open) = self.shared.config.journal.get().cloned() else { return };
        match (Io::of(&*self.shared.config.disk), tokio::runtime::Handle::try_current()) {
            (Io::Threads, Ok(runtime)) => drop(runtime.spawn_blocking(move || journal::close(&open))),
            _ => journal::close(&open),
        }
    }
}
