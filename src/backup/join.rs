//! Builds the state of a restored log from one backup's moment and the records of later backups.
//!
//! All functions are pure. Invariant: where two backups have a store, the newer copy counts,
//! because a crash may have replaced the older one's last records.

use super::part::{Part, parts, within};
use super::points::stored_snapshots;
use crate::engine::Capture;
use crate::format::event::{has_streams, mark_streams};
use crate::format::queue::{VALUE_KEY, VALUE_MAGIC, VERSION_5_KEY};
use crate::manifest::catalog::{Catalog, Piece};
use crate::manifest::consumers::position_key;
use crate::manifest::snapshots::{self, Entry};
use crate::manifest::{ConsumerInfo, State, consumers_in};
use crate::position::Position;
use crate::support::mutant::{self, Mutant};

/// A stored segment, of which a restore needs the records below `end`.
pub(super) struct Wanted {
    pub(super) part: Part,
    pub(super) pieces: Vec<Piece>,
    pub(super) end: u64,
}

/// The restored log, and where its bytes are.
pub(super) struct Joined {
    /// The lengths of stores that are cut are corrected when they have been read.
    pub(super) state: State,
    pub(super) stores: Vec<Wanted>,
    pub(super) snapshots: Vec<(Entry, Vec<Piece>)>,
    pub(super) outside: Vec<ConsumerInfo>,
}

/// `sources` have the records, newest first, and each begins before the one before it. `moment`
/// gives all the rest. Returns `None` if their segments do not fit into one log.
pub(super) fn join(sources: &[&Catalog], moment: &Catalog, end: u64) -> Option<Joined> {
    let top = sources.first()?;
    let mut capture = Capture::of_backup(top.state.clone());
    capture.cut(end).ok()?;
    let (mut state, mut stores) = (capture.state, Vec::<Wanted>::new());
    state.segments.clear();
    let front = if mutant::on(Mutant::RestoreFrontApart) { state.front } else { moment.state.front };
    // The stores that are chosen so far begin here. A store also has records below its backup's
    // front.
    let mut start = end;
    for source in sources {
        let limit = start;
        for part in parts(&source.state).rev().filter(|part| part.base < limit && part.end.min(limit) > front)
        {
            if stores.last().is_some_and(|later| later.part.id <= part.id) {
                return None;
            }
            let mut segment = source.state.segments.get(&part.id)?.clone();
            let end = part.end.min(limit);
            (segment.base, segment.seal.as_mut()?.next_offset) = (Some(part.base), end);
            state.segments.insert(part.id, segment);
            stores.push(Wanted { part, pieces: source.pieces(part.id).to_vec(), end });
            (start, state.last_id) = (part.base, state.last_id.max(part.id));
        }
        let added = source.state.front..state.front;
        within(&source.state.damaged, &added).iter().for_each(|offsets| state.damaged.insert(offsets));
        within(&source.state.lost, &added).iter().for_each(|offsets| state.lost.insert(offsets));
        (start, state.front) = (start.min(added.start), added.start);
    }
    stores.reverse();
    state.front = front;
    state.damaged.remove(0..front);
    state.lost.remove(0..front);
    state.copied = Some(top.durable_end().max(moment.durable_end()).min(end));
    state.meta = moment.state.meta.clone();
    keep_version(&mut state, &top.state);
    let mut entries = stored_snapshots(moment);
    entries.retain(|entry| (front..=end).contains(&entry.offset) && entry.fits(&state.history));
    snapshots::set(&mut state.meta, &entries);
    for consumer in consumers_in(&state.meta) {
        if let Some(position) = consumer.position.map(|position| lowered(position, &state)) {
            state.meta.insert(position_key(&consumer.name), position.to_bytes().to_vec());
        }
    }
    State::fold(state.edits()).ok()?;
    let outside = moment.outside.iter().map(|consumer| with_lowered(consumer, &state)).collect();
    let snapshots = entries.into_iter().map(|entry| (entry, moment.pieces(entry.id).to_vec())).collect();
    Some(Joined { state, stores, snapshots, outside })
}

/// The log can have raised its version after the moment. An older release must refuse the added records.
fn keep_version(state: &mut State, top: &State) {
    if has_streams(&top.meta) {
        mark_streams(&mut state.meta);
    }
    for key in [VALUE_KEY, VERSION_5_KEY] {
        if top.meta.get(key).is_some_and(|value| value.starts_with(&VALUE_MAGIC))
            && !state.meta.contains_key(key)
        {
            state.meta.insert(key.to_string(), VALUE_MAGIC.to_vec());
        }
    }
}

/// Moves a position that is past the copy `state` back to where that copy's own epoch will begin.
/// The consumer has then seen every record of the copy, and will skip no new one.
fn lowered(position: Position, state: &State) -> Position {
    let end = state.copied.unwrap_or(u64::MAX);
    let is_past = position.offset > end
        && position.uuid == state.uuid
        && state.history.holds_to(position.epoch).is_some_and(|valid_end| valid_end >= end);
    if is_past && !mutant::on(Mutant::RestoreConsumerAhead) {
        Position { offset: end, ..position }
    } else {
        position
    }
}

/// See [`lowered`].
pub(super) fn with_lowered(consumer: &ConsumerInfo, state: &State) -> ConsumerInfo {
    ConsumerInfo { position: consumer.position.map(|position| lowered(position, state)), ..consumer.clone() }
}
