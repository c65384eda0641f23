//! Finds the order in which the kernel has made appends that overlapped in time.
//!
//! strace can show their ends in another order, so the bytes that the program has left decide. Invariant: a write
//! takes effect once, between the beginning and the end of its call.

use super::Interpreter;
use super::contents::{has_position, position_of, written};
use crate::crash_test::recording::processes::SharedFile;
use crate::crash_test::recording::strace::Call;

impl<'a> Interpreter<'a> {
    pub(super) fn begin_append(&mut self, call: &'a Call<'a>) {
        if let Some(file) = self.files_in_use.get(&call.thread)
            && (file.borrow().appends || call.has("RWF_APPEND") || !has_position(call))
        {
            self.appends.insert(call.thread, (call, file.clone()));
        }
    }

    /// Makes the write that has ended, after those that have overtaken it.
    pub(super) fn end_write(&mut self, call: &Call<'_>, file: &SharedFile) -> Result<(), String> {
        while let Some((other, its_file)) = self.take_overtaker(call.thread)? {
            self.write(other, &mut its_file.borrow_mut())?;
            self.overtakers.insert(other.thread);
        }
        self.appends.remove(&call.thread);
        if !self.overtakers.remove(&call.thread) {
            self.write(call, &mut file.borrow_mut())?;
        }
        self.sync_write(call, &file.borrow())
    }

    /// Removes the append of another thread that comes before that of `thread`.
    fn take_overtaker(&mut self, thread: u32) -> Result<Option<(&'a Call<'a>, SharedFile)>, String> {
        let Some(node) = self.appends.get(&thread).map(|(_, file)| file.borrow().node) else {
            return Ok(None);
        };
        let rivals: Vec<_> = self.appends.values().filter(|(_, file)| file.borrow().node == node).collect();
        if rivals.len() == 1 {
            return Ok(None);
        }
        self.has_races = true;
        let mut fitting = Vec::new();
        for (call, file) in rivals {
            let bytes = written(call)?;
            let position = position_of(call, &file.borrow(), &self.recording)?;
            if (self.ends_with_bytes)(node, position, &bytes) {
                // A short write also fits where a longer one begins with the same bytes.
                fitting.push((bytes.len(), call.thread == thread, call.thread));
            }
        }
        let first = fitting.into_iter().max().map(|(_, _, first)| first);
        Ok(first.filter(|first| *first != thread).and_then(|first| self.appends.remove(&first)))
    }
}
