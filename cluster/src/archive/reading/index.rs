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

use crate::archive::bucket::{Bucket, Folder, Name, Objects, Sizes};
use crate::archive::journal::{Bundle, Checkpoint, Journal, NEWER, Piece, unseal};
use crate::format::messages::inquiry::Wire;
use crate::support::io::damaged;
use crate::support::lock;
use crate::support::rules::{Rule, broken};

/// The number of requests that are under way at once.
pub(in crate::archive) const REQUESTS: usize = 32;
/// A command reads the journals several times. It keeps this many bytes of them.
pub(super) const CACHE_BYTES: usize = 24 << 20;
/// A listing can miss the journals that are written meanwhile. So a hole of this size is not believed.
const SHORT_HOLE: u64 = 4;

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

/// Why an object cannot be used. The text follows the object's path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(in crate::archive) enum Flaw {
    #[error("is missing")]
    Missing,
    /// So many later journals are missing too.
    #[error("and {0} more are missing")]
    MissingWith(u64),
    #[error("is damaged")]
    Damaged,
    #[error("is too short")]
    TooShort,
    #[error("cannot be applied ({0})")]
    Inapplicable(String),
}

/// What is wrong with one object.
#[derive(Debug, Clone)]
pub(in crate::archive) struct Fault {
    pub(in crate::archive) why: Flaw,
    /// The lost pieces of a bundle, by the keys of their logs.
    pub(in crate::archive) pieces: BTreeMap<String, Vec<Piece>>,
}

impl Fault {
    fn is_absence(&self) -> bool {
        matches!(self.why, Flaw::Missing | Flaw::MissingWith(_))
    }
}

/// The part of the index that a reader looks at.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) has_pages: bool,
    /// These journals count only for their bundles.
    pub(super) earlier: Vec<u64>,
    /// The first journal whose moments count. It has a head.
    pub(super) first: u64,
    /// From that one on.
    pub(super) journals: Vec<u64>,
    /// How many journals on each side of the wanted one it has. `None` if it has the whole archive.
    pub(super) reach: Option<u64>,
    /// Whether later journals exist.
    pub(super) is_cut: bool,
}

#[derive(Default)]
pub(super) struct Cache {
    pub(super) free_bytes: usize,
    objects: BTreeMap<Name, Bytes>,
}

/// The archive of one cluster, as it was when it was opened.
pub struct Archive {
    pub(in crate::archive) objects: Objects,
    /// The number and the time of the newest checkpoint.
    pub(in crate::archive) pruned: Option<(u64, u64)>,
    pub(in crate::archive) checkpoint: Checkpoint,
    pub(super) scope: Scope,
    /// Those of all bundles. Without them, only a download shows that one is missing.
    sizes: Option<Sizes>,
    faults: Mutex<BTreeMap<Name, Fault>>,
    pub(super) cache: Mutex<Cache>,
    pub(super) read: AtomicU64,
}

/// The inner error says what is wrong with the object.
pub(in crate::archive) fn decode<T: Wire>(path: &str, bytes: Option<&Bytes>) -> io::Result<Result<T, Flaw>> {
    match bytes.map(|bytes| unseal(path, bytes)) {
        Some(Err(NEWER)) => Err(damaged(format!("{path}: {NEWER}"))),
        Some(value) => Ok(value.map_err(|_| Flaw::Damaged)),
        None => Ok(Err(Flaw::Missing)),
    }
}

impl Archive {
    /// Lists all objects of a cluster.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn open(bucket: Arc<dyn Bucket>, cluster: u128) -> io::Result<Archive> {
        let mut archive = Archive::at_checkpoint(Objects::new(bucket, cluster)).await?;
        lock(&archive.cache).free_bytes = CACHE_BYTES;
        archive.list_all().await?;
        Ok(archive)
    }

    /// Reads only the newest checkpoint.
    pub(in crate::archive) async fn at_checkpoint(objects: Objects) -> io::Result<Archive> {
        let mut archive = Archive {
            pruned: objects.numbers(Folder::Checkpoints, 0).await?.pop(),
            objects,
            checkpoint: Checkpoint::default(),
            scope: Scope::default(),
            sizes: None,
            faults: Mutex::default(),
            cache: Mutex::default(),
            read: AtomicU64::new(0),
        };
        let Some((number, _)) = archive.pruned else { return Ok(archive) };
        match archive.load(Folder::Checkpoints.name(number)).await? {
            Some(checkpoint) => archive.checkpoint = checkpoint,
            None => {
                let journals = archive.objects.numbers(Folder::Journal, 0).await?;
                archive.checkpoint.journal = journals.first().map_or(0, |(first, _)| *first);
            }
        }
        Ok(archive)
    }

    pub(super) async fn list_all(&mut self) -> io::Result<()> {
        // The journals come first, so that each of their bundles is in the later list.
        self.list_journals().await?;
        self.sizes = Some(self.objects.sizes(&[(Folder::Bundles, 0), (Folder::Kept, 0)]).await?);
        Ok(())
    }

    /// Takes all journals into the scope. Returns the number and the time of each listed one.
    pub(in crate::archive) async fn list_journals(&mut self) -> io::Result<Vec<(u64, u64)>> {
        let first = self.checkpoint.journal;
        let listed = self.objects.numbers(Folder::Journal, first).await?;
        let mut journals = Vec::new();
        let mut next = first;
        for (number, _) in &listed {
            if number - next > SHORT_HOLE {
                self.note(Folder::Journal.name(next), Flaw::MissingWith(number - next - 1), None);
                next = *number;
            }
            journals.extend(next..=*number);
            next = number + 1;
        }
        self.scope = Scope { has_pages: true, first, journals, ..Scope::default() };
        Ok(listed)
    }

    /// The first journal of the scope after this one.
    pub(in crate::archive) fn journal_after(&self, number: u64) -> u64 {
        let place = self.scope.journals.partition_point(|other| *other <= number);
        self.scope.journals.get(place).copied().unwrap_or(number + 1)
    }

    /// Opens the whole archive again, with the damage that this has found and that still counts.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn reopen(&self) -> io::Result<Archive> {
        let fresh = Archive::open(self.objects.bucket.clone(), self.objects.cluster).await?;
        let is_pruned = fresh.pruned != self.pruned;
        let mut faults = self.faults();
        // The fresh archive reads each journal itself.
        faults.retain(|_, fault| !fault.pieces.is_empty());
        if is_pruned {
            faults.retain(|_, fault| !fault.is_absence());
        }
        lock(&fresh.faults).append(&mut faults);
        Ok(fresh)
    }

    /// Whether a pruning has written a checkpoint since this was opened.
    pub(in crate::archive) async fn is_outdated(&self) -> io::Result<bool> {
        let next = self.pruned.map_or(0, |(number, _)| number + 1);
        Ok(!self.objects.numbers(Folder::Checkpoints, next).await?.is_empty())
    }

    /// The archive as it is now, if a pruning has deleted an object that this one has missed.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn after_pruning(&self) -> io::Result<Option<Archive>> {
        if broken(Rule::PrunedObjectsAreNoDamage) {
            return Ok(None);
        }
        let mut missed = self.faults();
        missed.retain(|_, fault| fault.is_absence());
        if missed.is_empty() || !self.is_outdated().await? {
            return Ok(None);
        }
        let fresh = self.reopen().await?;
        let mut bundles = fresh.bundles(u64::MAX);
        while let Some(bundle) = bundles.try_next().await? {
            // A bundle that is still listed is really missing.
            missed.remove(&bundle.name);
        }
        drop(bundles);
        let still_missing = fresh.faults();
        missed.retain(|name, _| !still_missing.contains_key(name));
        Ok((!missed.is_empty()).then_some(fresh))
    }

    pub(in crate::archive) fn faults(&self) -> BTreeMap<Name, Fault> {
        lock(&self.faults).clone()
    }

    pub(super) fn has_faults(&self) -> bool {
        !lock(&self.faults).is_empty()
    }

    /// All that the calls have met so far.
    pub fn damage(&self) -> Vec<Damage> {
        let describe = |(name, fault): (&Name, &Fault)| Damage {
            object: self.objects.path(*name),
            why: fault.why.to_string(),
            logs: fault.pieces.keys().cloned().collect(),
        };
        lock(&self.faults).iter().map(describe).collect()
    }

    /// The bytes that were downloaded so far, and those of all bundles if they are known.
    pub fn progress(&self) -> (u64, Option<u64>) {
        (self.read.load(Ordering::Relaxed), self.sizes.as_ref().map(Sizes::total))
    }

    pub(super) fn note(&self, name: Name, why: Flaw, piece: Option<&Piece>) {
        let mut faults = lock(&self.faults);
        let fault = faults.entry(name).or_insert_with(|| Fault { why, pieces: BTreeMap::new() });
        let Some(piece) = piece else { return };
        let of_log = fault.pieces.entry(piece.key.clone()).or_default();
        if !of_log.contains(piece) {
            of_log.push(piece.clone());
        }
    }

    /// Whether a piece that ends at the byte `end` of its bundle can be used, as far as that is known.
    pub(super) fn is_usable(&self, name: Name, piece: &Piece, end: u64) -> bool {
        match self.sizes.as_ref().map(|sizes| sizes.of(name)) {
            Some(None) => self.note(name, Flaw::Missing, Some(piece)),
            Some(Some(size)) if size < end => self.note(name, Flaw::TooShort, Some(piece)),
            _ => {}
        }
        let faults = lock(&self.faults);
        let of_log = faults.get(&name).and_then(|fault| fault.pieces.get(&piece.key));
        of_log.is_none_or(|lost| !lost.contains(piece))
    }

    /// `None` if the object is damaged or missing.
    pub(in crate::archive) async fn load<T: Wire>(&self, name: Name) -> io::Result<Option<T>> {
        let mut bytes = lock(&self.cache).objects.get(&name).cloned();
        if bytes.is_none() {
            bytes = self.objects.get(name).await?;
            bytes.iter().for_each(|bytes| self.remember(name, bytes));
        }
        match decode(&self.objects.path(name), bytes.as_ref())? {
            Ok(value) => Ok(Some(value)),
            Err(why) => {
                self.note(name, why, None);
                Ok(None)
            }
        }
    }

    fn remember(&self, name: Name, bytes: &Bytes) {
        self.read.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let mut cache = lock(&self.cache);
        if let Some(free_bytes) = cache.free_bytes.checked_sub(bytes.len()) {
            cache.free_bytes = free_bytes;
            // The client's buffer can be much larger.
            cache.objects.insert(name, Bytes::copy_from_slice(bytes));
        }
    }

    /// The intact ones of these journals or pages, in order.
    pub(in crate::archive) fn load_all(
        &self,
        names: Vec<Name>,
    ) -> BoxStream<'_, io::Result<(Name, Journal)>> {
        let load = move |name: Name| async move { Ok(self.load(name).await?.map(|journal| (name, journal))) };
        stream::iter(names).map(load).buffered(REQUESTS).try_filter_map(|intact| async { Ok(intact) }).boxed()
    }

    /// The intact journals whose moments count, in order.
    pub(super) fn read_journals(&self) -> BoxStream<'_, io::Result<(Name, Journal)>> {
        self.load_all(self.scope.journals.iter().map(|number| Folder::Journal.name(*number)).collect())
    }

    /// The bundles of the checkpoint, and of the journals below `end`. Each stream has its entries in order.
    pub(in crate::archive) fn bundles(&self, end: u64) -> BoxStream<'_, io::Result<Bundle>> {
        let Scope { has_pages, earlier, journals, .. } = &self.scope;
        let pages = self.checkpoint.pages.iter().copied().filter(|_| *has_pages);
        let numbers = earlier.iter().chain(journals).filter(|number| **number < end);
        let lists = self.load_all(pages.chain(numbers.map(|number| Folder::Journal.name(*number))).collect());
        lists.map_ok(|(_, journal)| stream::iter(journal.bundles).map(Ok)).try_flatten().boxed()
    }
}
