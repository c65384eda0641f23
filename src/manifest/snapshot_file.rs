//! Writes and reads the file of a snapshot: a head sector, and then blocks with a checksum each.
//!
//! Invariant: no byte reaches a caller before the checksum of its block has matched. The checksum
//! covers the snapshot's id and the block's number, so a block from elsewhere fails it too.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::snapshots::Entry;
use crate::disk::{self, Disk, DiskFile, Hold, OpenMode};
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::support::mutant::{self, Mutant};

const MAGIC: &[u8; 8] = b"STONESNP";
const VERSION: u32 = 1;
const HEAD_BYTES: usize = 512;
const UUID_POSITION: usize = 16;
/// The number of the program's bytes in each block but the last.
const BLOCK_BYTES: usize = 256 << 10;
const CHECKSUM_BYTES: usize = 4;

/// The length of the file of a snapshot.
pub fn file_length(entry: &Entry) -> u64 {
    HEAD_BYTES as u64 + entry.length + entry.length.div_ceil(BLOCK_BYTES as u64) * CHECKSUM_BYTES as u64
}

fn block_position(number: u64) -> u64 {
    HEAD_BYTES as u64 + number * (BLOCK_BYTES + CHECKSUM_BYTES) as u64
}

fn block_checksum(id: u64, number: u64, data: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = crc32fast::Hasher::new();
    [data, &id.to_le_bytes(), &number.to_le_bytes()].into_iter().for_each(|part| hasher.update(part));
    hasher.finalize().to_le_bytes()
}

fn encode_head(uuid: &[u8; 16], entry: &Entry) -> Vec<u8> {
    let mut head = [&MAGIC[..], &VERSION.to_le_bytes(), &[0; 4], uuid].concat();
    head.extend(entry.encode());
    head.extend(crc32fast::hash(&head).to_le_bytes());
    head.resize(HEAD_BYTES, 0);
    head
}

/// Returns `None` unless `head` is the intact head of a snapshot of the log `uuid`.
fn decode_head(path: &Path, uuid: &[u8; 16], head: &[u8]) -> Result<Option<Entry>> {
    let Some((fields, rest)) = head.split_first_chunk::<64>() else { return Ok(None) };
    let version =
        fields.strip_prefix(MAGIC).and_then(|rest| rest.first_chunk()).map(|it| u32::from_le_bytes(*it));
    let is_intact = rest.starts_with(&crc32fast::hash(fields).to_le_bytes());
    if let Some(version) = version.filter(|version| is_intact && *version != VERSION) {
        return Err(Error::UnsupportedVersion { path: path.to_path_buf(), version, supported: VERSION });
    }
    Ok(fields.get(32..).and_then(Entry::decode).filter(|entry| encode_head(uuid, entry) == head))
}

/// Bytes that should be the file of a snapshot.
pub(crate) trait Stored {
    fn path(&self) -> &Path;

    /// Puts up to `length` bytes into `buffer`. It stays short if the file is short or unreadable.
    fn fetch(&self, position: u64, length: usize, buffer: &mut Vec<u8>) -> Result<()>;
}

/// The file of a snapshot. It stays open, so it can be read after the log has deleted it.
#[derive(Debug)]
pub(crate) struct File {
    path: PathBuf,
    /// `None` if the file is missing.
    file: Option<(Arc<dyn DiskFile>, Hold)>,
}

impl File {
    pub(crate) fn of(path: PathBuf, file: Arc<dyn DiskFile>) -> io::Result<File> {
        Hold::on(&file).map(|hold| File { path, file: Some((file, hold)) })
    }

    pub(crate) fn open(disk: &dyn Disk, directory: &Path, id: u64) -> Result<File> {
        let path = directory.join(names::file(id));
        let opened = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read));
        match opened.and_then(|file| File::of(path.clone(), file)) {
            Ok(file) => Ok(file),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(File { path, file: None }),
            Err(error) => Err(Error::io("opening", &path, None, error)),
        }
    }
}

impl Stored for File {
    fn path(&self) -> &Path {
        &self.path
    }

    fn fetch(&self, position: u64, length: usize, buffer: &mut Vec<u8>) -> Result<()> {
        buffer.resize(length, 0);
        match self.file.as_ref().map_or(Ok(0), |(file, _)| disk::read_up_to(file.as_ref(), buffer, position))
        {
            Err(error) if disk::is_refusal(&error) => {
                return Err(Error::failed_read(&self.path, None, error));
            }
            got => buffer.truncate(got.unwrap_or(0)),
        }
        Ok(())
    }
}

fn damaged(stored: &dyn Stored, entry: &Entry, position: u64, what: &str) -> Error {
    let file = stored.path();
    let what = format!("the snapshot at offset {} {what}", entry.offset);
    Damage { position: Some(position), ..Damage::of(file.parent().unwrap_or(file), file, what) }.into()
}

/// Returns what the head of a file says, if the file is a snapshot of the log `uuid`.
pub(crate) fn describe(stored: &dyn Stored, uuid: &[u8; 16]) -> Result<Option<Entry>> {
    let mut head = Vec::new();
    stored.fetch(0, HEAD_BYTES, &mut head)?;
    decode_head(stored.path(), uuid, &head)
}

/// Returns the uuid of the log that a snapshot belongs to, if its head is intact.
pub(crate) fn uuid_of(stored: &dyn Stored) -> Result<Option<[u8; 16]>> {
    let mut head = Vec::new();
    stored.fetch(0, HEAD_BYTES, &mut head)?;
    let Some(uuid) = head.get(UUID_POSITION..).and_then(<[u8]>::first_chunk) else { return Ok(None) };
    Ok(decode_head(stored.path(), uuid, &head)?.map(|_| *uuid))
}

/// Puts the program's bytes of block `number` into `buffer`. After the last block, there are none.
pub(crate) fn read_block(
    stored: &dyn Stored,
    entry: &Entry,
    number: u64,
    buffer: &mut Vec<u8>,
) -> Result<()> {
    let left = entry.length.saturating_sub(number.saturating_mul(BLOCK_BYTES as u64));
    let length = usize::try_from(left).map_or(BLOCK_BYTES, |left| left.min(BLOCK_BYTES));
    if length > 0 {
        stored.fetch(block_position(number), length + CHECKSUM_BYTES, buffer)?;
        let what = match buffer.split_last_chunk::<CHECKSUM_BYTES>().filter(|(data, _)| data.len() == length)
        {
            None => Some("is cut short, or cannot be read"),
            Some(_) if mutant::on(Mutant::SnapshotUnverified) => None,
            Some((data, checksum)) => {
                (*checksum != block_checksum(entry.id, number, data)).then_some("has a checksum mismatch")
            }
        };
        if let Some(what) = what {
            buffer.clear();
            return Err(damaged(stored, entry, block_position(number), what));
        }
    }
    buffer.truncate(length);
    Ok(())
}

/// Reads a whole snapshot, and passes its bytes to `each`.
pub(crate) fn stream(
    stored: &dyn Stored,
    uuid: &[u8; 16],
    entry: &Entry,
    mut each: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    // A repair can list a snapshot under a later epoch than the one in its head.
    if describe(stored, uuid)?.is_none_or(|head| Entry { epoch: entry.epoch, ..head } != *entry) {
        return Err(damaged(stored, entry, 0, "is missing, or its first 512 bytes are damaged"));
    }
    let mut buffer = Vec::new();
    for number in 0..entry.length.div_ceil(BLOCK_BYTES as u64) {
        read_block(stored, entry, number, &mut buffer)?;
        each(&buffer)?;
    }
    Ok(())
}

/// Returns the damage in a snapshot, or `None` if every byte is intact.
pub(crate) fn damage_in(stored: &dyn Stored, uuid: &[u8; 16], entry: &Entry) -> Result<Option<Damage>> {
    match stream(stored, uuid, entry, |_| Ok(())) {
        Err(Error::Damaged(damage)) => Ok(Some(*damage)),
        outcome => outcome.map(|()| None),
    }
}

/// Reads every byte of a snapshot in `directory`. Returns its damage, if it has any.
///
/// # Errors
/// Returns an error if the file cannot be opened, or if a newer release wrote it.
pub fn check(disk: &dyn Disk, directory: &Path, uuid: &[u8; 16], entry: &Entry) -> Result<Option<Damage>> {
    damage_in(&File::open(disk, directory, entry.id)?, uuid, entry)
}

/// A new snapshot under its temporary name. Dropping the writer removes that name.
#[derive(Debug)]
pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// Closing an idle file could lose the error of a failed write.
    _hold: Hold,
    entry: Entry,
    block: Vec<u8>,
    blocks: u64,
}

impl Writer {
    pub(crate) fn create(disk: &Arc<dyn Disk>, directory: &Path, epoch: u64, offset: u64) -> Result<Writer> {
        let entry = Entry { id: names::snapshot_id(disk.random()), epoch, offset, length: 0 };
        let path = directory.join(names::temporary(entry.id));
        let failed = |error| Error::io_or_no_space("creating", &path, HEAD_BYTES as u64, error);
        let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew)).map_err(failed)?;
        let _hold = Hold::on(&file).map_err(failed)?;
        Ok(Writer { disk: disk.clone(), path, file, _hold, entry, block: Vec::new(), blocks: 0 })
    }

    /// After an error, the writer must be dropped.
    pub(crate) fn write(&mut self, mut bytes: &[u8]) -> Result<()> {
        while !bytes.is_empty() {
            let (fitting, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(fitting);
            bytes = rest;
            if self.block.len() == BLOCK_BYTES {
                self.write_block()?;
            }
        }
        Ok(())
    }

    fn write_block(&mut self) -> Result<()> {
        self.entry.length += self.block.len() as u64;
        self.block.extend(block_checksum(self.entry.id, self.blocks, &self.block));
        self.write_at(&self.block, block_position(self.blocks))?;
        self.blocks += 1;
        self.block.clear();
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> Result<()> {
        disk::write_all_at(self.file.as_ref(), bytes, position)
            .map_err(|error| Error::io_or_no_space("writing", &self.path, bytes.len() as u64, error))
    }

    /// Completes the file, and makes its bytes durable. Then call [`place`].
    pub(crate) fn finish(&mut self, uuid: &[u8; 16]) -> Result<Entry> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        self.write_at(&encode_head(uuid, &self.entry), 0)?;
        disk::sync_file(self.disk.as_ref(), self.file.as_ref())
            .map_err(|error| Error::io_or_no_space("syncing", &self.path, self.entry.length, error))?;
        Ok(self.entry)
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // If this fails, the next opening removes the file.
        let _ = disk::retry_interrupted(|| self.disk.remove(&self.path));
    }
}

/// Gives a finished snapshot its name. The caller must sync the directory.
pub(crate) fn place(disk: &dyn Disk, directory: &Path, id: u64) -> Result<()> {
    let path = directory.join(names::file(id));
    disk::retry_interrupted(|| disk.rename(&directory.join(names::temporary(id)), &path))
        .map_err(|error| Error::io_or_no_space("renaming to", &path, 1, error))
}
