//! Compares listings of the bucket with the bundles that the journals name.
//!
//! Reading all journals again would cost too much. So the audit keeps the names and the sizes of their
//! bundles in *inventories*, which it can always write again.
//!
//! Invariant: a listing alone proves no loss. A GET confirms it, and no pruning may have come in between.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use futures_util::TryStreamExt;

use super::losses::{Cost, Handled, Loss, most_losses};
use crate::archive::bucket::{Folder, Name, Objects, Sizes};
use crate::archive::journal::{Journal, seal};
use crate::archive::reading::index::{Archive, Flaw, decode};
use crate::support::lock;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// The name and the size of each bundle of a journal or a page.
type Contents = Vec<(Name, u64)>;
/// For each of its journals, what is known of it.
type Inventory = Vec<Option<Contents>>;
type Pages = Arc<BTreeMap<Name, Contents>>;

/// The number of journals in an inventory.
fn inventory_length() -> u64 {
    small_in_tests(16, 256)
}

/// The first journal of the inventory that has this one.
pub(super) fn inventory_of(journal: u64) -> u64 {
    journal - journal % inventory_length()
}

fn contents(journal: &Journal) -> Contents {
    journal.bundles.iter().map(|bundle| (bundle.name, bundle.bytes())).collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::archive) enum Extent {
    /// At least one inventory's worth of journals.
    Recent,
    All,
}

pub(in crate::archive) struct Audit {
    objects: Objects,
    /// The journals that no inventory has yet.
    recent: Mutex<BTreeMap<u64, Contents>>,
    /// Those of the last checkpoint. Their names are unique, so nothing here gets outdated.
    pages: Mutex<Pages>,
}

/// One comparison.
struct Pass<'a> {
    archive: Archive,
    handled: &'a Handled,
    sizes: Sizes,
    losses: Vec<Loss>,
}

impl Audit {
    pub(in crate::archive) fn new(objects: Objects) -> Audit {
        Audit { objects, recent: Mutex::default(), pages: Mutex::default() }
    }

    /// Saves a request for a journal that the coordinator has just written.
    pub(in crate::archive) fn note(&self, number: u64, journal: &Journal) {
        lock(&self.recent).insert(number, contents(journal));
    }

    /// Checks the journals below `end`. Returns `None` if a pruning has come in between.
    pub(in crate::archive) async fn check(
        &self,
        extent: Extent,
        end: u64,
        handled: &Handled,
    ) -> io::Result<Option<Vec<Loss>>> {
        if broken(Rule::MissingObjectsNoticed) {
            return Ok(Some(Vec::new()));
        }
        let archive = Archive::at_checkpoint(self.objects.clone()).await?;
        let mut first = archive.checkpoint.journal.max(handled.floor);
        if extent == Extent::Recent {
            first = first.max(inventory_of(end.saturating_sub(inventory_length())));
        }
        let has_pages = extent == Extent::All && archive.checkpoint.journal > handled.floor;
        let folders = match has_pages {
            true => vec![(Folder::Journal, first), (Folder::Bundles, 0), (Folder::Kept, 0)],
            false => vec![(Folder::Journal, first), (Folder::Bundles, first)],
        };
        let sizes = self.objects.sizes(&folders).await?;
        let mut pass = Pass { archive, handled, sizes, losses: Vec::new() };

        if has_pages {
            for (page, contents) in self.read_pages(&pass.archive).await?.iter() {
                pass.compare(*page, contents).await?;
            }
        }
        while first < end && !pass.has_enough() {
            let journals = first..end.min(inventory_of(first) + inventory_length());
            for (number, contents) in self.read_inventory(&pass, journals.clone()).await? {
                pass.compare(Folder::Journal.name(number), &contents).await?;
            }
            first = journals.end;
        }
        pass.finish().await
    }

    async fn read_pages(&self, archive: &Archive) -> io::Result<Pages> {
        let mut pages = BTreeMap::clone(&lock(&self.pages));
        pages.retain(|name, _| archive.checkpoint.pages.contains(name));
        let unknown = archive.checkpoint.pages.iter().filter(|name| !pages.contains_key(name));
        let mut loading = archive.load_all(unknown.copied().collect());
        while let Some((name, page)) = loading.try_next().await? {
            pages.insert(name, contents(&page));
        }
        let pages = Arc::new(pages);
        *lock(&self.pages) = pages.clone();
        Ok(pages)
    }

    /// The contents of some journals of one inventory. The archive notes those that cannot be read.
    async fn read_inventory(
        &self,
        pass: &Pass<'_>,
        journals: Range<u64>,
    ) -> io::Result<BTreeMap<u64, Contents>> {
        let name = Folder::Inventories.name(inventory_of(journals.start));
        let is_complete = journals.end == name.number + inventory_length();
        let stored = if is_complete { self.load_inventory(name).await? } else { None };
        let must_store = is_complete && stored.is_none();

        let mut known = BTreeMap::new();
        for (number, contents) in (name.number..).zip(stored.unwrap_or_default()) {
            if let Some(contents) = contents.filter(|_| journals.contains(&number)) {
                known.insert(number, contents);
            }
        }
        known.extend(lock(&self.recent).range(journals.clone()).map(|(number, it)| (*number, it.clone())));
        let unknown = journals.clone().filter(|number| !known.contains_key(number));
        let unknown =
            unknown.map(|number| Folder::Journal.name(number)).filter(|it| !pass.handled.names(*it));
        let mut loading = pass.archive.load_all(unknown.collect());
        while let Some((name, journal)) = loading.try_next().await? {
            self.note(name.number, &journal);
            known.insert(name.number, contents(&journal));
        }

        if must_store {
            let inventory: Inventory =
                (name.number..journals.end).map(|it| known.get(&it).cloned()).collect();
            // An earlier coordinator may have written it meanwhile, which is as good.
            self.objects.create(name, seal(&self.objects.path(name), &inventory)).await?;
        }
        if is_complete {
            lock(&self.recent).retain(|number, _| *number >= journals.end);
        }
        Ok(known)
    }

    /// Deletes a damaged one, so that it can be written again.
    async fn load_inventory(&self, name: Name) -> io::Result<Option<Inventory>> {
        let path = self.objects.path(name);
        let bytes = self.objects.get(name).await?;
        let inventory = decode(&path, bytes.as_ref())?.ok();
        if bytes.is_some() && inventory.is_none() {
            assert_eq!(name.folder, Folder::Inventories, "no other object can be written again");
            self.objects.bucket.delete(vec![path]).await?;
        }
        Ok(inventory)
    }
}

impl Pass<'_> {
    /// Whether all logs will be uploaded again anyway.
    fn has_enough(&self) -> bool {
        self.losses.len() + self.archive.faults().len() > most_losses()
    }

    /// `index` is a journal or a page, and lists these bundles.
    async fn compare(&mut self, index: Name, contents: &Contents) -> io::Result<()> {
        if self.sizes.of(index).is_none() {
            return self.confirm_index(index, contents).await;
        }
        for (name, bytes) in contents {
            let is_suspect = self.sizes.of(*name) < Some(*bytes) && !self.handled.names(*name);
            if is_suspect && !self.has_enough() {
                self.confirm_bundle(index, *name, *bytes).await?;
            }
        }
        Ok(())
    }

    async fn confirm_index(&mut self, name: Name, contents: &Contents) -> io::Result<()> {
        if self.handled.names(name) || self.has_enough() || self.archive.objects.get(name).await?.is_some() {
            return Ok(());
        }
        self.losses.push(match contents.is_empty() {
            true => Loss { name, why: Flaw::Missing, cost: Cost::Pieces(Vec::new()) },
            false => Loss::of_index(&self.archive, name, Flaw::Missing),
        });
        Ok(())
    }

    async fn confirm_bundle(&mut self, index: Name, name: Name, bytes: u64) -> io::Result<()> {
        let objects = &self.archive.objects;
        let why = match objects.bucket.get(objects.path(name), bytes.saturating_sub(1)..bytes).await? {
            None => Flaw::Missing,
            Some(last_byte) if last_byte.is_empty() => Flaw::TooShort,
            Some(_) => return Ok(()),
        };
        // If the index is lost too, the archive notes that, and it costs more.
        let Some(journal) = self.archive.load::<Journal>(index).await? else { return Ok(()) };
        let pieces = journal.bundles.into_iter().filter(|it| it.name == name).flat_map(|it| it.pieces);
        self.losses.push(Loss { name, why, cost: Cost::Pieces(pieces.collect()) });
        Ok(())
    }

    async fn finish(mut self) -> io::Result<Option<Vec<Loss>>> {
        self.losses.extend(Loss::all_of(&self.archive));
        if !self.losses.is_empty() && self.archive.is_outdated().await? {
            return Ok(None);
        }
        Ok(Some(self.losses))
    }
}
