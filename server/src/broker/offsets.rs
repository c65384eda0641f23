//! Fits the offsets of groups to their partitions, at the first start after a recovery.
//!
//! Invariant: there can be millions. So they are never all in memory, and one change moves many.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use stonelog_cluster::Change;
use tokio::task::yield_now;

use super::Broker;
use crate::groups::{Committed, OFFSET, parse_offset_key};
use crate::protocol::codes::Answer;
use crate::registry::{unreadable, with_timeout};
use crate::support::system::{Rule, broken};

const OFFSETS_PER_CHANGE: usize = 4096;
/// With the longest metadata, this is a quarter of what a change may have.
const MOVES_PER_CHANGE: usize = OFFSETS_PER_CHANGE / 4;
/// The log names this many of the moved offsets.
pub const MOST_LINES: usize = 1000;

/// For each name of a topic, the id in its newest offset.
pub async fn topic_ids(broker: &Broker) -> Answer<BTreeMap<String, i64>> {
    let values = broker.registry.log.all_values()?;
    let mut newest = BTreeMap::<String, Committed>::new();
    for (number, (key, bytes)) in values.starting_with(OFFSET).enumerate() {
        let committed = Committed::decode(&bytes).map_err(|why| unreadable(&key, why))?;
        let Some((_, topic, _)) = parse_offset_key(&key) else { continue };
        if newest.get(topic).is_none_or(|other| other.millis <= committed.millis) {
            newest.insert(topic.to_string(), committed);
        }
        yield_now_and_then(number).await;
    }
    Ok(newest.into_iter().map(|(name, committed)| (name, committed.topic)).collect())
}

/// The same task answers the probes.
async fn yield_now_and_then(number: usize) {
    if (number + 1).is_multiple_of(OFFSETS_PER_CHANGE) {
        yield_now().await;
    }
}

/// Moves an offset that its partition lacks to the nearest one. With an offset beyond the end, the
/// group would skip the next records. With one before the start, it may skip all. The leader epoch goes,
/// because the recovered log may never reach it, and clients would ignore its leader.
fn fitted(committed: &Committed, offsets: &Range<u64>) -> Option<Committed> {
    let old = u64::try_from(committed.offset).ok()?;
    let mut new = old.clamp(offsets.start, offsets.end);
    if broken(Rule::OffsetsStayBehind) {
        new = offsets.end;
    }
    let moved = Committed { offset: new.cast_signed(), epoch: -1, ..committed.clone() };
    (moved != *committed).then_some(moved)
}

/// `None` if the partition is deleted.
async fn offsets_of(broker: &Broker, name: &str, id: i64, partition: i32) -> Answer<Option<Range<u64>>> {
    let current = broker.topics.stored(name)?.filter(|it| it.topic.id == id && it.topic.has(partition));
    let Some(stored) = current else { return Ok(None) };
    let log = with_timeout(broker.topics.create_log(name, &stored.layout, partition.cast_unsigned())).await?;
    with_timeout(log.latest()).await.map(Some)
}

struct Move {
    key: String,
    old: Committed,
    new: Committed,
}

fn change_for(moves: &[Move]) -> Change {
    let mut change = Change::default();
    for Move { key, old, new } in moves {
        change = change.only_if(key, Some(old.encode())).set(key, Some(new.encode()));
    }
    change
}

async fn store(broker: &Broker, moves: &[Move]) -> Answer<()> {
    if moves.is_empty() || broker.registry.log.change(change_for(moves)).await? {
        return Ok(());
    }
    // A client of another node has committed one of them meanwhile. Only that one must stay.
    for one in moves.chunks(1) {
        broker.registry.log.change(change_for(one)).await?;
    }
    Ok(())
}

/// The offsets in a topic that was deleted say nothing about the records that its logs have now.
pub async fn rewind_in_deleted_topics(broker: &Broker) -> Answer<()> {
    let deleted = broker.topics.deleted_later().await?;
    if deleted.is_empty() {
        return Ok(());
    }
    let values = broker.registry.log.all_values()?;
    let mut moves = Vec::new();
    for (number, (key, bytes)) in values.starting_with(OFFSET).enumerate() {
        yield_now_and_then(number).await;
        if parse_offset_key(&key).is_some_and(|(_, topic, _)| deleted.contains_key(topic)) {
            let old = Committed::decode(&bytes).map_err(|why| unreadable(&key, why))?;
            let new = Committed { offset: old.offset.min(0), epoch: -1, ..old.clone() };
            moves.push(Move { key, old, new });
        }
        if moves.len() >= MOVES_PER_CHANGE {
            store(broker, &std::mem::take(&mut moves)).await?;
        }
    }
    store(broker, &moves).await?;
    broker.topics.adopt_logs(&deleted).await
}

pub async fn move_into_partitions(broker: &Broker) -> Answer<()> {
    let values = broker.registry.log.all_values()?;
    let mut partitions = BTreeMap::new();
    let mut moves = Vec::new();
    let mut moved_count = 0;
    for (number, (key, bytes)) in values.starting_with(OFFSET).enumerate() {
        yield_now_and_then(number).await;
        let old = Committed::decode(&bytes).map_err(|why| unreadable(&key, why))?;
        let Some((group, topic, partition)) = parse_offset_key(&key) else { continue };
        // The copy of the values is older than this answer, so none of its offsets can have been valid beyond it.
        let offsets = match partitions.entry((topic.to_string(), old.topic, partition)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(offsets_of(broker, topic, old.topic, partition).await),
        };
        // One stopped partition must not keep the others from being checked.
        let Ok(Some(offsets)) = offsets else { continue };
        let Some(new) = fitted(&old, offsets) else { continue };
        if new.offset != old.offset {
            moved_count += 1;
            if moved_count <= MOST_LINES {
                let what = "an offset was outside its partition, and is moved";
                tracing::warn!(group, topic, partition, old = old.offset, new = new.offset, "{what}");
            }
        }
        moves.push(Move { key, old, new });
        if moves.len() >= MOVES_PER_CHANGE {
            store(broker, &std::mem::take(&mut moves)).await?;
        }
    }
    store(broker, &moves).await?;
    if moved_count > MOST_LINES {
        tracing::warn!(
            count = moved_count - MOST_LINES,
            "more offsets were outside their partitions, and are moved"
        );
    }
    partitions.into_values().try_for_each(|offsets| offsets.map(drop))
}
