//! A state machine for openraft 0.9: a map in memory, and its newest snapshot in a file.
//!
//! 0.9 does not install the snapshot at its start, so the machine loads it. The file is not synced,
//! because these tests cut the power only of the store.

use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use openraft_0_9::storage::RaftStateMachine;
use openraft_0_9::{
    BasicNode, EntryPayload, LogId, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StoredMembership,
};

use super::{Entry, Result, Types};
use crate::machine::Values;

type Meta = SnapshotMeta<u64, BasicNode>;
type Data = Box<Cursor<Vec<u8>>>;

#[derive(Clone)]
pub struct Machine {
    state: Arc<Mutex<(Meta, Values)>>,
    file: PathBuf,
}

impl Machine {
    pub fn load(directory: &Path) -> Machine {
        let machine = Machine { state: Arc::default(), file: directory.join("snapshot") };
        if let Some((meta, data)) = machine.saved() {
            machine.restore(meta, &data);
        }
        machine
    }

    pub fn values(&self) -> Values {
        self.state.lock().unwrap().1.clone()
    }

    /// Keeps a snapshot, unless the file has a newer one.
    pub fn save(&self, meta: &Meta, data: &[u8]) {
        let _one_at_a_time = self.state.lock().unwrap();
        if self.saved().is_none_or(|(saved, _)| saved.last_log_id <= meta.last_log_id) {
            let next = self.file.with_extension("next");
            fs::write(&next, serde_json::to_vec(&(meta, str::from_utf8(data).unwrap())).unwrap()).unwrap();
            fs::rename(next, &self.file).unwrap();
        }
    }

    fn saved(&self) -> Option<(Meta, Vec<u8>)> {
        let bytes = self.file.exists().then(|| fs::read(&self.file).unwrap())?;
        let (meta, data): (Meta, String) = serde_json::from_slice(&bytes).unwrap();
        Some((meta, data.into_bytes()))
    }

    fn restore(&self, meta: Meta, data: &[u8]) {
        *self.state.lock().unwrap() = (meta, serde_json::from_slice(data).unwrap());
    }
}

fn snapshot((meta, data): (Meta, Vec<u8>)) -> Snapshot<Types> {
    Snapshot { meta, snapshot: Box::new(Cursor::new(data)) }
}

impl RaftSnapshotBuilder<Types> for Machine {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>> {
        let (mut meta, values) = self.state.lock().unwrap().clone();
        meta.snapshot_id = format!("{:?}", meta.last_log_id);
        let data = serde_json::to_vec(&values).unwrap();
        self.save(&meta, &data);
        Ok(snapshot((meta, data)))
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> Result<(Option<LogId<u64>>, StoredMembership<u64, BasicNode>)> {
        let (applied, _) = &*self.state.lock().unwrap();
        Ok((applied.last_log_id, applied.last_membership.clone()))
    }

    async fn apply<I: IntoIterator<Item = Entry> + Send>(&mut self, entries: I) -> Result<Vec<()>> {
        let (applied, values) = &mut *self.state.lock().unwrap();
        let apply = |entry: Entry| {
            applied.last_log_id = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(put) => drop(values.insert(put.key, put.value)),
                EntryPayload::Membership(membership) => {
                    applied.last_membership = StoredMembership::new(Some(entry.log_id), membership);
                }
            }
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Data> {
        Ok(Box::default())
    }

    async fn install_snapshot(&mut self, meta: &Meta, data: Data) -> Result<()> {
        self.save(meta, data.get_ref());
        self.restore(meta.clone(), data.get_ref());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>> {
        Ok(self.saved().map(snapshot))
    }
}
