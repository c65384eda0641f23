//! A backup directory on the log's simulated disk, for the tests that all kinds of backups share.
//! tests/objects has a type with the same methods.

use stonelog::Backups;
use stonelog::disk::sim::SimDisk;

use testkit::common::options;

const PATH: &str = "/backups/log";

pub struct Shelf;

impl Shelf {
    pub const IS_VERIFIED_BY_RUNS: bool = true;

    pub fn new() -> Shelf {
        Shelf
    }

    pub fn backups(&self, disk: &SimDisk) -> Backups {
        Backups::new(PATH).options(options(disk))
    }

    fn files(disk: &SimDisk) -> impl Iterator<Item = String> {
        let inside =
            |folder: String| disk.file_names(&folder).into_iter().map(move |name| format!("{folder}/{name}"));
        inside(PATH.to_string())
            .chain(inside(format!("{PATH}/history")))
            .filter(|path| disk.read_file(path).is_some())
    }

    /// The files with records. The stores of the newest backup come first.
    pub fn stores(&self, disk: &SimDisk) -> Vec<String> {
        Shelf::files(disk).filter(|path| path.ends_with(".store") || path.ends_with(".snapshot")).collect()
    }

    pub fn catalogs(&self, disk: &SimDisk) -> Vec<String> {
        Shelf::files(disk).filter(|path| path.contains("/history/") && !path.contains('.')).collect()
    }

    pub fn read(&self, disk: &SimDisk, name: &str) -> Vec<u8> {
        disk.read_file(name).unwrap()
    }

    /// `None` deletes the file.
    pub fn write(&self, disk: &SimDisk, name: &str, bytes: Option<Vec<u8>>) {
        bytes.map_or_else(|| disk.remove_file(name), |bytes| disk.write_file(name, bytes)).unwrap();
    }

    /// A full storage refuses new bytes, even after a deletion.
    pub fn set_full(&self, disk: &SimDisk, is_full: bool) {
        disk.set_capacity(is_full.then_some(0));
    }

    /// Makes the step with this number fail. 0 ends the faults.
    pub fn interrupt(&self, disk: &SimDisk, step: u64) {
        disk.crash_at_mutation(step);
    }
}
