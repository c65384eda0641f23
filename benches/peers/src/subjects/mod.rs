//! All peers. Each peer has its own file.

mod commitlog;
mod fjall;
mod heed;
mod mrecordlog;
mod okaywal;
#[cfg(feature = "qdrant-wal")]
mod qdrant_wal;
mod raft_engine;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;
pub mod rusqlite;
pub mod stonelog;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::Path;

use anyhow::Result;

use crate::subject::{Kind, Variant};

/// All peers of this build. Stonelog is the first.
pub fn all() -> Vec<&'static dyn Kind> {
    vec![
        &stonelog::Stonelog { variant: None },
        &stonelog::Stonelog { variant: Some(Variant::RaisedBound) },
        &stonelog::Stonelog { variant: Some(Variant::Mapped) },
        &raft_engine::RaftEngine,
        &okaywal::OkayWal,
        &commitlog::Commitlog,
        &mrecordlog::Mrecordlog,
        &redb::Redb,
        &fjall::Fjall,
        &heed::Heed { write_map: false },
        &heed::Heed { write_map: true },
        &rusqlite::Rusqlite { page_bytes: 4096 },
        #[cfg(feature = "rocksdb")]
        &rocksdb::RocksDb,
        #[cfg(feature = "qdrant-wal")]
        &qdrant_wal::QdrantWal,
    ]
}

/// Syncs for a peer that cannot. Appends go on meanwhile.
fn sync_files(directory: &Path) -> Result<()> {
    for entry in directory.read_dir()? {
        File::open(entry?.path())?.sync_data()?;
    }
    Ok(())
}
