//! Logs that a shared limit has refused a client, and remembers that for `status` and the metrics.
//!
//! Invariant: most answers have no room for a reason, so each refusal passes through here.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::{Claimant, Limit};

/// A limit counts as refusing for this long after a refusal. The log gets one line in this time.
const MEMORY: Duration = Duration::from_secs(if cfg!(test) { 10 } else { 60 });

#[derive(Debug, Clone, Copy)]
struct Times {
    refused: Instant,
    logged: Instant,
}

#[derive(Debug, Default)]
pub struct Refusals(Mutex<BTreeMap<(Limit, Claimant), Times>>);

impl Refusals {
    fn times(&self) -> MutexGuard<'_, BTreeMap<(Limit, Claimant), Times>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `name` says who is refused.
    pub fn note(&self, limit: Limit, claimant: Claimant, name: &str) {
        let now = Instant::now();
        let mut times = self.times();
        let logged = times.get(&(limit, claimant)).map(|times| times.logged);
        let logged = logged.filter(|logged| now - *logged < MEMORY);
        times.insert((limit, claimant), Times { refused: now, logged: logged.unwrap_or(now) });
        drop(times);
        if logged.is_some() {
            return;
        }
        let wording = limit.wording();
        let whom = if claimant == Claimant::Running { "a running program" } else { "a newcomer" };
        tracing::warn!(
            refused = ?name,
            advice = wording.advice,
            "the limit of {} refuses {whom}. Run `stonelogd status`",
            wording.what
        );
    }

    /// The most established claimant that the limit has refused lately.
    pub fn recent(&self, limit: Limit) -> Option<Claimant> {
        let times = self.times();
        let recent =
            times.iter().filter(|((own, _), times)| *own == limit && times.refused.elapsed() < MEMORY);
        recent.map(|((_, claimant), _)| *claimant).max()
    }
}
