//! The backups under one prefix. Each piece of a store is an object, and so is each catalog.
//!
//! There is no lock. A process commits by creating the catalog with the next number, so of two
//! processes only one succeeds. Invariant: a new catalog names only pieces of the backup before it,
//! and pieces with its own number. So after a prune has claimed a number, no later backup can need
//! an older piece that the newest backup does not name.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use super::storage::PART_BYTES;
use super::storage::{BACKUPS, STORES, Storage};
use crate::backup::Backup;
use crate::backup::bytes::{Bytes, joined};
use crate::backup::part::{Part, checksum_of};
use crate::backup::vault::{Access, Addition, Found, Needed, Round, Trouble, Vault, damage, next_number};
use crate::disk::DiskFile;
use crate::error::Result;
use crate::format::scan::Source;
use crate::manifest::State;
use crate::manifest::catalog::{self, Catalog, MOST_BYTES, Piece, length_of};
use crate::options::{MAX_BATCH_BYTES, MAX_SEGMENT_BYTES};
use crate::support::mutant::{self, Mutant};

/// Shipping joins the pieces of this many rounds into one.
const ROUNDS_EACH_JOIN: u64 = 64;
/// A store with this many pieces is uploaded again as one piece, so that catalogs stay small.
const MOST_PIECES: usize = 256;
/// No log writes a larger store.
const MOST_STORE_BYTES: u64 = MAX_SEGMENT_BYTES + 2 * MAX_BATCH_BYTES;
/// The size of the first download from an object. It doubles while the reads are sequential.
const FIRST_DOWNLOAD_BYTES: u64 = 64 << 10;

/// See the module's documentation.
pub(super) struct Bucket {
    storage: Arc<dyn Storage>,
    path: PathBuf,
    numbers: Vec<u64>,
    catalogs: BTreeMap<String, u64>,
    /// The pieces that existed when the run began. A passing round does not list them.
    objects: Option<BTreeMap<String, u64>>,
    round: Round,
}

fn object_name(id: u64, piece: &Piece) -> String {
    let name = format!("{id:016x}-{:x}-{:08x}", piece.length, piece.checksum.unwrap_or(0));
    if piece.number == 0 { name } else { format!("{name}-{:x}", piece.number) }
}

/// Returns the number in the name of a piece, or of an unfinished file for it.
fn number_of_object(name: &str) -> Option<u64> {
    let hexadecimal = |word| u64::from_str_radix(word, 16).ok();
    let words: Option<Vec<u64>> = name.split('#').next()?.split('-').map(hexadecimal).collect();
    match words?[..] {
        [_, _, _] => Some(0),
        [_, _, _, number] => Some(number),
        _ => None,
    }
}

fn object_names(catalog: &Catalog) -> impl Iterator<Item = String> + '_ {
    catalog.stores.iter().flat_map(|(id, pieces)| pieces.iter().map(|piece| object_name(*id, piece)))
}

/// Returns how many of a store's pieces stay as they are. The others are joined with the new bytes.
fn staying(pieces: &[Piece], round: &Round, is_growing: bool) -> usize {
    // Joining pieces that a kept backup needs would store their bytes twice.
    let last_staying = match round.kept {
        _ if pieces.len() >= MOST_PIECES => return 0,
        Some(kept) if !is_growing || !round.is_passing => kept,
        Some(kept) if round.number.is_multiple_of(ROUNDS_EACH_JOIN) => {
            kept.max(round.number - ROUNDS_EACH_JOIN)
        }
        _ => u64::MAX,
    };
    pieces.partition_point(|piece| piece.number <= last_staying)
}

impl Bucket {
    pub(super) fn open(storage: Arc<dyn Storage>, access: Access) -> Result<Bucket> {
        let before = if let Access::Save { from, .. } = access { from.checked_sub(1) } else { None };
        let mut catalogs = storage.list(BACKUPS, before.map(catalog::name).as_deref())?;
        if before.is_some() && catalogs.is_empty() {
            catalogs = storage.list(BACKUPS, None)?;
        }
        let numbers = catalogs.keys().filter_map(|name| catalog::number_in(name)).collect();
        let (path, round) = (storage.path(), Round::default());
        Ok(Bucket { storage, path, numbers, catalogs, objects: None, round })
    }

    fn upload(
        &self,
        id: u64,
        bytes: &Bytes,
        checksum: u32,
        report: &mut Backup,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Piece, Trouble> {
        let piece = Piece { number: self.round.number, length: bytes.length(), checksum: Some(checksum) };
        let name = object_name(id, &piece);
        // An interrupted run may have uploaded the piece.
        if self.objects.as_ref().is_some_and(|objects| objects.get(&name) == Some(&piece.length)) {
            report.kept_files += 1;
        } else {
            self.storage.put(&name, bytes, checksum, on_bytes)?;
            report.copied(piece.length);
        }
        Ok(piece)
    }

    fn has_higher(&self, number: u64) -> Result<bool> {
        let listed = self.storage.list(BACKUPS, Some(&catalog::name(number)))?;
        Ok(listed.keys().filter_map(|name| catalog::number_in(name)).any(|other| other > number))
    }

    /// Creates the catalog `number`, which must be the highest number.
    fn take_number(&self, number: u64, bytes: Vec<u8>) -> Result<(), Trouble> {
        let name = catalog::name(number);
        // The client repeats a request whose answer was lost, so the object may be this process's
        // own.
        let is_ours = self.storage.create(&name, bytes.clone())?
            || self.storage.get(BACKUPS, &name, 0..MOST_BYTES, true)? == Some(bytes);
        // The number may have been free only because its catalog was already deleted.
        if is_ours && !self.has_higher(number)? { Ok(()) } else { Err(Trouble::Raced) }
    }
}

/// The bytes that were last downloaded for a store.
#[derive(Default)]
struct Download {
    name: String,
    start: u64,
    bytes: Vec<u8>,
    /// The position at which the object turned out to end too early.
    end: Option<u64>,
}

impl Download {
    fn read(
        &mut self,
        storage: &dyn Storage,
        (name, length): (&str, u64),
        most: u64,
        mut buffer: &mut [u8],
        mut position: u64,
    ) -> io::Result<()> {
        if self.name != name {
            *self = Download { name: name.to_string(), ..Download::default() };
        }
        while !buffer.is_empty() {
            let skipped = position.checked_sub(self.start).and_then(|skipped| usize::try_from(skipped).ok());
            if let Some(held) = skipped.and_then(|it| self.bytes.get(it..)).filter(|held| !held.is_empty()) {
                let (now, later) = buffer.split_at_mut(held.len().min(buffer.len()));
                now.copy_from_slice(held.split_at(now.len()).0);
                (position, buffer) = (position + now.len() as u64, later);
                continue;
            }
            if self.end.is_some_and(|end| position >= end) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let is_near = position.abs_diff(self.start) <= 2 * self.bytes.len() as u64;
            let ahead = if is_near { 2 * self.bytes.len() as u64 } else { 0 };
            let wanted = ahead.max(FIRST_DOWNLOAD_BYTES).max(buffer.len() as u64).min(most);
            let range = position..position.saturating_add(wanted).min(length);
            let is_whole = range == (0..length);
            self.bytes =
                storage.get(STORES, name, range, is_whole).map_err(io::Error::other)?.unwrap_or_default();
            (self.start, self.end) = (position, self.bytes.is_empty().then_some(position));
        }
        Ok(())
    }
}

impl Vault for Bucket {
    fn path(&self) -> &Path {
        &self.path
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn numbers(&self) -> &[u64] {
        &self.numbers
    }

    fn catalog(&self, number: u64) -> Result<Found> {
        let name = catalog::name(number);
        let length = self.catalogs.get(&name).map_or(MOST_BYTES, |length| (*length).clamp(1, MOST_BYTES));
        let Some(bytes) = self.storage.get(BACKUPS, &name, 0..length, true)? else { return Ok(Found::Gone) };
        let path = self.path.join(BACKUPS).join(name);
        match Found::decode(&path, &bytes)? {
            // Unlike a file, an object has no known length that could limit a scan.
            Found::Backup(it)
                if it.state.segments.keys().any(|id| length_of(it.pieces(*id)) > MOST_STORE_BYTES) =>
            {
                let found =
                    damage(&path, None, "it lists a store that is too large").advise(catalog::UNRESTORABLE);
                Ok(Found::Damaged(Box::new(found)))
            }
            found => Ok(found),
        }
    }

    fn open(&self, id: u64, pieces: &[Piece]) -> Result<Bytes> {
        let name = match pieces {
            [piece] => object_name(id, piece),
            _ => format!("{id:016x}-*"),
        };
        let mut bytes = Bytes::empty(self.path.join(STORES).join(name));
        let download = Arc::new(Mutex::new(Download::default()));
        for piece in pieces {
            let (storage, download) = (self.storage.clone(), download.clone());
            let (name, length, most) = (object_name(id, piece), piece.length, PART_BYTES);
            let read = move |buffer: &mut [u8], position| {
                let mut download = download.lock().unwrap_or_else(PoisonError::into_inner);
                download.read(storage.as_ref(), (&name, length), most, buffer, position)
            };
            bytes.push(Arc::new(read), 0..length);
        }
        Ok(bytes)
    }

    fn has(&self, part: &Part, pieces: &[Piece]) -> bool {
        let Some(objects) = &self.objects else { return true };
        pieces.iter().all(|piece| objects.get(&object_name(part.id, piece)) == Some(&piece.length))
    }

    /// An interrupted run leaves only pieces that no catalog names.
    fn settle(&mut self, _: Option<&(u64, Catalog)>) -> Result<()> {
        Ok(())
    }

    fn begin(&mut self, _: &State, round: Round) -> Result<()> {
        self.objects = if round.is_quick { None } else { Some(self.storage.list(STORES, None)?) };
        self.round = round;
        Ok(())
    }

    fn put(
        &mut self,
        addition: &Addition<'_>,
        report: &mut Backup,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Vec<Piece>, Trouble> {
        let Addition { part, bytes, kept, checksum, .. } = *addition;
        let new = bytes.slice(length_of(kept)..part.length);
        let (stay, loose) = kept.split_at(staying(kept, &self.round, addition.is_growing));
        if let Some(before) = checksum_of(loose).filter(|_| loose.len() + usize::from(new.length() > 0) > 1) {
            let all = bytes.slice(length_of(stay)..part.length);
            match self.upload(part.id, &all, joined(before, checksum, new.length()), report, on_bytes) {
                // The log's copy of the older bytes is damaged, so their pieces stay.
                Err(Trouble::Changed) => {}
                piece => return Ok([stay, &[piece?]].concat()),
            }
        }
        if new.length() == 0 {
            report.kept_files += 1;
            return Ok(kept.to_vec());
        }
        Ok([kept, &[self.upload(part.id, &new, checksum, report, on_bytes)?]].concat())
    }

    fn keep(
        &mut self,
        _: &Part,
        _: &dyn Fn() -> Result<Option<Arc<dyn DiskFile>>>,
        report: &mut Backup,
    ) -> Result<()> {
        report.kept_files += 1;
        Ok(())
    }

    fn commit(&mut self, catalog: &mut Catalog, is_new: bool, report: &mut Backup) -> Result<(), Trouble> {
        if is_new {
            let number = self.round.number;
            // A long run may have been overtaken. Its catalog could then name deleted pieces.
            if !self.round.is_quick && self.has_higher(number)? {
                return Err(Trouble::Raced);
            }
            self.take_number(number, catalog.encode(&self.path.join(BACKUPS).join(catalog::name(number)))?)?;
        }
        if let Some(mut objects) = self.objects.take() {
            object_names(catalog).for_each(|name| _ = objects.remove(&name));
            report.history_bytes = objects.values().chain(self.catalogs.values()).sum();
        }
        Ok(())
    }

    fn discard(&mut self, number: u64, catalog: &Catalog, newest: &Catalog) -> Result<()> {
        self.storage.delete(BACKUPS, &[catalog::name(number)])?;
        let kept = self.round.kept.unwrap_or(u64::MAX);
        let unneeded = catalog.stores.iter().flat_map(|(id, pieces)| {
            let is_unneeded =
                move |piece: &&Piece| piece.number > kept && !newest.pieces(*id).contains(piece);
            pieces.iter().filter(is_unneeded).map(|piece| object_name(*id, piece))
        });
        self.storage.delete(STORES, &unneeded.collect::<Vec<String>>())
    }

    fn claim(&mut self, token: u64) -> Result<(), Trouble> {
        self.round.number = next_number(self);
        if mutant::on(Mutant::ObjectPrunedUnclaimed) {
            Ok(())
        } else {
            self.take_number(self.round.number, catalog::claim(token))
        }
    }

    fn remove(&mut self, numbers: &[u64], needed: &Needed) -> Result<u64> {
        let catalogs: Vec<String> = numbers.iter().map(|number| catalog::name(*number)).collect();
        self.storage.delete(BACKUPS, &catalogs)?;
        let names: BTreeSet<String> =
            needed.pieces.iter().map(|(id, piece)| object_name(*id, piece)).collect();
        // A piece with a number above the claim belongs to a run that started later.
        let last = needed.unclaimed_above.unwrap_or(self.round.number);
        let is_old = |number: u64| number <= last && needed.unknown_to.is_none_or(|last| number > last);
        let mut objects = self.storage.list(STORES, None)?;
        objects.retain(|name, _| number_of_object(name).is_some_and(is_old) && !names.contains(name));
        self.storage.delete(STORES, &objects.keys().cloned().collect::<Vec<String>>())?;
        Ok(objects.values().chain(catalogs.iter().filter_map(|name| self.catalogs.get(name))).sum())
    }

    fn heal(&mut self, id: u64, piece: Piece, bytes: &Bytes, checksum: u32) -> Result<(), Trouble> {
        self.storage.put(&object_name(id, &piece), bytes, checksum, &mut |_| {})
    }
}
