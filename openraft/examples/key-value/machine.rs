//! The state machine: a map in memory, and its newest snapshot in a file.
//!
//! Invariant: a snapshot is durable before openraft hears of it, because openraft then purges the log.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{EntryPayload, RaftSnapshotBuilder, Snapshot, SnapshotMeta, StoredMembership};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Put {
    pub key: String,
    pub value: String,
}

impl std::fmt::Display for Put {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} = {}", self.key, self.value)
    }
}

openraft::declare_raft_types!(pub Types: D = Put, R = ());

pub type Values = BTreeMap<String, String>;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    applied: Option<LogIdOf<Types>>,
    membership: StoredMembershipOf<Types>,
    pub values: Values,
}

impl State {
    pub fn of(meta: SnapshotMetaOf<Types>, values: Values) -> State {
        State { applied: meta.last_log_id, membership: meta.last_membership, values }
    }

    pub fn into_snapshot(self) -> SnapshotOf<Types, Values> {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership };
        Snapshot { meta, snapshot: self.values }
    }
}

/// It starts empty. openraft installs its snapshot, and applies the later entries again.
#[derive(Debug, Clone)]
pub struct Machine {
    pub state: Arc<Mutex<State>>,
    directory: PathBuf,
}

impl Machine {
    pub fn new(directory: &Path) -> Machine {
        Machine { state: Arc::default(), directory: directory.to_path_buf() }
    }

    /// The caller holds the state's lock, so an older snapshot cannot replace a newer one.
    async fn save(&self, state: &State) -> io::Result<()> {
        let bytes = serde_json::to_vec(state)?;
        let directory = self.directory.clone();
        let save = move || {
            let mut file = File::create(directory.join("snapshot.next"))?;
            file.write_all(&bytes)?;
            file.sync_all()?;
            fs::rename(directory.join("snapshot.next"), directory.join("snapshot"))?;
            // Windows cannot open a directory in this way.
            if cfg!(unix) { File::open(&directory)?.sync_all() } else { Ok(()) }
        };
        tokio::task::spawn_blocking(save).await?
    }
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = Values;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, Values>> {
        let state = self.state.lock().await;
        self.save(&state).await?;
        Ok(state.clone().into_snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Values;
    type SnapshotBuilder = Machine;

    async fn applied_state(&mut self) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        let state = self.state.lock().await;
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let mut state = self.state.lock().await;
        while let Some((entry, responder)) = entries.next().await.transpose()? {
            state.applied = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(put) => drop(state.values.insert(put.key, put.value)),
                EntryPayload::Membership(new) => state.membership = StoredMembership::new(state.applied, new),
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMetaOf<Types>, values: Values) -> io::Result<()> {
        let mut state = self.state.lock().await;
        *state = State::of(meta.clone(), values);
        self.save(&state).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, Values>>> {
        let path = self.directory.join("snapshot");
        match tokio::task::spawn_blocking(|| fs::read(path)).await? {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice::<State>(&bytes?)?.into_snapshot())),
        }
    }
}
