//! Opens the archive of one cluster, reads its checkpoint and its journals, and remembers the damage.
//!
//! Invariant: a damaged or missing object is no error here. It is noted, and what it held counts as absent.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::archive::bucket::{Bucket, Folder, Name, Objects};
use crate::archive::journal::{Bundle, Checkpoint, Journal, NEWER, Piece, unseal};
use crate::format::messages::inquiry::Wire;
use crate::support::io::damaged;
use crate::support::lock;

/// The number of requests that are under way at once.
pub(super) const REQUESTS: usize = 32;
/// A command reads the journals several times. It keeps this many bytes of them.
const CACHE_BYTES: usize = 24 << 20;
pub(super) const MISSING: &str = "is missing";
pub(super) const DAMAGED: &str = "is damaged";

/// An object that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Its path below the archive's URL.
    pub object: String,
    /// What is wrong with it.
    pub why: String,
    /// The keys of the logs that lose entries. For a journal, nothing shows them.
    pub logs: BTreeSet<String>,
}

/// The archive of one cluster, as it was when it was opened.
pub struct Archive {
    pub(in crate::archive) objects: Objects,
    /// The number and the time of the newest checkpoint.
    pub(in crate::archive) pruned: Option<(u64, u64)>,
    pub(in crate::archive) checkpoint: Checkpoint,
    /// The number and the time of each journal after it.
    pub(in crate::archive) journals: Vec<(u64, u64)>,
    /// The bundles that exist, in the order of their names.
    sizes: Vec<(Name, u64)>,
    damage: Mutex<BTreeMap<Name, Damage>>,
    /// The free bytes, and the objects.
    cache: Mutex<(usize, BTreeMap<Name, Bytes>)>,
    pub(super) read: AtomicU64,
}

/// The inner error says what is wrong with the object.
fn decode<T: Wire>(path: &str, bytes: Option<&Bytes>) -> io::Result<Result<T, &'static str>> {
    match bytes.map(|bytes| unseal(path, bytes)) {
        Some(Err(NEWER)) => Err(damaged(format!("{path}: {NEWER}"))),
        Some(value) => Ok(value.map_err(|_| DAMAGED)),
        None => Ok(Err(MISSING)),
    }
}

/// The journals from `last` back to the first one with a head, or the name of a damaged one.
pub(in crate::archive) async fn back_to_head(
    objects: &Objects,
    last: u64,
) -> io::Result<Result<Vec<(u64, Journal)>, Name>> {
    let mut journals = Vec::<(u64, Journal)>::new();
    for name in (0..=last).rev().map(|number| Folder::Journal.name(number)) {
        let Ok(journal) = decode(&objects.path(name), objects.get(name).await?.as_ref())? else {
            return Ok(Err(name));
        };
        journals.push((name.number, journal));
        if journals.last().is_some_and(|(_, journal)| journal.head.is_some()) {
            break;
        }
    }
    Ok(Ok(journals))
}

impl Archive {
    /// Lists the objects of a cluster.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn open(bucket: Arc<dyn Bucket>, cluster: u128) -> io::Result<Archive> {
        // The journals come first, so that each of their bundles is in the later list.
        let mut archive = Archive::without_sizes(Objects { bucket, cluster }).await?;
        let listed = archive.objects.list(Folder::Bundles).chain(archive.objects.list(Folder::Kept));
        archive.sizes = listed.map_ok(|(name, object)| (name, object.bytes)).try_collect().await?;
        archive.sizes.sort_unstable();
        lock(&archive.cache).0 = CACHE_BYTES;
        Ok(archive)
    }

    pub(in crate::archive) async fn without_sizes(objects: Objects) -> io::Result<Archive> {
        let pruned = objects.numbers(Folder::Checkpoints).await?.pop();
        let journals = objects.numbers(Folder::Journal).await?;
        let (checkpoint, sizes, damage, cache, read) = Default::default();
        let mut archive = Archive { objects, pruned, checkpoint, journals, sizes, damage, cache, read };
        if let Some((number, _)) = pruned {
            let lost =
                Checkpoint { journal: archive.journals.first().map_or(0, |it| it.0), pages: Vec::new() };
            archive.checkpoint = archive.load(Folder::Checkpoints.name(number)).await?.unwrap_or(lost);
        }
        let mut next = archive.checkpoint.journal;
        archive.journals.retain(|(number, _)| *number >= next);
        for (number, _) in &archive.journals {
            match number.saturating_sub(next) {
                0 => {}
                1 => archive.note(Folder::Journal.name(next), MISSING, None),
                count => archive.note(
                    Folder::Journal.name(next),
                    &format!("and {} more are missing", count - 1),
                    None,
                ),
            }
            next = number + 1;
        }
        Ok(archive)
    }

    /// All that the calls have met so far.
    pub fn damage(&self) -> Vec<Damage> {
        lock(&self.damage).values().cloned().collect()
    }

    /// The bytes that were downloaded so far, and those of all bundles.
    pub fn progress(&self) -> (u64, u64) {
        (self.read.load(Ordering::Relaxed), self.sizes.iter().map(|(_, bytes)| bytes).sum())
    }

    pub(super) fn note(&self, name: Name, why: &str, piece: Option<&Piece>) {
        let new = || Damage { object: self.objects.path(name), why: why.to_string(), logs: BTreeSet::new() };
        lock(&self.damage).entry(name).or_insert_with(new).logs.extend(piece.map(|piece| piece.key.clone()));
    }

    /// Whether a piece that ends at the byte `end` of its bundle can be used, as far as that is known.
    pub(super) fn is_usable(&self, name: Name, piece: &Piece, end: u64) -> bool {
        let place = self.sizes.binary_search_by_key(&name, |(name, _)| *name).ok();
        match place.and_then(|place| self.sizes.get(place)) {
            None => self.note(name, MISSING, Some(piece)),
            Some((_, size)) if *size < end => self.note(name, "is too short", Some(piece)),
            Some(_) => {}
        }
        lock(&self.damage).get(&name).is_none_or(|damage| !damage.logs.contains(&piece.key))
    }

    async fn load<T: Wire>(&self, name: Name) -> io::Result<Option<T>> {
        let mut bytes = lock(&self.cache).1.get(&name).cloned();
        if bytes.is_none() {
            bytes = self.objects.get(name).await?;
            let (size, (free, cached)) = (bytes.as_ref().map_or(0, Bytes::len), &mut *lock(&self.cache));
            self.read.fetch_add(size as u64, Ordering::Relaxed);
            if let Some(bytes) = bytes.as_ref().filter(|_| size <= *free) {
                *free -= size;
                // The client's buffer can be much larger.
                cached.insert(name, Bytes::copy_from_slice(bytes));
            }
        }
        Ok(decode(&self.objects.path(name), bytes.as_ref())?.map_err(|why| self.note(name, why, None)).ok())
    }

    fn load_all(&self, names: Vec<Name>) -> BoxStream<'_, io::Result<(u64, Journal)>> {
        let load =
            move |name: Name| async move { Ok(self.load(name).await?.map(|journal| (name.number, journal))) };
        stream::iter(names).map(load).buffered(REQUESTS).try_filter_map(|intact| async { Ok(intact) }).boxed()
    }

    fn journal_names(&self, end: u64) -> impl Iterator<Item = Name> {
        self.journals
            .iter()
            .filter(move |(number, _)| *number < end)
            .map(|(number, _)| Folder::Journal.name(*number))
    }

    /// The intact journals with their numbers, in order.
    pub(super) fn read_journals(&self) -> BoxStream<'_, io::Result<(u64, Journal)>> {
        self.load_all(self.journal_names(u64::MAX).collect())
    }

    /// The bundles of the checkpoint, and of the journals below `end`. Each stream has its entries in order.
    pub(in crate::archive) fn bundles(&self, end: u64) -> BoxStream<'_, io::Result<Bundle>> {
        let lists =
            self.load_all(self.checkpoint.pages.iter().copied().chain(self.journal_names(end)).collect());
        lists.map_ok(|(_, journal)| stream::iter(journal.bundles).map(Ok)).try_flatten().boxed()
    }
}
