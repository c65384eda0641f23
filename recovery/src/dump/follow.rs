//! `dump --follow`: prints each record as soon as the record is durable. A consumer reads in the same way.
//!
//! The library's `Follower` waits for new records. The log may delete a record before the command
//! can print it. In that case, the command skips the record and tells the user.

use std::io::ErrorKind;
use std::time::Duration;

use stonelog::internals::is_busy;
use stonelog::{Error, Follower, Log, Position};

use super::bookmark::{Bookmark, PIPE_PAUSE, closed_pipe};
use super::selection::Selection;
use super::{Printer, Shown, truncation};
use crate::exit::Failure;
use crate::time;

/// The timeout for `Follower::wait`. After a timeout, the command waits again.
const LONGEST_WAIT: Duration = Duration::from_secs(3600);
/// A record gets its time before its fsync. So wait this long after `--until` for the last records.
const GRACE: Duration = Duration::from_secs(1);
/// The pause before the next attempt to read a file that another program has open.
const BUSY_PAUSE: Duration = Duration::from_millis(100);
/// A consumer saves its position before it waits, and after this many records.
const SAVE_EVERY: u64 = 10_000;

impl Printer<'_> {
    /// Like [`Printer::follow`], but saves the position of a consumer, even after a failure.
    pub(super) fn consume(
        &mut self,
        log: &Log,
        selection: &Selection,
        bookmark: &mut Bookmark,
    ) -> Result<(), Failure> {
        let followed = self.follow(log, selection, Some(bookmark));
        let finished = bookmark.finish();
        match followed {
            // For a plain dump, a closed pipe is no error.
            Err(Failure::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
                finished.and(Err(closed_pipe()))
            }
            followed => followed.and(finished),
        }
    }

    /// Prints the selected records. If the selection says so, waits for those that do not exist yet.
    pub(super) fn follow(
        &mut self,
        log: &Log,
        selection: &Selection,
        mut bookmark: Option<&mut Bookmark>,
    ) -> Result<(), Failure> {
        let Selection { offsets: ref at, since, until, limit, waits } = *selection;
        let mut follower = log.follow(at.start.max(log.offsets().start));
        let mut shown = 0;
        let mut passed = 0;
        self.mark(bookmark.as_deref_mut(), follower.position())?;
        while shown < limit && follower.offset() < at.end {
            let offset = follower.offset();
            let next = match follower.try_next() {
                Ok(None) if !waits => break,
                Ok(None) => {
                    self.flush()?;
                    bookmark.as_deref_mut().map(Bookmark::save).transpose()?;
                    let is_saved = bookmark.as_deref().is_none_or(Bookmark::is_saved);
                    let left =
                        until.map_or(Ok(LONGEST_WAIT), |until| until.duration_since(time::now() - GRACE));
                    let Ok(left) = left else { break };
                    follower.wait(left.min(if is_saved { LONGEST_WAIT } else { PIPE_PAUSE }))
                }
                next => next,
            };
            match next {
                Ok(None) => {}
                Ok(Some(record)) => {
                    let time = record.time();
                    if time.zip(until).is_some_and(|(time, until)| time >= until) {
                        return Ok(());
                    }
                    self.tell_trouble()?;
                    if time.zip(since).is_none_or(|(time, since)| time >= since)
                        && self.reading.wants(&record)
                    {
                        self.record(&Shown {
                            offset,
                            bytes: &record,
                            time,
                            ends_batch: record.ends_batch(),
                            event: self.reading.event(&record),
                        })?;
                        shown += 1;
                    }
                    self.mark(bookmark.as_deref_mut(), follower.position())?;
                    passed += 1;
                    if passed % SAVE_EVERY == 0 {
                        self.flush()?;
                        bookmark.as_deref_mut().map(Bookmark::save).transpose()?;
                    }
                }
                Err(error) => follower = self.after(error, log, follower, offset, at.end)?,
            }
        }
        // The next run must not report the unreadable records at the end again.
        self.mark(bookmark, follower.position())
    }

    /// Tells the bookmark, if there is one, where the records before `next` end in the output.
    fn mark(&mut self, bookmark: Option<&mut Bookmark>, next: Position) -> Result<(), Failure> {
        let Some(bookmark) = bookmark else { return Ok(()) };
        self.flush()?;
        bookmark.note(self.output.written_bytes(), next);
        Ok(())
    }

    /// Handles a read error at `offset`. Returns a follower that continues with the next readable
    /// record.
    fn after(
        &mut self,
        error: Error,
        log: &Log,
        follower: Follower,
        offset: u64,
        end: u64,
    ) -> Result<Follower, Failure> {
        if let Some((what, next)) = truncation(&error, offset) {
            self.tell_trouble()?;
            self.output.remark(&format!("{what}. Printing continues at offset {next}"));
            return Ok(log.follow(next));
        }
        match error {
            // This command runs for days, so it outlasts a virus scanner.
            Error::Io { source, .. } if is_busy(&source) => {
                std::thread::sleep(BUSY_PAUSE);
                Ok(follower)
            }
            // The follower did not advance, so the error affects the whole log, not just one
            // record. Stop here.
            error if follower.offset() == offset => {
                self.tell_trouble()?;
                Err(error.into())
            }
            error => {
                self.note(offset, &error)?;
                // Jump to the next readable record. Trying each offset could be too slow, because a
                // huge number of records may be missing.
                let next = log.readable_from(follower.offset()).min(end);
                if next <= follower.offset() {
                    return Ok(follower);
                }
                self.stretch(next);
                Ok(log.follow(next))
            }
        }
    }
}
