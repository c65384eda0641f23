//! Keeps the transactional ids within their share of the registry. Flink makes new ones for ever.
//!
//! Invariant: an id stays for the longest timeout after its last use, because its producer may still repeat
//! a commit. Beyond that, the oldest ids make room for new ones.

use std::collections::BTreeSet;
use std::time::Duration;

use stonelog_cluster::Change;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::metadata::TransactionMetadata;
use super::refusals::{ask_again, refuse};
use super::stored::{Values, metadata_key};
use crate::protocol::codes::{self, Answer, Code};
use crate::registry::Registry;
use crate::support::limits::{TRANSACTIONAL_ID_LIFE, TRANSACTIONAL_IDS_BYTES};
use crate::support::system::now_millis;

/// A count reads all ids. So even a flood of refused ids causes only one in this time.
const RECOUNT: Duration = Duration::from_secs(1);
/// An eviction goes down to this size, so that the next ids need none.
const EVICTED_BYTES: usize = TRANSACTIONAL_IDS_BYTES / 8 * 7;
const IDS_PER_CHANGE: usize = 1024;

/// What the registry counts for an id.
fn cost(id: &str) -> usize {
    id.len() + 110
}

fn unused_for(metadata: &TransactionMetadata, now: i64) -> Duration {
    let millis = now.saturating_sub(metadata.used_millis).max(0);
    Duration::from_millis(millis.unsigned_abs())
}

pub struct Ids {
    registry: Registry,
    longest_timeout: Duration,
    usage: Mutex<Option<Usage>>,
}

#[derive(Clone, Copy)]
struct Usage {
    /// With all ids that were admitted since the count.
    bytes: usize,
    counted: Instant,
    /// In another term, another coordinator may have admitted ids.
    term: Option<u64>,
}

impl Usage {
    fn has_room_for(&self, id: &str) -> bool {
        self.bytes + cost(id) <= TRANSACTIONAL_IDS_BYTES
    }
}

impl Ids {
    pub fn new(registry: Registry, longest_timeout: Duration) -> Ids {
        Ids { registry, longest_timeout, usage: Mutex::default() }
    }

    fn term(&self) -> Option<u64> {
        self.registry.term_in(&self.registry.log)
    }

    /// Makes room for a new id.
    pub async fn admit(&self, id: &str) -> Result<(), Code> {
        let mut known = self.usage.lock().await;
        let is_usable = |usage: &Usage| {
            usage.term == self.term() && (usage.has_room_for(id) || usage.counted.elapsed() < RECOUNT)
        };
        let usage = match known.filter(is_usable) {
            Some(usage) => usage,
            None => self.evict().await.map_err(ask_again)?,
        };
        *known = Some(usage);
        if !usage.has_room_for(id) {
            let why = "there are too many recent transactional ids. Reuse ids, or lower --transaction-max-timeout-ms";
            return Err(refuse(codes::POLICY_VIOLATION, why).code);
        }
        *known = Some(Usage { bytes: usage.bytes + cost(id), ..usage });
        Ok(())
    }

    pub async fn expire(&self) -> Answer<()> {
        let mut known = self.usage.lock().await;
        *known = Some(self.evict().await?);
        Ok(())
    }

    /// Removes the expired ids, and the oldest ones if room is short.
    async fn evict(&self) -> Answer<Usage> {
        let now = now_millis();
        let mut ids = self.registry.all_metadata()?;
        let mut bytes: usize = ids.iter().map(|(id, _)| cost(id)).sum();

        let unfinished: BTreeSet<String> = self.registry.unfinished()?.into_iter().map(|it| it.id).collect();
        ids.retain(|(id, metadata)| {
            !unfinished.contains(id) && unused_for(metadata, now) > self.longest_timeout
        });
        ids.sort_by_key(|(_, metadata)| metadata.used_millis);
        for oldest in ids.chunks(IDS_PER_CHANGE) {
            bytes -= self.evict_some(oldest, bytes, now).await?;
        }
        Ok(Usage { bytes, counted: Instant::now(), term: self.term() })
    }

    /// All ids take `bytes`. Returns how many of those are freed.
    async fn evict_some(
        &self,
        ids: &[(String, TransactionMetadata)],
        bytes: usize,
        now: i64,
    ) -> Answer<usize> {
        let mut change = Change::default();
        let mut freed = 0;
        for (id, metadata) in ids {
            debug_assert!(unused_for(metadata, now) > self.longest_timeout, "{id} may still repeat a commit");
            if bytes - freed > EVICTED_BYTES || unused_for(metadata, now) > TRANSACTIONAL_ID_LIFE {
                change =
                    change.only_if(metadata_key(id), Some(metadata.encode())).set(metadata_key(id), None);
                freed += cost(id);
            }
        }
        if freed == 0 {
            return Ok(0);
        }
        // The change fails if one of the ids is in use again. The next count tries the others.
        let is_stored = self.registry.log.change(change).await?;
        Ok(if is_stored { freed } else { 0 })
    }
}
