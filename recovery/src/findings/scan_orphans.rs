//! Reads the stores of a log whose MANIFEST is missing or damaged.
//!
//! Verifying a checksum requires the log's uuid, which is in the head of every store. If one head
//! is damaged, this module takes the uuid from another store.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use stonelog::disk::Disk;
use stonelog::internals::frame::Seed;
use stonelog::internals::recovery::{Findings, StoreFindings};
use stonelog::internals::scan::{self, Extent};
use stonelog::internals::store::FIRST_FRAME;

use super::orphans::OrphanStore;
use crate::read_only::StoreSource;

/// The maximum number of threads. Each thread needs a buffer for the scanner.
const MOST_THREADS: usize = 8;

/// Reads every store in the directory.
pub(crate) fn scan_orphans(disk: &dyn Disk, findings: &Findings) -> Vec<OrphanStore> {
    let listed: Vec<(u64, u64)> = findings.listing.stores.iter().map(|(id, length)| (*id, *length)).collect();
    let identity = listed.iter().find_map(|(id, _)| {
        let source = StoreSource::open(disk, &findings.directory, *id).ok()?;
        uuid_of(&source, *id)
    });
    let next = AtomicUsize::new(0);
    let draw = || {
        let mut done = Vec::new();
        while let Some((id, length)) = listed.get(next.fetch_add(1, Ordering::Relaxed)) {
            done.push(one(disk, findings, *id, *length, identity));
        }
        done
    };
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MOST_THREADS).min(listed.len());
    let mut stores = thread::scope(|scope| {
        // If a thread cannot be started, the other threads do its work.
        let helpers: Vec<_> =
            (1..threads).map_while(|_| thread::Builder::new().spawn_scoped(scope, draw).ok()).collect();
        let mut stores = draw();
        for helper in helpers {
            stores.extend(helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        stores
    });
    stores.sort_unstable_by_key(|store| store.id);
    stores
}

/// Reads the log's uuid from a store's head. Returns `None` if the store has no valid head for
/// segment `id`.
fn uuid_of(source: &StoreSource, id: u64) -> Option<[u8; 16]> {
    source.findings(&[0; 16], id).head().filter(|head| head.id == id).map(|head| head.uuid)
}

fn one(
    disk: &dyn Disk,
    findings: &Findings,
    id: u64,
    length: u64,
    identity: Option<[u8; 16]>,
) -> OrphanStore {
    let mut orphan = OrphanStore { id, store: StoreFindings::Missing, scan: None };
    let source = match StoreSource::open(disk, &findings.directory, id) {
        Ok(source) => source,
        Err(error) => {
            orphan.store = StoreFindings::Unreadable { why: error.to_string() };
            return orphan;
        }
    };
    let Some(uuid) = uuid_of(&source, id).or(identity) else {
        orphan.store = source.findings(&[0; 16], id);
        return orphan;
    };
    orphan.store = source.findings(&uuid, id);
    let seed = Seed::of_segment(&uuid, id);
    let base = orphan.store.base();
    let extent = Extent { seed, start: FIRST_FRAME, end: length, base, ordinal_end: None };
    orphan.scan = Some(scan::scan(&source, &extent, |_| {}));
    orphan
}
