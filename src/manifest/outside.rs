//! The files of consumers in other processes: one file for each, in `consumers/`.
//!
//! A file has two slots, and a change overwrites the older one. So a torn write leaves the previous
//! state, and a commit needs no free space.
//!
//! Invariant: a new hold protects a record, or reports that it is gone. The writer creates a marker,
//! reads the holds, deletes, and removes the marker. A consumer stores its hold, waits until there
//! is no marker, and then looks at the log's first offset. If the disk has no room for the marker's
//! file, the writer gives LOCK a special length instead, which needs no space.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::consumers::{ConsumerInfo, MAX_NAME_BYTES};
use super::file::remove_if_present;
use crate::disk::refusal::is_full;
use crate::disk::{self, Disk, DiskFile, MARKED_LOCK_BYTES, OpenMode};
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::position::Position;
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

const MAGIC: &[u8; 8] = b"STONECON";
/// The slots lie in different pages.
const SLOT_BYTES: usize = 4096;
const HAS_POSITION: u8 = 1;
const HOLDS: u8 = 2;

/// One state of a consumer.
struct Slot {
    /// Rises with each change. It is even in the first slot, and odd in the second.
    number: u64,
    consumer: ConsumerInfo,
}

impl Slot {
    fn encode(&self) -> Vec<u8> {
        let ConsumerInfo { name, position, holds, most_bytes, .. } = &self.consumer;
        let flags = position.map_or(0, |_| HAS_POSITION) | if *holds { HOLDS } else { 0 };
        let position = position.map_or([0; 32], |position| position.to_bytes());
        let sizes = [flags, u8::try_from(name.len()).unwrap_or(0)];
        let mut bytes = [&MAGIC[..], &self.number.to_le_bytes(), &position, &sizes, name.as_bytes()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        // The limit follows the checksum, so that releases without limits still read the slot.
        if let Some(most_bytes) = most_bytes {
            let checksum = crc32fast::hash(&[&most_bytes.to_le_bytes()[..], &bytes].concat());
            bytes.extend(most_bytes.to_le_bytes().into_iter().chain(checksum.to_le_bytes()));
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Slot> {
        let (number, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk()?;
        let (position, rest) = rest.split_first_chunk::<32>()?;
        let (&[flags, length], rest) = rest.split_first_chunk()?;
        let name =
            rest.get(..usize::from(length)).filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()))?;
        let consumer = ConsumerInfo {
            name: String::from_utf8(name.to_vec()).ok()?,
            position: Position::from_bytes(position).ok().filter(|_| flags & HAS_POSITION != 0),
            holds: flags & HOLDS != 0,
            is_outside: true,
            most_bytes: None,
        };
        let limit = rest.get(usize::from(length) + 4..).and_then(|rest| rest.first_chunk());
        let slot = |most_bytes| Slot {
            number: u64::from_le_bytes(*number),
            consumer: ConsumerInfo { most_bytes, ..consumer.clone() },
        };
        let limits = [limit.map(|limit| u64::from_le_bytes(*limit)), None];
        limits.into_iter().map(slot).find(|it| bytes.starts_with(&it.encode()))
    }
}

/// A consumer's name can contain any character, so its file is named by its FNV-1a hash.
fn file_name(name: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    format!("{:016x}", name.bytes().fold(0xcbf2_9ce4_8422_2325, step))
}

fn is_file_name(name: &str) -> bool {
    super::catalog::number_in(name).is_some()
}

/// Whether another attempt to read a consumer's file would fail too.
fn is_lasting(error: &Error) -> bool {
    match error {
        Error::Io { source, .. } => source.kind() == ErrorKind::PermissionDenied || !disk::is_refusal(source),
        error => matches!(error, Error::Damaged(_)),
    }
}

/// The outside consumers that a backup can copy.
#[derive(Default)]
pub(crate) struct ToBackUp {
    pub(crate) consumers: Vec<ConsumerInfo>,
    /// Why one of them is missing. The records matter more, so the backup reports that only after its commit.
    pub(crate) failure: Option<Error>,
}

impl ToBackUp {
    fn skip(&mut self, error: Error) -> Result<()> {
        if !is_lasting(&error) {
            return Err(error);
        }
        self.failure.get_or_insert(error);
        Ok(())
    }
}

/// The folder `consumers/` of one log.
pub struct Outside<'a> {
    disk: &'a dyn Disk,
    directory: &'a Path,
    folder: PathBuf,
}

impl<'a> Outside<'a> {
    /// The consumers of the log in `directory`.
    pub fn of(disk: &'a dyn Disk, directory: &'a Path) -> Outside<'a> {
        Outside { disk, directory, folder: directory.join(names::CONSUMERS) }
    }

    fn files(&self) -> Result<Vec<String>> {
        match disk::retry_interrupted(|| self.disk.list(&self.folder)) {
            Ok(entries) => Ok(entries.into_iter().map(|entry| entry.name).collect()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                Ok(Vec::new())
            }
            Err(error) => Err(Error::io("listing", &self.folder, None, error)),
        }
    }

    /// Whether the folder holds only files of consumers. It may belong to the user.
    pub(crate) fn is_ours(&self) -> bool {
        self.files().is_ok_and(|files| files.iter().all(|name| name.get(..16).is_some_and(is_file_name)))
    }

    /// Returns all consumers. One whose file cannot be read holds the whole log, and goes by the
    /// name of that file.
    ///
    /// # Errors
    /// Returns an error if the folder cannot be listed.
    pub fn all(&self) -> Result<Vec<ConsumerInfo>> {
        let read = |name: String| match self.read(&self.folder.join(&name)) {
            Ok(slot) => slot.map(|slot| slot.consumer),
            Err(_) => {
                Some(ConsumerInfo { name, position: None, holds: true, is_outside: true, most_bytes: None })
            }
        };
        let mut all: Vec<_> =
            self.files()?.into_iter().filter(|name| is_file_name(name)).filter_map(read).collect();
        sort::by(&mut all, |one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Returns the consumers that belong into a backup. The holds of backups do not.
    pub(crate) fn to_back_up(&self) -> Result<ToBackUp> {
        let mut found = ToBackUp::default();
        let files = self.files().or_else(|error| found.skip(error).map(|()| Vec::new()))?;
        for name in files.iter().filter(|name| is_file_name(name)) {
            match self.read(&self.folder.join(name)) {
                Ok(Some(Slot { consumer, .. })) if consumer.most_bytes.is_none() => {
                    found.consumers.push(consumer)
                }
                Ok(_) => {}
                Err(error) => found.skip(error)?,
            }
        }
        sort::by(&mut found.consumers, |one, other| one.name.cmp(&other.name));
        Ok(found)
    }

    /// Returns the holds of backups, each with its size.
    pub(crate) fn holds_of_backups(&self) -> Result<Vec<(ConsumerInfo, u64)>> {
        let files = match self.files() {
            // A folder that the queue can never read must not keep it from deleting.
            Err(error) if is_lasting(&error) => Vec::new(),
            files => files?,
        };
        let mut holds = Vec::new();
        for name in files.iter().filter(|name| is_file_name(name)) {
            let consumer = match self.read(&self.folder.join(name)) {
                Ok(slot) => slot.map(|slot| slot.consumer),
                // Such a hold would have no size. The next backup replaces it, and names the missed records.
                Err(error) if is_lasting(&error) => None,
                Err(error) => return Err(error),
            };
            holds.extend(consumer.and_then(|it| it.most_bytes.filter(|_| it.holds).map(|bytes| (it, bytes))));
        }
        Ok(holds)
    }

    /// Stores a consumer, unless its file already says the same. Replaces a damaged file.
    pub(crate) fn set(&self, consumer: &ConsumerInfo) -> Result<()> {
        match self.get(&consumer.name) {
            Ok(old) if old.as_ref() == Some(consumer) => return Ok(()),
            Err(Error::Damaged(_)) => self.remove(&consumer.name)?,
            old => _ = old?,
        }
        let replace = |old: &mut ConsumerInfo| {
            old.clone_from(consumer);
            Ok(())
        };
        self.change(&consumer.name, replace).map(drop)
    }

    /// Stores the consumers `new`, and removes the rest of `old`.
    pub(crate) fn replace(&self, old: &[ConsumerInfo], new: &[ConsumerInfo]) -> Result<()> {
        let mut gone = old.iter().filter(|old| new.iter().all(|new| new.name != old.name));
        gone.try_for_each(|consumer| self.remove(&consumer.name))?;
        new.iter().try_for_each(|consumer| self.set(consumer))
    }

    fn read(&self, path: &Path) -> Result<Option<Slot>> {
        let mut bytes = vec![0; 2 * SLOT_BYTES];
        let file = disk::retry_interrupted(|| self.disk.open(path, OpenMode::Read));
        match file.and_then(|file| disk::read_up_to(file.as_ref(), &mut bytes, 0)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| Error::failed_read(path, None, error))?,
        };
        let newest = bytes.chunks(SLOT_BYTES).filter_map(Slot::decode).max_by_key(|slot| slot.number);
        newest.map(Some).ok_or_else(|| {
            let damage = Damage::of(self.directory, path, "the consumer's position is lost");
            damage.advise("Remove the consumer, and start it again").into()
        })
    }

    fn slot(&self, name: &str) -> Result<Option<Slot>> {
        match self.read(&self.folder.join(file_name(name)))? {
            Some(slot) if slot.consumer.name != name => {
                let why = format!("its file belongs to {:?}. Choose another name", slot.consumer.name);
                Err(Error::InvalidOption { option: "consumer", why })
            }
            slot => Ok(slot),
        }
    }

    pub(crate) fn get(&self, name: &str) -> Result<Option<ConsumerInfo>> {
        Ok(self.slot(name)?.map(|slot| slot.consumer))
    }

    /// Lets `change` edit a consumer, and makes the result durable. Returns the state before.
    pub(crate) fn change(
        &self,
        name: &str,
        change: impl FnOnce(&mut ConsumerInfo) -> Result<()>,
    ) -> Result<ConsumerInfo> {
        let (old, path) = (self.slot(name)?, self.folder.join(file_name(name)));
        let new = ConsumerInfo {
            name: name.to_string(),
            position: None,
            holds: false,
            is_outside: true,
            most_bytes: None,
        };
        let before = old.as_ref().map_or(new, |old| old.consumer.clone());
        let number = old.as_ref().map_or(0, |old| old.number.wrapping_add(1));
        let mut slot = Slot { number, consumer: before.clone() };
        change(&mut slot.consumer)?;
        match old {
            Some(_) => {
                self.write(&path, OpenMode::ReadWrite, &slot.encode(), number % 2 * SLOT_BYTES as u64)?
            }
            None => self.create(&path, &slot)?,
        }
        // A process may have died between creating the file and syncing its name.
        if before.position.is_none() {
            self.sync_dir(&self.folder)?;
            self.sync_dir(self.directory)?;
        }
        Ok(before)
    }

    fn create(&self, path: &Path, slot: &Slot) -> Result<()> {
        let failed = |error| Error::io_or_no_space("creating", path, 2 * SLOT_BYTES as u64, error);
        match disk::retry_interrupted(|| self.disk.create_dir(&self.folder)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(failed(error)),
            _ => {}
        }
        let (mut bytes, temporary) = (slot.encode(), path.with_extension("next"));
        bytes.resize(2 * SLOT_BYTES, 0);
        remove_if_present(self.disk, &temporary)?;
        self.write(&temporary, OpenMode::CreateNew, &bytes, 0)?;
        disk::retry_interrupted(|| self.disk.rename(&temporary, path)).map_err(failed)
    }

    fn write(&self, path: &Path, mode: OpenMode, bytes: &[u8], position: u64) -> Result<()> {
        let write = |file: &dyn DiskFile| {
            disk::write_all_at(file, bytes, position).and_then(|()| disk::sync_file(self.disk, file))
        };
        disk::retry_interrupted(|| self.disk.open(path, mode))
            .and_then(|file| write(file.as_ref()))
            .map_err(|error| Error::io_or_no_space("writing", path, bytes.len() as u64, error))
    }

    #[track_caller]
    fn sync_dir(&self, directory: &Path) -> Result<()> {
        disk::sync_dir(self.disk, directory).map_err(|error| Error::failed_sync(directory, error))
    }

    /// Removes a consumer. `name` can also be the name of a file that cannot be read.
    pub(crate) fn remove(&self, name: &str) -> Result<()> {
        let is_unreadable = is_file_name(name) && self.read(&self.folder.join(name)).is_err();
        let name = if is_unreadable { name.to_string() } else { file_name(name) };
        if !self.files()?.contains(&name) {
            return Ok(());
        }
        remove_if_present(self.disk, &self.folder.join(name))?;
        self.sync_dir(&self.folder)
    }

    /// Returns the file that shows a deletion under way, if there is one.
    pub(crate) fn marker(&self) -> Result<Option<PathBuf>> {
        let marker = self.directory.join(names::DELETING);
        let exists = disk::retry_interrupted(|| self.disk.exists(&marker));
        if exists.map_err(|error| Error::io("looking for", &marker, None, error))? {
            return Ok(Some(marker));
        }
        let lock = self.directory.join(names::LOCK);
        match disk::retry_interrupted(|| self.disk.open(&lock, OpenMode::Read)?.length()) {
            Ok(length) => Ok((length == MARKED_LOCK_BYTES).then_some(lock)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::io("measuring", &lock, None, error)),
        }
    }

    /// Calls `delete` with the consumers, while a marker exists.
    pub(crate) fn while_deleting<T>(&self, delete: impl FnOnce(Vec<ConsumerInfo>) -> Result<T>) -> Result<T> {
        if mutant::on(Mutant::DeletionUnannounced) {
            return self.all().and_then(delete);
        }
        let marker = self.directory.join(names::DELETING);
        match disk::retry_interrupted(|| self.disk.open(&marker, OpenMode::CreateNew).map(drop)) {
            // A full disk needs the deletion most.
            Err(error) if is_full(&error) => return self.while_lock_is_marked(delete),
            Err(error) if error.kind() != ErrorKind::AlreadyExists => {
                return Err(Error::io("creating", &marker, None, error));
            }
            _ => {}
        }
        let deleted = self.all().and_then(delete);
        // If this fails, the next deletion or opening removes the marker.
        let _ = remove_if_present(self.disk, &marker);
        deleted
    }

    fn while_lock_is_marked<T>(&self, delete: impl FnOnce(Vec<ConsumerInfo>) -> Result<T>) -> Result<T> {
        let path = self.directory.join(names::LOCK);
        let failed = |error| Error::io_or_no_space("extending", &path, 1, error);
        let lock = disk::retry_interrupted(|| self.disk.open(&path, OpenMode::ReadWrite)).map_err(failed)?;
        // Another name of the file may belong to a copy of the log, or to somebody else.
        if lock.is_linked().map_err(failed)? {
            return Err(Error::no_space(&self.directory.join(names::DELETING), 1));
        }
        let id_bytes = disk::retry_interrupted(|| lock.length()).map_err(failed)?.min(MARKED_LOCK_BYTES - 1);
        disk::retry_interrupted(|| lock.set_length(MARKED_LOCK_BYTES)).map_err(failed)?;
        let deleted = self.all().and_then(delete);
        // If this fails, the next opening writes its own id.
        let _ = disk::retry_interrupted(|| lock.set_length(id_bytes));
        deleted
    }
}
