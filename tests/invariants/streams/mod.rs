//! The promises of docs/library/STREAMS-GUARANTEES.md.
//!
//! `model` says what each call must answer. `takeovers` kills processes, `damage` harms the files and repairs
//! them, and `stories` has single cases. With segments of 4096 bytes, a run begins with two events.

mod damage;
mod model;
mod stories;
mod takeovers;

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::host::Host;
use stonelog::internals::wrap::DiskHooks;
use stonelog::{Options, Streams};
use testkit::DIRECTORY;
use testkit::common::path;

use crate::sharing::machine::Machine;

/// A kill copies the simulated disk with its source of random numbers. Without this wrapper, an old process and
/// a new one would give their appends the same ids.
#[derive(Debug)]
struct OwnRandom {
    disk: Arc<dyn Disk>,
    process: u64,
}

impl DiskHooks for OwnRandom {
    fn inner(&self) -> &dyn Disk {
        self.disk.as_ref()
    }

    fn sharing_host(&self, directory: &Path) -> io::Result<Option<Arc<dyn Host>>> {
        self.disk.sharing_host(directory)
    }

    fn random(&self) -> u64 {
        self.disk.random() ^ self.process
    }
}

fn open_with(machine: &Machine, segment_bytes: u64) -> stonelog::Result<Streams> {
    let process = machine.state().processes.len() as u64;
    let disk = Arc::new(OwnRandom { disk: machine.spawn(), process });
    Options::new().segment_bytes(segment_bytes).disk(disk).open_streams(DIRECTORY)
}

/// Opens them in a new process.
fn open(machine: &Machine) -> stonelog::Result<Streams> {
    open_with(machine, 4096)
}

fn disk_of(machine: &Machine) -> SimDisk {
    machine.state().disk.clone()
}

/// A new machine that has this disk.
fn machine_with(disk: SimDisk) -> Machine {
    let machine = Machine::new(1);
    machine.state().disk = disk;
    machine
}

/// The paths of the runs.
fn runs(disk: &SimDisk) -> Vec<String> {
    disk.file_names(path("streams")).iter().map(|name| path(&format!("streams/{name}"))).collect()
}

/// Zeroes some bytes of the record that has `data`.
fn damage_event(disk: &SimDisk, data: &[u8]) {
    for store in testkit::common::stores(disk).iter().map(|name| path(name)) {
        let bytes = disk.read_file(&store).unwrap();
        if let Some(place) = bytes.windows(data.len()).position(|window| window == data) {
            disk.zero(&store, place as u64..place as u64 + 3).unwrap();
        }
    }
}
