//! Writes two stores for openraft, with a release's own crate. `make` builds and runs it.
//!
//! It ends without closing the store `killed`. `openraft/tests/releases.rs` reads both.

use std::path::Path;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use stonelog_openraft::LogStore;
use stonelog_openraft::stonelog::Options;

mod history;
use history::{COMMITTED, END, PURGED, Types, entry, id, vote};

async fn write(directory: &Path) -> LogStore<Types> {
    let mut store = LogStore::open_with(directory, Options::new().segment_bytes(4096)).unwrap();
    store.save_vote(&vote()).await.unwrap();
    store.blocking_append((0..END + 50).map(entry)).await.unwrap();
    store.truncate_after(Some(id(COMMITTED))).await.unwrap();
    store.save_committed(Some(id(COMMITTED))).await.unwrap();
    store.purge(id(PURGED)).await.unwrap();
    store.blocking_append((COMMITTED + 1..END).map(entry)).await.unwrap();
    store
}

#[tokio::main]
async fn main() {
    let stores = Path::new(&std::env::args().nth(1).unwrap()).join("stores");
    std::fs::create_dir_all(&stores).unwrap();
    write(&stores.join("closed")).await.close().await.unwrap();
    let _open = write(&stores.join("killed")).await;
    std::process::exit(0);
}
