//! Object storage in memory, with the methods of the `Shelf` in tests/invariants.

use std::sync::Arc;

use stonelog::Backups;
use stonelog::disk::sim::SimDisk;
use stonelog::object_store::memory::InMemory;
use stonelog::object_store::path::Path;
use stonelog::object_store::{ObjectStore, ObjectStoreExt};

use crate::{Faults, Faulty, wait};
use testkit::common::options;

pub struct Shelf(Arc<InMemory>, Arc<Faults>);

impl Shelf {
    pub const IS_VERIFIED_BY_RUNS: bool = false;

    pub fn new() -> Shelf {
        Shelf(Arc::default(), Arc::default())
    }

    pub fn backups(&self, disk: &SimDisk) -> Backups {
        let store = Faulty { inner: self.0.clone(), faults: self.1.clone() };
        Backups::in_object_store(Arc::new(store), "log").options(options(disk))
    }

    fn names(&self, folder: &str) -> Vec<String> {
        let listed = wait(self.0.list_with_delimiter(Some(&Path::from(folder)))).unwrap();
        listed.objects.into_iter().map(|object| object.location.to_string()).collect()
    }

    pub fn stores(&self, _: &SimDisk) -> Vec<String> {
        self.names("log/stores")
    }

    pub fn catalogs(&self, _: &SimDisk) -> Vec<String> {
        self.names("log/backups")
    }

    pub fn read(&self, _: &SimDisk, name: &str) -> Vec<u8> {
        wait(async { self.0.get(&name.into()).await?.bytes().await }).unwrap().to_vec()
    }

    pub fn write(&self, _: &SimDisk, name: &str, bytes: Option<Vec<u8>>) {
        match bytes {
            Some(bytes) => _ = wait(self.0.put(&name.into(), bytes.into())).unwrap(),
            None => wait(self.0.delete(&name.into())).unwrap(),
        }
    }

    pub fn set_full(&self, _: &SimDisk, is_full: bool) {
        self.1.is_full.store(is_full, std::sync::atomic::Ordering::Relaxed);
    }

    /// A run sends fewer requests than it makes writes on a disk. Every second fault loses only the
    /// answer.
    pub fn interrupt(&self, _: &SimDisk, step: u64) {
        self.1.set(step.div_ceil(3), step.is_multiple_of(2));
    }
}
