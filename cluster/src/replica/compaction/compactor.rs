//! Decides when the leader compacts a log, runs the pass, and says why it waits.
//!
//! Invariant: the state decides whether a piece counts (`Kept::take`). So a pass may end at any step,
//! and any leader may resume it. Invariant: a node runs one pass at a time.

use std::io;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::files::space::Space;
use crate::format::messages::wire::{Answer, Proposed};
use crate::format::operation::Operation;
use crate::format::parts::kept::{Kept, THIS_PASS, bytes_of, from_offset, share};
use crate::format::state::Outcome;
use crate::replica::compaction::pass::Pass;
use crate::replica::consensus::admission::Proposal;
use crate::replica::storage::machine::{Activity, Applied, Progress, Raft};
use crate::replica::storage::store::Store;
use crate::support::compaction::{Compaction, WHOLE};
use crate::support::io::is_damage;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// A pass leaves the records of this many milliseconds alone, so that a reader at the end of the log
/// sees every one. It spares no more than a segment of them.
const HEAD_MILLIS: u64 = if cfg!(test) { 200 } else { 5000 };
/// The size of a piece while a few appends wait behind it. See [`piece_bytes`].
fn usual_piece_bytes() -> u64 {
    small_in_tests(256, 256 << 10)
}

/// A large log has larger pieces, because the state lists them all.
const USUAL_PIECES: u64 = 16 << 10;
const LARGEST_PIECE: u64 = 8 << 20;
/// After a failure, the next attempt waits this many times as long as the failed one took.
const BACKOFF: u32 = 10;

#[derive(Debug, Clone)]
pub(crate) struct Compactor {
    pub(crate) config: Arc<Config>,
    pub(crate) raft: Raft,
    pub(crate) applied: Arc<Applied>,
    pub(crate) store: Arc<Store>,
    pub(crate) space: Arc<Space>,
    pub(crate) proposer: mpsc::Sender<Box<Proposal>>,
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
        let mut begun = None;
        let activity = match self.compact(&mut begun).await {
            Ok(()) => Activity::Waits("the last pass has just ended"),
            Err(activity) => activity,
        };
        let before = self.show(activity.clone());
        if let Activity::Blocked(why) = activity {
            if !matches!(before, Activity::Blocked(_)) {
                tracing::warn!(name: "stonelog.cluster.compaction_blocked", why, "compaction waits");
            }
            sleep(begun.map_or(Duration::ZERO, |begun: Instant| begun.elapsed() * BACKOFF)).await;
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

    fn progress(&self) -> Progress {
        *self.applied.progress().borrow()
    }

    async fn plan(&self) -> Result<Pass, Activity> {
        self.term()?;
        let (kept, now) = {
            let state = self.applied.state();
            (state.kept.clone(), Progress::of(&state))
        };
        let policy = kept.policy.filter(|_| !now.is_partial).ok_or(Activity::Unknown)?;
        let (store, config, start) = (self.store.clone(), self.config.clone(), self.store.indexes().start);
        let planned = self.store.io.run(move || {
            let goal = goal(&store, &config, &kept, policy, now)?;
            Ok(goal.map(|goal| Pass::new(kept, now, goal, &*config.disk)))
        });
        match planned.await {
            // A purge has removed an entry under the plan.
            Err(_) if self.store.indexes().start != start => Err(Activity::Unknown),
            planned => planned?.map_err(Activity::Waits),
        }
    }

    /// Sets `begun` when the work begins.
    async fn compact(&self, begun: &mut Option<Instant>) -> Result<(), Activity> {
        let mut pass = self.plan().await?;
        let _turn = match self.space.passes.try_lock() {
            Ok(turn) => turn,
            Err(_) => {
                self.show_attempt(Activity::Waits("this node compacts another log"));
                let turn = self.space.passes.lock().await;
                pass = self.plan().await?;
                turn
            }
        };
        let (started, term) = (*begun.insert(Instant::now()), self.term()?);
        self.check_room(pass.needs()).await?;
        while !pass.is_mapped() {
            self.show_attempt(Activity::Runs(pass.percent()));
            (pass, _) = self.step(pass, |pass, store, now| pass.map(store, now)).await?;
        }
        self.check_room(pass.needs()).await?;
        self.copy(pass, term).await?;
        let (end, bytes) = {
            let kept = &self.applied.state().kept;
            (kept.end(), bytes_of(&kept.pieces))
        };
        tracing::debug!(name: "stonelog.cluster.compacted", end, bytes, took = ?started.elapsed(), "a pass has ended");
        Ok(())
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

    async fn check_room(&self, bytes: u64) -> Result<(), Activity> {
        let space = self.space.clone();
        match self.store.io.run(move || Ok(space.missing_for(bytes))).await? {
            0 => Ok(()),
            _ if broken(Rule::RoomForCopy) => Ok(()),
            missing => Err(Activity::Blocked(format!(
                "the disk has no room for a second copy of the survivors. Free {} MiB",
                missing.div_ceil(1 << 20)
            ))),
        }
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

/// Estimates the size of this many records that no pass has seen.
pub(crate) fn dirty_bytes(store: &Store, kept: &Kept, records: u64) -> u64 {
    if kept.dirty.1 > 0 || records == 0 {
        return share(kept.dirty.0, records, kept.dirty.1);
    }
    let (all, offsets) =
        (store.segments().iter().map(|segment| segment.length).sum::<u64>(), store.offsets());
    share(all.saturating_sub(bytes_of(&kept.pieces)), records, offsets.end - offsets.start).max(records)
}

/// The offset up to which a pass should go now, or why none is due.
fn goal(
    store: &Store,
    config: &Config,
    kept: &Kept,
    policy: Compaction,
    now: Progress,
) -> io::Result<Result<u64, &'static str>> {
    let (pieces, millis) = (from_offset(&kept.pieces, now.first_offset), config.disk.now_millis());
    let tombstone =
        pieces.iter().find_map(|piece| piece.tombstone).filter(|(at, _)| at + 1 < now.next_offset);
    let has_expired = tombstone.is_some_and(|(_, first_kept)| {
        let first_kept = if first_kept == THIS_PASS { kept.millis } else { first_kept };
        first_kept.max(1).saturating_add(policy.tombstone_millis) <= millis
    });
    let (is_urgent, front) = (has_expired || !kept.pending.is_empty(), now.front());
    let is_worth = |end: u64| {
        let dirty = dirty_bytes(store, kept, end.saturating_sub(front));
        let is_dirty =
            dirty > share(dirty.saturating_add(bytes_of(pieces)), policy.ratio.into(), WHOLE.into());
        end > front && (kept.has_more || is_dirty)
    };
    let older_than = |age: u64| match millis.checked_sub(age) {
        Some(time) if age > 0 => store.written_since(Duration::from_millis(time)),
        time => Ok(if time.is_some() { now.end } else { 0 }),
    };
    // A damaged entry here only delays the pass.
    let offset = |index| store.offset_at(index, now).map(|offset| offset.max(front));
    if !is_urgent && front >= now.next_offset {
        return Ok(Err("there are no new records"));
    }
    let is_late = offset(older_than(policy.max_lag_millis)?)? > front;
    if !is_urgent && !is_late && !is_worth(now.next_offset) {
        return Ok(Err("the new records are below the dirty ratio"));
    }
    let mut behind = store.segments().iter().map(|segment| segment.length).sum::<u64>();
    let sealed = store.segments().into_iter().take_while(|segment| {
        behind = behind.saturating_sub(segment.length);
        behind >= config.segment_bytes
    });
    let head = older_than(HEAD_MILLIS.min(policy.max_lag_millis))?.max(sealed.last().map_or(0, |it| it.end));
    let lag = if broken(Rule::YoungRecordsStay) { 0 } else { policy.min_lag_millis };
    match offset(head.min(older_than(lag)?))? {
        goal if is_urgent || (is_late && goal > front) || is_worth(goal) => Ok(Ok(goal)),
        _ => Ok(Err("the new records are too young")),
    }
}
