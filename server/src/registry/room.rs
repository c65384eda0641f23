//! Keeps each kind of value within its budget in the registry, so that no program takes the room of the others.
//!
//! Invariant: the coordinator checks a budget before it queues a change. Once the registry's own limit is lifted,
//! nothing else refuses one. So what ends a transaction, and a new topic, always fit.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use stonelog_cluster::Node;
use stonelog_cluster::kafka::{LARGE_STATES_LEVEL, Values};
use tokio::time::Instant;

use super::Registry;
use crate::budgets::{Claimant, Limit};
use crate::protocol::codes::{self, Answer, Code};
use crate::support::limits::{
    GROUPS, MEMBERS_BYTES, OFFSETS_BYTES, OLD_REGISTRY_BYTES, OLD_TRANSACTIONAL_IDS_BYTES,
    TRANSACTIONAL_IDS_BYTES, TRANSACTIONS_BYTES,
};

/// How the names of the values with a budget begin.
pub const GROUP: &str = "group/";
pub const OFFSET: &str = "offset/";
pub const PENDING: &str = "pending/";
pub const METADATA: &str = "transaction/";
pub const ENLISTED: &str = "enlisted/";

/// A measurement looks at each page. It holds for this long, unless the registry's size changes much.
const SHELF_LIFE: Duration = Duration::from_secs(1);

/// The budgets of the registry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Groups,
    Offsets,
    Members,
    TransactionalIds,
    Transactions,
    /// All values, while the registry has a limit of its own.
    All,
}

impl Kind {
    pub fn limit(self) -> Limit {
        match self {
            Kind::Groups => Limit::Groups,
            Kind::Offsets => Limit::Offsets,
            Kind::Members => Limit::Members,
            Kind::TransactionalIds => Limit::TransactionalIds,
            Kind::Transactions => Limit::Transactions,
            Kind::All => Limit::Registry,
        }
    }

    fn most(self, values: &Values) -> usize {
        match self {
            Kind::Groups => GROUPS,
            Kind::Offsets => OFFSETS_BYTES,
            Kind::Members => MEMBERS_BYTES,
            Kind::TransactionalIds if values.is_unlimited() => TRANSACTIONAL_IDS_BYTES,
            Kind::TransactionalIds => OLD_TRANSACTIONAL_IDS_BYTES,
            Kind::Transactions => TRANSACTIONS_BYTES,
            Kind::All => OLD_REGISTRY_BYTES,
        }
    }

    fn measure(self, values: &Values) -> usize {
        match self {
            // The coordinator of groups counts these in its memory, because it stores them only later.
            Kind::Groups | Kind::Members => 0,
            Kind::Offsets => values.size_of(OFFSET).stored,
            Kind::TransactionalIds => values.size_of(METADATA).bytes,
            Kind::Transactions => values.size_of(ENLISTED).bytes + values.size_of(PENDING).bytes,
            Kind::All if values.is_unlimited() => 0,
            Kind::All => values.size().bytes,
        }
    }
}

/// How full a budget is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    pub kind: Kind,
    pub used: usize,
    pub most: usize,
}

impl Fill {
    /// Adds what the registry does not have yet.
    pub fn plus(self, more: usize) -> Fill {
        Fill { used: self.used + more, ..self }
    }

    pub fn is_exceeded(self) -> bool {
        self.used > self.most
    }
}

#[derive(Debug, Clone, Copy)]
struct Measurement {
    used: usize,
    time: Instant,
    /// The size of all values then.
    total: usize,
}

/// The last measurement of each budget.
#[derive(Debug, Default)]
pub struct Measurements(Mutex<BTreeMap<Kind, Measurement>>);

impl Measurements {
    fn fill(&self, kind: Kind, values: &Values) -> Fill {
        let most = kind.most(values);
        let total = values.size().bytes;
        let holds =
            |old: &Measurement| old.time.elapsed() < SHELF_LIFE && old.total.abs_diff(total) < most / 256;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(old) = all.get(&kind).filter(|old| kind != Kind::All && holds(old)) {
            return Fill { kind, used: old.used, most };
        }
        let used = kind.measure(values);
        all.insert(kind, Measurement { used, time: Instant::now(), total });
        Fill { kind, used, most }
    }
}

impl Registry {
    /// Only the coordinator may rely on this.
    pub fn fill(&self, kind: Kind) -> Result<Fill, Code> {
        self.log
            .with_values(|values| self.measurements.fill(kind, values))
            .map_err(|_| codes::NOT_COORDINATOR)
    }

    /// Fails unless `name` may fill a budget this far, and the registry has room.
    ///
    /// Only a full budget asks for the `claimant`. `None` means that it needs no more room after all.
    pub fn admit(&self, fill: Fill, name: &str, claimant: impl Fn() -> Option<Claimant>) -> Result<(), Code> {
        for fill in [fill, self.fill(Kind::All)?] {
            let Some(claimant) = fill.is_exceeded().then(&claimant).flatten() else { continue };
            if fill.used > claimant.allowance(fill.most) {
                self.refusals.note(fill.kind.limit(), claimant, name);
                // Clients show this code to their users. They would repeat most others in silence.
                return Err(codes::POLICY_VIOLATION);
            }
        }
        Ok(())
    }

    /// Lifts the registry's own limit, once all nodes are upgraded. Call this regularly.
    pub async fn lift_limit(&self, node: &Node) -> Answer<()> {
        let may_lift = node.level() >= LARGE_STATES_LEVEL && self.term_in(&self.log).is_some();
        if may_lift && !self.log.with_values(Values::is_unlimited)? {
            self.log.lift_limit_of_values().await?;
        }
        Ok(())
    }
}
