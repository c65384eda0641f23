//! Writes the file `WATERMARK` of an open log, by overwriting its one sector in place.
//!
//! Invariant: each write says only what is durable already, so the file is true whenever it reaches the
//! disk. A caller notes a sync here before it tells anybody of that sync. The file is only evidence, so a
//! failed write fails no call.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::watermark::{self, Durable, ManifestId, Watermark};
use crate::disk::{self, Disk, DiskFile, Hold, OpenMode, refusal};
use crate::error::{Error, Result};
use crate::format::names;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct WatermarkFile {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// No other lock of the log is taken under this one.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// `None` if the file could not be created.
    file: Option<Arc<dyn DiskFile>>,
    watermark: Watermark,
    /// What the file has, as far as this process knows.
    written: Option<Watermark>,
    /// Whether the last attempt has failed, and has been reported.
    is_failing: bool,
}

impl WatermarkFile {
    /// Touches no file before [`WatermarkFile::create`] or [`WatermarkFile::reopen`].
    pub(crate) fn new(disk: Arc<dyn Disk>, directory: &Path, watermark: Watermark) -> Arc<WatermarkFile> {
        let state = Mutex::new(State { file: None, watermark, written: None, is_failing: false });
        Arc::new(WatermarkFile { disk, directory: directory.to_path_buf(), state })
    }

    fn path(&self) -> PathBuf {
        self.directory.join(names::WATERMARK)
    }

    /// Creates the file, unless an earlier call has. An old file is replaced, and not overwritten,
    /// because a copy of the log may share it through a hard link.
    pub(crate) fn create(&self) {
        let mut state = lock(&self.state);
        if state.file.is_some() {
            return;
        }
        let created = self.replace_old_file().and_then(|file| {
            overwrite(file.as_ref(), &state.watermark.encode())?;
            state.file = Some(file);
            Ok(())
        });
        self.note_outcome(&mut state, created);
    }

    fn replace_old_file(&self) -> io::Result<Arc<dyn DiskFile>> {
        let disk = self.disk.as_ref();
        let path = self.path();
        let create = || disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew));
        match create() {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created,
        }
        let length = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)?.length())?;
        if !watermark::is_ours(disk, &self.directory, length) {
            return Err(io::Error::other("another program's file has this name. Move that file away"));
        }
        // Once that name is in use, the log has had this one, and a doubtful file is a torn one.
        let kept = self.directory.join(names::OLD_WATERMARK);
        let is_free =
            || disk.open(&kept, OpenMode::Read).is_err_and(|it| it.kind() == io::ErrorKind::NotFound);
        if watermark::is_doubtful(disk, &self.directory).map_err(io::Error::other)? && is_free() {
            disk::retry_interrupted(|| disk.rename(&path, &kept))?;
            tracing::warn!(file = %kept.display(), "a file with the name WATERMARK was not the log's, and is now here");
        }
        disk::remove_if_present(disk, &path)?;
        create()
    }

    /// Continues the file of an earlier writer, for a MANIFEST that does not take over its proof.
    pub(crate) fn reopen(&self) {
        let mut state = lock(&self.state);
        match disk::retry_interrupted(|| self.disk.open(&self.path(), OpenMode::ReadWrite)) {
            Ok(file) => state.file = Some(file),
            Err(error) => self.note_outcome(&mut state, Err(error)),
        }
    }

    /// Lets go of the file, because another process may have the log next.
    pub(crate) fn end(&self) {
        lock(&self.state).file = None;
    }

    /// Notes that a store is synced up to these records.
    pub(crate) fn note_records(&self, records: Durable) {
        self.change(|watermark| watermark.records = Some(records));
    }

    /// Like [`WatermarkFile::note_records`], but leaves the write to a later call.
    pub(crate) fn remember_records(&self, records: Durable) {
        lock(&self.state).watermark.records = Some(records);
    }

    /// Writes what the file lacks.
    pub(crate) fn catch_up(&self) {
        self.change(|_| {});
    }

    /// Notes that `manifest` is durably in place, and has so many durable edits.
    pub(super) fn note_edits(&self, manifest: ManifestId, edits: u32) {
        let edits = if mutant::on(Mutant::WatermarkWithoutEdits) { 0 } else { edits };
        self.change(|old| *old = Watermark { manifest, edits, next_checksum: None, ..*old });
    }

    /// Call this before `next` replaces the MANIFEST.
    pub(super) fn announce(&self, next: ManifestId) {
        if !mutant::on(Mutant::WatermarkUnannounced) {
            self.change(|watermark| watermark.next_checksum = Some(next.checksum));
        }
    }

    /// Makes the file durable, if it can be opened.
    ///
    /// # Errors
    /// Returns the error of the sync. The log's other files may then have lost data too.
    #[track_caller]
    pub(crate) fn sync_file(&self) -> Result<()> {
        let Some(file) = lock(&self.state).file.clone() else { return Ok(()) };
        let Ok(_hold) = Hold::on(&file) else { return Ok(()) };
        match disk::sync_file(self.disk.as_ref(), file.as_ref()) {
            Ok(()) => Ok(()),
            Err(error) => Err(Error::failed_sync(&self.path(), error)),
        }
    }

    fn change(&self, change: impl FnOnce(&mut Watermark)) {
        let mut state = lock(&self.state);
        change(&mut state.watermark);
        let is_current = state.written == Some(state.watermark);
        if let Some(file) = state.file.as_ref().filter(|_| !is_current) {
            let outcome = overwrite(file.as_ref(), &state.watermark.encode());
            self.note_outcome(&mut state, outcome);
        }
    }

    fn note_outcome(&self, state: &mut State, outcome: io::Result<()>) {
        state.written = outcome.is_ok().then_some(state.watermark);
        let was_failing = std::mem::replace(&mut state.is_failing, outcome.is_err());
        // The calls that need space report a full disk.
        if let Some(error) = outcome.err().filter(|error| !was_failing && !refusal::is_full(error)) {
            tracing::warn!(%error, file = %self.path().display(),
                "the file cannot be written, so damage to the newest records could pass for a crash");
        }
    }
}

/// Writes a hint, so that the pool of handles may close the file without a sync.
fn overwrite(file: &dyn DiskFile, bytes: &[u8]) -> io::Result<()> {
    let mut position = 0;
    while let Some(rest) = bytes.get(position..).filter(|rest| !rest.is_empty()) {
        match disk::retry_interrupted(|| file.write_hint_at(rest, position as u64))? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            count => position += count,
        }
    }
    Ok(())
}
