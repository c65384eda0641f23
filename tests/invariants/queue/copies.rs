//! The ways to copy or repair a queue. None of them brings its reserve along.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::Importer;
use stonelog::internals::salvage::{Salvage, Wishes};
use stonelog::{AutoRepair, Backups, Options, RestorePoint};
use testkit::DIRECTORY;
use testkit::common::{killed, path};

const COPY: &str = "/copy";

#[derive(Debug, Clone, Copy)]
pub enum Way {
    FilesWithoutIndexes,
    Backup,
    Restore,
    Salvage,
    Import,
    RebuiltManifest,
}

pub const WAYS: [Way; 6] =
    [Way::FilesWithoutIndexes, Way::Backup, Way::Restore, Way::Salvage, Way::Import, Way::RebuiltManifest];

impl Way {
    /// Returns a new disk that has only the copy of the closed queue on `source`.
    pub fn copy(self, source: &SimDisk) -> SimDisk {
        let disk = killed(source);
        disk.set_capacity(None);
        let options = Options::new().disk(Arc::new(disk.clone()));
        let log = || options.clone().open_read_only(DIRECTORY).unwrap();
        match self {
            Way::FilesWithoutIndexes => return moved(&disk, DIRECTORY, &[".store", "MANIFEST"]),
            Way::RebuiltManifest => {
                disk.remove_file(path("MANIFEST")).unwrap();
                options.auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap().close().unwrap();
                return moved(&disk, DIRECTORY, &[""]);
            }
            Way::Backup => drop(Backups::new(COPY).save(&log()).unwrap()),
            Way::Restore => {
                let backups = Backups::new("/backups").options(options.clone());
                backups.save(&log()).unwrap();
                backups.restore(COPY, RestorePoint::newest()).unwrap();
            }
            Way::Salvage => {
                let salvage = Salvage::survey(&disk, Path::new(DIRECTORY), Wishes::default()).unwrap();
                salvage.write_log(&disk, &options, Path::new(COPY), &|| ()).unwrap();
            }
            Way::Import => {
                let mut importer = Importer::begin(&options, COPY, log().offsets().start).unwrap();
                let log = log();
                for record in log.records(log.offsets().start..).filter_map(Result::ok) {
                    importer.push(record.offset(), true, &record).unwrap();
                }
                importer.finish(0).unwrap();
            }
        }
        moved(&disk, COPY, &[""])
    }
}

/// A new disk with those files of `directory` whose names have one of these endings.
pub fn moved(source: &SimDisk, directory: &str, endings: &[&str]) -> SimDisk {
    let disk = super::disk(source.random());
    disk.set_now_millis(source.now_millis());
    disk.create_dir(Path::new(DIRECTORY)).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    for name in source.file_names(directory) {
        if endings.iter().any(|ending| name.ends_with(ending))
            && let Some(bytes) = source.read_file(format!("{directory}/{name}"))
        {
            disk.write_file(path(&name), bytes).unwrap();
        }
    }
    disk
}
