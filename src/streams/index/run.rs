//! Reads a *run*: a layer in a sorted file that never changes. Its filter and its fences stay in memory.
//!
//! Invariant: each byte is verified when it is read. A run that fails is [`Obstacle::Wrong`], and never ends early.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use super::encoding::{Fence, Filter, Group, LONGEST_BLOCK, TRAILER_BYTES, Trailer, unseal};
use super::layer::{Attempt, Cursor, Entry, Layer, Obstacle, Span};
use crate::disk::{self, DiskFile};
use crate::error::Error;
use crate::format::fields::Decoder;
use crate::support::mutant::{self, Mutant};

/// An open file in the folder of the index.
pub(super) struct RunFile {
    pub(super) id: u64,
    pub(super) path: PathBuf,
    pub(super) file: Arc<dyn DiskFile>,
}

impl RunFile {
    fn read_part(&self, positions: Range<u64>) -> io::Result<Vec<u8>> {
        let length = usize::try_from(positions.end.saturating_sub(positions.start)).map_err(|_| damaged())?;
        let mut part = vec![0; length];
        disk::read_exact_at(self.file.as_ref(), &mut part, positions.start)?;
        if mutant::on(Mutant::StreamsRunUnverified) {
            part.truncate(length.saturating_sub(4));
            return Ok(part);
        }
        unseal(self.id, positions.start, part).ok_or_else(damaged)
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "this part of the index of the streams is damaged")
}

pub(super) struct Run {
    pub(super) file: RunFile,
    pub(super) trailer: Trailer,
    filter: Filter,
    fences: Vec<u8>,
    /// Where each block's fence begins in `fences`.
    fence_starts: Vec<usize>,
}

impl Run {
    pub(super) fn load(file: RunFile) -> io::Result<Run> {
        let length = disk::retry_interrupted(|| file.file.length())?;
        let trailer_at = length.checked_sub(TRAILER_BYTES as u64).ok_or_else(damaged)?;
        let trailer =
            Trailer::decode(&file.read_part(trailer_at..length)?, trailer_at).ok_or_else(damaged)?;
        let filter = Filter(file.read_part(trailer.filter_at..trailer.fences_at)?);
        let fences = file.read_part(trailer.fences_at..trailer.fences_end)?;
        let mut fence_starts = Vec::new();
        let mut fields = Decoder(&fences);
        while !fields.0.is_empty() {
            fence_starts.push(fences.len() - fields.0.len());
            Fence::decode(&mut fields).ok_or_else(damaged)?;
        }
        Ok(Run { file, trailer, filter, fences, fence_starts })
    }

    fn fence_at(&self, start: usize) -> Option<Fence<'_>> {
        Fence::decode(&mut Decoder(self.fences.get(start..)?))
    }

    /// Returns `None` after the last block.
    fn read_block(&self, number: usize) -> io::Result<Option<Vec<u8>>> {
        let position_of = |number: usize| Some(self.fence_at(*self.fence_starts.get(number)?)?.position);
        let Some(start) = position_of(number) else { return Ok(None) };
        let end = position_of(number + 1).unwrap_or(self.trailer.filter_at);
        if end.saturating_sub(start) > LONGEST_BLOCK {
            return Err(damaged());
        }
        self.file.read_part(start..end).map(Some)
    }

    fn obstacle(&self, error: io::Error) -> Obstacle {
        let cause = Error::failed_read(&self.file.path, None, error);
        if cause.is_refusal() {
            return Obstacle::Failed(cause);
        }
        Obstacle::Wrong { offset: self.trailer.span.start, cause }
    }

    fn cursor_at(&self, key: (&[u8], u64)) -> io::Result<RunCursor<'_>> {
        let is_early = |start: &usize| self.fence_at(*start).is_some_and(|it| (it.name, it.version) <= key);
        let number = self.fence_starts.partition_point(is_early).saturating_sub(1);
        let block = self.read_block(number)?.ok_or_else(damaged)?;
        let next_group = find_group(&block, key).ok_or_else(damaged)?;
        let mut cursor =
            RunCursor { run: self, number, block, next_group, name: Vec::new(), entries: Vec::new() };
        cursor.step()?;
        Ok(cursor)
    }
}

/// The place in `block` that [`Layer::seek`] asks for. It can be the end.
fn find_group(block: &[u8], (name, version): (&[u8], u64)) -> Option<usize> {
    let mut fields = Decoder(block);
    let mut found = None;
    while !fields.0.is_empty() {
        let place = block.len() - fields.0.len();
        let group = Group::decode(&mut fields)?;
        match group.name.cmp(name) {
            std::cmp::Ordering::Less => {}
            std::cmp::Ordering::Equal if group.first_version <= version => found = Some(place),
            _ => return found.or(Some(place)),
        }
    }
    found.or(Some(block.len()))
}

impl Layer for Run {
    fn span(&self) -> Span {
        self.trailer.span
    }

    fn may_have(&self, hash: u64) -> bool {
        self.filter.may_have(hash)
    }

    fn seek(&self, name: &[u8], version: u64) -> Attempt<Box<dyn Cursor + '_>> {
        let cursor = self.cursor_at((name, version)).map_err(|error| self.obstacle(error))?;
        Ok(Box::new(cursor))
    }
}

struct RunCursor<'a> {
    run: &'a Run,
    number: usize,
    block: Vec<u8>,
    next_group: usize,
    name: Vec<u8>,
    /// Empty after the last group.
    entries: Vec<Entry>,
}

impl RunCursor<'_> {
    fn step(&mut self) -> io::Result<()> {
        self.entries.clear();
        if self.next_group == self.block.len() {
            let Some(block) = self.run.read_block(self.number + 1)? else { return Ok(()) };
            self.number += 1;
            self.block = block;
            self.next_group = 0;
        }
        let mut fields = Decoder(self.block.get(self.next_group..).unwrap_or_default());
        let group = Group::decode(&mut fields).ok_or_else(damaged)?;
        group.decode_entries(&mut self.entries).ok_or_else(damaged)?;
        group.name.clone_into(&mut self.name);
        self.next_group = self.block.len() - fields.0.len();
        Ok(())
    }
}

impl Cursor for RunCursor<'_> {
    fn name(&self) -> Option<&[u8]> {
        (!self.entries.is_empty()).then_some(&self.name)
    }

    fn entries(&self) -> &[Entry] {
        &self.entries
    }

    fn advance(&mut self) -> Attempt<()> {
        self.step().map_err(|error| self.run.obstacle(error))
    }
}
