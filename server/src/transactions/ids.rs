//! Keeps the heads within their share of the registry. Flink makes new transactional ids for ever.
//!
//! Invariant: an id stays for the longest timeout after its last use, because its producer may still repeat
//! a commit. Beyond that, the oldest ids make room for new ones.

use std::collections::BTreeSet;
use std::time::Duration;

use stonelog_cluster::Change;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::head::Head;
use super::stored::{HEAD, Values, head_key};
use super::{refuse, unknown};
use crate::protocol::codes::{self, Answer, Code};
use crate::registry::Registry;
use crate::support::limits::{TRANSACTIONAL_ID_LIFE, TRANSACTIONAL_IDS_BYTES};
use crate::support::system::now_millis;

/// A count reads all heads. So even a flood of refused ids causes only one in this time.
const RECOUNT: Duration = Duration::from_secs(1);

/// What the registry counts for a head.
fn cost(id: &str) -> usize {
    id.len() + 110
}

pub struct Ids {
    registry: Registry,
    longest_timeout: Duration,
    count: Mutex<Option<Count>>,
}

#[derive(Clone, Copy)]
struct Count {
    /// With all ids that were admitted since.
    bytes: usize,
    taken: Instant,
    term: Option<u64>,
}

impl Ids {
    pub fn new(registry: Registry, longest_timeout: Duration) -> Ids {
        Ids { registry, longest_timeout, count: Mutex::default() }
    }

    /// Makes room for a new id.
    pub async fn admit(&self, id: &str) -> Result<(), Code> {
        let (mut known, term) = (self.count.lock().await, self.registry.term_in(&self.registry.log));
        let fits = |count: &Count| count.bytes + cost(id) <= TRANSACTIONAL_IDS_BYTES;
        let count = match known
            .filter(|count| count.term == term && (fits(count) || count.taken.elapsed() < RECOUNT))
        {
            Some(count) => known.insert(count),
            None => known.insert(self.evict().await.map_err(unknown)?),
        };
        if !fits(count) {
            let why = "there are too many recent transactional ids. Reuse ids, or lower --transaction-max-timeout-ms";
            return Err(refuse(codes::POLICY_VIOLATION, why).code);
        }
        count.bytes += cost(id);
        Ok(())
    }

    pub async fn expire(&self) -> Answer<()> {
        let mut known = self.count.lock().await;
        *known = Some(self.evict().await?);
        Ok(())
    }

    async fn evict(&self) -> Answer<Count> {
        let mut heads = self.registry.decoded(HEAD, Head::decode)?;
        let busy: BTreeSet<String> = self.registry.unfinished()?.into_iter().map(|it| it.id).collect();
        let (mut bytes, now): (usize, _) = (heads.iter().map(|(id, _)| cost(id)).sum(), now_millis());
        let age =
            |head: &Head| Duration::from_millis(now.saturating_sub(head.used_millis).max(0).unsigned_abs());
        heads.retain(|(id, head)| !busy.contains(id) && age(head) > self.longest_timeout);
        heads.sort_by_key(|(_, head)| head.used_millis);
        for some in heads.chunks(1024) {
            let (mut change, mut left) = (Change::default(), bytes);
            for (id, head) in some {
                if left > TRANSACTIONAL_IDS_BYTES / 8 * 7 || age(head) > TRANSACTIONAL_ID_LIFE {
                    change = change.only_if(head_key(id), Some(head.encode())).set(head_key(id), None);
                    left -= cost(id);
                }
            }
            if left < bytes && self.registry.log.change(change).await? {
                bytes = left;
            }
        }
        Ok(Count { bytes, taken: Instant::now(), term: self.registry.term_in(&self.registry.log) })
    }
}
