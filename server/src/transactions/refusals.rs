//! The refusals that all steps of a transaction share.
//!
//! Invariant: a full registry or disk refuses only what begins something. What ends a transaction may use
//! the reserves.

use std::sync::LazyLock;

use crate::protocol::codes::{self, Code, Refusal};
use crate::registry::Registry;
use crate::security::log_limit::LogLimit;

/// A request gives up after this many changes whose metadata was stale.
pub const ATTEMPTS: usize = 5;

/// Most answers have no room for a message, so the log says why.
pub fn refuse(code: Code, why: impl Into<String>) -> Refusal {
    static LOG: LazyLock<LogLimit> = LazyLock::new(LogLimit::default);
    let refusal = Refusal::new(code, why);
    if LOG.admit(refusal.message.clone()).is_some() {
        tracing::warn!(why = refusal.message, "a transaction is refused");
    }
    refusal
}

/// A change may have happened although it has failed. So every failure must make the client ask again.
pub fn ask_again<E>(_: E) -> Code {
    codes::NOT_COORDINATOR
}

/// Fails while a full disk keeps the registry from taking what begins something.
pub fn check_disk(registry: &Registry) -> Result<(), Code> {
    if registry.log.lacks_space().map_err(ask_again)? {
        let why = "the disk is full. Delete records, or add space";
        return Err(refuse(codes::COORDINATOR_NOT_AVAILABLE, why).code);
    }
    Ok(())
}
