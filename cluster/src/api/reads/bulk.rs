//! The quick way to serve a consumer that is behind: reads many entries into one buffer, and completes
//! their Kafka batches in place.
//!
//! It stops before anything unusual, such as damage or plain records. `stored` handles and reports that.
//! Invariant: the result has only the bytes of verified batches, although the buffer has others too.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::api::reads::terms::term_of;
use crate::api::reads::wanted::Wanted;
use crate::format::entry::Entry;
use crate::format::kafka::set_position;
use crate::format::operation::Operation;
use crate::replica::group::Group;
use crate::replica::storage::read_cache::{BUFFER_BYTES, Bulk, ReadCache, SLACK_BYTES, Slot};
use crate::replica::storage::store::Store;
use crate::support::runtime::spawn;

/// A bulk read ends with a whole entry, so it would leave too much of a smaller limit unused.
const SMALLEST_LIMIT: usize = 256 << 10;
/// To move fewer bytes is cheaper than to send them as a chunk of their own.
const MOVED_BYTES: usize = 4 << 10;
/// Entries in memory need no read. That is quicker if they are as large as this, or as few.
const LARGE_ENTRY: usize = 64 << 10;
const FEW_ENTRIES: u64 = 16;

/// Reads from the entries below the index `end`. Returns the chunks and the offset after them, or
/// `None` if the usual way must do it.
pub(super) async fn read(group: &Group, mut wanted: Wanted, end: u64) -> Option<(Vec<Bytes>, u64)> {
    if !suits(group, wanted, end) {
        return None;
    }
    let (mut chunks, mut least) = (Vec::new(), SMALLEST_LIMIT);
    while wanted.offset < wanted.end
        && wanted.bytes >= least
        && let Some(bulk) =
            fill(group.shared.reads.slot(&group.store, request(wanted)), group, wanted, end).await
    {
        // Another consumer may have had wider limits.
        let size: usize = bulk.chunks.iter().map(Bytes::len).sum();
        if size > wanted.first_limit() || bulk.end > wanted.end {
            break;
        }
        least = least.max(size);
        wanted =
            Wanted { offset: bulk.end, bytes: wanted.bytes.saturating_sub(size), first_bytes: 0, ..wanted };
        chunks.extend(bulk.chunks);
    }
    (!chunks.is_empty()).then_some((chunks, wanted.offset))
}

/// Begins the first read of [`read`] on another task, so that it overlaps with the consumer's work.
pub(super) fn read_ahead(group: Arc<Group>, wanted: Wanted, end: u64) {
    if wanted.bytes >= SMALLEST_LIMIT
        && suits(&group, wanted, end)
        && let Some(slot) = group.shared.reads.slot_ahead(&group.store, request(wanted))
    {
        spawn(async move { drop(fill(slot, &group, wanted, end).await) });
    }
}

fn suits(group: &Group, wanted: Wanted, end: u64) -> bool {
    let is_at_hand = |entry: Entry| entry.bytes() >= LARGE_ENTRY || entry.log_id.index() + FEW_ENTRIES >= end;
    wanted.epoch.is_some()
        && wanted.knows_zstd
        && !group.store.recent_with(wanted.offset).is_some_and(is_at_hand)
}

fn request(wanted: Wanted) -> (u64, usize) {
    (wanted.offset, wanted.bytes.min(BUFFER_BYTES))
}

async fn fill(slot: Slot, group: &Group, wanted: Wanted, end: u64) -> Option<Bulk> {
    let (store, cache) = (group.store.clone(), group.shared.reads.clone());
    let read = async || {
        let index = store.index_near(wanted.offset).ok_or(())?;
        let turn = group.shared.budget.turn_to_read().await;
        let read = group.io.run(move || Ok((read_once(&store, &cache, index..end, wanted), turn)));
        read.await.ok().and_then(|(bulk, _)| bulk).ok_or(())
    };
    slot.get_or_try_init(read).await.ok().cloned()
}

fn read_once(store: &Store, cache: &ReadCache, indexes: Range<u64>, wanted: Wanted) -> Option<Bulk> {
    let mut buffer = cache.buffer();
    // An entry that cannot fit is not worth reading.
    let useful = BUFFER_BYTES.min(wanted.first_limit().saturating_add(SLACK_BYTES));
    let places = store.read_bulk(indexes.clone(), buffer.get_mut(..useful)?, wanted.bytes);
    let buffer = buffer.freeze();
    let mut plan = Plan { wanted, batches: Vec::new(), next: wanted.offset, bytes: 0 };
    let entries = indexes.zip(places).map_while(|(index, place)| {
        Entry::decode(index, buffer.slice(place)).ok().filter(|entry| plan.add(entry, &buffer).is_some())
    });
    entries.last().into_iter().for_each(|entry| store.note_landmark(&entry));
    let mut buffer = buffer.try_into_mut().ok()?;
    let places = complete(&mut buffer, &plan.batches)?;
    let buffer = cache.lend(buffer);
    let chunks: Vec<Bytes> = places.into_iter().map(|place| buffer.slice(place)).collect();
    if plan.bytes >= BUFFER_BYTES / 2 {
        return Some(Bulk { chunks, end: plan.next });
    }
    // The caller counts only the length of a chunk, so a small one must not keep the buffer.
    let copy = Bytes::from(chunks.concat());
    (!copy.is_empty()).then(|| Bulk { chunks: vec![copy], end: plan.next })
}

/// A batch in the buffer.
struct Located {
    place: Range<usize>,
    offset: u64,
    epoch: i32,
}

struct Plan {
    wanted: Wanted,
    batches: Vec<Located>,
    /// The offset after `batches`.
    next: u64,
    bytes: usize,
}

impl Plan {
    /// Adds the wanted batches of an entry that lies in `buffer`. `None` ends the read.
    fn add(&mut self, entry: &Entry, buffer: &[u8]) -> Option<()> {
        if entry.first_offset > self.next || entry.is_keep() || entry.is_lost() {
            return None;
        }
        let EntryPayload::Normal(operations) = &entry.payload else { return Some(()) };
        let ((operations, payloads), epoch) = (operations.unpack().ok()?, self.wanted.epoch?(term_of(entry)));
        let (mut payloads, mut end) = (payloads.iter(), entry.first_offset);
        for operation in operations.iter().filter(|operation| operation.payloads() > 0) {
            let (Operation::Kafka { records, .. }, batch) = (operation, payloads.next()?) else {
                return None;
            };
            let offset = end;
            end = end.saturating_add((*records).into());
            if end <= self.next {
                continue;
            }
            let limit = if self.batches.is_empty() { self.wanted.first_limit() } else { self.wanted.bytes };
            // The records of a compressed entry lie outside the buffer.
            let is_inside = buffer.as_ptr_range().contains(&batch.as_ptr());
            if offset >= self.wanted.end || self.bytes + batch.len() > limit || !is_inside {
                return None;
            }
            let start = batch.as_ptr().addr() - buffer.as_ptr().addr();
            self.batches.push(Located { place: start..start + batch.len(), offset, epoch });
            (self.next, self.bytes) = (end, self.bytes + batch.len());
        }
        Some(())
    }
}

/// Gives each batch its offset and epoch, and closes small gaps. Returns the places of the chunks.
fn complete(buffer: &mut [u8], batches: &[Located]) -> Option<Vec<Range<usize>>> {
    let mut chunks: Vec<Range<usize>> = Vec::new();
    for adjacent in batches.chunk_by(|one, next| one.place.end == next.place.start) {
        for batch in adjacent {
            set_position(buffer.get_mut(batch.place.clone())?, batch.offset, batch.epoch)?;
        }
        let place = adjacent.first()?.place.start..adjacent.last()?.place.end;
        match chunks.last_mut().filter(|_| place.len() < MOVED_BYTES) {
            Some(last) => {
                buffer.copy_within(place.clone(), last.end);
                last.end += place.len();
            }
            None => chunks.push(place),
        }
    }
    Some(chunks)
}
