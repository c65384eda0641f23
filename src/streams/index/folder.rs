//! The directory of the runs. It decides which of them an opening can trust.
//!
//! Invariant: a run counts only if the log still is what it has indexed. Repairs and restores know nothing of
//! runs, so each opening checks them against the log.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::layer::{Layer, Span};
use super::run::{Run, RunFile};
use super::table::stamp_of;
use crate::disk::{self, Disk, OpenMode};
use crate::error::{Error, Result};
use crate::format::event::StoredEvent;
use crate::format::fields::{Encoder, stable_hash};
use crate::format::names;
use crate::log::{Log, Record};
use crate::support::mutant::{self, Mutant};

pub(super) struct Folder {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
    /// The offsets that repairs have given up. They do not change while the log is open.
    pub(super) lost: Vec<Range<u64>>,
}

impl Folder {
    pub(super) fn of(log: &Log) -> Result<Folder> {
        let disk = log.engine()?.shared_disk();
        Ok(Folder { disk, path: log.directory().join(names::STREAMS), lost: log.lost_offsets() })
    }

    /// See [`Trailer::losses`](super::encoding::Trailer::losses).
    pub(super) fn losses_in(&self, span: Span) -> u64 {
        let mut fields = Encoder::default();
        for lost in self.lost.iter().filter(|lost| lost.start < span.end && span.start < lost.end) {
            fields.u64(lost.start.max(span.start)).u64(lost.end.min(span.end));
        }
        stable_hash(&fields.0)
    }

    fn open(&self, id: u64, mode: OpenMode) -> io::Result<RunFile> {
        let path = self.path.join(names::run(id));
        let file = disk::retry_interrupted(|| self.disk.open(&path, mode))?;
        Ok(RunFile { id, path, file })
    }

    /// Also creates the directory, because anybody may delete that at any time.
    pub(super) fn create(&self) -> Result<RunFile> {
        let created = match disk::retry_interrupted(|| self.disk.create_dir(&self.path)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => self.open(self.disk.random(), OpenMode::CreateNew),
        };
        created.map_err(|error| Error::io_or_no_space("creating a file in", &self.path, 4096, error))
    }

    pub(super) fn remove(&self, path: &Path) {
        if let Err(error) = disk::remove_if_present(self.disk.as_ref(), path) {
            tracing::debug!(%error, path = %path.display(), "the next opening deletes this run");
        }
    }

    /// Closes a run, and deletes its file.
    pub(super) fn discard(&self, run: Arc<Run>) {
        let path = run.file.path.clone();
        drop(run);
        self.remove(&path);
    }

    /// Returns runs that cover the log from `start` on without a gap, as far as they can. Deletes all others.
    pub(super) fn load(&self, log: &Log, start: u64) -> Result<Vec<Arc<Run>>> {
        let mut found = self.load_all()?;
        // A merge that was not followed by its deletions leaves runs that overlap.
        found.sort_by_key(|run| (run.span().start, std::cmp::Reverse(run.span().end)));
        let mut runs = Vec::new();
        let mut end = start;
        for run in found {
            if run.span().start == end && self.describes(&run, log)? {
                end = run.span().end;
                runs.push(run);
            } else {
                self.discard(run);
            }
        }
        Ok(runs)
    }

    fn load_all(&self) -> Result<Vec<Arc<Run>>> {
        let entries = match disk::retry_interrupted(|| self.disk.list(&self.path)) {
            Err(error) if disk::is_passing(&error) => {
                return Err(Error::io("listing", &self.path, None, error));
            }
            entries => entries.unwrap_or_default(),
        };
        let mut runs = Vec::new();
        for id in entries.iter().filter_map(|entry| names::id_of_run(&entry.name)) {
            let path = self.path.join(names::run(id));
            match self.open(id, OpenMode::Read).and_then(Run::load) {
                Ok(run) => runs.push(Arc::new(run)),
                Err(error) if disk::is_passing(&error) => return Err(Error::failed_read(&path, None, error)),
                Err(error) => {
                    tracing::info!(%error, path = %path.display(), "an unfinished or damaged run is deleted");
                    self.remove(&path);
                }
            }
        }
        Ok(runs)
    }

    fn describes(&self, run: &Run, log: &Log) -> Result<bool> {
        let span = run.span();
        let last = read_if_readable(log, span.end - 1)?;
        let stamp = last.as_deref().and_then(StoredEvent::decode).map(|event| stamp_of(&event));
        let has_history = stamp == Some(span.stamp) || mutant::on(Mutant::StreamsHistoryUnchecked);
        let has_losses =
            run.trailer.losses == self.losses_in(span) || mutant::on(Mutant::StreamsLossesUnchecked);
        let is_mended = match span.unreadable {
            Some(offset) => read_if_readable(log, offset)?.is_some(),
            None => false,
        };
        Ok(has_history && has_losses && !is_mended)
    }
}

fn read_if_readable(log: &Log, offset: u64) -> Result<Option<Record>> {
    match log.read(offset) {
        Err(error) if error.is_refusal() => Err(error),
        read => Ok(read.ok()),
    }
}
