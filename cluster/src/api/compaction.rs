//! Switches compaction on and off, and reports on it.
//!
//! Invariant: a log for which nobody has wished compaction gets no entry of format level 6.

use std::sync::PoisonError;

use crate::api::log::ReplicatedLog;
use crate::format::messages::inquiry::OwnLimits;
use crate::format::operation::Operation;
use crate::format::parts::kept::{COMPACTION_LEVEL, bytes_of, from_offset, level_of};
use crate::format::state::{CATALOGUE, Outcome};
use crate::host::router::unexpected;
use crate::replica::group::Group;
use crate::replica::storage::machine::Activity;
use crate::support::compaction::Compaction;
use crate::support::error::{Error, Result};
use crate::support::retention::Retention;

/// How far the compaction of a log has come. See [`LogStatus::compaction`](crate::LogStatus::compaction).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CompactionStatus {
    /// The number of finished passes.
    pub passes: u64,
    /// The records below this offset are compacted.
    pub end: u64,
    /// The number of survivors below `end`. A truncation lowers it in steps.
    pub kept_records: u64,
    /// Their size.
    pub kept_bytes: u64,
    /// When the last pass ended, in milliseconds since the Unix epoch.
    pub finished_millis: Option<u64>,
    /// How far the running pass has come. Only the leader fills this field and the next two.
    pub percent: Option<u8>,
    /// Why no pass runs.
    pub waits: Option<String>,
    /// Whether a pass is due, but a full disk or damage stops it.
    pub is_blocked: bool,
}

impl CompactionStatus {
    pub(super) fn of(group: &Group, leads: bool) -> Option<CompactionStatus> {
        let activity = group.applied.activity.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let state = group.applied.state();
        let (kept, pieces) = (&state.kept, from_offset(&state.kept.pieces, state.first_offset));
        let (percent, waits, is_blocked) = match activity {
            _ if kept.policy.is_none() && kept.passes == 0 => return None,
            _ if !leads => (None, None, false),
            _ if kept.policy.is_none() => (None, Some("compaction is off".to_string()), false),
            Activity::Unknown => (None, None, false),
            Activity::Waits(why) => (None, Some(why.to_string()), false),
            Activity::Blocked(why) => (None, Some(why), true),
            Activity::Runs(percent) => (Some(percent), None, false),
        };
        Some(CompactionStatus {
            passes: kept.passes,
            end: kept.end(),
            kept_records: pieces.iter().map(|piece| u64::from(piece.records)).sum(),
            kept_bytes: bytes_of(pieces),
            finished_millis: (kept.passes > 0).then_some(kept.millis),
            percent,
            waits,
            is_blocked,
        })
    }

    pub(super) fn report(&self, labels: &[(&'static str, String); 1]) {
        let gauges = [
            ("stonelog_cluster_compaction_passes", self.passes as f64),
            ("stonelog_cluster_compaction_end", self.end as f64),
            ("stonelog_cluster_compaction_kept_bytes", self.kept_bytes as f64),
            ("stonelog_cluster_compaction_percent", self.percent.map_or(-1.0, f64::from)),
            ("stonelog_cluster_compaction_blocked", self.is_blocked.into()),
        ];
        gauges.into_iter().for_each(|(name, value)| metrics::gauge!(name, labels).set(value));
    }
}

impl ReplicatedLog {
    /// Makes all nodes compact this log by key. `None` ends that, but brings no record back.
    ///
    /// The log then takes only records with a key, from [`ReplicatedLog::send`]. Earlier records without
    /// a key stay. Retention still applies, and compaction waits for no [`Consumer`](crate::Consumer).
    ///
    /// # Errors
    /// Returns [`Error::Config`] if the options contradict each other, and [`Error::Refused`] while a
    /// member has a format level below 6. For other errors, see [`ReplicatedLog::read_latest`].
    pub async fn set_compaction(&self, compaction: Option<Compaction>) -> Result<()> {
        if compaction.is_some() || self.compaction().await?.is_some() {
            self.compact(compaction, None).await?;
        }
        Ok(())
    }

    /// The options from [`ReplicatedLog::set_compaction`].
    ///
    /// # Errors
    /// The same errors as [`ReplicatedLog::read_latest`].
    pub async fn compaction(&self) -> Result<Option<Compaction>> {
        Ok(self.limits().await?.compaction)
    }

    /// Like [`ReplicatedLog::set_retention_from`], but sets the compaction in the same step. Only
    /// `stonelogd` calls this.
    ///
    /// # Errors
    /// Those of `wanted`, and of [`ReplicatedLog::set_compaction`].
    #[doc(hidden)]
    pub async fn set_cleanup_from<E: From<Error>>(
        &self,
        wanted: impl Future<Output = Result<(Option<Retention>, Option<Compaction>), E>>,
    ) -> Result<bool, E> {
        let OwnLimits { version, compaction: before, .. } = self.limits().await?;
        let (retention, compaction) = wanted.await?;
        retention.as_ref().map_or(Ok(()), Retention::check)?;
        Ok(match compaction.or(before) {
            None => self.retain_if(version, retention).await?,
            Some(_) => self.compact(compaction, Some((version, retention))).await?,
        })
    }

    async fn compact(
        &self,
        policy: Option<Compaction>,
        limits: Option<(u64, Option<Retention>)>,
    ) -> Result<bool> {
        policy.as_ref().map_or(Ok(()), Compaction::check)?;
        let (mut level, deadline) = (self.host().shared.peers.level(), self.deadline());
        if level < level_of(policy) {
            let (catalogue, _) = self.host().router.latest(CATALOGUE, deadline).await?;
            level = catalogue.applied.state().catalogue.level().unwrap_or(level);
        }
        // An older leader cannot even refuse the operation.
        if level < COMPACTION_LEVEL {
            let why = "a member runs an older version of Stonelog, which cannot compact. Upgrade all members";
            return Err(Error::Refused(why.to_string()));
        }
        // Topics must stay usable during an upgrade. `stonelogd` adds the active segment afterwards.
        let policy = match level < level_of(policy) {
            true => policy.map(|policy| Compaction { active: None, ..policy }),
            false => policy,
        };
        match self.operate(Operation::Compact(Box::new((policy, limits))), deadline).await? {
            Outcome::Done => Ok(true),
            Outcome::Moved(_) => Ok(false),
            outcome => Err(unexpected(&outcome)),
        }
    }
}
