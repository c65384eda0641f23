//! Stores the files and directories of the simulated disk. Each has a cached version and a durable
//! version. A read returns the cached version. The durable version survives a power loss. A list
//! tracks the pending changes, which are not durable yet.
//!
//! The module `loss` decides which changes survive a power loss. If appended bytes are lost, the
//! module `growth` decides what the file contains instead.
//!
//! Invariants:
//!
//! - After a power loss, a renamed file has either its old name or its new name.
//! - The cached version equals the durable version plus all pending changes, applied in order. This
//!   rule does not apply after a failed sync, a lost write, or a misdirected write.
//! - A pending write contains whole sectors.
//! - After a power loss, no change is pending.
//!
//! All files share one ordered list of pending changes. So a test can simulate a power loss that
//! keeps exactly the first n changes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::capabilities::{Capabilities, UnwrittenBytes};
use super::change::{Change, Entry, Name};
use super::content::{Content, PAGE};
use super::growth::{self, Growth, Recycled};
use super::loss::{Keep, Loss, Unsynced, data_of_replacements, decide, keep_foundations};

pub(super) const ROOT: u64 = 0;

/// The largest capacity in pages (4 GiB). Without this limit, a test that reserves a very large
/// length could use up all memory.
const MOST_PAGES: u64 = 1 << 20;

/// The maximum file length. Linux has the same limit.
const MOST_BYTES: u64 = u64::MAX >> 1;

#[derive(Debug, Clone, Default)]
pub(super) struct File {
    pub(super) cache: Arc<Content>,
    pub(super) durable: Arc<Content>,
    /// The file's link count in the cache.
    pub(super) names: u32,
    /// The file's durable link count.
    pub(super) durable_names: u32,
    handles: u64,
    /// The ranges of bytes that the device cannot read.
    bad: Vec<Range<u64>>,
    /// The permission bits, or the mark of a symbolic link. Only the recording of a real program sets it.
    pub(super) mode: u32,
}

impl File {
    pub(super) fn with_one_name() -> File {
        File { names: 1, ..File::default() }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Directory {
    pub(super) cache: BTreeMap<Arc<str>, Entry>,
    pub(super) durable: BTreeMap<Arc<str>, Entry>,
    pub(super) mode: u32,
}

#[derive(Debug, Clone)]
pub(super) struct Medium {
    pub(super) files: BTreeMap<u64, Arc<File>>,
    pub(super) directories: BTreeMap<u64, Arc<Directory>>,
    pub(super) pending: Vec<Change>,
    pub(super) next_id: u64,
    /// Decides how writes are torn.
    pub(super) salt: u64,
    /// Whether this disk, or the disk that it is a copy of, belongs to a [`CrashTest`](super::CrashTest). Such
    /// a disk is closer to a real one. All others keep the behaviour on which stored seeds depend.
    pub(super) is_in_crash_test: bool,
    recycled: Recycled,
    pub(super) capacity: Option<u64>,
    pub(super) capabilities: Capabilities,
}

impl Medium {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            files: BTreeMap::new(),
            directories: BTreeMap::from([(ROOT, Arc::default())]),
            pending: Vec::new(),
            next_id: ROOT + 1,
            salt: seed,
            is_in_crash_test: false,
            recycled: Recycled::default(),
            capacity: None,
            capabilities: Capabilities::default(),
        }
    }

    pub(super) fn pending(&self) -> usize {
        self.pending.len()
    }

    // ---- bytes -------------------------------------------------------------------------------

    pub(super) fn length(&self, file: u64) -> io::Result<u64> {
        Ok(self.file(file)?.cache.length())
    }

    pub(super) fn read(&self, file: u64, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let file = self.file(file)?;
        let after = position.saturating_add(buffer.len() as u64);
        let bad = file.bad.iter().filter(|bad| bad.start < after && position < bad.end);
        let Some(bad) = bad.map(|bad| bad.start).min() else { return Ok(file.cache.read(buffer, position)) };
        // The device returns the bytes before the first unreadable byte.
        match usize::try_from(bad.saturating_sub(position)).ok().filter(|count| *count > 0) {
            Some(count) => Ok(file.cache.read(buffer.get_mut(..count).unwrap_or_default(), position)),
            None => Err(io::Error::other("the simulated device cannot read here")),
        }
    }

    pub(super) fn set_bad(&mut self, file: u64, range: Range<u64>) -> io::Result<()> {
        self.file_mut(file)?.bad.push(range);
        Ok(())
    }

    pub(super) fn write(&mut self, file: u64, bytes: &[u8], position: u64) -> io::Result<usize> {
        let (count, change) = self.write_to_cache(file, bytes, position)?;
        self.pending.extend(change);
        Ok(count)
    }

    /// Makes one change of the file's last two, if both write the same sectors. A file that is overwritten
    /// with hints is never synced, and each pending change would multiply the states of every later crash.
    pub(super) fn merge_overwrite(&mut self, file: u64) {
        let mut changes =
            self.pending.iter_mut().enumerate().rev().filter(|(_, it)| it.writes_to() == Some(file));
        let (Some((_, newer)), Some((older_index, older))) = (changes.next(), changes.next()) else { return };
        if let Change::Write { position, image, before, .. } = newer
            && let Change::Write { position: old_position, image: old_image, before: oldest, .. } = older
            && (*position, image.len()) == (*old_position, old_image.len())
        {
            *before = *oldest;
            self.pending.remove(older_index);
        }
    }

    /// Writes `bytes` to the cache. Returns the number of written bytes, and the pending change.
    /// The change is `None` if `bytes` is empty.
    pub(super) fn write_to_cache(
        &mut self,
        file: u64,
        bytes: &[u8],
        position: u64,
    ) -> io::Result<(usize, Option<Change>)> {
        if bytes.is_empty() {
            return Ok((0, None));
        }
        let end = position
            .checked_add(bytes.len() as u64)
            .filter(|end| *end <= MOST_BYTES)
            .ok_or(io::ErrorKind::FileTooLarge)?;
        let fitting = self.file(file)?.cache.fitting(position, end, self.free_pages());
        let count = usize::try_from(fitting).unwrap_or(usize::MAX).min(bytes.len());
        let bytes = bytes.get(..count).unwrap_or(bytes);
        if bytes.is_empty() {
            return Err(full());
        }
        let sector = self.sector();
        let node = self.file_mut(file)?;
        let before = node.cache.length();
        let cache = Arc::make_mut(&mut node.cache);
        cache.write(position, bytes);
        let end = position + bytes.len() as u64;
        let first = position - position % sector;
        let beyond = end.div_ceil(sector).saturating_mul(sector);
        let mut image = vec![0; usize::try_from(beyond - first).unwrap_or(bytes.len())];
        cache.read(&mut image, first);
        let length = cache.length();
        let image = Arc::from(image);
        Ok((count, Some(Change::Write { file, position: first, image, length, before })))
    }

    pub(super) fn set_length(&mut self, file: u64, length: u64) -> io::Result<()> {
        if length > MOST_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let node = self.file_mut(file)?;
        let before = node.cache.length();
        if before != length {
            Arc::make_mut(&mut node.cache).set_length(length);
            self.pending.push(Change::SetLength { file, length, before });
        } else if let Some(before) = self.length_after_failed_sync(file) {
            self.pending.push(Change::SetLength { file, length, before });
        }
        Ok(())
    }

    pub(super) fn reserve(&mut self, file: u64, length: u64) -> io::Result<()> {
        let free = self.free_pages();
        let node = self.file_mut(file)?;
        let missing = node.cache.missing(0, length);
        if missing > free {
            return Err(full());
        }
        let before = node.cache.length();
        if missing > 0 || before < length {
            Arc::make_mut(&mut node.cache).reserve(length);
            self.pending.push(Change::Reserve { file, length, before });
        } else if let Some(before) = self.length_after_failed_sync(file).filter(|before| *before < length) {
            self.pending.push(Change::Reserve { file, length, before });
        }
        Ok(())
    }

    /// Returns the length that the next sync would make durable, if a failed sync has made it differ from
    /// the length in the cache. On a real disk, a call that repeats the lost change then takes effect.
    fn length_after_failed_sync(&self, id: u64) -> Option<u64> {
        let file = self.files.get(&id).filter(|_| self.is_in_crash_test)?;
        let changes = self.pending.iter().filter(|change| change.writes_to() == Some(id));
        let length = changes.fold(file.durable.length(), |length, change| change.length_after(length));
        (length != file.cache.length()).then_some(length)
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        let id = self.find_directory(path)?;
        let kept = self.pending.iter().map(|change| change.home() == Some(id)).collect();
        self.persist_marked(kept);
        Ok(())
    }

    pub(super) fn sync(&mut self, file: u64) -> io::Result<()> {
        self.file(file)?;
        let names = self.capabilities.file_sync_persists_entry;
        let marked = |change: &Change| {
            change.writes_to() == Some(file) || (names && change.names_file() == Some(file))
        };
        let kept = self.pending.iter().map(marked).collect();
        self.persist_marked(kept);
        Ok(())
    }

    /// Simulates a failed sync: the file's pending changes will never reach the disk. After a real
    /// failed sync, the kernel marks the pages as clean, and does not retry the write.
    pub(super) fn forget(&mut self, file: u64) {
        self.pending.retain(|change| change.writes_to() != Some(file));
    }

    // ---- handles and space -------------------------------------------------------------------

    pub(super) fn opened(&mut self, file: u64) -> io::Result<()> {
        self.file_mut(file)?.handles += 1;
        Ok(())
    }

    pub(super) fn closed(&mut self, file: u64) {
        if let Ok(node) = self.file_mut(file) {
            node.handles = node.handles.saturating_sub(1);
            if node.names == 0 && node.handles == 0 {
                self.bury();
            }
        }
    }

    pub(super) fn close_all(&mut self) {
        for node in self.files.values_mut() {
            if node.handles > 0 {
                Arc::make_mut(node).handles = 0;
            }
        }
        self.bury();
    }

    /// The total number of pages used by all files. The total includes deleted files that are still
    /// open.
    pub(super) fn used_pages(&self) -> u64 {
        let alive = self.files.values().filter(|file| file.names > 0 || file.handles > 0);
        alive.map(|file| file.cache.allocated()).sum()
    }

    pub(super) fn free_pages(&self) -> u64 {
        let all = self.capacity.map_or(MOST_PAGES, |bytes| (bytes / PAGE).min(MOST_PAGES));
        all.saturating_sub(self.used_pages())
    }

    /// Removes unreachable files: files with no name, no open handle, and no pending directory
    /// change.
    fn bury(&mut self) {
        let lost = |file: &File| file.names == 0 && file.handles == 0 && file.durable_names == 0;
        if !self.files.values().any(|file| lost(file)) {
            return;
        }
        let named: BTreeSet<u64> = self.pending.iter().filter_map(Change::names_file).collect();
        let keep = |id: &u64, file: &Arc<File>| !lost(file) || named.contains(id);
        self.retain_files(keep);
        let files = &self.files;
        self.pending.retain(|change| change.writes_to().is_none_or(|file| files.contains_key(&file)));
    }

    // ---- durability --------------------------------------------------------------------------

    pub(super) fn unsynced(&self) -> Unsynced<'_> {
        let mut durable_parents = BTreeMap::new();
        // Only a move needs them. Stored seeds depend on the behaviour of disks outside a crash test.
        if self.is_in_crash_test && self.pending.iter().any(|change| change.moves_into().is_some()) {
            for (parent, directory) in &self.directories {
                for entry in directory.durable.values() {
                    if let Entry::Directory(id) = entry {
                        durable_parents.insert(*id, *parent);
                    }
                }
            }
        }
        Unsynced { pending: &self.pending, capabilities: self.capabilities, salt: self.salt, durable_parents }
    }

    /// Makes pending change `i` durable if `kept[i]` is true. Its dependencies become durable too.
    /// For example, a file's rename depends on the file's creation.
    pub(super) fn persist_marked(&mut self, mut kept: Vec<bool>) {
        keep_foundations(&self.unsynced(), &mut kept);
        if self.capabilities.replacement_persists_data {
            let forced = data_of_replacements(&self.pending, &kept);
            kept.iter_mut().zip(forced).for_each(|(keep, is_forced)| *keep |= is_forced);
        }
        let mut rest = Vec::new();
        for (change, keep) in std::mem::take(&mut self.pending).into_iter().zip(kept) {
            if keep {
                self.persist(&change);
            } else {
                rest.push(change);
            }
        }
        self.pending = rest;
        self.bury();
    }

    /// Makes one change durable.
    fn persist(&mut self, change: &Change) {
        match change {
            Change::Write { file, .. } | Change::SetLength { file, .. } | Change::Reserve { file, .. } => {
                if let Some(durable) = self.durable_mut(*file) {
                    growth::apply(durable, change);
                }
            }
            Change::Create { parent, entry } => self.assign(parent, Some(*entry)),
            Change::Rename { entry, from, to, .. } => {
                self.assign(from, None);
                self.assign(to, Some(*entry));
            }
            Change::Remove { from, .. } => self.assign(from, None),
        }
    }

    /// Sets `name` to `entry` in the durable version of the directory. If `entry` is `None`,
    /// removes the name.
    fn assign(&mut self, name: &Name, entry: Option<Entry>) {
        let Ok(directory) = self.directory_mut(name.0) else { return };
        let replaced = match entry {
            Some(entry) => directory.durable.insert(Arc::clone(&name.1), entry),
            None => directory.durable.remove(&name.1),
        };
        if let Some(Entry::File(replaced)) = replaced
            && let Ok(node) = self.file_mut(replaced)
        {
            node.durable_names -= 1;
        }
        if let Some(Entry::File(file)) = entry
            && let Ok(node) = self.file_mut(file)
        {
            node.durable_names += 1;
        }
    }

    /// Simulates a power failure. All durable data survives. The argument `loss` decides which
    /// pending changes survive.
    pub(super) fn lose_power(&mut self, loss: Loss) {
        let keeps = decide(loss, &self.unsynced());
        self.lose_power_keeping(keeps, loss);
    }

    /// `keeps` has the fate of each pending change. `loss` only seeds the stale bytes.
    pub(super) fn lose_power_keeping(&mut self, keeps: Vec<Keep>, loss: Loss) {
        // The other losses try the old length. In a crash test, a new length without its bytes must not
        // depend on luck.
        let tears_keep_length = self.is_in_crash_test;
        let mut growth = Growth::new(self.capabilities, loss, self.salt, tears_keep_length);
        for (change, keep) in std::mem::take(&mut self.pending).iter().zip(keeps) {
            match change.writes_to() {
                Some(file) => {
                    if keep != Keep::No
                        && let Some(durable) = self.durable_mut(file)
                    {
                        growth.apply(durable, change, keep);
                    }
                }
                None if keep == Keep::No => {}
                None => self.persist(change),
            }
        }
        let (files, directories) = self.durably_named();
        self.retain_files(|id, _| files.contains(id));
        for file in growth.stale_files() {
            if let Some(node) = self.files.get_mut(&file) {
                growth.fill(file, Arc::make_mut(&mut Arc::make_mut(node).durable), &self.recycled);
            }
        }
        self.directories.retain(|id, _| directories.contains(id));
        for node in self.files.values_mut() {
            // Skip unchanged files. They are shared with other copies of the disk, so
            // `Arc::make_mut` would clone them needlessly.
            let renamed = node.names != node.durable_names;
            if renamed || node.handles > 0 || !Arc::ptr_eq(&node.cache, &node.durable) {
                let node = Arc::make_mut(node);
                node.cache = Arc::clone(&node.durable);
                node.names = node.durable_names;
                node.handles = 0;
            }
        }
        for node in self.directories.values_mut() {
            if node.cache != node.durable {
                let node = Arc::make_mut(node);
                node.cache.clone_from(&node.durable);
            }
        }
    }

    /// Removes the files for which `keep` returns `false`. After a power loss, their data may
    /// reappear as stale bytes in other files.
    fn retain_files(&mut self, keep: impl Fn(&u64, &Arc<File>) -> bool) {
        let recycled = &mut self.recycled;
        let remember = self.capabilities.unwritten_bytes == UnwrittenBytes::Stale;
        self.files.retain(|id, file| {
            let keep = keep(id, file);
            if !keep && remember {
                recycled.take(&file.durable);
            }
            keep
        });
    }

    /// Returns all files and directories that are reachable from the root through durable directory
    /// entries.
    fn durably_named(&self) -> (BTreeSet<u64>, BTreeSet<u64>) {
        let (mut files, mut directories) = (BTreeSet::new(), BTreeSet::from([ROOT]));
        let mut way = vec![ROOT];
        while let Some(directory) = way.pop() {
            let Some(directory) = self.directories.get(&directory) else { continue };
            for entry in directory.durable.values() {
                match entry {
                    Entry::File(file) => {
                        files.insert(*file);
                    }
                    Entry::Directory(id) => {
                        if directories.insert(*id) {
                            way.push(*id);
                        }
                    }
                }
            }
        }
        (files, directories)
    }

    // ---- at rest -----------------------------------------------------------------------------

    /// Makes all pending changes durable.
    pub(super) fn settle(&mut self) {
        let kept = vec![true; self.pending.len()];
        self.persist_marked(kept);
    }

    pub(super) fn bytes(&self, path: &Path) -> Option<Vec<u8>> {
        self.file(self.find_file(path).ok()?).ok()?.cache.to_vec()
    }

    /// Changes a file's cached and durable bytes. Works even on a full disk.
    pub(super) fn change_at_rest(&mut self, file: u64, change: impl Fn(&mut Content)) -> io::Result<()> {
        let node = self.file_mut(file)?;
        change(Arc::make_mut(&mut node.cache));
        change(Arc::make_mut(&mut node.durable));
        Ok(())
    }

    pub(super) fn content(&self, file: u64) -> io::Result<Arc<Content>> {
        Ok(Arc::clone(&self.file(file)?.cache))
    }

    // ---- nodes -------------------------------------------------------------------------------

    pub(super) fn sector(&self) -> u64 {
        self.capabilities.sector_bytes.max(1)
    }

    pub(super) fn file(&self, id: u64) -> io::Result<&File> {
        self.files.get(&id).map(Arc::as_ref).ok_or_else(|| missing("file"))
    }

    pub(super) fn file_mut(&mut self, id: u64) -> io::Result<&mut File> {
        self.files.get_mut(&id).map(Arc::make_mut).ok_or_else(|| missing("file"))
    }

    pub(super) fn durable_mut(&mut self, id: u64) -> Option<&mut Content> {
        self.file_mut(id).ok().map(|file| Arc::make_mut(&mut file.durable))
    }

    pub(super) fn directory(&self, id: u64) -> io::Result<&Directory> {
        self.directories.get(&id).map(Arc::as_ref).ok_or_else(|| missing("directory"))
    }

    pub(super) fn directory_mut(&mut self, id: u64) -> io::Result<&mut Directory> {
        self.directories.get_mut(&id).map(Arc::make_mut).ok_or_else(|| missing("directory"))
    }
}

fn full() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "the simulated disk is full")
}

fn missing(what: &str) -> io::Error {
    io::Error::other(format!("the simulated disk has lost a {what}: a bug of the simulation"))
}
