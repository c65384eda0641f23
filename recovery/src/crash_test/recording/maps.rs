//! Follows the shared maps of the test's files in one address space.
//!
//! strace cannot see a write to a map. Invariant: no such map is ever writable, or the recording is refused.

use std::collections::BTreeMap;
use std::ops::Range;

use super::strace::Call;

/// No processor has smaller pages.
const PAGE_BYTES: u64 = 4096;

/// The end of each map and the name of its file, by its first address. No two overlap.
#[derive(Debug, Clone, Default)]
pub(super) struct Maps(BTreeMap<u64, (u64, String)>);

impl Maps {
    /// Follows a call of `mmap` that has ended. `file` is the name of its file, if that is in the test.
    pub(super) fn map(&mut self, call: &Call<'_>, file: Option<String>) -> Result<(), String> {
        let is_shared = call.has("MAP_SHARED") || call.has("MAP_SHARED_VALIDATE");
        let file = file.filter(|_| is_shared);
        refuse_writes(call, file.as_deref())?;
        self.set(pages(call.returned()?, call.number(1)?), file);
        Ok(())
    }

    /// Follows `munmap`, `mremap` or `mprotect`.
    pub(super) fn change(&mut self, call: &Call<'_>) -> Result<(), String> {
        // strace writes the address 0 as `NULL`.
        let start = call.number(0).unwrap_or(0);
        let range = pages(start, call.number(1)?);
        match call.name {
            "munmap" => self.set(range, None),
            "mremap" => {
                let file = self.file_in(start..start.saturating_add(1)).map(String::from);
                if !call.has("MREMAP_DONTUNMAP") {
                    self.set(range, None);
                }
                self.set(pages(call.returned()?, call.number(2)?), file);
            }
            _ => refuse_writes(call, self.file_in(range))?,
        }
        Ok(())
    }

    fn file_in(&self, range: Range<u64>) -> Option<&str> {
        let (_, (end, file)) = self.0.range(..range.end).next_back()?;
        (*end > range.start && !range.is_empty()).then_some(file)
    }

    fn set(&mut self, range: Range<u64>, file: Option<String>) {
        if range.is_empty() {
            return;
        }
        self.split_at(range.start);
        self.split_at(range.end);
        self.0.extract_if(range.clone(), |_, _| true).for_each(drop);
        self.0.extend(file.map(|file| (range.start, (range.end, file))));
    }

    fn split_at(&mut self, address: u64) {
        if let Some((_, (end, file))) = self.0.range_mut(..address).next_back()
            && *end > address
        {
            let upper = (std::mem::replace(end, address), file.clone());
            self.0.insert(address, upper);
        }
    }
}

fn pages(start: u64, length: u64) -> Range<u64> {
    start..start.saturating_add(length.div_ceil(PAGE_BYTES).saturating_mul(PAGE_BYTES))
}

fn refuse_writes(call: &Call<'_>, file: Option<&str>) -> Result<(), String> {
    let Some(file) = file.filter(|_| call.has("PROT_WRITE")) else { return Ok(()) };
    Err(format!(
        "strace cannot see writes to the shared map of {file}. If that file need not survive a crash, leave it \
         out with --exclude"
    ))
}
