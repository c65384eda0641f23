//! The interface of a place that keeps backups: a directory, or a prefix in object storage.
//!
//! Invariants: a backup exists as soon as its catalog is durable. The bytes that a catalog names
//! never change. A vault deletes them only in `remove` and `discard`, and only if no other catalog
//! names them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::bytes::Bytes;
use super::part::Part;
use super::report::Backup;
use crate::disk::DiskFile;
use crate::error::{Damage, Error, Result};
use crate::manifest::State;
use crate::manifest::catalog::{Catalog, Piece};
use crate::options::Options;
use crate::segment::index::MemoryIndex;

/// How often a call starts again because another process changed the log or the backups.
pub(crate) const MOST_ATTEMPTS: u32 = 16;

/// Opens a vault.
pub(crate) trait Location: Send + Sync {
    fn path(&self) -> PathBuf;

    /// Tells this place from others with the same path.
    fn address(&self) -> String {
        self.path().display().to_string()
    }

    /// Like `address`, but the same for each path that leads to this place. The place must exist.
    fn canonical_address(&self, _options: &Options) -> Result<String> {
        Ok(self.address())
    }

    /// `options` gives the disk and the file mode.
    fn open(&self, options: &Options, access: Access) -> Result<Box<dyn Vault>>;
}

/// What the caller wants to do with a vault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    /// Prune or heal existing backups.
    Change,
    /// Add a backup of the log `uuid`. If `from` is not 0, backups must already exist, and the
    /// vault may leave out the numbers below `from`.
    Save {
        uuid: [u8; 16],
        from: u64,
    },
}

/// Why a step of a backup stopped.
#[derive(Debug)]
pub(crate) enum Trouble {
    /// The source no longer has the bytes that the run has checked.
    Changed,
    /// Another process took the number of this backup.
    #[cfg_attr(not(feature = "object-store"), allow(dead_code, reason = "a directory has a lock"))]
    Raced,
    Failed(Error),
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Trouble {
        Trouble::Failed(error)
    }
}

/// What a vault has under a number.
pub(crate) enum Found {
    Backup(Box<Catalog>),
    Damaged(Box<Damage>),
    /// A claim of a prune.
    Claim,
    /// Another process deleted the catalog after the vault was opened.
    Gone,
}

impl Found {
    pub(crate) fn decode(path: &Path, bytes: &[u8]) -> Result<Found> {
        match Catalog::decode(path, bytes) {
            Ok(Some(catalog)) => Ok(Found::Backup(Box::new(catalog))),
            Ok(None) => Ok(Found::Claim),
            Err(Error::Damaged(damage)) => Ok(Found::Damaged(damage)),
            Err(error) => Err(error),
        }
    }
}

/// How a run stores its backup.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Round {
    /// The number of the new backup.
    pub(crate) number: u64,
    /// Set while shipping: no backup that stays needs a piece with a higher number than this.
    pub(crate) kept: Option<u64>,
    /// Whether a later round will probably replace this backup.
    pub(crate) is_passing: bool,
    /// Whether the previous round of the same handle made the newest backup.
    pub(crate) is_quick: bool,
    pub(crate) links: bool,
}

/// Checked bytes for one store of the new backup.
pub(crate) struct Addition<'a> {
    pub(crate) part: Part,
    /// The whole store.
    pub(crate) bytes: &'a Bytes,
    /// The pieces of the newest backup that hold the start of `bytes`.
    pub(crate) kept: &'a [Piece],
    /// The CRC-32 of the bytes after `kept`.
    pub(crate) checksum: u32,
    pub(crate) index: Option<&'a MemoryIndex>,
    /// The source's file, if it holds exactly `bytes` and will never change.
    pub(crate) original: Option<&'a Arc<dyn DiskFile>>,
    pub(crate) is_growing: bool,
}

/// The pieces that a prune must keep.
#[derive(Debug, Default)]
pub(crate) struct Needed {
    pub(crate) pieces: BTreeSet<(u64, Piece)>,
    /// The highest number of a damaged catalog that stays. It may name any piece up to that number.
    pub(crate) unknown_to: Option<u64>,
    /// Set if the prune has no claim. A run that is under way may need the pieces above this
    /// number.
    #[cfg_attr(not(feature = "object-store"), allow(dead_code, reason = "a directory has a lock"))]
    pub(crate) unclaimed_above: Option<u64>,
}

impl Needed {
    /// Whether a catalog may name a piece that backup `number` stored for segment `id`.
    pub(crate) fn has(&self, id: u64, number: u64) -> bool {
        let first = (id, Piece { number, length: 0, checksum: None });
        self.unknown_to.is_some_and(|last| number <= last)
            || self.pieces.range(first..).next().is_some_and(|(at, it)| (*at, it.number) == (id, number))
    }
}

/// See the module's documentation.
pub(crate) trait Vault: Send + Sync {
    fn path(&self) -> &Path;

    /// Whether reading stored bytes is much slower than reading the log.
    fn is_remote(&self) -> bool;

    /// The numbers that were in use when the vault was opened, in ascending order.
    fn numbers(&self) -> &[u64];

    fn catalog(&self, number: u64) -> Result<Found>;

    /// Returns the stored bytes of segment `id`. They are short or unreadable if a piece is
    /// damaged.
    fn open(&self, id: u64, pieces: &[Piece]) -> Result<Bytes>;

    /// The index of a segment of the newest backup, if the vault keeps one.
    fn index(&self, _part: &Part) -> Option<MemoryIndex> {
        None
    }

    /// Whether the newest backup's pieces of a segment exist. Reads none of their bytes.
    fn has(&self, part: &Part, pieces: &[Piece]) -> bool;

    /// Damage that belongs to no catalog and no store. [`Vault::settle`] mends it.
    fn damage(&self) -> Option<Damage> {
        None
    }

    /// Finishes the work of an interrupted run. Call this before any other change.
    fn settle(&mut self, newest: Option<&(u64, Catalog)>) -> Result<()>;

    /// Prepares the vault for the stores of `state`.
    fn begin(&mut self, state: &State, round: Round) -> Result<()>;

    /// Stores the new bytes of a segment, and counts them in `report`. Returns all its pieces.
    fn put(
        &mut self,
        addition: &Addition<'_>,
        report: &mut Backup,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Vec<Piece>, Trouble>;

    /// Keeps the pieces of a segment, and counts them in `report`. `original` opens the source's
    /// file.
    fn keep(
        &mut self,
        part: &Part,
        original: &dyn Fn() -> Result<Option<Arc<dyn DiskFile>>>,
        report: &mut Backup,
    ) -> Result<()>;

    /// Makes `catalog` the newest backup. If `is_new` is `false`, it already is the newest one.
    fn commit(&mut self, catalog: &mut Catalog, is_new: bool, report: &mut Backup) -> Result<(), Trouble>;

    /// Deletes backup `number`, which the committed backup `newest` has made redundant.
    fn discard(&mut self, number: u64, catalog: &Catalog, newest: &Catalog) -> Result<()>;

    /// Stops every run that is under way from committing. Call this before `remove`.
    fn claim(&mut self, token: u64) -> Result<(), Trouble>;

    /// Deletes the catalogs `numbers`, and then all pieces that are not needed. Returns the number
    /// of freed bytes.
    fn remove(&mut self, numbers: &[u64], needed: &Needed) -> Result<u64>;

    /// Replaces a damaged piece with the bytes that it should have.
    fn heal(&mut self, id: u64, piece: Piece, bytes: &Bytes, checksum: u32) -> Result<(), Trouble>;
}

/// The newest intact backup of a vault.
#[derive(Default)]
pub(crate) struct Newest {
    pub(crate) backup: Option<(u64, Catalog)>,
    /// The damaged catalogs with higher numbers, newest first.
    pub(crate) skipped: Vec<(u64, Damage)>,
}

/// Opens a vault, and reads its newest intact catalog.
pub(crate) fn open(
    location: &dyn Location,
    options: &Options,
    access: Access,
) -> Result<(Box<dyn Vault>, Newest)> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        let vault = match location.open(options, access) {
            Err(Error::Busy { .. }) if attempts < MOST_ATTEMPTS => continue,
            vault => vault?,
        };
        match newest(vault.as_ref())? {
            Some(newest) => return Ok((vault, newest)),
            None if attempts == MOST_ATTEMPTS => return Err(Error::Busy { path: vault.path().into() }),
            None => {}
        }
    }
}

/// Returns `None` if the vault's list of numbers is outdated.
fn newest(vault: &dyn Vault) -> Result<Option<Newest>> {
    let mut skipped = Vec::new();
    for number in vault.numbers().iter().rev() {
        match vault.catalog(*number)? {
            Found::Backup(catalog) => return Ok(Some(Newest { backup: Some((*number, *catalog)), skipped })),
            Found::Damaged(damage) => skipped.push((*number, *damage)),
            Found::Claim => {}
            Found::Gone => return Ok(None),
        }
    }
    Ok(Some(Newest { backup: None, skipped }))
}

/// The number that the next catalog gets.
pub(crate) fn next_number(vault: &dyn Vault) -> u64 {
    vault.numbers().last().map_or(1, |last| last.saturating_add(1))
}

/// Describes damage in the file `path`. `what` has several sentences, or is completed later.
pub(crate) fn damage(path: &Path, offsets: Option<std::ops::Range<u64>>, what: impl Into<String>) -> Damage {
    let directory = path.parent().unwrap_or(path);
    Damage { offsets, ..Damage::of(directory, path, what) }
}
