//! Looks up, creates, renames and removes the names of the simulated disk.
//!
//! Invariant: each call changes only the cache, and adds at most one pending change. So a power loss keeps
//! or undoes the whole call.

use std::io;
use std::path::{Component, Path};
use std::sync::Arc;

use super::change::{Change, Entry, Name};
use super::medium::{File, Medium, ROOT};
use crate::disk::DirectoryEntry;

/// The parts of a path, starting at the root.
pub(super) fn components(path: &Path) -> Vec<Arc<str>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(Arc::from(name.to_string_lossy())),
            Component::ParentDir => {
                names.pop();
            }
            Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
        }
    }
    names
}

impl Medium {
    pub(super) fn find(&self, path: &Path) -> io::Result<Option<Entry>> {
        let names = components(path);
        let Some((name, way)) = names.split_last() else { return Ok(Some(Entry::Directory(ROOT))) };
        let parent = self.walk(way)?;
        Ok(self.directory(parent)?.cache.get(name).copied())
    }

    pub(super) fn find_file(&self, path: &Path) -> io::Result<u64> {
        match self.find(path)? {
            Some(Entry::File(file)) => Ok(file),
            Some(Entry::Directory(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn find_directory(&self, path: &Path) -> io::Result<u64> {
        self.walk(&components(path))
    }

    /// Looks up the last component of `path`. The parent directory must exist, but the last
    /// component may be missing.
    fn place(&self, path: &Path) -> io::Result<(Name, Option<Entry>)> {
        let mut names = components(path);
        let Some(name) = names.pop() else { return Err(io::ErrorKind::IsADirectory.into()) };
        let parent = self.walk(&names)?;
        let entry = self.directory(parent)?.cache.get(&name).copied();
        Ok(((parent, name), entry))
    }

    fn walk(&self, names: &[Arc<str>]) -> io::Result<u64> {
        names.iter().try_fold(ROOT, |at, name| match self.directory(at)?.cache.get(name) {
            Some(Entry::Directory(id)) => Ok(*id),
            Some(Entry::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        })
    }

    pub(super) fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        let directory = self.directory(self.find_directory(path)?)?;
        let entry = |(name, entry): (&Arc<str>, &Entry)| {
            let (is_directory, length) = match entry {
                Entry::File(file) => (false, self.file(*file)?.cache.length()),
                Entry::Directory(_) => (true, 0),
            };
            Ok(DirectoryEntry { name: name.to_string(), is_directory, length })
        };
        directory.cache.iter().map(entry).collect()
    }

    pub(super) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        if components(path).is_empty() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let id = self.next_id;
        self.create(path, Entry::Directory(id))?;
        self.directories.insert(id, Arc::default());
        Ok(())
    }

    pub(super) fn create_file(&mut self, path: &Path) -> io::Result<u64> {
        let id = self.next_id;
        self.create(path, Entry::File(id))?;
        self.files.insert(id, Arc::new(File::with_one_name()));
        Ok(id)
    }

    fn create(&mut self, path: &Path, entry: Entry) -> io::Result<()> {
        let (parent, taken) = self.place(path)?;
        if taken.is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.directory_mut(parent.0)?.cache.insert(Arc::clone(&parent.1), entry);
        self.pending.push(Change::Create { parent, entry });
        self.next_id += 1;
        Ok(())
    }

    pub(super) fn rename(&mut self, from_path: &Path, to_path: &Path) -> io::Result<()> {
        let (from, moved) = self.place(from_path)?;
        let (to, replaced) = self.place(to_path)?;
        let entry = moved.ok_or(io::ErrorKind::NotFound)?;
        match (entry, replaced) {
            (Entry::Directory(_), _) if !self.is_in_crash_test => {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            // As in POSIX, nothing changes if both names belong to the same file.
            _ if replaced == moved => return Ok(()),
            (Entry::File(_), Some(Entry::Directory(_))) => return Err(io::ErrorKind::IsADirectory.into()),
            (Entry::File(_), Some(Entry::File(file))) => self.file_mut(file)?.names -= 1,
            (Entry::Directory(_), _) if components(to_path).starts_with(&components(from_path)) => {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            (Entry::Directory(_), Some(replaced)) => self.check_empty_directory(replaced)?,
            (_, None) => {}
        }
        self.directory_mut(from.0)?.cache.remove(&from.1);
        self.directory_mut(to.0)?.cache.insert(Arc::clone(&to.1), entry);
        self.pending.push(Change::Rename { entry, from, to, replaced });
        Ok(())
    }

    pub(super) fn remove_dir(&mut self, path: &Path) -> io::Result<()> {
        let (from, entry) = self.place(path)?;
        let entry = entry.ok_or(io::ErrorKind::NotFound)?;
        self.check_empty_directory(entry)?;
        self.directory_mut(from.0)?.cache.remove(&from.1);
        self.pending.push(Change::Remove { entry, from });
        Ok(())
    }

    fn check_empty_directory(&self, entry: Entry) -> io::Result<()> {
        let Entry::Directory(id) = entry else { return Err(io::ErrorKind::NotADirectory.into()) };
        let is_empty = self.directory(id)?.cache.is_empty();
        if is_empty { Ok(()) } else { Err(io::ErrorKind::DirectoryNotEmpty.into()) }
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        let (from, entry) = self.place(path)?;
        let file = match entry {
            Some(Entry::File(file)) => file,
            Some(Entry::Directory(_)) => return Err(io::ErrorKind::IsADirectory.into()),
            None => return Err(io::ErrorKind::NotFound.into()),
        };
        self.directory_mut(from.0)?.cache.remove(&from.1);
        self.file_mut(file)?.names -= 1;
        self.pending.push(Change::Remove { entry: Entry::File(file), from });
        Ok(())
    }

    pub(super) fn is_linked(&self, file: u64) -> io::Result<bool> {
        Ok(self.file(file)?.names > 1)
    }

    pub(super) fn link(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        if !self.capabilities.hard_links {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.link_file(self.find_file(from)?, to)
    }

    pub(super) fn link_file(&mut self, file: u64, to: &Path) -> io::Result<()> {
        self.file(file)?;
        let (parent, taken) = self.place(to)?;
        if taken.is_some() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let entry = Entry::File(file);
        self.directory_mut(parent.0)?.cache.insert(Arc::clone(&parent.1), entry);
        self.file_mut(file)?.names += 1;
        self.pending.push(Change::Create { parent, entry });
        Ok(())
    }
}
