//! Writes adjacent layers into one new run.
//!
//! Invariant: the run is durable before it is returned, because its sources are then deleted.

use std::io;
use std::sync::Arc;

use super::encoding::{BLOCK_BYTES, Fence, Filter, Group, Trailer, seal};
use super::folder::Folder;
use super::layer::{Attempt, Cursor, Entry, Layer, Obstacle, Span, below};
use super::run::{Run, RunFile};
use crate::disk;
use crate::error::Error;
use crate::format::fields::{Encoder, stable_hash};
use crate::support::sync::atomic::{AtomicBool, Ordering};

/// A lookup decodes a whole group, but only skips the others in its block.
const GROUP_BYTES: usize = 128;
const WRITE_BYTES: usize = 256 << 10;
/// A sync of the log can have to wait for all that is unsynced on its filesystem.
const SYNC_BYTES: u64 = 4 << 20;

/// `layers` are in the order of the log. After a failure, no file is left.
pub(super) fn merge(folder: &Folder, layers: &[Arc<dyn Layer>], is_cancelled: &AtomicBool) -> Attempt<Run> {
    let span = layers.iter().map(|layer| layer.span()).reduce(Span::followed_by).unwrap_or_default();
    let file = folder.create()?;
    let path = file.path.clone();
    let failed = |error| Obstacle::Failed(Error::io_or_no_space("writing", &path, span.events, error));
    let mut writer = Writer::new(folder, file, span, is_cancelled);
    let copied = copy(layers, |name, entries| writer.push(name, entries).map_err(failed));
    let merged = copied.and_then(|()| writer.finish().map_err(failed));
    merged.inspect_err(|_| folder.remove(&path))
}

fn copy(layers: &[Arc<dyn Layer>], mut push: impl FnMut(&[u8], &[Entry]) -> Attempt<()>) -> Attempt<()> {
    let mut cursors = layers.iter().map(|layer| layer.seek(b"", 0)).collect::<Attempt<Vec<_>>>()?;
    let mut name = Vec::new();
    while let Some(least) = cursors.iter().filter_map(|cursor| cursor.name()).min() {
        least.clone_into(&mut name);
        let mut rest = cursors.as_mut_slice();
        while let Some((cursor, newer)) = rest.split_first_mut() {
            if cursor.name() == Some(&name) {
                let hidden_from = lowest_version(newer, &name);
                while cursor.name() == Some(&name) {
                    push(&name, below(cursor.entries(), hidden_from))?;
                    cursor.advance()?;
                }
            }
            rest = newer;
        }
    }
    Ok(())
}

fn lowest_version(cursors: &[Box<dyn Cursor + '_>], name: &[u8]) -> u64 {
    let firsts = cursors.iter().filter_map(|cursor| cursor.entries_of(name).first());
    firsts.map(|first| first.version).min().unwrap_or(u64::MAX)
}

struct Writer<'a> {
    output: Output<'a>,
    span: Span,
    filter: Filter,
    fences: Encoder,
    block: Encoder,
    // The open group, which has no entry while `distances` is empty.
    name: Vec<u8>,
    first_version: u64,
    distances: Encoder,
    last: Entry,
}

impl<'a> Writer<'a> {
    fn new(folder: &'a Folder, file: RunFile, span: Span, is_cancelled: &'a AtomicBool) -> Writer<'a> {
        Writer {
            output: Output { folder, file, is_cancelled, buffer: Vec::new(), written: 0, synced: 0 },
            span: Span { names: 0, ..span },
            filter: Filter::for_names(usize::try_from(span.names).unwrap_or(0)),
            fences: Encoder::default(),
            block: Encoder::default(),
            name: Vec::new(),
            first_version: 0,
            distances: Encoder::default(),
            last: Entry::default(),
        }
    }

    fn push(&mut self, name: &[u8], entries: &[Entry]) -> io::Result<()> {
        if name != self.name {
            self.end_group()?;
            name.clone_into(&mut self.name);
            self.filter.insert(stable_hash(name));
            self.span.names += 1;
        }
        for entry in entries {
            let is_next = entry.version.checked_sub(1) == Some(self.last.version);
            let room = GROUP_BYTES.min(BLOCK_BYTES - self.block.0.len());
            if !is_next || self.distances.0.len() >= room {
                self.end_group()?;
            }
            if self.distances.0.is_empty() {
                self.first_version = entry.version;
                self.last.offset = 0;
            }
            self.distances.varint(entry.offset.wrapping_sub(self.last.offset));
            self.last = *entry;
        }
        Ok(())
    }

    fn end_group(&mut self) -> io::Result<()> {
        if self.distances.0.is_empty() {
            return Ok(());
        }
        let group =
            Group { name: &self.name, first_version: self.first_version, distances: &self.distances.0 };
        if self.block.0.is_empty() {
            let fence = Fence { name: group.name, version: group.first_version, position: self.output.end() };
            fence.encode_into(&mut self.fences);
        }
        group.encode_into(&mut self.block);
        self.distances.0.clear();
        if self.block.0.len() >= BLOCK_BYTES { self.output.add_part(&mut self.block.0) } else { Ok(()) }
    }

    fn finish(mut self) -> io::Result<Run> {
        self.end_group()?;
        let Writer { mut output, span, mut filter, mut fences, mut block, .. } = self;
        if !block.0.is_empty() {
            output.add_part(&mut block.0)?;
        }
        let filter_at = output.end();
        output.add_part(&mut filter.0)?;
        let fences_at = output.end();
        output.add_part(&mut fences.0)?;
        drop((filter, fences));
        let losses = output.folder.losses_in(span);
        let trailer = Trailer { span, losses, filter_at, fences_at, fences_end: output.end() };
        output.add_part(&mut trailer.encode())?;
        Run::load(output.finish()?)
    }
}

/// The file of an unfinished run.
struct Output<'a> {
    folder: &'a Folder,
    file: RunFile,
    is_cancelled: &'a AtomicBool,
    buffer: Vec<u8>,
    written: u64,
    synced: u64,
}

impl Output<'_> {
    fn end(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Leaves `part` empty.
    fn add_part(&mut self, part: &mut Vec<u8>) -> io::Result<()> {
        seal(self.file.id, self.end(), part);
        self.buffer.append(part);
        if self.buffer.len() >= WRITE_BYTES { self.write(SYNC_BYTES) } else { Ok(()) }
    }

    fn write(&mut self, most_unsynced: u64) -> io::Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the run is no longer needed"));
        }
        disk::write_all_at(self.file.file.as_ref(), &self.buffer, self.written)?;
        self.written = self.end();
        self.buffer.clear();
        if self.written - self.synced > most_unsynced {
            // No crash needs this sync, because a lost run is built again. It spares that time.
            disk::sync_file(self.folder.disk.as_ref(), self.file.file.as_ref())?;
            self.synced = self.written;
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<RunFile> {
        self.write(0)?;
        // No crash needs this sync either.
        disk::sync_dir(self.folder.disk.as_ref(), &self.folder.path)?;
        Ok(self.file)
    }
}
