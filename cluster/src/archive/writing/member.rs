//! The part of each node: it answers the coordinator's polls, and uploads what it is told to.
//!
//! Invariant: a node uploads only to the bucket in which it has found the coordinator's journal.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::messages::{Leading, POLL, Poll, Report, Reports, UPLOAD, Upload, Uploaded};
use super::packer::Packer;
use crate::archive::bucket::{Folder, Name, Objects};
use crate::archive::journal::{Bundle, Journal, unseal};
use crate::format::messages::inquiry::Wire;
use crate::host::core::Host;
use crate::replica::group::Group;
use crate::replica::retention::holds::Responder;
use crate::support::io::{Io, damaged};
use crate::support::lock;
use crate::support::runtime::random;
use crate::support::seed::is_simulated;

/// The number of bundles that are under way at once.
const UPLOADS: usize = 3;
/// After packing a bundle, a node rests this many times as long.
const REST: u32 = 4;
/// A node that is far behind answers after this time, so that a failure costs little.
const ROUND: Duration = Duration::from_secs(20);
/// Each round waits for all nodes, so one that cannot reach the bucket must say that soon.
const FIRST_READ: Duration = Duration::from_secs(15);

/// What a node knows about the archive.
#[derive(Debug, Clone)]
pub(super) struct Heard {
    /// A time, and the age that the newest restorable moment had then.
    pub(super) lag: (Instant, Duration),
    pub(super) has_moment: bool,
    pub(super) polled: Instant,
    pub(super) trouble: Option<String>,
}

pub(super) struct Member {
    pub(super) host: Arc<Host>,
    pub(super) objects: Objects,
    pub(super) heard: Mutex<Heard>,
    interval: Duration,
    /// The writer whose journal this node has found. An upload holds the lock, which bounds the memory.
    found: tokio::sync::Mutex<Option<u64>>,
}

impl Responder for Member {
    fn answer(self: Arc<Self>, kind: u8, message: Bytes) -> BoxFuture<'static, io::Result<Bytes>> {
        Box::pin(async move {
            // A real poll can be overtaken by whole transactions. The simulated network is too even for that.
            if is_simulated() && random().is_multiple_of(4) {
                sleep(Duration::from_millis(random() % 300)).await;
            }
            match kind {
                POLL => Ok(self.poll(Poll::decoded(message).map_err(damaged)?).encoded()),
                UPLOAD => Ok(self.upload(Upload::decoded(message).map_err(damaged)?).await.encoded()),
                _ => Err(io::Error::other("it does not know this request. Upgrade it")),
            }
        })
    }
}

impl Member {
    pub(super) fn new(host: Arc<Host>, objects: Objects, interval: Duration) -> Member {
        let now = Instant::now();
        let heard = Heard { lag: (now, Duration::ZERO), has_moment: false, polled: now, trouble: None };
        Member { host, objects, heard: heard.into(), interval, found: None.into() }
    }

    fn poll(&self, Poll { commits, archived, lag_millis, trouble }: Poll) -> Reports {
        let (shared, polled) = (&self.host.shared, Instant::now());
        archived.into_iter().for_each(|ends| shared.holds.learn(ends));
        {
            let mut heard = lock(&self.heard);
            let lag = lag_millis.map_or(heard.lag, |millis| (polled, Duration::from_millis(millis)));
            *heard = Heard { lag, has_moment: heard.has_moment || lag_millis.is_some(), polled, trouble };
        }
        let groups = self.host.logs.groups();
        let running = groups.iter().filter(|group| !shared.peers.ledger.is_fenced(&group.name));
        let deleted = shared.holds.deleted().into_iter();
        let deleted = deleted
            .map(|(key, kept)| (key, Report { first: kept.start, end: kept.end, ..Report::default() }));
        running.map(|group| (group.name.to_string(), report(group, commits))).chain(deleted).collect()
    }

    async fn upload(&self, upload: Upload) -> Uploaded {
        let (mut found, mut uploaded, writer) = (self.found.lock().await, Uploaded::default(), upload.writer);
        let sent = async {
            if found.take() != Some(writer) {
                let late = |_| io::Error::other("the storage does not answer");
                timeout(FIRST_READ, self.find_journal(&upload)).await.map_err(late)??;
            }
            self.send(upload, &mut uploaded).await
        };
        match sent.await {
            Ok(()) => *found = Some(writer),
            Err(error) => uploaded.failure = Some(error.to_string()),
        }
        uploaded
    }

    async fn find_journal(&self, upload: &Upload) -> io::Result<()> {
        let name = Folder::Journal.name(upload.journal.saturating_sub(1));
        let journal =
            self.objects.get(name).await?.and_then(|bytes| unseal(&self.objects.path(name), &bytes).ok());
        let why = "it has another archive. Give all nodes the same --archive. They must share a directory";
        journal
            .filter(|it: &Journal| it.writer == upload.writer)
            .map(drop)
            .ok_or_else(|| io::Error::other(why))
    }

    async fn send(
        &self,
        Upload { journal, mut orders, .. }: Upload,
        uploaded: &mut Uploaded,
    ) -> io::Result<()> {
        // The time may not suffice for all, and no log must always come last.
        orders.sort_by_cached_key(|_| random());
        let (begun, packer) = (Instant::now(), Packer::new(self.host.clone(), journal, orders));
        let packed = stream::try_unfold((packer, Duration::ZERO), move |(mut packer, last)| async move {
            if packer.is_done() || begun.elapsed() >= ROUND {
                return io::Result::Ok(None);
            }
            // A burst would take the processors from the clients. Only a node that falls behind hurries.
            sleep((last * REST).min((self.interval / 2).saturating_sub(begun.elapsed()))).await;
            let (io, start) = (Io::of(&*self.host.shared.config.disk), Instant::now());
            let (bundle, packer) = io.run(move || Ok((packer.next_bundle(), packer))).await?;
            Ok(Some((bundle, (packer, start.elapsed()))))
        });
        let sending = packed.map_ok(|(pieces, content, failure)| async move {
            let name = Name { random: random(), ..Folder::Bundles.name(journal) };
            if !pieces.is_empty() {
                self.objects.add(name, content).await?;
            }
            Ok((Bundle { name, pieces }, failure))
        });
        let mut sent = sending.try_buffered(UPLOADS).boxed();
        while let Some((bundle, failure)) = sent.try_next().await? {
            uploaded.bundles.extend(Some(bundle).filter(|bundle| !bundle.pieces.is_empty()));
            uploaded.failure = uploaded.failure.take().or(failure);
        }
        Ok(())
    }
}

fn report(group: &Group, known_commits: u64) -> Report {
    let progress = *group.applied.progress().borrow();
    let (commits, end_before) = group.applied.end_before_commit(known_commits);
    // The witness has a vote before its candidate learns of it. The metrics can be later.
    let vote = group.store.witness.seen().vote.map(|vote| *vote.leader_id());
    let metrics = group.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let is_own = vote.is_some_and(|vote| vote.node_id == metrics.id) && progress.leader == vote;
    let leading = (is_own && metrics.state == ServerState::Leader).then(|| {
        let sets = metrics.membership_config.membership().get_joint_config().iter();
        Leading { voters: sets.map(|set| set.iter().copied().collect()).collect(), commits, end_before }
    });
    let vote = vote.map(|vote| (vote.term, vote.node_id));
    Report { first: group.store.indexes().start, end: progress.end, vote, leading }
}
