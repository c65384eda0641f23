//! Reads and writes the small files that a node stores in addition to its logs. One example is the
//! checkpoint of a log. Each write replaces the whole file.
//!
//! Invariant: after any crash, the file contains either all of the old bytes or all of the new
//! bytes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use stonelog::disk::{
    Disk, DiskFile, OpenMode, read_exact_at, retry_interrupted, sync_dir, sync_file, write_all_at,
};

use crate::files::birth::Birth;
use crate::support::io::{damage, is_damage, is_refusal, with_path_if_denied};

const MAGIC: &[u8; 8] = b"STONSTAT";
const HEADER_BYTES: usize = 12;
const FIRST_WRITE_BYTES: usize = 1 << 20;

/// A small file that is replaced as a whole.
#[derive(Debug, Clone)]
pub(crate) struct Sidecar {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    name: String,
    /// Whether a second file, `NAME.copy`, has the same content.
    has_copy: bool,
    /// Whether the file is closed. A thread holds this lock while it replaces the file.
    saving: Arc<Mutex<bool>>,
}

impl Sidecar {
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: &Path, name: String) -> Sidecar {
        Sidecar { disk, directory: directory.to_path_buf(), name, has_copy: false, saving: Arc::default() }
    }

    /// Keeps a second copy, which `load` uses if the file is damaged or missing.
    pub(crate) fn with_copy(self) -> Sidecar {
        Sidecar { has_copy: true, ..self }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    fn copy(&self) -> String {
        format!("{}.copy", self.name)
    }

    pub(crate) fn copy_exists(&self) -> io::Result<bool> {
        retry_interrupted(|| self.disk.exists(&self.directory.join(self.copy())))
    }

    /// Whether the file exists and is intact, and its copy too.
    pub(crate) fn is_whole(&self) -> bool {
        let mut names = [self.name.clone()].into_iter().chain(self.has_copy.then(|| self.copy()));
        names.all(|name| matches!(self.read(self.directory.join(name)), Ok(Some(_))))
    }

    /// Waits for a running save, and makes all later saves fail. So a task that outlives its log
    /// cannot overwrite the file of the log's next run.
    pub(crate) fn close(&self) {
        *self.saving.lock().unwrap_or_else(PoisonError::into_inner) = true;
    }

    /// Durably removes the file and its copy, if they exist.
    pub(crate) fn remove(&self) -> io::Result<()> {
        if self.has_copy {
            Sidecar::new(self.disk.clone(), &self.directory, self.copy()).remove()?;
        }
        match retry_interrupted(|| self.disk.remove(&self.path())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| sync_dir(&*self.disk, &self.directory)),
        }
    }

    /// Replaces the file's content. When this function returns, the new content is durable.
    pub(crate) fn save(&self, contents: &[u8]) -> io::Result<()> {
        self.save_newest(|| contents)
    }

    /// Replaces the file's content with the result of `contents`. When this function returns, the
    /// new content is durable. This function locks `self.saving` before it calls `contents`. So a
    /// concurrent call cannot overwrite new data with stale data.
    pub(crate) fn save_newest<B: AsRef<[u8]>>(&self, contents: impl FnOnce() -> B) -> io::Result<()> {
        let _saving = self.lock_unless_closed()?;
        let contents = contents();
        self.replace(&self.name, contents.as_ref())?;
        if self.has_copy { self.replace(&self.copy(), contents.as_ref()) } else { Ok(()) }
    }

    /// Like [`Sidecar::save_newest`], for contents that name the very file which holds them.
    pub(crate) fn save_with_birth(&self, contents: impl FnOnce(Option<Birth>) -> Vec<u8>) -> io::Result<()> {
        assert!(!self.has_copy, "a copy has another birth");
        let _saving = self.lock_unless_closed()?;
        let file = self.create_new(&self.name)?;
        let birth = Birth::of(&*self.disk, &self.new_path(&self.name))?;
        self.install(file, &self.name, &contents(birth))
    }

    pub(crate) fn birth(&self) -> io::Result<Option<Birth>> {
        Birth::of(&*self.disk, &self.path())
    }

    fn lock_unless_closed(&self) -> io::Result<MutexGuard<'_, bool>> {
        let is_closed = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        if *is_closed {
            return Err(io::Error::other(format!("{} is closed", self.path().display())));
        }
        Ok(is_closed)
    }

    fn new_path(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.new"))
    }

    fn replace(&self, name: &str, contents: &[u8]) -> io::Result<()> {
        self.install(self.create_new(name)?, name, contents)
    }

    fn create_new(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let new = self.new_path(name);
        match retry_interrupted(|| self.disk.remove(&new)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = retry_interrupted(|| self.disk.open(&new, OpenMode::CreateNew));
        file.map_err(with_path_if_denied(&new))
    }

    /// Fills the file from [`Sidecar::create_new`], and gives it its name.
    fn install(&self, file: Arc<dyn DiskFile>, name: &str, contents: &[u8]) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&crc32fast::hash(contents).to_le_bytes());
        // A small file takes one write, and a large one needs no copy.
        let (start, rest) = contents.split_at(contents.len().min(FIRST_WRITE_BYTES));
        bytes.extend_from_slice(start);
        write_all_at(&*file, &bytes, 0)?;
        if !rest.is_empty() {
            write_all_at(&*file, rest, bytes.len() as u64)?;
        }
        sync_file(&*self.disk, &*file)?;
        drop(file);
        retry_interrupted(|| self.disk.rename(&self.new_path(name), &self.directory.join(name)))?;
        sync_dir(&*self.disk, &self.directory)
    }

    /// The file's content, if the file exists.
    pub(crate) fn load(&self) -> io::Result<Option<Bytes>> {
        let first = self.read(self.path());
        if !self.has_copy || !first.as_ref().map_or_else(is_damage, Option::is_none) {
            return first;
        }
        self.read(self.directory.join(self.copy()))?.map_or(first, |copy| Ok(Some(copy)))
    }

    fn read(&self, path: PathBuf) -> io::Result<Option<Bytes>> {
        let file = match retry_interrupted(|| self.disk.open(&path, OpenMode::Read)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(with_path_if_denied(&path))?,
        };
        let length = retry_interrupted(|| file.length())?;
        let wrong = || damage(format!("{}: checksum mismatch", path.display()));
        let mut bytes = vec![0; usize::try_from(length).map_err(|_| wrong())?];
        // A bad sector fails every time.
        read_exact_at(&*file, &mut bytes, 0).or_else(|_| read_exact_at(&*file, &mut bytes, 0)).map_err(
            |error| {
                let why = format!("{}: {error}", path.display());
                if is_refusal(&error) { io::Error::new(error.kind(), why) } else { damage(why) }
            },
        )?;
        let bytes = Bytes::from(bytes);
        if bytes.len() < HEADER_BYTES || !bytes.starts_with(MAGIC) {
            return Err(wrong());
        }
        let contents = bytes.slice(HEADER_BYTES..);
        if bytes.get(8..12) != Some(crc32fast::hash(&contents).to_le_bytes().as_slice()) {
            return Err(wrong());
        }
        Ok(Some(contents))
    }
}
