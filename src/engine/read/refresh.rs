//! Updates a read-only log after another process has changed its files.
//!
//! The module `other_process` reads the files. Invariants: a record
//! is visible only after the files prove that it is durable, unless the caller has its own proof. After
//! a truncation, new records can reuse the offsets of removed records. A reader from before the
//! truncation never returns these new records. It returns an error instead.

use std::sync::Arc;

use crate::engine::read::Reads;
use crate::engine::read::other_process::Files;
use crate::engine::shared::view::View;
use crate::engine::wait::wakes::Wakes;
use crate::error::{Error, Result};
use crate::manifest::{self, Reading, State};
use crate::position::Position;
use crate::segment::other_process::Growing;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{lock, thread};

/// The maximum number of attempts in `refresh`. If another process deletes a file during an
/// attempt, `refresh` tries again. Only the unsealed stores of the first attempt count, so a writer
/// cannot use up the attempts.
const MOST_ATTEMPTS: usize = 64;

impl Reads {
    /// Checks once whether another process has changed the files. Does nothing if the log was
    /// opened for writing.
    pub(crate) fn refresh(&self) -> Result<()> {
        let Some(live) = &self.live else { return Ok(()) };
        let mut last_id = None;
        let mut attempt = 0;
        let mut has_missed_a_mark = false;
        loop {
            let mut wakes = self.shared.wakes();
            let mut files = lock(&live.files);
            let looked = self.look(&mut files, &mut last_id, &mut wakes);
            let lacks_a_mark = files.iter().flat_map(Files::growing).any(Growing::has_lost_its_mark);
            drop(files);
            attempt += 1;
            match looked {
                // The writer deleted the file after this process read the MANIFEST. Retry with the
                // new MANIFEST, which no longer lists the file.
                Err(error) if error.is_not_found() && attempt < MOST_ATTEMPTS => thread::yield_now(),
                // The writer sealed a store after this process read the MANIFEST. Only one mark proves
                // the records that were durable before this call, so one more look is enough.
                Ok(()) if lacks_a_mark && !has_missed_a_mark => has_missed_a_mark = true,
                looked => return looked,
            }
        }
    }

    /// Whether the last refresh has ended early, because the writer had deleted a newer store already.
    pub(crate) fn lacks_a_store(&self) -> bool {
        let files = self.files();
        files.as_deref().and_then(Option::as_ref).is_some_and(|files| files.lacks_a_store)
    }

    /// Whether the last refresh has found records that readers may not see yet.
    pub(crate) fn has_unproven_records(&self) -> bool {
        let files = self.files();
        files.as_deref().and_then(Option::as_ref).is_some_and(Files::has_unproven_records)
    }

    /// Like `refresh`, but also shows the complete batches that no frame proves durable. The caller must
    /// have another reason to believe that they are.
    pub(crate) fn show_written_records(&self) -> Result<()> {
        self.refresh()?;
        let mut wakes = self.shared.wakes();
        let mut files = self.files();
        let Some(files) = files.as_deref_mut().and_then(Option::as_mut) else { return Ok(()) };
        files.trust_written_records();
        files.prove(files.durable_end())?;
        self.publish(files, true, &mut wakes);
        Ok(())
    }

    /// Like `refresh`, for a caller that waits for new records. Such a caller would wait for ever
    /// if the writer now uses another directory at the same path.
    pub(crate) fn refresh_following(&self) -> Result<()> {
        let before = self.shared.durable_end();
        let refreshed = self.refresh();
        if self.live.is_some() && self.shared.durable_end() == before && self.shared.place.disk.is_replaced()
        {
            return Err(Error::Replaced { directory: self.shared.place.directory.clone() });
        }
        refreshed
    }

    /// How far the writer of a read-only log has come, including records that are not durable yet.
    /// Reads the files only if `position` is beyond the known end.
    pub(crate) fn end_for(&self, position: Position) -> Result<Position> {
        let (uuid, epoch) = (self.shared.place.uuid, self.shared.view().history.current().id);
        let known = Position { uuid, epoch, offset: self.shared.ends.next() };
        if position.offset <= known.offset {
            return Ok(known);
        }
        self.refresh()?;
        let files = self.files();
        let Some(files) = files.as_deref().and_then(Option::as_ref) else {
            return Err(Error::Busy { path: self.shared.place.directory.clone() });
        };
        let written = files.growing().iter().map(|growing| growing.written_end().0);
        // A restored log stays in the epoch of the longer original, until a writer opens it.
        let least = if files.state.copied.is_some() { u64::MAX } else { files.durable_end() };
        Ok(Position { uuid, epoch: files.state.history.current().id, offset: written.fold(least, u64::max) })
    }

    /// Refreshes the log if another process has truncated it. Otherwise, reads only the MANIFEST,
    /// and usually only a few bytes of it.
    pub(crate) fn refresh_if_truncated(&self) -> Result<()> {
        let Some(live) = &self.live else { return Ok(()) };
        let (disk, directory) = (self.shared.place.disk.as_ref(), &self.shared.place.directory);
        let checked = *lock(&live.checked);
        if let Some((generation, length)) = checked
            && manifest::ending_if_unchanged(disk, directory, (self.shared.place.uuid, generation), length)?
                .is_some()
        {
            return Ok(());
        }
        let Reading::Whole { state, generation, length, .. } = manifest::read_beside_writer(disk, directory)?
        else {
            return self.refresh();
        };
        if is_truncated(&self.shared.view(), &state) {
            self.refresh()?;
        }
        *lock(&live.checked) = Some((generation, length));
        Ok(())
    }

    /// Whether a read from `view` may have failed only because the log has changed. If so, the log
    /// has a newer view now, and the caller must try again.
    ///
    /// # Errors
    /// Fails if the system refuses to read the files that could tell. The caller must then report no
    /// damage, and skip no record.
    #[cold]
    pub(crate) fn is_outdated(&self, view: &Arc<View>, error: &Error) -> Result<bool> {
        if self.live.is_some() && matches!(error, Error::Damaged(_) | Error::Io { .. }) {
            match self.refresh_if_cut(view) {
                Err(refusal) if refusal.is_refusal() => return Err(refusal),
                // After any other failure, the caller's own error has more details.
                Ok(()) | Err(_) => {}
            }
        }
        Ok(!Arc::ptr_eq(view, &self.shared.view()))
    }

    /// Refreshes the log if another process has removed records or segments of `view`.
    fn refresh_if_cut(&self, view: &View) -> Result<()> {
        let reading =
            manifest::read_beside_writer(self.shared.place.disk.as_ref(), &self.shared.place.directory)?;
        let Reading::Whole { state, .. } = reading else { return Ok(()) };
        let lacks_a_segment = view.segments.iter().any(|segment| !state.segments.contains_key(&segment.id));
        if is_truncated(view, &state) || lacks_a_segment { self.refresh() } else { Ok(()) }
    }

    /// `last_id` is the newest segment that existed when the refresh began. The first look sets it.
    fn look(
        &self,
        known: &mut Option<Files>,
        last_id: &mut Option<u64>,
        wakes: &mut Wakes<'_>,
    ) -> Result<()> {
        let is_current = known.as_ref().map_or(Ok(false), |files| files.is_current(&self.shared.place))?;
        // If the last refresh failed, read all files again.
        let mut files = match known.take() {
            Some(files) if is_current => files,
            before => {
                let mut files = Files::read(&self.shared.place, before)?;
                files.keep_proof_of(&self.shared.view(), self.shared.durable_end());
                files
            }
        };
        let last_id = *last_id.get_or_insert(files.state.last_id);
        let has_grown = files.read_records(&self.shared.place, last_id)?;
        files.prove(files.durable_end())?;
        self.publish(&files, has_grown || !is_current, wakes);
        *known = Some(files);
        Ok(())
    }

    fn publish(&self, files: &Files, changed: bool, wakes: &mut Wakes<'_>) {
        let (before, end) = (self.shared.durable_end(), files.durable_end());
        // Report a new epoch even if it removed no known record. Readers need it for their
        // positions.
        let has_new_epoch = files.state.history.current() != self.shared.view().history.current();
        let cut = Some(self.cut_by(files, end))
            .filter(|cut| (*cut < before || has_new_epoch) && !mutant::on(Mutant::CutUntold));
        if let Some(cut) = cut {
            // Decrease the three offsets before calling `truncations.note`. The writer uses the
            // same order when it truncates the log.
            self.shared.ends.lower_written_and_next(cut);
            self.shared.ends.lower_durable(cut);
            self.shared.truncations.note(cut);
        }
        if changed {
            // After a restore into this directory, the known segments are deleted files.
            let is_restored = files.state.history.is_restored_since(&self.shared.view().history);
            self.shared.change_view(|view| View {
                segments: files.segments(&self.shared.place, if is_restored { &[] } else { &view.segments }),
                front: files.state.front,
                damaged: files.state.damaged.clone(),
                lost: files.state.lost.clone(),
                history: Arc::new(files.state.history.clone()),
            });
            self.values.replace(&files.state.meta);
        }
        if let Some(cut) = cut {
            // A reader may have loaded an old segment since the `note` call above. So notify the
            // readers again.
            self.shared.truncations.note(cut);
            wakes.add(self.shared.followers.all());
        }
        // Update the segments first, and then the end offsets. Otherwise, a reader could see a
        // record whose segment is still missing.
        self.shared.ends.set_all(end);
        wakes.add(self.shared.followers.reached(end));
    }

    /// Returns the lowest offset whose record may have changed since the last refresh.
    fn cut_by(&self, files: &Files, end: u64) -> u64 {
        let epoch = self.shared.view().history.current().id;
        // `min(end)` handles a log that became shorter without a new epoch. This case occurs if
        // somebody replaces the files with an old copy.
        files.state.history.holds_to(epoch).unwrap_or(files.state.front).min(end)
    }
}

/// Whether the log was truncated between `view` and `state`.
fn is_truncated(view: &View, state: &State) -> bool {
    state.front != view.front || state.history != *view.history
}
