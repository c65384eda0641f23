//! openraft's own tests of a store, in version 0.10.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::machine::Machine;
use crate::support::{Store, Types};

struct Builder;

impl StoreBuilder<Types, Store, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Store, Machine), StorageError<Types>> {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path().join("log")).unwrap();
        let machine = Machine::new(directory.path());
        Ok((directory, store, machine))
    }
}

/// The paused clock skips the suite's waits for a purge, which is done when the call returns.
#[tokio::test(start_paused = true)]
async fn the_store_passes_the_suite_of_openraft_0_10() {
    Suite::test_all(Builder).await.unwrap();
}
