//! The snapshots that a log may have, as a part of the model.
//!
//! Each snapshot has its own bytes. So one that a truncation withdrew is noticed if it comes back.

use std::io::Read;
use std::sync::Arc;

use stonelog::{Error, Log};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Saved {
    offset: u64,
    bytes: Arc<[u8]>,
    /// Whether the log must return this snapshot or a newer one, while it has the records after it.
    is_promised: bool,
    /// Whether the log is about to restart at this snapshot. It must do both or neither.
    is_installing: bool,
}

/// The snapshots that the log may return, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Snapshots(Vec<Saved>);

impl Snapshots {
    /// The lowest offset for the next snapshot.
    pub fn lowest(&self) -> u64 {
        self.0.last().map_or(0, |newest| newest.offset)
    }

    pub fn begin(&mut self, offset: u64, bytes: Arc<[u8]>) {
        self.0.push(Saved { offset, bytes, is_promised: false, is_installing: false });
    }

    pub fn begin_install(&mut self, offset: u64, bytes: Arc<[u8]>) {
        self.0.push(Saved { offset, bytes, is_promised: false, is_installing: true });
    }

    pub fn acknowledge(&mut self) {
        if let Some(newest) = self.0.last_mut() {
            (newest.is_promised, newest.is_installing) = (true, false);
        }
    }

    /// Withdraws the snapshots above `end`. They may have replaced the older ones.
    pub fn cut(&mut self, end: u64) {
        if self.lowest() > end {
            self.0.retain(|saved| saved.offset <= end);
            self.0.iter_mut().for_each(|saved| saved.is_promised = false);
        }
    }

    /// Returns the place of the log's snapshot in the list.
    fn find(&self, log: &Log) -> Result<Option<usize>, String> {
        let mut snapshot = match log.load_snapshot() {
            Ok((Some(snapshot), _)) => snapshot,
            Ok((None, _)) | Err(Error::NoSnapshot { .. }) => return Ok(None),
            Err(error) => return Err(format!("the snapshot does not load: {error}")),
        };
        let (offset, mut bytes) = (snapshot.offset(), Vec::new());
        snapshot.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        let is_it =
            |saved: &Saved| saved.offset == offset && *saved.bytes == bytes && offset <= log.offsets().end;
        self.0
            .iter()
            .position(is_it)
            .map(Some)
            .ok_or(format!("the snapshot at {offset} is not of this history"))
    }

    /// Checks a log after a crash. `is_cutting` says that a truncation at the back was under way.
    pub fn check(&self, log: &Log, is_cutting: bool) -> Result<(), String> {
        let found = self.find(log)?;
        let installed =
            self.0.iter().position(|saved| saved.is_installing && saved.offset == log.offsets().start);
        if found < installed {
            return Err("the log has restarted, but lacks the installed snapshot".to_string());
        }
        let promised =
            self.0.iter().rposition(|saved| saved.is_promised && saved.offset >= log.offsets().start);
        if found < promised && !is_cutting {
            return Err(format!("G1: the log has snapshot {found:?}, but {promised:?} was acknowledged"));
        }
        Ok(())
    }

    /// From now on, the log must keep the snapshot that it shows.
    pub fn adopt(&mut self, log: &Log) {
        if !self.0.is_empty() {
            self.0.truncate(self.find(log).unwrap().map_or(0, |found| found + 1));
            self.acknowledge();
        }
    }
}
