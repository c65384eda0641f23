//! Runs a pass on the leader of a log when one is due, and says why it waits.
//!
//! Invariant: the state decides whether a piece counts (`Kept::take`). So a pass may end at any step,
//! and any leader may resume it. Invariant: a node runs one pass at a time, so no pass may wait for a
//! lost majority.

use std::io;
use std::ops::Range;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::config::Config;
use crate::files::clock::WallClock;
use crate::files::space::Space;
use crate::format::messages::wire::{Answer, Proposed};
use crate::format::operation::Operation;
use crate::format::parts::kept::{Kept, bytes_of};
use crate::format::state::Outcome;
use crate::net::peers::Peers;
use crate::replica::compaction::pass::Pass;
use crate::replica::compaction::schedule::{Due, IN_ACTIVE_SEGMENT, Schedule};
use crate::replica::compaction::tally::Tally;
use crate::replica::consensus::admission::Proposal;
use crate::replica::consensus::rest::Rest;
use crate::replica::storage::arrivals::{Arrivals, End};
use crate::replica::storage::machine::{Activity, Applied, Progress, Raft};
use crate::replica::storage::store::Store;
use crate::support::io::is_damage;
use crate::support::lock;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// The size of a piece while a few appends wait behind it. See [`piece_bytes`].
fn usual_piece_bytes() -> u64 {
    small_in_tests(256, 256 << 10)
}

/// A large log has larger pieces, because the state lists them all.
const USUAL_PIECES: u64 = 16 << 10;
const LARGEST_PIECE: u64 = 8 << 20;
/// After a failure, the next attempt waits this many times as long as the failed one took.
const BACKOFF: u32 = 10;
/// A pass looks this often whether its log still has a majority.
const LOOK: Duration = Duration::from_secs(1);
const NO_MAJORITY: Activity = Activity::Waits("the log has no majority");
/// A pass asks for this much more than it lacks, because the journal and the small logs grow meanwhile.
const SPARE_BYTES: u64 = 1 << 20;

/// How far an attempt at a pass has come.
#[derive(Default)]
struct Attempt {
    /// When its work began.
    begun: Option<Instant>,
    /// The size of its survivors, if the disk had no room for them.
    lacks_room_for: Option<u64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Compactor {
    pub(crate) config: Arc<Config>,
    pub(crate) raft: Raft,
    pub(crate) applied: Arc<Applied>,
    pub(crate) store: Arc<Store>,
    pub(crate) space: Arc<Space>,
    pub(crate) clock: Arc<WallClock>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) rest: Arc<Rest>,
    pub(crate) proposer: mpsc::Sender<Box<Proposal>>,
    pub(crate) tally: Arc<Mutex<Tally>>,
    pub(crate) arrivals: Arc<Mutex<Arrivals>>,
}

impl From<io::Error> for Activity {
    fn from(error: io::Error) -> Activity {
        Activity::Blocked(match is_damage(&error) {
            true => format!("an entry is damaged. The pass goes on when it is healed or repaired: {error}"),
            false => format!("an entry cannot be read: {error}"),
        })
    }
}

impl Compactor {
    /// Runs a pass, if one is due.
    pub(crate) async fn tend(self) {
        let mut attempt = Attempt::default();
        let activity = match self.compact(&mut attempt).await {
            Ok(()) => Activity::Waits("the last pass has just ended"),
            Err(activity) => activity,
        };
        let before = self.show(activity.clone());
        if let Activity::Blocked(why) = activity {
            if !matches!(before, Activity::Blocked(_)) {
                tracing::warn!(name: "stonelog.cluster.compaction_blocked", why, "compaction waits");
            }
            self.back_off(attempt).await;
        }
    }

    /// Ends early when the room is there, because producers may soon take it.
    async fn back_off(&self, attempt: Attempt) {
        let pause = attempt.begun.map_or(Duration::ZERO, |begun| begun.elapsed() * BACKOFF);
        let Some(bytes) = attempt.lacks_room_for else { return sleep(pause).await };
        let end = Instant::now() + pause;
        while Instant::now() < end && self.missing_for(bytes).await.is_ok_and(|missing| missing > 0) {
            sleep(pause.min(LOOK / 5)).await;
        }
    }

    fn show(&self, activity: Activity) -> Activity {
        std::mem::replace(&mut self.applied.activity.lock().unwrap_or_else(PoisonError::into_inner), activity)
    }

    /// Like [`Compactor::show`], but a blocked pass stays blocked until it gets further.
    fn show_attempt(&self, activity: Activity) {
        let mut shown = self.applied.activity.lock().unwrap_or_else(PoisonError::into_inner);
        if !matches!(*shown, Activity::Blocked(_)) {
            *shown = activity;
        }
    }

    pub(crate) fn is_clock_agreed(&self) -> bool {
        let own = self.config.disk.now_millis();
        self.peers.clocks.agreed_millis(own) == own
    }

    /// Followers count too, because each may become the leader.
    pub(crate) fn note_arrivals(&self) {
        if broken(Rule::FutureTimesStallNothing) {
            return;
        }
        let now = self.progress();
        let end = End { index: now.end, offset: now.next_offset };
        lock(&self.arrivals).note(end, Instant::now(), self.config.disk.now_millis());
    }

    /// Each log does this, also without limits, because it may get some after a restart.
    pub(crate) async fn save_jumps(&self) {
        self.clock.read();
        if self.clock.is_unsaved() {
            let clock = self.clock.clone();
            let saving = self.store.io.run(move || {
                clock.save();
                Ok(())
            });
            let _ = saving.await;
        }
    }

    fn progress(&self) -> Progress {
        *self.applied.progress().borrow()
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn look(&self) -> Result<(Due, Kept, Progress), Activity> {
        self.term()?;
        // A pass ends the wait of records and tombstones by their ages, and stores its time.
        if !self.is_clock_agreed() {
            return Err(Activity::Waits("the leader's clock disagrees with the other nodes"));
        }
        let arrivals = lock(&self.arrivals).clone();
        let (kept, now) = {
            let state = self.applied.state();
            (state.kept.clone(), Progress::of(&state))
        };
        let policy = kept.policy.filter(|_| !now.is_partial).ok_or(Activity::Unknown)?;
        let (store, config, space) = (self.store.clone(), self.config.clone(), self.space.clone());
        let (tally, start) = (self.tally().clone(), self.store.indexes().start);
        let moment = self.clock.read();
        let looked = self.store.io.run(move || {
            let (store, config, space, tally) = (&*store, &*config, &*space, &tally);
            let schedule =
                Schedule { store, config, space, tally, arrivals, moment, kept: &kept, policy, now };
            let due = schedule.due()?;
            Ok((due, kept, now))
        });
        match looked.await {
            // A purge has removed an entry meanwhile.
            Err(_) if self.store.indexes().start != start => Err(Activity::Unknown),
            looked => Ok(looked?),
        }
    }

    async fn count(&self, indexes: Range<u64>, limit: u64) -> Result<(), Activity> {
        while !self.tally().has_counted(indexes.end, limit) {
            self.store.io.latency().await;
            self.term()?;
            let (tally, store, indexes) = (self.tally().clone(), self.store.clone(), indexes.clone());
            let tally = self.store.io.run(move || tally.step(&store, indexes, limit)).await?;
            *self.tally() = tally;
        }
        Ok(())
    }

    /// A count can read as much as a pass, so this needs the node's turn too.
    async fn plan(&self) -> Result<Pass, Activity> {
        let (mut due, mut kept, mut now) = self.look().await?;
        if let Due::Count { indexes, limit } = due {
            self.count(indexes, limit).await?;
            (due, kept, now) = self.look().await?;
        }
        let disk = self.config.disk.clone();
        match due {
            Due::Pass(goal) => {
                let transactions = self.applied.state().transactions.clone();
                let moment = self.clock.read();
                let begin = move || {
                    Ok(Pass::new(kept, now, goal, transactions.outcomes(0..now.stable), moment, &*disk))
                };
                Ok(self.store.io.run(begin).await?)
            }
            Due::Count { .. } => Err(Activity::Waits(IN_ACTIVE_SEGMENT)),
            Due::Nothing(why) => Err(Activity::Waits(why)),
        }
    }

    async fn compact(&self, attempt: &mut Attempt) -> Result<(), Activity> {
        if let (Due::Nothing(why), ..) = self.look().await? {
            return Err(Activity::Waits(why));
        }
        if self.is_cut_off() && !broken(Rule::PassesYield) {
            return Err(NO_MAJORITY);
        }
        let _turn = match self.space.passes.try_lock() {
            Ok(turn) => turn,
            Err(_) => {
                self.show_attempt(Activity::Waits("this node compacts another log"));
                self.space.passes.lock().await
            }
        };
        let mut pass = self.plan().await?;
        let (started, term) = (*attempt.begun.insert(Instant::now()), self.term()?);
        while !pass.is_mapped() {
            self.show_attempt(Activity::Runs(pass.percent()));
            (pass, _) = self.step(pass, |pass, store, now| pass.map(store, now)).await?;
        }
        // Only now is the size of the new survivors known. An earlier check would ask for too little.
        self.check_room(pass.needs(), attempt).await?;
        let mut copying = pin!(self.copy(pass, term));
        loop {
            match timeout(LOOK, &mut copying).await {
                Ok(copied) => break copied?,
                Err(_) if self.is_cut_off() && !broken(Rule::PassesYield) => return Err(NO_MAJORITY),
                Err(_) => {}
            }
        }
        let (end, bytes) = {
            let kept = &self.applied.state().kept;
            (kept.end(), bytes_of(&kept.pieces))
        };
        tracing::debug!(name: "stonelog.cluster.compacted", end, bytes, took = ?started.elapsed(), "a pass has ended");
        Ok(())
    }

    /// Whether no majority answers the heartbeats. A parked log sends none, and the only voter needs none.
    fn is_cut_off(&self) -> bool {
        let patience = self.config.election * 8;
        let is_fresh = |heard| openraft::Instant::elapsed(&heard) < patience;
        !self.rest.was_parked_within(patience)
            && self.raft.server_metrics().borrow_watched().membership_config.voter_ids().count() > 1
            && !self.raft.as_leader().is_ok_and(|leader| leader.last_quorum_acked().is_some_and(is_fresh))
    }

    /// Makes each piece while the one before it is written. It proposes a piece only after that one has
    /// counted, because the state would take a missing piece for a lost one.
    async fn copy(&self, pass: Pass, term: u64) -> Result<(), Activity> {
        let (least, mut seen) = (pass.needs() / USUAL_PIECES, None);
        let mut next_bytes = || {
            let dirty = self.applied.state().kept.dirty.0;
            let appended = seen.replace(dirty).map(|before| dirty.saturating_sub(before));
            piece_bytes(appended).max(least).min(LARGEST_PIECE)
        };
        let (mut pass, mut piece) = self.piece(pass, next_bytes()).await?;
        while !pass.is_done() {
            let percent = pass.percent();
            let (proposed, next) = tokio::join!(self.propose(piece, term), self.piece(pass, next_bytes()));
            proposed?;
            self.show(Activity::Runs(percent));
            (pass, piece) = next?;
        }
        self.propose(piece, term).await
    }

    async fn piece(&self, mut pass: Pass, bytes: u64) -> Result<(Pass, Proposed), Activity> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        loop {
            let copied;
            (pass, copied) = self.step(pass, move |pass, store, now| pass.copy(store, now, bytes)).await?;
            if let Some(piece) = copied.flatten() {
                return Ok((pass, piece));
            }
        }
    }

    fn term(&self) -> Result<u64, Activity> {
        self.raft
            .as_leader()
            .map(|leader| leader.to_committed_leader_id().term)
            .map_err(|_| Activity::Unknown)
    }

    /// Does one step. Its result is `None` if a truncation got in its way.
    async fn step<T: Send + 'static>(
        &self,
        mut pass: Pass,
        work: impl FnOnce(&mut Pass, &Store, Progress) -> io::Result<T> + Send + 'static,
    ) -> Result<(Pass, Option<T>), Activity> {
        self.store.io.latency().await;
        self.term()?;
        let (store, now, front) = (self.store.clone(), self.progress(), self.store.indexes().start);
        let worked = self.store.io.run(move || {
            let outcome = work(&mut pass, &store, now);
            Ok((pass, outcome))
        });
        let (pass, outcome) = worked.await?;
        let has_moved =
            self.store.indexes().start != front || self.progress().first_offset != now.first_offset;
        match outcome {
            Err(_) if self.progress().pass != now.pass => Err(Activity::Unknown),
            Err(_) if has_moved && !pass.is_spoilt => Ok((pass, None)),
            outcome => Ok((pass, Some(outcome?))),
        }
    }

    async fn missing_for(&self, bytes: u64) -> io::Result<u64> {
        let space = self.space.clone();
        self.store.io.run(move || Ok(space.missing_for(bytes))).await
    }

    async fn check_room(&self, bytes: u64, attempt: &mut Attempt) -> Result<(), Activity> {
        if broken(Rule::RoomForCopy) {
            return Ok(());
        }
        let mut missing = self.missing_for(bytes).await?;
        if missing > 0
            && let Some(journal) = self.config.journal.get()
        {
            self.space.shrink(journal.clone()).await;
            missing = self.missing_for(bytes).await?;
        }
        if missing == 0 {
            return Ok(());
        }
        attempt.lacks_room_for = Some(bytes);
        let mebibytes = missing.saturating_add(SPARE_BYTES).div_ceil(1 << 20);
        Err(Activity::Blocked(format!(
            "the disk has no room for a second copy of the survivors. Free {mebibytes} MiB"
        )))
    }

    async fn propose(&self, mut proposed: Proposed, term: u64) -> Result<(), Activity> {
        // Readers have the time for tombstones from the end of the pass.
        if let Operation::Keep(keep) = &mut proposed.operation {
            keep.millis = self.config.disk.now_millis();
        }
        let (answer, outcome) = oneshot::channel();
        let proposal = Proposal { proposed: Proposed { term: Some(term), ..proposed }, answer };
        self.proposer.send(Box::new(proposal)).await.map_err(|_| Activity::Unknown)?;
        match outcome.await {
            Ok(Answer::Outcome(Outcome::Done)) => Ok(()),
            Ok(Answer::Outcome(Outcome::Refused(why))) => Err(Activity::Blocked(why)),
            Ok(Answer::NoSpace) => {
                Err(Activity::Blocked("the disk of a member is full. Free some space".into()))
            }
            _ => Err(Activity::Unknown),
        }
    }
}

/// The size of the next piece, after producers have `appended` so many bytes since the last one.
///
/// Pieces and new records take turns, and nothing is freed until the pass ends. So the pass must write
/// faster than the producers, or their records would outgrow the survivors many times.
fn piece_bytes(appended: Option<u64>) -> u64 {
    match appended {
        None => usual_piece_bytes(),
        Some(0) => 4 * usual_piece_bytes(),
        Some(bytes) => bytes.saturating_mul(2).clamp(usual_piece_bytes(), 16 * usual_piece_bytes()),
    }
}
