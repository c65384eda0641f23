//! Asks every node for the state of its copies, for the page of `stonelogd`.
//!
//! Invariant: a survey only looks. It wakes no parked log, and a silent node delays it only briefly.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::api::reports::status::{Health, LogStatus, Role, status};
use crate::format::codec::{Malformed, Put, Reader};
use crate::format::messages::inquiry::{ByLog, Wire};
use crate::format::messages::wire::{Reply, Request};
use crate::format::names::split;
use crate::host::core::Host;
use crate::net::peers::Lane;
use crate::support::lock;

const PATIENCE: Duration = Duration::from_millis(1500);
/// A reason is cut after this many characters, so that the report of a node stays below a few MiB.
const REASON_CHARS: usize = 600;
/// The position of a state in this list is its encoding.
const HEALTHS: [Health; 4] = [Health::Intact, Health::Fenced, Health::Healing, Health::Damaged];

/// What a node says about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Its data directory.
    pub directory: String,
    /// See [`Status::has_majority`](crate::Status::has_majority).
    pub has_majority: bool,
    /// See [`Status::disk_full`](crate::Status::disk_full).
    pub is_disk_full: bool,
    /// How many more bytes it can take, if its disk tells.
    pub room: Option<u64>,
    /// See [`Status::down`](crate::Status::down).
    pub down: Vec<u64>,
    /// Its copies. The catalogue comes last.
    pub copies: Vec<CopyReport>,
    /// What the program that runs the node has to add.
    pub note: String,
}

/// One node's copy of a log. [`LogStatus`] explains most fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyReport {
    /// The log's name.
    pub log: String,
    /// Whether the copy is whole.
    pub health: Health,
    /// Why it is stopped, or cannot be healed.
    pub failure: Option<String>,
    /// Why its compaction cannot go on.
    pub blocked: Option<String>,
    /// The entries that it still has to get back.
    pub entries_to_heal: u64,
    /// `None` while it does not run.
    pub offsets: Option<(u64, u64)>,
    /// Its size, if the disk tells.
    pub bytes: Option<u64>,
    /// For how long it has been parked.
    pub idle_millis: Option<u64>,
    /// Its term, if it leads and reaches a majority.
    pub led_term: Option<u64>,
    /// The members that are in sync, if it leads.
    pub in_sync: Vec<u64>,
    /// The id of each follower and the entries that it lacks, if it leads.
    pub lags: Vec<(u64, u64)>,
}

pub(crate) async fn ask_all(host: &Host) -> BTreeMap<u64, NodeReport> {
    let identity = host.shared.peers.identity.get();
    let up = identity.peers.iter().filter(|(raft, _)| !host.shared.peers.pulses.is_down(**raft));
    let asked = up.map(|(raft, peer)| async move {
        let call = host.shared.peers.links.call(*raft, Lane::Control, &Request::Survey, PATIENCE);
        let Ok(Ok(Reply::Found(bytes))) = timeout(PATIENCE, call).await else { return None };
        Some((peer.member, NodeReport::decoded(bytes).ok()?))
    });
    let (others, own) = tokio::join!(join_all(asked), report(host));
    others.into_iter().flatten().chain([(identity.member, own)]).collect()
}

/// The room and the sizes. A disk that hangs holds only a few threads.
async fn usage(host: &Host) -> Option<(u64, ByLog)> {
    static TURNS: Semaphore = Semaphore::const_new(4);
    let measured = async { host.placer.usage_holding(TURNS.acquire().await).await.ok() };
    timeout(PATIENCE / 2, measured).await.ok()?
}

/// The answer to [`Request::Survey`].
pub(crate) async fn report(host: &Host) -> NodeReport {
    let (room, sizes) = usage(host).await.unzip();
    let (status, groups) = (status(host), host.logs.groups());
    let keys: Vec<String> = groups.iter().map(|group| group.name.to_string()).collect();
    let running =
        groups.iter().zip(host.in_sync.in_sync_here(&keys)).filter(|(it, _)| !host.logs.is_deleted(&it.name));
    let running: BTreeMap<_, _> = running.map(|it| (split(&it.0.name).0, it)).collect();
    let copy = |log: &LogStatus| {
        let Some((group, in_sync)) = running.get(log.name.as_str()) else { return CopyReport::of(log) };
        CopyReport {
            bytes: sizes.as_ref().and_then(|sizes| sizes.get(&*group.name).copied()),
            idle_millis: group.rest.parked_for().and_then(|time| time.as_millis().try_into().ok()),
            in_sync: in_sync.clone(),
            ..CopyReport::of(log)
        }
    };
    let directory = &host.shared.config.directory;
    NodeReport {
        directory: std::path::absolute(directory).as_ref().unwrap_or(directory).display().to_string(),
        has_majority: status.has_majority,
        is_disk_full: status.disk_full,
        // A disk that does not know its free space claims nearly all numbers.
        room: room.filter(|room| *room < u64::MAX / 2),
        copies: status.logs.iter().chain([&status.catalogue]).map(copy).collect(),
        down: status.down,
        note: lock(&host.note).clone(),
    }
}

impl CopyReport {
    /// The part of a report that [`Node::status`](crate::Node::status) knows.
    pub fn of(log: &LogStatus) -> CopyReport {
        let cut = |why: &String| why.chars().take(REASON_CHARS).collect();
        let blocked = log.compaction.as_ref().filter(|it| it.is_blocked);
        CopyReport {
            log: log.name.clone(),
            health: log.health,
            failure: log.failure.as_ref().map(cut),
            blocked: blocked.and_then(|it| it.waits.as_ref()).map(cut),
            entries_to_heal: log.entries_to_heal,
            offsets: (log.role != Role::Stopped).then_some((log.first_offset, log.next_offset)),
            bytes: None,
            idle_millis: None,
            led_term: (log.role == Role::Leader && !log.lacks_majority).then_some(log.term),
            in_sync: Vec::new(),
            lags: log.followers.iter().map(|follower| (follower.id, follower.lag)).collect(),
        }
    }
}

impl Wire for CopyReport {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.log.put(bytes);
        let health = (0..).zip(HEALTHS).find(|(_, health)| *health == self.health);
        bytes.put_u8(health.map_or(u8::MAX, |(code, _)| code));
        self.failure.put(bytes);
        self.blocked.put(bytes);
        self.entries_to_heal.put(bytes);
        self.offsets.put(bytes);
        [self.bytes, self.idle_millis, self.led_term].iter().for_each(|number| number.put(bytes));
        self.in_sync.put(bytes);
        self.lags.put(bytes);
    }

    fn take(reader: &mut Reader) -> Result<CopyReport, Malformed> {
        Ok(CopyReport {
            log: reader.string()?,
            health: *HEALTHS.get(usize::from(reader.u8()?)).ok_or(Malformed("health of a copy"))?,
            failure: Wire::take(reader)?,
            blocked: Wire::take(reader)?,
            entries_to_heal: reader.u64()?,
            offsets: Wire::take(reader)?,
            bytes: reader.option()?,
            idle_millis: reader.option()?,
            led_term: reader.option()?,
            in_sync: Wire::take(reader)?,
            lags: Wire::take(reader)?,
        })
    }
}

impl Wire for NodeReport {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.directory.put(bytes);
        bytes.put_u8(self.has_majority.into());
        bytes.put_u8(self.is_disk_full.into());
        self.room.put(bytes);
        self.down.put(bytes);
        self.copies.put(bytes);
        if !self.note.is_empty() {
            self.note.put(bytes);
        }
    }

    fn take(reader: &mut Reader) -> Result<NodeReport, Malformed> {
        Ok(NodeReport {
            directory: reader.string()?,
            has_majority: reader.flag()?,
            is_disk_full: reader.flag()?,
            room: reader.option()?,
            down: Wire::take(reader)?,
            copies: Wire::take(reader)?,
            note: if reader.is_empty() { String::new() } else { reader.string()? },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_round_trips_and_a_cut_one_is_refused() {
        let copy = |health| CopyReport {
            log: "orders-0".to_string(),
            health,
            failure: Some("why".to_string()),
            blocked: None,
            entries_to_heal: 1,
            offsets: Some((2, 3)),
            bytes: Some(4),
            idle_millis: None,
            led_term: Some(5),
            in_sync: vec![6, 7],
            lags: vec![(8, 9)],
        };
        let copies = HEALTHS.map(copy).to_vec();
        let report = NodeReport { is_disk_full: true, down: vec![3], copies, ..NodeReport::default() };
        let bytes = report.encoded();
        assert_eq!(NodeReport::decoded(bytes.clone()), Ok(report.clone()));
        let noted = NodeReport { note: "more".to_string(), ..report };
        assert_eq!(NodeReport::decoded(noted.encoded()), Ok(noted));
        assert!((0..bytes.len()).all(|end| NodeReport::decoded(bytes.slice(..end)).is_err()));
    }
}
