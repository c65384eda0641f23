//! Replaces files of a node all at once, and takes that back.
//!
//! A repair writes its files to `repair/N/new/`, and then the list of moves to `repair/N/journal`.
//! From then on, the node does not start until the moves are finished or undone. Invariants: an old
//! file is only ever moved, to `repair/N/old/`. Each move can be repeated.
//!
//! The library's repair has the same phases, but another released format: it can name neither a path
//! in a subdirectory, nor the checksum that [`Exchange::check_unused`] needs.

use std::collections::BTreeSet;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::{
    Disk, DiskFile, OpenMode, enter, read_up_to, retry_interrupted, sync_dir, sync_file, write_all_at,
};

use crate::files::sidecar::Sidecar;
use crate::files::tree::{create_all, files_in, remove_tree};
use crate::files::unfinished::{Phase, phase, place, repairs};
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::offline::overlay::SCRATCH;
use crate::support::io::damaged;

const CHUNK_BYTES: usize = 1 << 20;

/// What happens to one name.
#[derive(Debug)]
struct Move {
    /// Relative to the data directory, with `/` as the separator.
    path: String,
    has_old: bool,
    /// The checksum of the new file, if there is one.
    new: Option<u64>,
}

/// One repair of a node's directory.
#[derive(Debug)]
pub(crate) struct Exchange {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    number: u64,
    moves: Vec<Move>,
}

/// Passes the parts of a file that are not all zeros to `take`. Returns a checksum of the file.
fn each_chunk(file: &dyn DiskFile, mut take: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<u64> {
    let length = retry_interrupted(|| file.length())?;
    let zeros = vec![0; CHUNK_BYTES];
    let mut buffer = vec![0; CHUNK_BYTES];
    let mut sum = crc32fast::Hasher::new();
    for position in (0..length).step_by(CHUNK_BYTES) {
        if retry_interrupted(|| file.next_data(position))? >= length.min(position + CHUNK_BYTES as u64) {
            continue;
        }
        let count = read_up_to(file, &mut buffer, position)?;
        let chunk = buffer.split_at(count).0;
        if !zeros.starts_with(chunk) {
            sum.update(&position.to_le_bytes());
            sum.update(chunk);
            take(chunk, position)?;
        }
    }
    Ok(length << 32 | u64::from(sum.finalize()))
}

impl Exchange {
    /// Begins a repair. Removes what earlier ones have left before they wrote their journal.
    pub(crate) fn begin(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Exchange> {
        // Only a killed repair leaves this file. If it stays, it costs only space.
        let _ = disk.remove(&directory.join(SCRATCH));
        let mut last_kept = 0;
        for number in repairs(&**disk, directory)? {
            let has_journal = phase(&**disk, directory, number)?.is_some();
            let is_discarded =
                if has_journal { false } else { Exchange::at(disk, directory, number).discard()? };
            if !is_discarded {
                last_kept = number;
            }
        }
        Ok(Exchange::at(disk, directory, last_kept.saturating_add(1)))
    }

    fn at(disk: &Arc<dyn Disk>, directory: &Path, number: u64) -> Exchange {
        Exchange { disk: disk.clone(), directory: directory.to_path_buf(), number, moves: Vec::new() }
    }

    /// Returns the newest repair that has a journal.
    pub(crate) fn newest(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Option<(Exchange, Phase)>> {
        for number in repairs(&**disk, directory)?.into_iter().rev() {
            let Some(phase) = phase(&**disk, directory, number)? else { continue };
            let mut exchange = Exchange::at(disk, directory, number);
            exchange.moves = decode(exchange.file(phase).load()?.unwrap_or_default()).map_err(damaged)?;
            return Ok(Some((exchange, phase)));
        }
        Ok(None)
    }

    fn place(&self) -> PathBuf {
        place(&self.directory, self.number)
    }

    /// Where the replaced files are.
    pub(crate) fn old(&self) -> PathBuf {
        self.place().join("old")
    }

    fn staged(&self) -> PathBuf {
        self.place().join("new")
    }

    fn file(&self, phase: Phase) -> Sidecar {
        Sidecar::new(self.disk.clone(), &self.place(), phase.name().to_string())
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        retry_interrupted(|| self.disk.exists(path))
    }

    /// Runs `create` for `path`, on a disk whose new files belong to the node's user. The operator
    /// may be root.
    fn as_owner<T>(
        &self,
        path: &Path,
        create: impl FnOnce(&dyn Disk, &Path, &Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let top = enter(&self.disk, &self.directory)?;
        let like = |name| top.disk.like(&top.directory.join(name)).ok().flatten();
        let disk = ["node", "node.copy", "ledger"].into_iter().find_map(like).unwrap_or(top.disk.clone());
        create(&*disk, &top.directory, path.strip_prefix(&self.directory).map_err(io::Error::other)?)
    }

    fn create_parent(&self, path: &Path) -> io::Result<()> {
        let Some(parent) = path.parent() else { return Ok(()) };
        if self.exists(parent)? {
            return Ok(());
        }
        self.as_owner(parent, create_all)
    }

    /// Notes that the file `path` gets this content, or goes. Writes the content to `new/`.
    pub(crate) fn replace(&mut self, path: &Path, content: Option<&dyn DiskFile>) -> io::Result<()> {
        let has_old = self.exists(path)?;
        let relative = path.strip_prefix(&self.directory).map_err(io::Error::other)?;
        let new = match content {
            Some(content) => Some(self.stage(relative, content)?),
            None => None,
        };
        if has_old || new.is_some() {
            let parts: Vec<_> = relative.iter().map(|part| part.to_string_lossy()).collect();
            self.moves.push(Move { path: parts.join("/"), has_old, new });
        }
        Ok(())
    }

    /// Returns the checksum of the new file.
    fn stage(&self, relative: &Path, content: &dyn DiskFile) -> io::Result<u64> {
        let staged = self.staged().join(relative);
        self.create_parent(&staged)?;
        self.as_owner(&staged, |disk, top, inner| {
            let file = retry_interrupted(|| disk.open(&top.join(inner), OpenMode::CreateNew))?;
            let checksum = each_chunk(content, |chunk, position| write_all_at(&*file, chunk, position))?;
            retry_interrupted(|| file.set_length(content.length()?))?;
            sync_file(disk, &*file)?;
            Ok(checksum)
        })
    }

    /// Removes the files of a repair that has no journal. Returns `false` if it holds old files.
    pub(crate) fn discard(&self) -> io::Result<bool> {
        if !files_in(&*self.disk, &self.old())?.is_empty() {
            return Ok(false);
        }
        remove_tree(&*self.disk, &self.place())?;
        // This fails while the folder has earlier repairs.
        let _ = self.disk.remove_dir(&self.directory.join("repair"));
        Ok(true)
    }

    /// Saves the journal, and moves the files. After an error, all files are in their old places,
    /// unless the journal is still there.
    pub(crate) fn commit(&self) -> io::Result<()> {
        let applied = self.apply();
        if applied.is_err()
            && let Err(error) = self.roll_back()
        {
            // The caller sees that the journal is still there, and says what to do.
            tracing::debug!(%error, "a failed repair could not be taken back");
        }
        applied
    }

    fn apply(&self) -> io::Result<()> {
        // The new files are durable before the journal names them.
        self.prepare()?;
        self.file(Phase::Applying).save(&encode(&self.moves))?;
        self.finish()
    }

    fn roll_back(&self) -> io::Result<()> {
        match phase(&*self.disk, &self.directory, self.number)? {
            Some(phase) => self.undo(phase),
            None => self.discard().map(drop),
        }
    }

    /// Creates the directories for all moves, so that no move needs space.
    fn prepare(&self) -> io::Result<()> {
        for step in &self.moves {
            for top in [self.old(), self.staged(), self.directory.clone()] {
                self.create_parent(&top.join(&step.path))?;
            }
        }
        self.sync()
    }

    /// Does the moves that are left.
    pub(crate) fn finish(&self) -> io::Result<()> {
        self.prepare()?;
        // All old files go first. So a name that is taken afterwards has its new file.
        self.shift(&self.directory, &self.old(), |step| step.has_old)?;
        self.shift(&self.staged(), &self.directory, |step| step.new.is_some())?;
        self.enter(Phase::Applying, Phase::Done)
    }

    /// Fails if the node has used the repaired files. An undo would then lose new records.
    pub(crate) fn check_unused(&self) -> io::Result<()> {
        for step in &self.moves {
            let path = self.directory.join(&step.path);
            let now = match retry_interrupted(|| self.disk.open(&path, OpenMode::Read)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => None,
                file => Some(each_chunk(&*file?, |_, _| Ok(()))?),
            };
            if now != step.new {
                return Err(io::Error::other(format!(
                    "{} has changed since the repair, probably because the node has run. An undo could \
                     lose newer records. The old files are in {}",
                    path.display(),
                    self.old().display()
                )));
            }
            if step.has_old && !self.exists(&self.old().join(&step.path))? {
                return Err(io::Error::other(format!("{} is gone", self.old().join(&step.path).display())));
            }
        }
        Ok(())
    }

    /// Takes all moves back. `phase` is how far the repair has come.
    pub(crate) fn undo(&self, phase: Phase) -> io::Result<()> {
        if phase != Phase::Undoing {
            self.enter(phase, Phase::Undoing)?;
        }
        self.prepare()?;
        self.shift(&self.directory, &self.staged(), |step| step.new.is_some())?;
        self.shift(&self.old(), &self.directory, |step| step.has_old)?;
        self.file(Phase::Undoing).remove()?;
        self.discard().map(drop)
    }

    /// Moves each chosen file, unless its target exists. Then it was moved before, and the file at
    /// its source, if there is one, belongs to the other side.
    fn shift(&self, from: &Path, to: &Path, is_chosen: impl Fn(&Move) -> bool) -> io::Result<()> {
        for step in self.moves.iter().filter(|step| is_chosen(step)) {
            let from = from.join(&step.path);
            let to = to.join(&step.path);
            if !self.exists(&to)? {
                retry_interrupted(|| self.disk.rename(&from, &to)).map_err(|error| {
                    io::Error::new(error.kind(), format!("{} cannot be moved: {error}", from.display()))
                })?;
            }
        }
        self.sync()
    }

    fn sync(&self) -> io::Result<()> {
        let tops = [self.old(), self.staged(), self.directory.clone()];
        let paths = self.moves.iter().flat_map(|step| tops.iter().map(|top| top.join(&step.path)));
        let parents: BTreeSet<PathBuf> =
            paths.filter_map(|path| Some(path.parent()?.to_path_buf())).collect();
        parents.iter().try_for_each(|parent| sync_dir(&*self.disk, parent))
    }

    fn enter(&self, from: Phase, to: Phase) -> io::Result<()> {
        retry_interrupted(|| self.disk.rename(&self.file(from).path(), &self.file(to).path()))?;
        sync_dir(&*self.disk, &self.place())
    }
}

fn encode(moves: &[Move]) -> Vec<u8> {
    let mut bytes = vec![1];
    bytes.put_u32(length(moves.len()));
    for step in moves {
        bytes.put_bytes(step.path.as_bytes());
        bytes.put_u8(u8::from(step.has_old));
        bytes.put_option(step.new);
    }
    bytes
}

fn decode(bytes: Bytes) -> Result<Vec<Move>, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut moves = Vec::new();
    if reader.u8()? != 1 {
        return Err(Malformed(
            "journal of a repair: a newer version of Stonelog wrote it. Upgrade this tool",
        ));
    }
    for _ in 0..reader.count(6)? {
        let step = Move { path: reader.string()?, has_old: reader.flag()?, new: reader.option()? };
        let is_inside = Path::new(&step.path).components().all(|part| matches!(part, Component::Normal(_)));
        if step.path.is_empty() || !is_inside {
            return Err(Malformed("a path in the journal of a repair"));
        }
        moves.push(step);
    }
    reader.end()?;
    Ok(moves)
}
