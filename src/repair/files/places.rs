//! Where a repair looks for files: the log's directory, and any extra paths from the caller.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::converted::{Conversion, Original};
use super::watched::{Needed, Refusal};
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::Error;
use crate::format::names;
use crate::recovery::is_history;

/// The maximum directory depth for the search. The limit also prevents an endless search if
/// symbolic links form a cycle.
const MOST_DEPTH: usize = 64;

/// A directory or a file that may contain missing records, for example a backup, `lost+found`, or a
/// disk image.
#[derive(Debug, Clone)]
struct Place {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    /// Set if a read failed for another reason than damage, such as a broken connection.
    failure: Arc<OnceLock<Error>>,
}

/// Extra files and directories to search, in addition to the log's directory. A repair never writes
/// to them.
#[derive(Debug, Clone, Default)]
pub struct Places(Vec<Place>);

impl Places {
    /// Adds a file, or a directory with all its subdirectories.
    pub fn add(&mut self, disk: Arc<dyn Disk>, path: impl Into<PathBuf>) {
        self.add_watched(disk, path.into(), Arc::default());
    }

    pub(crate) fn add_watched(&mut self, disk: Arc<dyn Disk>, path: PathBuf, failure: Arc<OnceLock<Error>>) {
        self.0.push(Place { disk, path, failure });
    }

    /// Runs `read` on the log in `directory` and on these places. Fails if the system refused a
    /// read, or if a place could not be reached, because `read` takes both for damage.
    pub(crate) fn unless_refused<T>(
        &self,
        disk: &dyn Disk,
        directory: &Path,
        read: impl FnOnce(Reach<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let refusal = Refusal::default();
        let watch = |place: &Place| Place {
            disk: Arc::new(refusal.watch(place.disk.clone(), Needed::None)),
            ..place.clone()
        };
        let places = Places(self.0.iter().map(watch).collect());
        let outcome = read(Reach {
            disk: &refusal.watch(disk, Needed::Log(directory.into())),
            directory,
            places: &places,
        });
        refusal.check().and(self.failure()).and(outcome)
    }

    /// Returns an error if the search could not reach one of the places.
    fn failure(&self) -> Result<(), Error> {
        self.0.iter().find_map(|place| place.failure.get()).map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Whether `file` is in one of these places, or in the log's directory.
    pub(super) fn include(&self, file: &FileAt) -> bool {
        file.place.is_none_or(|number| number < self.0.len())
    }

    /// Whether the list is empty. If so, the search covers only the log's directory.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// A file under the log's directory, or under a path in `Places`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileAt {
    /// The index of the `Places` entry that contains the file. `None` if the file is in the log's
    /// directory.
    place: Option<usize>,
    /// The path of the file. If `place` is `None`, the path is relative to the log's directory.
    path: PathBuf,
    /// The text conversion that damaged the file, for example LF to CRLF. If this field is set,
    /// byte positions refer to the content before the conversion ([`Original`]).
    pub(crate) conversion: Option<Conversion>,
}

impl FileAt {
    /// Whether this is `repair/N/new`. The repair must not take records from that directory,
    /// because it will delete the files there.
    fn is_staging(&self) -> bool {
        self.within().is_some_and(|path| {
            path.ends_with("new") && path.ancestors().nth(2) == Some(Path::new(names::REPAIR))
        })
    }

    /// Whether the file is in the history of a backup.
    pub(crate) fn is_retired(&self) -> bool {
        self.path.parent().is_some_and(|parent| parent.ends_with(names::HISTORY))
    }

    /// Creates a `FileAt` for a file in the log's directory or in a subdirectory.
    pub(crate) fn inside(path: impl Into<PathBuf>) -> FileAt {
        FileAt { place: None, path: path.into(), conversion: None }
    }

    /// Returns a view of this file's original content, as it was before the text conversion.
    pub(crate) fn original(&self, conversion: Conversion) -> FileAt {
        FileAt { conversion: Some(conversion), ..self.clone() }
    }

    /// The path of the file. The path is relative if the file is in the log's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file's path, relative to the log's directory. Returns `None` for a file from
    /// `Places`.
    pub fn within(&self) -> Option<&Path> {
        self.place.is_none().then_some(self.path.as_path())
    }
}

/// Opens files in the log's directory and in `Places`.
#[derive(Clone, Copy)]
pub(crate) struct Reach<'a> {
    pub(crate) disk: &'a dyn Disk,
    pub(crate) directory: &'a Path,
    pub(crate) places: &'a Places,
}

impl<'a> Reach<'a> {
    pub(crate) fn open(&self, file: &FileAt) -> io::Result<Arc<dyn DiskFile>> {
        let open = |disk: &dyn Disk, path: &Path| disk::retry_interrupted(|| disk.open(path, OpenMode::Read));
        let opened = match file.place {
            None => open(self.disk, &self.directory.join(&file.path)),
            Some(number) => match self.places.0.get(number) {
                Some(place) => open(place.disk.as_ref(), &file.path),
                None => Err(io::ErrorKind::NotFound.into()),
            },
        }?;
        match file.conversion {
            Some(conversion) => Original::open(opened, conversion),
            None => Ok(opened),
        }
    }

    /// Calls `each` once per directory, with the list of that directory's files. Only one list is
    /// in memory at a time. A path that cannot be listed is treated as a file.
    pub(crate) fn walk(&self, mut each: impl FnMut(Vec<FileAt>)) {
        let inside = FileAt::inside("");
        let others = self.places.0.iter().enumerate();
        let others =
            others.map(|(number, place)| FileAt { place: Some(number), ..FileAt::inside(&place.path) });
        for root in std::iter::once(inside).chain(others) {
            let mut left = vec![(root, 0)];
            while let Some((at, depth)) = left.pop() {
                let Some(entries) = self.list(&at) else {
                    // The path cannot be listed as a directory, so treat it as a file. It could be
                    // a disk image, for example.
                    each(vec![at]);
                    continue;
                };
                let mut files = Vec::new();
                for entry in entries {
                    let file = FileAt { place: at.place, ..FileAt::inside(at.path.join(&entry.name)) };
                    match entry.is_directory {
                        true if depth < MOST_DEPTH && !self.is_skipped(&file) => left.push((file, depth + 1)),
                        true => {}
                        false => files.push(file),
                    }
                }
                each(files);
            }
        }
    }

    /// A backup's own history has records that it left out on purpose. The search looks there only
    /// if the caller names the directory.
    fn is_skipped(&self, directory: &FileAt) -> bool {
        directory.is_staging()
            || directory.within() == Some(Path::new(names::HISTORY)) && is_history(self.disk, self.directory)
    }

    fn list(&self, at: &FileAt) -> Option<Vec<disk::DirectoryEntry>> {
        let list = |disk: &dyn Disk, path: &Path| disk::retry_interrupted(|| disk.list(path)).ok();
        match at.place {
            None => list(self.disk, &self.directory.join(&at.path)),
            Some(number) => self.places.0.get(number).and_then(|p| list(p.disk.as_ref(), &at.path)),
        }
    }
}

/// Returns the usual path of a store.
pub(crate) fn store_at(id: u64) -> FileAt {
    FileAt::inside(names::store(id))
}
