//! A disk that shows the real files, but keeps all changes to itself. A tool tries its work on it
//! first, and so learns the result before it changes anything.
//!
//! Invariant: the only real file that this disk writes is its scratch file. It needs that file only
//! for changes that are too large for the memory.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};

use stonelog::disk::{
    Background, DirectoryEntry, Disk, DiskFile, DiskLock, LockAttempt, Map, OpenMode, read_exact_at,
    retry_interrupted, write_all_at,
};

use crate::offline::progress::Progress;
use crate::support::io::is_refusal;
use crate::support::lock;

pub(super) const SCRATCH: &str = "scratch";
const PAGE_BYTES: usize = 64 << 10;
const PAGE: u64 = PAGE_BYTES as u64;
/// This many changed pages stay in memory: 256 MiB.
const MOST_PAGES: u64 = if cfg!(test) { 8 } else { 4096 };

#[derive(Debug)]
pub(super) struct Overlay {
    real: Arc<Real>,
    /// The names that were opened, created or removed.
    names: Mutex<BTreeMap<PathBuf, Name>>,
}

#[derive(Debug, Clone)]
enum Name {
    Directory,
    File(Arc<File>),
    Gone,
}

/// The way to the real disk.
#[derive(Debug)]
struct Real {
    disk: Arc<dyn Disk>,
    progress: Arc<Progress>,
    /// Only one real file is open, because a log can have more files than a process has handles.
    open: Mutex<Option<(PathBuf, Arc<dyn DiskFile>)>>,
    refusal: OnceLock<String>,
    scratch_path: PathBuf,
    scratch: Mutex<Scratch>,
}

#[derive(Debug, Default)]
struct Scratch {
    changed_pages: u64,
    /// Takes the pages beyond `MOST_PAGES`.
    file: Option<Arc<dyn DiskFile>>,
}

#[derive(Debug)]
struct File {
    real: Arc<Real>,
    /// The real file that this one began as.
    source: Option<PathBuf>,
    content: Mutex<Content>,
}

#[derive(Debug, Default)]
struct Content {
    /// The bytes of the source count below this position. Zeros follow.
    kept: u64,
    length: u64,
    pages: BTreeMap<u64, Page>,
    is_changed: bool,
}

#[derive(Debug)]
enum Page {
    Memory(Vec<u8>),
    Scratch(Arc<dyn DiskFile>, u64),
}

impl Overlay {
    /// The scratch file would be in `directory`.
    pub(super) fn new(disk: &Arc<dyn Disk>, directory: &Path, progress: &Arc<Progress>) -> Arc<Overlay> {
        let real = Real {
            disk: disk.clone(),
            progress: progress.clone(),
            open: Mutex::default(),
            refusal: OnceLock::new(),
            scratch_path: directory.join(SCRATCH),
            scratch: Mutex::default(),
        };
        Arc::new(Overlay { real: Arc::new(real), names: Mutex::default() })
    }

    /// Fails if the system has refused a read. The caller may have taken that for damage.
    pub(super) fn check_reads(&self) -> io::Result<()> {
        self.real.refusal.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }

    /// The files that differ from the real ones. `None` means that the file is gone.
    pub(super) fn changes(&self) -> Vec<(PathBuf, Option<Arc<dyn DiskFile>>)> {
        let change = |(path, name): (&PathBuf, &Name)| match name {
            Name::File(file) if file.source.as_ref() != Some(path) || lock(&file.content).is_changed => {
                Some((path.clone(), Some(file.clone() as Arc<dyn DiskFile>)))
            }
            Name::Gone => Some((path.clone(), None)),
            _ => None,
        };
        lock(&self.names).iter().filter_map(change).collect()
    }

    fn file(&self, path: &Path) -> io::Result<Arc<File>> {
        let mut names = lock(&self.names);
        match names.get(path) {
            Some(Name::File(file)) => return Ok(file.clone()),
            Some(Name::Directory) => return Err(ErrorKind::IsADirectory.into()),
            Some(Name::Gone) => return Err(ErrorKind::NotFound.into()),
            None => {}
        }
        let length = self.real.with(path, |file| file.length())?;
        let content = Mutex::new(Content { kept: length, length, ..Content::default() });
        let file = Arc::new(File { real: self.real.clone(), source: Some(path.to_path_buf()), content });
        names.insert(path.to_path_buf(), Name::File(file.clone()));
        Ok(file)
    }

    fn create(&self, path: &Path, name: Name) -> io::Result<()> {
        if self.exists(path)? {
            return Err(ErrorKind::AlreadyExists.into());
        }
        lock(&self.names).insert(path.to_path_buf(), name);
        Ok(())
    }
}

impl Real {
    fn with<T>(&self, path: &Path, read: impl FnOnce(&dyn DiskFile) -> io::Result<T>) -> io::Result<T> {
        let result = self.open(path).and_then(|file| read(&*file));
        result.inspect_err(|error| self.note(path, error))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let mut open = lock(&self.open);
        if let Some((known, file)) = &*open
            && known == path
        {
            return Ok(file.clone());
        }
        let file = retry_interrupted(|| self.disk.open(path, OpenMode::Read))?;
        *open = Some((path.to_path_buf(), file.clone()));
        Ok(file)
    }

    /// Remembers the first refusal.
    fn note(&self, path: &Path, error: &io::Error) {
        if is_refusal(error) {
            self.refusal.get_or_init(|| format!("the system refuses to read {}: {error}", path.display()));
        }
    }

    fn keep(&self, bytes: Vec<u8>) -> io::Result<Page> {
        let mut scratch = lock(&self.scratch);
        let earlier_pages = scratch.changed_pages;
        scratch.changed_pages += 1;
        let Some(number) = earlier_pages.checked_sub(MOST_PAGES) else { return Ok(Page::Memory(bytes)) };
        let file = match scratch.file.clone() {
            Some(file) => file,
            None => self.create_scratch()?,
        };
        scratch.file = Some(file.clone());
        write_all_at(&*file, &bytes, number * PAGE)?;
        Ok(Page::Scratch(file, number * PAGE))
    }

    fn create_scratch(&self) -> io::Result<Arc<dyn DiskFile>> {
        // A killed command may have left one. If that stays, the next line reports it.
        let _ = self.disk.remove(&self.scratch_path);
        retry_interrupted(|| self.disk.open(&self.scratch_path, OpenMode::CreateNew))
    }
}

impl Drop for Real {
    fn drop(&mut self) {
        if lock(&self.scratch).file.take().is_some() {
            // The next repair removes a file that stays.
            let _ = self.disk.remove(&self.scratch_path);
        }
    }
}

#[derive(Debug)]
struct NoLock;

impl DiskLock for NoLock {}

impl Disk for Overlay {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.create(path, Name::Directory)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let names = lock(&self.names);
        let real = match names.get(path) {
            Some(Name::Directory) => Vec::new(),
            _ => self.real.disk.list(path).inspect_err(|error| self.real.note(path, error))?,
        };
        let mut all: BTreeMap<_, _> = real.into_iter().map(|entry| (entry.name.clone(), entry)).collect();
        for (child, kind) in names.iter().filter(|(child, _)| child.parent() == Some(path)) {
            let name = child.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let (is_directory, length) = match kind {
                Name::Directory => (true, 0),
                Name::File(file) => (false, lock(&file.content).length),
                Name::Gone => {
                    all.remove(&name);
                    continue;
                }
            };
            all.insert(name.clone(), DirectoryEntry { name, is_directory, length });
        }
        Ok(all.into_values().collect())
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let file = Name::File(self.file(from)?);
        lock(&self.names).extend([(from.to_path_buf(), Name::Gone), (to.to_path_buf(), file)]);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if !self.exists(path)? {
            return Err(ErrorKind::NotFound.into());
        }
        lock(&self.names).insert(path.to_path_buf(), Name::Gone);
        Ok(())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        let known = lock(&self.names).get(path).map(|name| !matches!(name, Name::Gone));
        known.map_or_else(|| self.real.disk.exists(path), Ok)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode != OpenMode::CreateNew {
            return Ok(self.file(path)?);
        }
        let file = Arc::new(File { real: self.real.clone(), source: None, content: Mutex::default() });
        self.create(path, Name::File(file.clone()))?;
        Ok(file)
    }

    fn lock(&self, _path: &Path) -> io::Result<LockAttempt> {
        Ok(LockAttempt::Acquired(Box::new(NoLock)))
    }

    fn now_millis(&self) -> u64 {
        self.real.disk.now_millis()
    }

    fn random(&self) -> u64 {
        self.real.disk.random()
    }

    fn process_id(&self) -> u32 {
        self.real.disk.process_id()
    }

    fn background(&self) -> Background {
        self.real.disk.background()
    }
}

/// The page of `position`, the place in that page, and how many of `wanted` bytes it has from there.
fn locate(position: u64, wanted: usize) -> (u64, usize, usize) {
    let within = usize::try_from(position % PAGE).unwrap_or(0);
    (position / PAGE, within, wanted.min(PAGE_BYTES - within))
}

fn at_most(wanted: usize, limit: u64) -> usize {
    usize::try_from(limit).map_or(wanted, |limit| limit.min(wanted))
}

impl File {
    /// Reads the bytes that no changed page covers. `kept` is that of the content.
    fn read_source(&self, kept: u64, buffer: &mut [u8], position: u64) -> io::Result<()> {
        let (old, zeros) = buffer.split_at_mut(at_most(buffer.len(), kept.saturating_sub(position)));
        zeros.fill(0);
        let Some(source) = self.source.as_ref().filter(|_| !old.is_empty()) else { return Ok(()) };
        self.real.progress.read.fetch_add(old.len() as u64, Ordering::Relaxed);
        self.real.with(source, |file| read_exact_at(file, old, position))
    }

    /// Writes as many bytes as fit into the page of `position`.
    fn write(&self, content: &mut Content, bytes: &[u8], position: u64) -> io::Result<usize> {
        let (number, within, count) = locate(position, bytes.len());
        let bytes = bytes.split_at(count).0;
        let put = |page: &mut [u8]| page.split_at_mut(within).1.split_at_mut(count).0.copy_from_slice(bytes);
        match content.pages.get_mut(&number) {
            Some(Page::Memory(page)) => put(page),
            Some(Page::Scratch(file, start)) => write_all_at(&**file, bytes, *start + within as u64)?,
            None if position >= content.kept && bytes.iter().all(|byte| *byte == 0) => {}
            None => {
                let mut page = vec![0; PAGE_BYTES];
                self.read_source(content.kept, &mut page, number * PAGE)?;
                put(&mut page);
                content.pages.insert(number, self.real.keep(page)?);
            }
        }
        Ok(count)
    }
}

impl DiskFile for File {
    fn length(&self) -> io::Result<u64> {
        Ok(lock(&self.content).length)
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let content = lock(&self.content);
        let wanted = at_most(buffer.len(), content.length.saturating_sub(position));
        let (number, within, count) = locate(position, wanted);
        let count = if content.pages.is_empty() { wanted } else { count };
        let buffer = buffer.split_at_mut(count).0;
        match content.pages.get(&number) {
            Some(Page::Memory(page)) => buffer.copy_from_slice(page.split_at(within).1.split_at(count).0),
            Some(Page::Scratch(file, start)) => read_exact_at(&**file, buffer, start + within as u64)?,
            None => self.read_source(content.kept, buffer, position)?,
        }
        Ok(count)
    }

    fn next_data(&self, position: u64) -> io::Result<u64> {
        let content = lock(&self.content);
        let changed = content.pages.range(position / PAGE..).next().map(|(number, _)| number * PAGE);
        let source = self.source.as_ref().filter(|_| position < content.kept);
        let old = source.map(|source| self.real.with(source, |file| file.next_data(position))).transpose()?;
        let next = changed.into_iter().chain(old.filter(|old| *old < content.kept)).min();
        Ok(next.unwrap_or(content.length).min(content.length).max(position))
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        let mut content = lock(&self.content);
        let count = self.write(&mut content, bytes, position)?;
        content.length = content.length.max(position + count as u64);
        content.is_changed = true;
        Ok(count)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        let mut content = lock(&self.content);
        if length < content.length {
            content.kept = content.kept.min(length);
            content.pages.split_off(&length.div_ceil(PAGE));
            // The rest of the last page must read as zeros if the file grows again.
            self.write(&mut content, &vec![0; PAGE_BYTES], length)?;
        }
        content.is_changed |= content.length != length;
        content.length = length;
        Ok(())
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.set_length(self.length()?.max(length))
    }

    fn map(&self, _length: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use stonelog::disk::SimDisk;

    use super::*;

    #[test]
    fn a_file_behaves_like_a_real_one_and_the_real_one_stays() {
        let (sim, path) = (SimDisk::new(1), Path::new("/node/file"));
        let original: Vec<u8> = (0..3 * PAGE).map(|number| (number % 251) as u8).collect();
        sim.write_file(path, &original).unwrap();
        let overlay = Overlay::new(&(Arc::new(sim.clone()) as _), Path::new("/node"), &Arc::default());
        let (file, mut model) = (overlay.open(path, OpenMode::ReadWrite).unwrap(), original.clone());
        let random = |below: usize| usize::try_from(sim.random() % below as u64).unwrap();
        for round in 0..60_u8 {
            let position = random(6 * PAGE_BYTES);
            if round % 3 == 2 {
                file.set_length(position as u64).unwrap();
                model.resize(position, 0);
            } else {
                let bytes = vec![round % 5; 1 + random(2 * PAGE_BYTES)];
                write_all_at(&*file, &bytes, position as u64).unwrap();
                model.resize(model.len().max(position + bytes.len()), 0);
                model[position..position + bytes.len()].copy_from_slice(&bytes);
            }
            let mut read = vec![9; model.len()];
            read_exact_at(&*file, &mut read, 0).unwrap();
            assert!(read == model && file.length().unwrap() == model.len() as u64, "round {round}");
            let from = random(model.len());
            let data = usize::try_from(file.next_data(from as u64).unwrap()).unwrap();
            assert!(model[from..data].iter().all(|byte| *byte == 0), "round {round}");
        }
        assert_eq!(sim.file_names("/node"), ["file", "scratch"]);
        drop((file, overlay));
        assert!(sim.file_names("/node") == ["file"] && sim.read_file(path) == Some(original));
    }
}
