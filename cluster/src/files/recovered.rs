//! The file `recovered`. It tells the program that the node's logs may no longer agree with each
//! other: after a restore, after `start_alone`, and after a repair with a loss.
//!
//! Invariant: a tool only adds to the file. Only the program removes it.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::Disk;

use crate::files::sidecar::Sidecar;
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::support::io::{damaged, is_damage};

/// In the place of a log's name, this says that each log may lack its newest entries.
pub const BEHIND: &str = "_behind";
/// This says that all logs are from one moment. So the registry knows each transaction that was committed.
pub const EXACT: &str = "_exact";
/// The "values" of this name are the logs that have lost records, but whose state is exact.
pub const GAPS: &str = "_gaps";

/// The names of the logs whose state may be outdated, each with the names of its doubtful values.
#[derive(Debug, Default)]
pub(crate) struct Recovered(pub(crate) BTreeMap<String, Vec<String>>);

fn file(disk: &Arc<dyn Disk>, directory: &Path) -> Sidecar {
    Sidecar::new(disk.clone(), directory, "recovered".to_string()).with_copy()
}

impl Recovered {
    pub(crate) fn load(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<Option<Recovered>> {
        match file(disk, directory).load() {
            Err(error) if is_damage(&error) => Ok(Some(Recovered::default())),
            bytes => bytes?.map(Recovered::decode).transpose().map_err(damaged),
        }
    }

    pub(crate) fn add(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        logs: impl IntoIterator<Item = (String, Vec<String>)>,
    ) -> io::Result<()> {
        let mut all = Recovered::load(disk, directory)?.unwrap_or_default();
        for (log, values) in logs {
            let known = all.0.entry(log).or_default();
            known.extend(values);
            known.sort();
            known.dedup();
        }
        file(disk, directory).save(&all.encode())
    }

    /// Like [`Recovered::add`], after a restore or `start_alone`.
    pub(crate) fn add_behind(
        disk: &Arc<dyn Disk>,
        directory: &Path,
        logs: impl IntoIterator<Item = (String, Vec<String>)>,
    ) -> io::Result<()> {
        Recovered::add(disk, directory, logs.into_iter().chain([(BEHIND.to_string(), Vec::new())]))
    }

    pub(crate) fn remove(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
        file(disk, directory).remove()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![1];
        bytes.put_u32(length(self.0.len()));
        for (log, values) in &self.0 {
            bytes.put_bytes(log.as_bytes());
            bytes.put_u32(length(values.len()));
            values.iter().for_each(|name| bytes.put_bytes(name.as_bytes()));
        }
        bytes
    }

    fn decode(bytes: Bytes) -> Result<Recovered, Malformed> {
        let (mut reader, mut logs) = (Reader::new(bytes), BTreeMap::new());
        if reader.u8()? != 1 {
            return Err(Malformed(
                "file `recovered`: a newer version of Stonelog wrote it. Upgrade this node",
            ));
        }
        for _ in 0..reader.count(8)? {
            let log = reader.string()?;
            logs.insert(log, (0..reader.count(4)?).map(|_| reader.string()).collect::<Result<_, _>>()?);
        }
        reader.end().map(|()| Recovered(logs))
    }
}
