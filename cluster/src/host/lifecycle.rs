//! One run of a log on this node: opens its files, heals them, and runs Raft until it must stop.
//!
//! Invariant: Raft starts only on files that agree with each other, and only after the ledger on
//! disk lists the log without a fence. Invariant: a node creates a log's files only after an
//! up-to-date catalogue has confirmed the log. Invariant: a new copy of a log that has moved starts with
//! the placement's floor, and with that floor's leader as its vote. It may have had a copy before.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use stonelog::disk::retry_interrupted;
use tokio::time::{Instant, sleep};

use crate::files::fence::Fence;
use crate::files::witness::Seen;
use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote};
use crate::format::messages::comparison::Dispute;
use crate::format::state::CATALOGUE;
use crate::heal::aside::discard_all;
use crate::heal::comparison::checksums::compare;
use crate::heal::comparison::dispute::{describe, is_settled, spread};
use crate::heal::health::LogHealth;
use crate::heal::holes::fetch::fetch_snapshot;
use crate::heal::holes::mender::{self, Mended, Remedy};
use crate::heal::holes::scrub::scrub;
use crate::heal::inspect::{self, Found, Need, Usable};
use crate::heal::loss::accept_loss;
use crate::heal::monitors::{follow_front, reach_floor, watch_disk};
use crate::heal::refill::refill;
use crate::heal::survey::{Held, Way, survey};
use crate::host::logs::{Logs, Serving};
use crate::host::members::voters::Voters;
use crate::host::parking::Parking;
use crate::host::router::Router;
use crate::host::tasks::Tasks;
use crate::replica::group::{Group, Shared};
use crate::replica::storage::store::{Failure, Store};
use crate::support::rules::{Rule, broken};

/// The pause before a failed log starts again.
const RESTART: Duration = Duration::from_millis(500);
/// The advice in the error message for a damaged log.
const REPLACE: &str = "If the other members have all records of this log, empty the data directory of this \
                       node. Then start the node once with Config::replace_member";
/// The pause before a node asks the other nodes again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// The pause before a node tells the others of a dispute again.
const TELL_AGAIN: Duration = Duration::from_secs(1);
/// If entries are gone everywhere, the node looks at its files again after this pause. See
/// `heal::missing` for the exception.
const LOOK_AGAIN: Duration = Duration::from_secs(5);
/// The pause after a failed attempt to mend the files.
const MEND_AGAIN: Duration = Duration::from_secs(10);

/// What the next run of a log does before it opens the files.
#[derive(Debug, Default)]
struct Pending {
    copies: Vec<Entry>,
    usable: Option<Usable>,
}

/// Whether a run may open the log's files.
enum Leave {
    Refused,
    /// A new copy gets this floor.
    Given(Option<LogId>),
}

#[derive(Debug)]
pub(crate) struct Runner {
    shared: Shared,
    tasks: Arc<Tasks>,
    logs: Arc<Logs>,
    router: Arc<Router>,
    voters: Arc<Voters>,
    parking: Arc<Parking>,
    /// One bad block of the journal can hit many logs, and each mend needs room for a segment.
    mending: tokio::sync::Mutex<()>,
    /// All logs of a node go back together, and a comparison reads a whole log.
    comparing: tokio::sync::Mutex<()>,
}

impl Runner {
    pub(crate) fn new(
        shared: Shared,
        tasks: Arc<Tasks>,
        logs: Arc<Logs>,
        router: Arc<Router>,
        voters: Arc<Voters>,
        parking: Arc<Parking>,
    ) -> Runner {
        let (mending, comparing) = Default::default();
        Runner { shared, tasks, logs, router, voters, parking, mending, comparing }
    }

    /// Runs a log, and runs it again after each temporary failure.
    pub(crate) async fn keep_running(&self, name: &str, health: &LogHealth, first: Option<&BTreeSet<u64>>) {
        let (run, mut pending) = (Run { node: self, name, health, first }, Pending::default());
        let is_over = || self.logs.is_closed() || health.is_retired() || self.logs.is_deleted(name);
        while !is_over() {
            let Err(failure) = run.once(&mut pending).await else {
                tokio::time::sleep(RESTART / 50).await;
                continue;
            };
            if is_over() {
                return;
            }
            tracing::error!(
                name: "stonelog.cluster.log_stopped",
                log = %name, ?failure,
                "the log stopped on this node"
            );
            let why = match &failure {
                // The files may be the only proof of what was committed.
                Failure::Damaged(why) => {
                    return self.logs.serve_log(name, Serving::Failed(format!("{why}. {REPLACE}")));
                }
                Failure::NoSpace => "the disk is full",
                Failure::Other(why) => why,
            };
            self.make_room(&failure).await;
            self.logs.serve_log(name, Serving::Waiting(format!("{why}. The node tries again")));
            tokio::time::sleep(RESTART).await;
        }
    }

    /// Frees the reserve if the full disk may have caused `failure`. Not every failure keeps its
    /// cause: openraft passes on only the text of a failed snapshot. So this looks at the disk too.
    async fn make_room(&self, failure: &Failure) {
        let (space, is_known) = (self.shared.space.clone(), *failure == Failure::NoSpace);
        let released = self.tasks.on_files(move || {
            space.look();
            if is_known || (space.is_full() && !broken(Rule::ReserveReleased)) {
                space.release();
            }
            Ok(())
        });
        let _ = released.await;
    }
}

/// One log of a node.
struct Run<'a> {
    node: &'a Runner,
    name: &'a str,
    health: &'a LogHealth,
    /// The initial members, if this node is one of them.
    first: Option<&'a BTreeSet<u64>>,
}

fn failure(error: io::Error) -> Failure {
    Failure::of(&error)
}

impl Run<'_> {
    /// Runs the log once. `Ok` means that the next run can start at once.
    async fn once(&self, pending: &mut Pending) -> Result<(), Failure> {
        if let Some(dispute) = self.node.shared.peers.ledger.dispute(self.name) {
            Box::pin(self.stay_stopped(dispute)).await;
            return Ok(());
        }
        let Leave::Given(floor) = self.may_open().await.map_err(failure)? else { return Ok(()) };
        self.mend(pending).await;
        self.health.repairs().is_mending = false;
        let (config, name) = (self.node.shared.config.clone(), self.name.to_string());
        let (listed, usable) =
            (self.node.shared.peers.ledger.lists(self.name), pending.usable.clone().unwrap_or(Usable::ALL));
        let found = self.node.tasks.on_files(move || inspect::inspect(&config, &name, listed, usable));
        let found = Arc::new(found.await.map_err(failure)?);
        let earlier = pending.usable.take().filter(|_| found.loss.is_some());
        pending.usable = found.missing.clone().map(Usable::Lacks).or(earlier);
        for file in &found.discarded {
            tracing::warn!(name: "stonelog.cluster.damage",
                log = self.name, file, "a damaged file was discarded");
            self.health.healed(self.name, "a damaged state file is built again");
        }
        self.health.repairs().found = Some(found.clone());
        let ended = self.with_files(&found, pending, floor).await;
        self.health.repairs().found = None;
        self.health.repairs().trouble = None;
        let closed = self.node.tasks.on_files(move || {
            found.close();
            Ok(())
        });
        closed.await.map_err(failure).and(ended)
    }

    /// Keeps a log whose copies differ stopped on all nodes, until the operator has chosen between them.
    async fn stay_stopped(&self, dispute: Dispute) {
        let peers = &self.node.shared.peers;
        let why = describe(peers, self.name, dispute);
        tracing::error!(name: "stonelog.cluster.copies_differ", log = self.name, why, "the log is stopped");
        // After a failure, the next generation saves the ledger.
        let _ = peers.identity.save_ledger().await;
        self.node.logs.serve_log(self.name, Serving::Waiting(why));
        while !is_settled(peers, dispute) {
            if self.health.is_retired() {
                return;
            }
            spread(peers, self.name, dispute, self.members()).await;
            sleep(TELL_AGAIN).await;
        }
        peers.ledger.end_dispute(self.name);
        self.node.logs.serve_log(self.name, Serving::Starting);
    }

    /// Whether this node has the log already, or may create it now. A catalogue that is copied again
    /// passes through old states. It then lists deleted logs, and this node may be their only member.
    async fn may_open(&self) -> io::Result<Leave> {
        let (node, ledger) = (self.node, &self.node.shared.peers.ledger);
        // Without its entries, an outgrown log is fenced, so it acknowledges nothing.
        if ledger.lists(self.name)
            || self.is_outgrown()
            || self.name == CATALOGUE
            || broken(Rule::CreationConfirmed)
        {
            return Ok(Leave::Given(None));
        }
        // The first version had no ledger, and a ledger can be lost.
        let may_be_old = ledger.is_first && node.shared.map.get(self.name).is_none();
        if (may_be_old || ledger.is_fenced(self.name)) && self.has_file("MANIFEST").await? {
            return Ok(Leave::Given(None));
        }
        let deadline = Instant::now() + node.shared.config.timeout;
        let latest = tokio::select! {
            biased;
            () = self.health.retired() => return Ok(Leave::Refused),
            latest = node.router.latest_catalogue(deadline) => latest.unwrap_or_default(),
        };
        if !latest.logs.contains_key(self.name) || !latest.holds(self.name, node.shared.peers.raft()) {
            sleep(ASK_AGAIN).await;
            return Ok(Leave::Refused);
        }
        let floor = latest.placements.get(self.name).and_then(|placement| placement.floor);
        if floor.is_some() && !ledger.is_fenced(self.name) {
            // A crash may have left some files of the last copy.
            let (shared, name) = (node.shared.clone(), self.name.to_string());
            node.tasks
                .on_files(move || {
                    shared.peers.ledger.flush().and_then(|()| discard_all(&shared.config, &name))
                })
                .await?;
        }
        Ok(Leave::Given(floor))
    }

    async fn has_file(&self, name: &str) -> io::Result<bool> {
        let config = self.node.shared.config.clone();
        let file = inspect::directory(&config, self.name).join(name);
        self.node.tasks.on_files(move || retry_interrupted(|| config.disk.exists(&file))).await
    }

    /// Lists a log that this node has not run before, or has dropped since.
    async fn begin(&self, found: &Found, floor: Option<LogId>) -> io::Result<()> {
        let ledger = &self.node.shared.peers.ledger;
        let (Some(floor), Some(store)) = (floor, found.store.clone()) else {
            ledger.list(self.name);
            return Ok(());
        };
        let leader = *floor.committed_leader_id();
        if store.vote()?.is_none() && !broken(Rule::ReturnHasVote) {
            self.node.tasks.on_files(move || store.put_vote(Vote::new(leader.term, leader.node_id))).await?;
        }
        ledger.set_floor(self.name, (!broken(Rule::ReturnHasFloor)).then_some(floor));
        Ok(())
    }

    /// Writes the copies that the last run has fetched into the files.
    async fn mend(&self, pending: &mut Pending) {
        let copies = std::mem::take(&mut pending.copies);
        if copies.is_empty() {
            return;
        }
        let (config, name, count) = (self.node.shared.config.clone(), self.name.to_string(), copies.len());
        let _turn = self.node.mending.lock().await;
        let mended = self.node.tasks.on_files(move || mender::write_copies(&config, &name, &copies)).await;
        self.health.repairs().next_mend = Some(Instant::now() + MEND_AGAIN * u32::from(mended.is_err()));
        match mended {
            Ok(Mended::Written) => {
                self.health.healed(self.name, &format!("damaged entries were written again: {count}"))
            }
            Ok(Mended::NoPlace) => pending.usable = Some(Usable::Nothing),
            Err(error) => tracing::warn!(log = self.name, %error, "the log's files could not be mended yet"),
        }
    }

    async fn with_files(
        &self,
        found: &Arc<Found>,
        pending: &mut Pending,
        floor: Option<LogId>,
    ) -> Result<(), Failure> {
        let peers = &self.node.shared.peers;
        let is_new = !peers.ledger.lists(self.name);
        if let Some(why) = found.loss.clone().or_else(|| self.would_lead_alone(found).filter(|_| is_new)) {
            let blind = found.witness.seen() == Seen::default() && found.loss.is_some();
            peers.ledger.fence(self.name, Fence::new(why).blind_if(blind));
        } else if is_new {
            self.begin(found, floor).await.map_err(failure)?;
        }
        let (store, None) = (&found.store, peers.ledger.standing(self.name).fence) else {
            self.rejoin(found, pending).await?;
            pending.usable.take_if(|usable| !matches!(usable, Usable::Lacks(_)));
            return Ok(());
        };
        let Some(store) = store else { return Err(Failure::Other("the log is not open".to_string())) };
        if is_new || peers.ledger.is_unsaved() {
            // A full disk must not keep a listed log from running. Its truncation frees the space.
            let ledger = peers.ledger.clone();
            let flushed = store.io.run(move || ledger.flush()).await;
            if let (Err(error), true) = (flushed, is_new) {
                // After a crash, the files of an unlisted log may be discarded. So it must not run.
                peers.ledger.unlist(self.name);
                return Err(failure(error));
            }
        }
        assert!(found.loss.is_none(), "a loss is accepted before the witness forgets it");
        let (files, aligning) = (found.clone(), store.clone());
        let remedy = match self.node.tasks.on_files(move || files.align(&aligning)).await.map_err(failure)? {
            Need::Nothing => self.serve(found, store).await?,
            Need::Snapshot(end) => {
                self.wait_for_snapshot(found, end).await.map_or(Remedy::Reopen, Remedy::Adopt)
            }
            Need::Cut(index) => Remedy::Cut(index),
        };
        match remedy {
            Remedy::Mend => {
                pending.copies = store.holes.copies();
                self.health.repairs().is_mending = true;
            }
            Remedy::Cut(index) => pending.usable = Some(Usable::Below(index)),
            Remedy::Reopen => {}
            Remedy::Adopt(state) => self.adopt(found, state).await?,
        }
        Ok(())
    }

    /// Saves another node's snapshot. The next run uses it.
    async fn adopt(&self, found: &Found, state: Bytes) -> Result<(), Failure> {
        found.files.close();
        let config = &self.node.shared.config;
        let files = crate::replica::storage::machine::Files::new(
            &config.disk,
            &config.directory.join("state"),
            self.name,
        );
        self.node.tasks.on_files(move || files.snapshot.save(&state)).await.map_err(failure)?;
        self.health.healed(self.name, "a snapshot was fetched");
        Ok(())
    }

    /// Whether this node created the log alone, and the cluster has grown since.
    fn is_outgrown(&self) -> bool {
        let is_alone = self.first.is_some_and(|first| first.len() == 1) && self.name != CATALOGUE;
        is_alone
            && self.node.shared.map.get(self.name).is_none()
            && self.node.logs.catalogue().members.len() > 1
    }

    /// A log that this node created alone, and that is empty although the cluster has grown since,
    /// was lost before the ledger existed. Initializing it again would elect this node alone.
    fn would_lead_alone(&self, found: &Found) -> Option<String> {
        (self.is_outgrown() && found.held().is_none())
            .then(|| "the log is empty, although this node created it before the others joined".to_string())
    }

    /// Keeps a fenced log out of Raft until the other voters have answered. Then lifts the fence.
    async fn rejoin(&self, found: &Arc<Found>, pending: &mut Pending) -> Result<(), Failure> {
        let (shared, peers) = (&self.node.shared, &self.node.shared.peers);
        let fence = peers.ledger.standing(self.name).fence;
        // The fence keeps its first reason. But the journal may have been moved or put back since.
        let of_journal = found.loss.clone().filter(|_| found.lacks_journal);
        let why = of_journal.or(fence.map(|fence| fence.why().to_string())).unwrap_or_default();
        let fenced = |more: &str| Serving::Waiting(format!("the log is fenced, because {why}. {more}"));
        tracing::error!(name: "stonelog.cluster.fenced",
            log = self.name, why, "the log is fenced on this node");
        self.node.logs.serve_log(self.name, fenced("It asks the other voters"));
        peers.identity.save_ledger().await.map_err(failure)?;
        let (fences, way) = loop {
            let fences = peers.ledger.fences();
            match survey(shared, found, &self.members()).await {
                _ if self.health.is_retired() || peers.ledger.dispute(self.name).is_some() => return Ok(()),
                Ok(verdict) => break (fences, verdict),
                Err(Held::Waiting(more)) => self.node.logs.serve_log(self.name, fenced(&more)),
                Err(Held::Gone(more)) => {
                    tracing::error!(name: "stonelog.cluster.no_copy",
                        log = self.name, why = more, "a loss cannot be healed");
                    self.node.logs.serve_log(self.name, fenced(&more));
                    sleep(LOOK_AGAIN).await;
                    return Ok(());
                }
            }
            sleep(ASK_AGAIN).await;
        };
        let (vote, floor) = match way {
            Way::Rejoin { vote, floor } => (vote, floor),
            Way::Refill { last, .. } if found.loss.is_some() => (None, Some(last)),
            Way::Refill { donor, last } => {
                let refilled = refill(shared, found, donor, last).await;
                let failed = |error| {
                    Failure::Other(format!(
                        "the log is fenced, because {why}. Its entries could not be copied: {error}"
                    ))
                };
                return match refilled.map_err(failed)? {
                    Some(state) => self.adopt(found, state).await,
                    None => Ok(()),
                };
            }
        };
        peers.ledger.set_floor(self.name, floor);
        peers.identity.save_ledger().await.map_err(failure)?;
        let standing = peers.ledger.standing(self.name);
        assert!(
            standing.fence.is_some() && standing.floor == floor,
            "the ledger guards what the files forget"
        );
        // From here on, the floor also guards against half a copy.
        pending.usable.take_if(|usable| matches!(usable, Usable::Lacks(_)));
        let (config, files, own) = (shared.config.clone(), found.clone(), peers.raft());
        self.node.tasks.on_files(move || accept_loss(&config, &files, own, vote)).await.map_err(failure)?;
        if let Way::Refill { .. } = way {
            return Ok(());
        }
        peers.ledger.lift(self.name, fences);
        peers.identity.save_ledger().await.map_err(failure)?;
        self.node.logs.serve_log(self.name, Serving::Starting);
        Ok(())
    }

    /// The raft ids of the nodes that may be voters, as far as this node knows.
    fn members(&self) -> BTreeSet<u64> {
        if let Some(placement) = self.node.shared.map.get(self.name) {
            return placement.complete().iter().chain(&placement.wish.nodes).copied().collect();
        }
        let peers = &self.node.shared.peers;
        let listed: BTreeSet<u64> =
            self.node.logs.catalogue().members.values().map(|member| member.raft).collect();
        if listed.is_empty() {
            peers.addresses.others().into_iter().chain([peers.raft()]).collect()
        } else {
            listed
        }
    }

    async fn wait_for_snapshot(&self, found: &Found, end: u64) -> Option<Bytes> {
        while !self.health.is_retired() {
            match fetch_snapshot(&self.node.shared, self.name, end).await {
                Ok(state) => return Some(state),
                Err(reasons) => {
                    let why = format!(
                        "{} is damaged or missing, and no copy can be fetched: {reasons}. \
                         Start a node that has the log. Without one, stop this node, and run \
                         `stonelogd repair` or `stonelog-cluster repair`",
                        found.files.snapshot.path().display()
                    );
                    self.node.logs.serve_log(self.name, Serving::Waiting(why));
                }
            }
            sleep(ASK_AGAIN).await;
        }
        None
    }

    /// Runs Raft until it fails, or until the log needs a restart.
    async fn serve(&self, found: &Arc<Found>, store: &Arc<Store>) -> Result<Remedy, Failure> {
        let shared = &self.node.shared;
        let ledger = &shared.peers.ledger;
        let mut healing = std::pin::pin!(async {
            tokio::select! {
                biased;
                () = ledger.barred(self.name) => Remedy::Reopen,
                () = self.health.retired() => Remedy::Reopen,
                remedy = mender::mend(shared, self.health, found, store) => remedy,
                remedy = scrub(shared, self.health, found, store) => remedy,
            }
        });
        let first = self.first.filter(|_| ledger.standing(self.name).floor.is_none()).cloned();
        let parts = (store.clone(), found.files.clone(), found.applied.clone());
        let stopped = |why: String| store.failure().unwrap_or(Failure::Other(why));
        // Raft reads entries when it starts, so the healer must run already.
        let group = tokio::select! {
            biased;
            remedy = &mut healing => return Ok(remedy),
            // Without the box, each running log would keep the memory of this call.
            group = Box::pin(Group::open(shared, self.name, parts, first)) => group,
        };
        let group = Arc::new(group.map_err(|error| stopped(error.to_string()))?);
        self.node.logs.serve_log(self.name, Serving::Running(group.clone()));
        let ended = tokio::select! {
            biased;
            why = group.failed() => Err(stopped(why)),
            remedy = self.look_after(&group, healing.as_mut()) => Ok(remedy),
        };
        if matches!(ended, Ok(Remedy::Mend | Remedy::Adopt(_))) {
            group.hand_over().await;
        }
        self.node.logs.serve_log(self.name, Serving::Starting);
        group.close().await;
        ended
    }

    /// Runs the duties of a running log, until one of them asks for a remedy.
    async fn look_after(&self, group: &Group, healing: impl Future<Output = Remedy> + Send) -> Remedy {
        let reopen = |()| Remedy::Reopen;
        // Most of them have timers. `select!` would poll all duties whenever one is due.
        let mut duties = FuturesUnordered::from_iter([
            healing.boxed(),
            watch_disk(group).boxed(),
            reach_floor(group, self.health).boxed(),
            follow_front(group).boxed(),
            compare(group, &self.node.comparing).boxed(),
            self.node.parking.park(group).map(reopen).boxed(),
            group.transfer_on_request().map(reopen).boxed(),
            self.node.voters.reconcile(group).map(reopen).boxed(),
        ]);
        duties.next().await.unwrap_or(Remedy::Reopen)
    }
}
