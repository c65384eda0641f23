//! Keeps deleted entries on the disk until the archive has them.
//!
//! Invariant: they never take more space than is still free. So a dead bucket never fills the disk.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::files::space::Space;
use crate::format::messages::inquiry::ByLog;
use crate::replica::storage::store::Store;
use crate::support::io::is_damage;
use crate::support::lock;
use crate::support::rules::{Rule, broken};

/// Unless the disk is full, a deleted log of any size may wait this long. It does not grow.
const GRACE: Duration = Duration::from_secs(120);

const MOST_ABANDONED: usize = 4096;

const SHORT: &str = "the disk is short of space";
const DAMAGED: &str = "this copy is damaged";

fn warn_of_loss(log: &str, why: &str) {
    tracing::warn!(log, why, "deleted records leave this node before the archive has them");
}

#[derive(Debug, Default)]
struct Known {
    archived: ByLog,
    learned: Option<Instant>,
    /// The bytes that each log would have freed.
    held: ByLog,
    /// The committed entries of each deleted log that waits, and since when.
    deleted: BTreeMap<String, (Range<u64>, Instant)>,
    /// Since when each deleted log has failed to open.
    unreadable: BTreeMap<String, Instant>,
    /// The last deleted logs that have gone before the archive had them, each with its committed end.
    abandoned: VecDeque<(String, u64)>,
}

impl Known {
    fn abandon(&mut self, key: &str, end: u64, why: &str) {
        warn_of_loss(key, why);
        if self.abandoned.len() == MOST_ABANDONED {
            self.abandoned.pop_front();
        }
        self.abandoned.push_back((key.to_string(), end));
    }
}

/// All logs go by their keys.
#[derive(Debug)]
pub(crate) struct Holds {
    is_on: bool,
    space: Arc<Space>,
    known: Mutex<Known>,
}

impl Holds {
    pub(crate) fn new(is_archived: bool, space: Arc<Space>) -> Holds {
        Holds { is_on: is_archived && !broken(Rule::DeletionsWaitForArchive), space, known: Mutex::default() }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on
    }

    /// Notes the index after the archived entries, for each log that the archive wants.
    pub(crate) fn learn(&self, archived: ByLog) {
        let mut known = lock(&self.known);
        (known.archived, known.learned) = (archived, Some(Instant::now()));
    }

    fn has_room(&self) -> bool {
        let held: u64 = lock(&self.known).held.values().sum();
        !self.space.is_full() && held <= self.space.room()
    }

    pub(crate) fn deleted(&self) -> BTreeMap<String, Range<u64>> {
        lock(&self.known).deleted.iter().map(|(key, (entries, _))| (key.clone(), entries.clone())).collect()
    }

    /// Lets the files of a deleted log go. Returns whether they were waiting.
    pub(crate) fn give_up(&self, key: &str) -> bool {
        let mut known = lock(&self.known);
        let Some((entries, _)) = known.deleted.get_mut(key) else { return false };
        let end = std::mem::replace(entries, 0..0).end;
        known.abandon(key, end, DAMAGED);
        true
    }

    /// The deleted logs that this node has given up since its start, each with its committed end.
    pub(crate) fn abandoned(&self) -> Vec<(String, u64)> {
        lock(&self.known).abandoned.iter().cloned().collect()
    }

    /// Whether a deleted log that cannot be read gets another try. A lack of handles, for example, passes.
    fn retries(&self, key: &str, error: &io::Error, since: Instant) -> bool {
        if error.kind() == io::ErrorKind::NotFound {
            return false;
        }
        let is_lasting = is_damage(error) || error.kind() == io::ErrorKind::InvalidData;
        if is_lasting || self.space.is_full() || since.elapsed() >= GRACE {
            warn_of_loss(key, &error.to_string());
            return false;
        }
        lock(&self.known).unreadable.insert(key.to_string(), since);
        true
    }

    /// Whether the files of a deleted log must stay. `measure` returns its committed entries and its size. Blocks.
    pub(crate) fn keeps(&self, key: &str, measure: impl FnOnce() -> io::Result<(Range<u64>, u64)>) -> bool {
        if !lock(&self.known).deleted.contains_key(key) {
            let unreadable = lock(&self.known).unreadable.remove(key);
            let (entries, bytes) = match measure() {
                Ok(measured) => measured,
                Err(error) => return self.retries(key, &error, unreadable.unwrap_or_else(Instant::now)),
            };
            let mut known = lock(&self.known);
            known.deleted.insert(key.to_string(), (entries, Instant::now()));
            known.held.insert(key.to_string(), bytes);
        }
        let (has_room, mut known) = (self.has_room(), lock(&self.known));
        let Some((entries, since)) = known.deleted.get(key).cloned() else { return false };
        let is_wanted =
            known.archived.get(key).map_or(known.learned <= Some(since), |end| *end < entries.end);
        let can_wait = has_room || since.elapsed() < GRACE && !self.space.is_full();
        if is_wanted && !can_wait {
            known.abandon(key, entries.end, SHORT);
        }
        let stays = is_wanted && can_wait;
        if !stays {
            known.deleted.remove(key);
            known.held.remove(key);
        }
        stays
    }
}

/// The hold on one running log.
#[derive(Debug)]
pub(crate) struct Hold {
    holds: Arc<Holds>,
    key: Arc<str>,
}

impl Hold {
    pub(crate) fn new(holds: Arc<Holds>, key: Arc<str>, store: &Store) -> Hold {
        if holds.is_on {
            store.purge_limit.store(0, Ordering::Relaxed);
        }
        Hold { holds, key }
    }

    /// The index below which entries may go now, if those below `wanted` are deleted. Blocks.
    pub(crate) fn allow(&self, store: &Store, wanted: u64) -> u64 {
        let Hold { holds, key } = self;
        if !holds.is_on {
            return wanted;
        }
        // The last archived entry stays, because it shows that the log continues the archive.
        let mut limit =
            lock(&holds.known).archived.get(&**key).map_or(0, |end| end.saturating_sub(1)).min(wanted);
        let freed = store.segments().into_iter().filter(|it| limit < it.end && it.end <= wanted);
        let bytes = freed.map(|segment| segment.length).sum();
        lock(&holds.known).held.insert(key.to_string(), bytes);
        let is_short = (bytes > 0 || holds.space.is_full()) && !holds.has_room();
        // The archive cannot get a damaged entry from here, and its deletion cures the log.
        let is_damaged = store.holes.wanted_from(limit).is_some_and(|index| index < wanted);
        if limit.max(store.indexes().start) < wanted && (is_short || is_damaged) {
            warn_of_loss(key, if is_short { SHORT } else { DAMAGED });
            lock(&holds.known).held.remove(&**key);
            limit = wanted;
        }
        store.purge_limit.fetch_max(limit, Ordering::Relaxed).max(limit).min(wanted)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut known = lock(&self.holds.known);
        if !known.deleted.contains_key(&*self.key) {
            known.held.remove(&*self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use io::ErrorKind::{InvalidData, NotFound, OutOfMemory};
    use stonelog::disk::sim::SimDisk;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_deleted_log_outlasts_a_passing_error_but_no_lasting_one() {
        let holds = Holds::new(true, Arc::new(Space::new(Arc::new(SimDisk::new(0)), "/".as_ref(), 0)));
        let keeps = |key, kind: io::ErrorKind| holds.keeps(key, || Err(kind.into()));
        assert!(!keeps("absent", NotFound) && !keeps("damaged", InvalidData));
        assert!(keeps("passing", OutOfMemory) && keeps("lasting", OutOfMemory));
        tokio::time::sleep(GRACE / 2).await;
        assert!(holds.keeps("passing", || Ok((0..7, 0))) && keeps("lasting", OutOfMemory));
        tokio::time::sleep(GRACE / 2).await;
        assert!(!keeps("lasting", OutOfMemory));
        assert_eq!(holds.deleted(), BTreeMap::from([("passing".to_string(), 0..7)]));
    }
}
