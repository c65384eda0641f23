//! Appends the batches of Kafka producers as they come. This is for `stonelogd`, and any release may
//! change it.
//!
//! Invariant: readers see the same records at the same offsets as after [`ReplicatedLog::send`]. While
//! a member has a format level below 5, the leader stores them in that form.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::api::log::ReplicatedLog;
use crate::api::node::Node;
use crate::api::reads::record::{Part, each_part};
use crate::api::reports::survey::ask_all;
use crate::config::Config;
use crate::format::kafka::check::{Checked, check, frame};
use crate::format::messages::wire::Proposed;
use crate::format::names::split;
use crate::replica::storage::store::Store;
use crate::support::compaction::{Compaction, WHOLE};
use crate::support::error::Result;
use crate::support::io::damaged;
use crate::support::lock;

pub use crate::api::reads::committed::{Fate, Stable};
pub use crate::api::reports::survey::{CopyReport, NodeReport};
pub use crate::api::transactions::{ProducerState, has_level, has_transactions, open_transactions};
pub use crate::files::fence::AbsentJournal;
pub use crate::format::kafka::MOST_UNPACKED;
pub use crate::format::kafka::check::{Invalid, Rules};
pub use crate::format::kafka::client::{
    FetchedBatch, OwnedRecord, Producer, compress_batch, decode_batches, encode_batch,
};
pub use crate::format::kafka::codecs::Codec;
pub use crate::format::parts::kept::COMPACTION_LEVEL;
pub use crate::format::parts::page::Size;
pub use crate::format::parts::placement::PLACEMENT_LEVEL;
pub use crate::format::parts::senders::MOST_SENDERS;
pub use crate::format::parts::transactions::{
    Aborted, Decisions, End, Enlisted, Open, Participant, TRANSACTIONS_LEVEL, Transactions,
};
pub use crate::format::parts::values::{LARGE_STATES_LEVEL, Values};
pub use crate::heal::comparison::dispute::is_dispute;
pub use crate::net::tls::{ChainCheck, trim_pem};
pub use crate::support::compaction::ActiveSegment;

/// The format level from which a log stores batches as they are.
pub const LEVEL: u32 = 5;
/// The highest format level that this program can read.
pub const HIGHEST_LEVEL: u32 = crate::format::operation::LEVEL;

/// The time for tombstones, the least and the most lag in milliseconds, and the dirty ratio.
pub fn options_of(compaction: &Compaction) -> ([u64; 3], f64) {
    let Compaction { tombstone_millis, min_lag_millis, max_lag_millis, ratio, .. } = *compaction;
    ([tombstone_millis, min_lag_millis, max_lag_millis], f64::from(ratio) / f64::from(WHOLE))
}

/// The names of the logs that this node leads, and compacts without an [`ActiveSegment`].
pub fn without_active_segment(node: &Node) -> Vec<String> {
    let (mut groups, own) = (node.host.logs.groups(), node.host.shared.peers.raft());
    groups.retain(|group| group.applied.state().kept.policy.is_some_and(|policy| policy.active.is_none()));
    groups.retain(|group| group.leader() == Some(own));
    groups.iter().map(|group| split(&group.name).0.to_string()).collect()
}

/// The reports of all nodes that answer, by their ids.
pub async fn survey(node: &Node) -> BTreeMap<u64, NodeReport> {
    ask_all(&node.host).await
}

/// Sets [`NodeReport::note`].
pub fn set_note(node: &Node, note: String) {
    *lock(&node.host.note) = note;
}

/// The log that this node leads and that has had the most senders within the last hour, and their number.
/// Logs with few are left out.
pub fn most_recent_senders(node: &Node) -> Option<(String, usize)> {
    let shared = &node.host.shared;
    let now = shared.peers.clocks.agreed_millis(shared.config.disk.now_millis());
    let groups = node.host.logs.groups();
    let led = groups.iter().filter(|group| group.leader() == Some(shared.peers.raft()));
    let counts = led.filter_map(|group| Some((group.applied.state().senders.count_recent(now)?, group)));
    let (count, group) = counts.max_by_key(|(count, _)| *count)?;
    Some((split(&group.name).0.to_string(), count))
}

/// Call this after [`Config::tls`]. Then each peer must also pass `check`.
pub fn check_peer_chains(mut config: Config, check: impl ChainCheck) -> Config {
    config.tls = config.tls.map(|tls| tls.with_check(check));
    config
}

/// What the head of a batch says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claims {
    /// `None` if the compression is unknown.
    pub codec: Option<Codec>,
    /// The id, the epoch and the first sequence number of an idempotent producer.
    pub numbers: Option<(u64, u32, u32)>,
    /// Whether the batch belongs to a transaction.
    pub is_transactional: bool,
}

impl Claims {
    /// Reads the head of a batch. This is cheap.
    ///
    /// # Errors
    /// Fails unless `batch` is exactly one batch with the magic 2.
    pub fn of(batch: &[u8]) -> Result<Claims, Invalid> {
        let head = frame(batch)?.0;
        let numbers = head.numbers().map(|it| (it.sender, it.epoch, it.first));
        Ok(Claims { codec: head.codec(), numbers, is_transactional: head.transaction().is_some() })
    }
}

/// A valid batch.
#[derive(Debug, Clone)]
pub struct Batch(Checked, Option<Enlisted>);

/// Where a batch is in its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    /// The offsets of the records.
    pub offsets: Range<u64>,
    /// With [`Rules::is_log_append_time`], the time that the records have. `None` if they are deleted.
    pub time: Option<i64>,
}

impl Batch {
    /// Checks every record. That takes at most three times [`Rules::most_unpacked`] bytes of memory.
    ///
    /// # Errors
    /// See [`Invalid`].
    pub fn check(batch: &Bytes, rules: &Rules) -> Result<Batch, Invalid> {
        let checked = check(batch, rules)?;
        // No log takes the serial number 0.
        let unproven = checked.head.transaction().map(|_| Enlisted { serial: 0, since: 0 });
        Ok(Batch(checked, unproven))
    }

    /// A batch of a transaction needs this.
    pub fn within(self, enlisted: Enlisted) -> Batch {
        Batch(self.0, self.1.and(Some(enlisted)))
    }

    /// The size as it is stored.
    pub fn bytes(&self) -> usize {
        self.0.bytes.len()
    }

    /// The size after decompression, at most.
    pub fn unpacked(&self) -> usize {
        self.0.unpacked as usize
    }

    /// Like [`ReplicatedLog::send`], with the same errors. For `resumes`, see
    /// [`Messages::resumed`](crate::Messages::resumed).
    pub fn send(
        self,
        log: &ReplicatedLog,
        resumes: bool,
    ) -> impl Future<Output = Result<Appended>> + Send + use<> {
        let stamped = self.0.head.is_log_append_time().then(|| log.clone());
        let sent = log.attempt(Proposed { resumes, enlisted: self.1, ..self.0.propose() });
        async move {
            let offsets = sent.await?;
            let time = match stamped {
                Some(log) => time_at(&log, offsets.start).await,
                None => None,
            };
            Ok(Appended { offsets, time })
        }
    }
}

/// The time of the append at `offset`. A repeated batch has its first time, so only the log knows it.
async fn time_at(log: &ReplicatedLog, offset: u64) -> Option<i64> {
    let group = log.host().logs.running(log.key()).ok()?;
    let end = group.applied.progress().borrow().end;
    let read = move |store: &Store| {
        let mut time = None;
        let look = |part| {
            time = match part {
                Part::Batch(batch) => batch.highest.filter(|_| batch.offsets.start == offset),
                Part::Record(record) => record.timestamp().filter(|_| record.offset == offset),
            };
            false
        };
        each_part(&store.entry_with(offset, end)?, offset, look).map_err(damaged)?;
        Ok(time)
    };
    match group.store.recent_with(offset) {
        Some(_) => read(&group.store).ok()?,
        None => group.read(log.deadline(), read).await.ok()?,
    }
}
