//! Tests that a node never makes the user's runtime wait for the disk.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::thread::ThreadId;

use stonelog::disk::{Disk, DiskFile, OsDisk};
use stonelog::internals::wrap;
use tokio::sync::mpsc;

use crate::tests::cluster::{Cluster, PATIENCE, all_vote, start, stop_all, until};

/// Holds up each sync and each read until the runtime has run a task.
#[derive(Debug)]
struct Guard {
    runtime: ThreadId,
    pings: mpsc::UnboundedSender<std::sync::mpsc::Sender<()>>,
    /// Where the runtime had to wait.
    waits: Mutex<Vec<String>>,
}

impl Guard {
    fn check(&self) {
        if self.pings.is_closed() || !self.waits.lock().unwrap().is_empty() {
            return;
        }
        let (ping, pong) = std::sync::mpsc::channel();
        if std::thread::current().id() == self.runtime
            || (self.pings.send(ping).is_ok()
                && pong.recv_timeout(PATIENCE / 2) == Err(std::sync::mpsc::RecvTimeoutError::Timeout))
        {
            self.waits.lock().unwrap().push(std::backtrace::Backtrace::force_capture().to_string());
        }
    }
}

#[derive(Debug)]
struct Guarded<T>(T, Arc<Guard>);

impl wrap::DiskHooks for Guarded<OsDisk> {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, _: &Path) -> Arc<dyn DiskFile> {
        Arc::new(Guarded(file, self.1.clone()))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.1.check();
        self.0.sync_dir(path)
    }
}

impl wrap::FileHooks for Guarded<Arc<dyn DiskFile>> {
    fn inner(&self) -> &dyn DiskFile {
        &*self.0
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.1.check();
        self.0.read_at(buffer, position)
    }

    fn sync(&self) -> io::Result<()> {
        self.1.check();
        self.0.sync()
    }
}

/// All nodes share the one thread of this runtime.
#[tokio::test]
async fn no_sync_and_no_read_blocks_the_runtime() {
    let (pings, mut received) = mpsc::unbounded_channel();
    let guard = Arc::new(Guard { runtime: std::thread::current().id(), pings, waits: Mutex::default() });
    let cluster = Cluster::new(2);
    let config =
        |id| cluster.config(id).segment_bytes(16 << 10).disk(Arc::new(Guarded(OsDisk, guard.clone())));
    let stores = Mutex::new(Vec::<Arc<crate::replica::storage::store::Store>>::new());
    let work = async {
        let first = start(config(1).peers([] as [&str; 0])).await;
        for number in 0..60 {
            first.log("orders").await.unwrap().append([number; 1000]).await.unwrap();
        }
        first.shutdown().await.unwrap();
        // After a restart, no entry is in memory.
        let first = start(config(1).peers([] as [&str; 0])).await;
        let orders = first.log("orders").await.unwrap();
        let store = first.host.logs.groups()[0].store.clone();
        stores.lock().unwrap().push(store.clone());
        orders.truncate_front(40).await.unwrap();
        until(async || store.indexes().start > 0).await;
        let second = start(config(2)).await;
        all_vote([&first, &second]).await;
        for node in [&first, &second] {
            assert_eq!(*node.log("orders").await.unwrap().read_latest(50).await.unwrap().bytes, [50; 1000]);
        }
        stop_all(vec![first, second]).await;
    };
    let answer = async {
        while let Some(ping) = received.recv().await {
            // Take the locks that the runtime needs for an append.
            stores
                .lock()
                .unwrap()
                .iter()
                .for_each(|store| _ = (store.end(), store.indexes(), store.witness.seen()));
            let _ = ping.send(());
        }
    };
    tokio::select! { () = work => {}, () = answer => {} }
    drop(received);
    let waits = guard.waits.lock().unwrap().join("\n");
    assert!(waits.is_empty(), "{waits}");
}
