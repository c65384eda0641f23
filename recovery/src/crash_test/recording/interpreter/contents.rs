//! The calls that change or sync the bytes of a file, or move its position.
//!
//! Invariant: no event makes a file longer than [`MOST_FILE_BYTES`], or holds many bytes that the recording
//! itself does not.

use stonelog::internals::recorded::{Event, Node, Recording, SyncScope};

use super::{Interpreter, MOST_FILE_BYTES};
use crate::crash_test::recording::places::Place;
use crate::crash_test::recording::processes::{OpenFile, SharedFile};
use crate::crash_test::recording::strace::{self, Call, DELAYED};

/// A hole that `fallocate` punches becomes a write of zeros.
const MOST_ZEROED_BYTES: u64 = 64 << 20;

impl Interpreter<'_> {
    pub(super) fn begin_write(&mut self, call: &Call<'_>) -> Result<(), String> {
        if self.place_of_descriptor(call)? == Place::Stdout {
            for _ in 0..self.output.add(call, &written(call)?) {
                self.push(Event::Promise)?;
            }
        }
        Ok(())
    }

    pub(super) fn end_call_on_file(&mut self, call: &Call<'_>, file: &mut OpenFile) -> Result<(), String> {
        match call.name {
            "ftruncate" => return self.set_length(file.node, self.name(call, file), call.number(1)?),
            "fallocate" => return self.allocate(call, file),
            "lseek" => file.position = call.returned()?,
            "preadv2" if call.number::<u64>(3)? != u64::MAX => {}
            "read" | "readv" | "preadv2" => file.position = file.position.saturating_add(call.returned()?),
            "fcntl" if call.has("F_SETFL") => file.appends = call.has("O_APPEND"),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn write(&mut self, call: &Call<'_>, file: &mut OpenFile) -> Result<(), String> {
        let bytes = written(call)?;
        if bytes.is_empty() {
            return Ok(());
        }
        let position = position_of(call, file, &self.recording)?;
        let path = self.name(call, file);
        let end = checked_length(&path, position.saturating_add(bytes.len() as u64))?;
        if !has_position(call) {
            file.position = end;
        }
        self.push(Event::Write { file: file.node, path, position, bytes }).map(drop)
    }

    /// Adds the sync that is a part of a synchronous write.
    pub(super) fn sync_write(&mut self, call: &Call<'_>, file: &OpenFile) -> Result<(), String> {
        let is_synchronous = file.syncs_each_write || call.has("RWF_DSYNC") || call.has("RWF_SYNC");
        if !is_synchronous || call.returned::<u64>()? == 0 {
            return Ok(());
        }
        self.undelayed_syncs += 1;
        let path = self.name(call, file);
        self.push(Event::EndSync { thread: call.thread, scope: SyncScope::LastWrite(file.node), path })
            .map(drop)
    }

    pub(super) fn set_length(&mut self, file: Node, path: String, length: u64) -> Result<(), String> {
        if checked_length(&path, length)? != self.recording.length(file) {
            self.push(Event::SetLength { file, path, length })?;
        }
        Ok(())
    }

    fn allocate(&mut self, call: &Call<'_>, file: &OpenFile) -> Result<(), String> {
        let path = self.name(call, file);
        if call.has("FALLOC_FL_COLLAPSE_RANGE") || call.has("FALLOC_FL_INSERT_RANGE") {
            return Err(format!("it moves bytes within {path}, which the test does not model"));
        }
        let start: u64 = call.number(2)?;
        let end = start.saturating_add(call.number(3)?);
        let length = self.recording.length(file.node);
        let zeroed = end.min(length).saturating_sub(start);
        if zeroed > 0 && (call.has("FALLOC_FL_PUNCH_HOLE") || call.has("FALLOC_FL_ZERO_RANGE")) {
            self.zeroed_bytes += zeroed;
            let count = usize::try_from(zeroed).ok().filter(|_| self.zeroed_bytes <= MOST_ZEROED_BYTES);
            let count = count.ok_or("the program zeroes more than 64 MiB. Give it less work")?;
            self.push(Event::Write {
                file: file.node,
                path: path.clone(),
                position: start,
                bytes: vec![0; count],
            })?;
        }
        if call.has("FALLOC_FL_KEEP_SIZE") {
            Ok(())
        } else {
            self.set_length(file.node, path, end.max(length))
        }
    }

    pub(super) fn begin_sync(&mut self, call: &Call<'_>) -> Result<(), String> {
        if self.files_in_use.contains_key(&call.thread) || self.syncs_all(call)? {
            self.push(Event::BeginSync { thread: call.thread })?;
        }
        Ok(())
    }

    /// Whether `call` syncs the whole filesystem of the program's directory.
    fn syncs_all(&self, call: &Call<'_>) -> Result<bool, String> {
        if call.name != "syncfs" {
            return Ok(call.name == "sync");
        }
        Ok(match self.place_of_descriptor(call)? {
            Place::Inside(_) | Place::Excluded => true,
            Place::Outside(path) => self.surroundings.mounts.is_same_filesystem(&path),
            // Only this command puts the output beside the data.
            Place::Stdout => false,
        })
    }

    pub(super) fn end_sync(&mut self, call: &Call<'_>, file: Option<SharedFile>) -> Result<(), String> {
        let (scope, path) = match file {
            _ if self.syncs_all(call)? => (SyncScope::All, "all files".to_string()),
            Some(file) => {
                let scope = if call.name == "fdatasync" { SyncScope::Data } else { SyncScope::Node };
                (scope(file.borrow().node), self.name(call, &file.borrow()))
            }
            None => {
                let Place::Inside(path) = self.place_of_descriptor(call)? else { return Ok(()) };
                return Err(format!("it is not known how the program has opened {path}"));
            }
        };
        self.undelayed_syncs += u64::from(!call.result.is_some_and(|result| result.ends_with(DELAYED)));
        self.push(Event::EndSync { thread: call.thread, scope, path }).map(drop)
    }

    pub(super) fn refuse_clone(&mut self, call: &Call<'_>) -> Result<(), String> {
        let Some(file) = self.files_in_use.get(&call.thread) else { return self.note_change_elsewhere(call) };
        Err(format!(
            "strace cannot see the bytes that {} gets as a reflink. Set TMPDIR to a filesystem without reflinks, \
             such as /dev/shm",
            file.borrow().path
        ))
    }

    /// The name that the file of `call` has now.
    fn name(&self, call: &Call<'_>, file: &OpenFile) -> String {
        match self.place_of_descriptor(call) {
            Ok(Place::Inside(path)) => path,
            _ => file.path.clone(),
        }
    }
}

pub(super) fn has_position(call: &Call<'_>) -> bool {
    call.name.starts_with("pwrite") && call.argument(3) != "-1"
}

/// Where a write lands if it comes next.
pub(super) fn position_of(call: &Call<'_>, file: &OpenFile, recording: &Recording) -> Result<u64, String> {
    if file.appends || call.has("RWF_APPEND") {
        Ok(recording.length(file.node))
    } else if has_position(call) {
        call.number(3)
    } else {
        Ok(file.position)
    }
}

pub(super) fn written(call: &Call<'_>) -> Result<Vec<u8>, String> {
    let count = call.returned()?;
    let mut bytes = strace::bytes(call.argument(1));
    if bytes.len() < count {
        return Err(format!(
            "strace has recorded only {} of its {count} bytes. Write less at once",
            bytes.len()
        ));
    }
    bytes.truncate(count);
    Ok(bytes)
}

fn checked_length(path: &str, length: u64) -> Result<u64, String> {
    if length > MOST_FILE_BYTES {
        return Err(format!("it makes {path} longer than 1 GiB. Let the program use smaller files"));
    }
    Ok(length)
}
