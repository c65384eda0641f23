//! Entries, ids and whole states for the tests of openraft 0.10.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{EntryPayload, LogId};
use stonelog::Options;
use stonelog::disk::sim::SimDisk;
use stonelog_openraft::LogStore;

pub use crate::machine::{Put, Types};

pub type Store = LogStore<Types>;
pub type Entry = EntryOf<Types>;
pub type Id = LogIdOf<Types>;
pub type Vote = VoteOf<Types>;

pub const DIRECTORY: &str = "/raft";

/// The store needs no runtime, so most tests have none.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

pub fn options(disk: &SimDisk) -> Options {
    disk.options().segment_bytes(4 << 10)
}

pub fn open(disk: &SimDisk) -> io::Result<Store> {
    Store::open_with(DIRECTORY, options(disk))
}

pub fn id(term: u64, index: u64) -> Id {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

pub fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let put = Put { key: format!("{term}/{index}"), value: "v".repeat(bytes) };
    Entry { log_id: id(term, index), payload: EntryPayload::Normal(put) }
}

pub fn entries(term: u64, indexes: Range<u64>) -> Vec<Entry> {
    indexes.map(|index| entry(term, index, 100)).collect()
}

pub type Synced = tokio::sync::oneshot::Receiver<io::Result<()>>;

pub async fn begin_append(store: &mut Store, entries: Vec<Entry>) -> io::Result<Synced> {
    let (sender, synced) = Types::oneshot();
    store.append(entries, IOFlushed::signal(sender)).await?;
    Ok(synced)
}

pub fn append(store: &mut Store, entries: Vec<Entry>) -> io::Result<()> {
    wait(async { begin_append(store, entries).await?.await.expect("the callback must run") })
}

/// All that must survive a crash.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Contents {
    pub vote: Option<Vote>,
    pub purged: Option<Id>,
    pub entries: Vec<Entry>,
}

impl Contents {
    pub fn of(store: &mut Store) -> io::Result<Contents> {
        let state = wait(store.get_log_state())?;
        let contents = Contents {
            vote: wait(store.read_vote())?,
            purged: state.last_purged_log_id,
            entries: wait(store.try_get_log_entries(..))?,
        };
        assert_eq!(state.last_log_id, contents.last());
        Ok(contents)
    }

    pub fn last(&self) -> Option<Id> {
        self.entries.last().map(|entry| entry.log_id).or(self.purged)
    }
}

pub fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for file in std::fs::read_dir(directory).unwrap() {
        let path = file.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    found
}

#[track_caller]
pub fn assert_says(error: &io::Error, kind: io::ErrorKind, phrases: &[&str]) {
    assert_eq!(error.kind(), kind, "{error}");
    for phrase in phrases {
        assert!(error.to_string().contains(phrase), "`{phrase}` is missing in: {error}");
    }
}
