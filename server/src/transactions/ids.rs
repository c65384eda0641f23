//! Keeps the transactional ids within their budget in the registry. Flink makes new ones for ever.
//!
//! Invariant: an id stays while it has an enlistment, and for the longest timeout after its last use, because
//! its producer may still repeat a commit. Beyond that, old ids make room for new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::Duration;

use stonelog_cluster::Change;
use stonelog_cluster::kafka::Values;
use tokio::time::Instant;

use super::eviction::{Candidate, choose, cost};
use super::metadata::TransactionMetadata;
use super::refusals::ask_again;
use super::stored::{id_in_enlisted_key, metadata_key};
use crate::budgets::prefixes::{Tally, prefix_of};
use crate::budgets::{Claimant, Portion, is_high};
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::registry::Registry;
use crate::registry::room::{ENLISTED, Fill, Kind, METADATA};
use crate::support::limits::TRANSACTIONAL_ID_LIFE;
use crate::support::system::spawn_blocking;

/// A count reads all ids. So after one that has made no room, a flood of refused ids waits this long for the next.
const RECOUNT: Duration = Duration::from_secs(2);
const IDS_PER_CHANGE: usize = 1024;

/// What a count of all ids has found.
#[derive(Debug, Clone, Default)]
struct Census {
    /// The size of the ids that stay, but that could make room.
    spare_bytes: usize,
    /// The prefix with the most ids that must stay.
    largest: Option<Portion>,
    /// Whether the ids are well below their limit after it.
    has_made_room: bool,
    /// The times of use that lie ahead of the clock, and when a count has first seen each.
    ahead: BTreeMap<i64, Instant>,
}

pub struct Ids {
    registry: Registry,
    longest_timeout: Duration,
    /// When the last count has ended. Whoever counts holds this lock.
    counted: tokio::sync::Mutex<Option<Instant>>,
    census: std::sync::Mutex<Census>,
}

/// Reads the ids in a copy of the registry.
struct Counter {
    values: Values,
    now: i64,
    /// The same time, by the clock that never jumps.
    began: Instant,
    known_ahead: BTreeMap<i64, Instant>,
    longest_timeout: Duration,
    most: usize,
}

impl Counter {
    /// How long an id was not used, at least. Notes a time that lies ahead of the clock in `ahead`.
    fn unused(&self, used_millis: i64, ahead: &mut BTreeMap<i64, Instant>) -> Duration {
        if used_millis <= self.now {
            return Duration::from_millis(self.now.abs_diff(used_millis));
        }
        // The clock has gone back. Such ids must not keep their room until it has caught up.
        let first_seen = self.known_ahead.get(&used_millis).copied().unwrap_or(self.began);
        ahead.insert(used_millis, first_seen);
        self.began - first_seen
    }

    /// Returns the ids to remove, too.
    fn count(&self) -> (Census, Vec<Candidate>) {
        let mut enlisted = BTreeSet::new();
        self.values.for_each(ENLISTED, |key, _| enlisted.extend(id_in_enlisted_key(key).map(String::from)));
        // An eviction goes below the limit, so that the next ids need none.
        let goal = self.most / 8 * 7;
        let is_short = self.values.size_of(METADATA).bytes > goal;

        let mut all = Tally::default();
        let mut needed = Tally::default();
        let mut expired = Vec::new();
        let mut candidates = Vec::new();
        let mut ahead = BTreeMap::new();
        self.values.for_each(METADATA, |key, bytes| {
            let id = key.strip_prefix(METADATA).unwrap_or(key);
            // A value of a newer release stays.
            let used_millis = TransactionMetadata::decode(bytes).map_or(self.now, |it| it.used_millis);
            let unused = self.unused(used_millis, &mut ahead);
            if unused <= self.longest_timeout || enlisted.contains(id) {
                needed.add(prefix_of(id), cost(id));
            } else if unused > TRANSACTIONAL_ID_LIFE {
                return expired.push(Candidate { used_millis, id: id.to_string() });
            } else if is_short {
                candidates.push(Candidate { used_millis, id: id.to_string() });
            }
            all.add(prefix_of(id), cost(id));
        });

        let bytes: usize = all.amounts().sum();
        let evicted = choose(candidates, &all, self.most, bytes.saturating_sub(goal));
        let freed: usize = evicted.iter().map(|candidate| cost(&candidate.id)).sum();
        let spare_bytes = bytes - freed - needed.amounts().sum::<usize>();
        expired.extend(evicted);
        for Candidate { id, used_millis } in &expired {
            debug_assert!(!enlisted.contains(id), "nothing would end the transaction of {id}");
            debug_assert!(
                self.unused(*used_millis, &mut BTreeMap::new()) > self.longest_timeout,
                "{id} may still repeat a commit"
            );
        }
        let has_made_room = bytes - freed <= goal;
        (Census { spare_bytes, largest: needed.largest(), has_made_room, ahead }, expired)
    }
}

impl Ids {
    pub fn new(registry: Registry, longest_timeout: Duration) -> Ids {
        Ids { registry, longest_timeout, counted: Default::default(), census: Default::default() }
    }

    fn census(&self) -> std::sync::MutexGuard<'_, Census> {
        self.census.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts only the ids that must stay. The others fill the budget of any cluster with Flink, and do no harm.
    pub async fn usage(&self) -> Result<(Fill, Option<Portion>), Code> {
        let needed = || {
            let fill = self.registry.fill(Kind::TransactionalIds)?;
            Ok::<_, Code>(Fill { used: fill.used.saturating_sub(self.census().spare_bytes), ..fill })
        };
        // The last count may be from an earlier term. No warning may rest on that.
        let estimate = needed()?;
        if is_high(estimate.used, estimate.most) {
            self.evict_unless_counted(5 * RECOUNT).await?;
        }
        Ok((needed()?, self.census().largest.clone()))
    }

    async fn evict_unless_counted(&self, within: Duration) -> Result<(), Code> {
        let mut counted = self.counted.lock().await;
        if counted.is_none_or(|time| time.elapsed() >= within) {
            self.evict().await.map_err(ask_again)?;
            *counted = Some(Instant::now());
        }
        Ok(())
    }

    /// Makes room for a new id.
    pub async fn admit(&self, id: &str) -> Result<(), Code> {
        let fill = || self.registry.fill(Kind::TransactionalIds).map(|fill| fill.plus(cost(id)));
        if fill()?.is_exceeded() {
            let mut counted = self.counted.lock().await;
            let is_due = self.census().has_made_room || counted.is_none_or(|time| time.elapsed() >= RECOUNT);
            // Another request may have made room while this one has waited.
            if is_due && fill()?.is_exceeded() {
                self.evict().await.map_err(ask_again)?;
                *counted = Some(Instant::now());
            }
        }
        let fill = fill()?;
        let claimant = || {
            let culprit = self.census().largest.clone().filter(|largest| largest.amount > fill.most / 2);
            let is_other = culprit.is_some_and(|culprit| culprit.name != prefix_of(id));
            Some(if is_other { Claimant::Bystander } else { Claimant::Newcomer })
        };
        self.registry.admit(fill, id, claimant)
    }

    pub async fn expire(&self) -> Answer<()> {
        let failed = |code| Refusal::new(code, "the transactional ids could not be counted");
        self.evict_unless_counted(RECOUNT).await.map_err(failed)
    }

    /// Removes the expired ids, and others if room is short.
    async fn evict(&self) -> Answer<()> {
        let stopping = |code| Refusal::new(code, "this node is stopping");
        let counter = Counter {
            values: self.registry.log.all_values()?,
            now: self.registry.now_millis(),
            began: Instant::now(),
            known_ahead: self.census().ahead.clone(),
            longest_timeout: self.longest_timeout,
            most: self.registry.fill(Kind::TransactionalIds).map_err(stopping)?.most,
        };
        let values = counter.values.clone();
        let counted = spawn_blocking(move || counter.count()).await;
        let (mut census, going) = counted.map_err(|_| stopping(codes::NOT_COORDINATOR))?;
        for some in going.chunks(IDS_PER_CHANGE) {
            let mut change = Change::default();
            for key in some.iter().map(|candidate| metadata_key(&candidate.id)) {
                change = change.only_if(&key, values.get(&key)).set(key, None);
            }
            // The change fails if one of the ids is in use again. The next count tries the others.
            census.has_made_room &= self.registry.log.change(change).await?;
        }
        *self.census() = census;
        Ok(())
    }
}
