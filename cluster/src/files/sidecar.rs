//! Reads and writes the small files that a node stores in addition to its logs. One example is the
//! checkpoint of a log. Each write replaces the whole file.
//!
//! Invariant: after any crash, the file contains either all of the old bytes or all of the new
//! bytes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use stonelog::disk::{Disk, OpenMode, read_exact_at, retry_interrupted, sync_dir, sync_file, write_all_at};

use crate::io::damaged;

const MAGIC: &[u8; 8] = b"STONSTAT";
const HEADER_BYTES: usize = 12;

/// A small file that is replaced as a whole.
#[derive(Debug, Clone)]
pub(crate) struct Sidecar {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    name: String,
    /// A thread holds this lock while it replaces the file.
    saving: Arc<Mutex<()>>,
}

impl Sidecar {
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: &Path, name: String) -> Sidecar {
        Sidecar { disk, directory: directory.to_path_buf(), name, saving: Arc::default() }
    }

    fn path(&self) -> PathBuf {
        self.directory.join(&self.name)
    }

    /// Replaces the file's content. When this function returns, the new content is durable.
    pub(crate) fn save(&self, contents: &[u8]) -> io::Result<()> {
        self.save_newest(|| contents)
    }

    /// Replaces the file's content with the result of `contents`. When this function returns, the
    /// new content is durable. This function locks `self.saving` before it calls `contents`. So a
    /// concurrent call cannot overwrite new data with stale data.
    pub(crate) fn save_newest<B: AsRef<[u8]>>(&self, contents: impl FnOnce() -> B) -> io::Result<()> {
        let _saving = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        let contents = contents();
        let contents = contents.as_ref();
        let new = self.directory.join(format!("{}.new", self.name));
        match retry_interrupted(|| self.disk.remove(&new)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let file = retry_interrupted(|| self.disk.open(&new, OpenMode::CreateNew))?;
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&crc32fast::hash(contents).to_le_bytes());
        bytes.extend_from_slice(contents);
        write_all_at(&*file, &bytes, 0)?;
        sync_file(&*self.disk, &*file)?;
        drop(file);
        retry_interrupted(|| self.disk.rename(&new, &self.path()))?;
        sync_dir(&*self.disk, &self.directory)
    }

    /// The file's content, if the file exists.
    pub(crate) fn load(&self) -> io::Result<Option<Bytes>> {
        let path = self.path();
        let file = match retry_interrupted(|| self.disk.open(&path, OpenMode::Read)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let length = retry_interrupted(|| file.length())?;
        let wrong = || damaged(format!("{}: checksum mismatch", path.display()));
        let mut bytes = vec![0; usize::try_from(length).map_err(|_| wrong())?];
        read_exact_at(&*file, &mut bytes, 0)?;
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
