//! The stores that each release wrote with its own crate open whole, and go on.
//!
//! `tests/releases/write_openraft.rs` writes the data.

#![cfg(feature = "v0_10")]

#[path = "../../tests/releases/data.rs"]
mod data;
#[path = "../../tests/releases/openraft_history.rs"]
mod history;

use history::{COMMITTED, END, PURGED, Types, entry, id, vote};
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use stonelog_openraft::LogStore;

async fn check_contents(store: &mut LogStore<Types>, end: u64) {
    assert_eq!(store.read_vote().await.unwrap(), Some(vote()));
    assert_eq!(store.read_committed().await.unwrap(), Some(id(COMMITTED)));
    let state = store.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(PURGED)), Some(id(end - 1))));
    assert_eq!(store.try_get_log_entries(..).await.unwrap(), Vec::from_iter((PURGED + 1..end).map(entry)));
}

#[tokio::test]
async fn the_stores_of_every_release_open_whole_and_take_new_entries() {
    for release in data::since("b294d5b6") {
        for name in ["closed", "killed"] {
            println!("{release}: {name}");
            let home = data::unpack(&format!("{release}-openraft"), &format!("stores/{name}"));
            let mut store = LogStore::open(&home).unwrap();
            check_contents(&mut store, END).await;
            store.blocking_append((END..END + 12).map(entry)).await.unwrap();
            store.close().await.unwrap();
            drop(store);

            check_contents(&mut LogStore::open(&home).unwrap(), END + 12).await;
        }
    }
}
