//! Passes the requests of the archive's coordinator to the worker on this node.
//!
//! Invariant: without a worker, each request is refused at once. So nothing waits here.

use std::io;
use std::sync::Mutex;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::support::lock;

/// The worker takes each request at once, so few ever wait.
const WAITING: usize = 16;

#[derive(Debug)]
pub(crate) struct ArchiveRequest {
    /// See `Inquiry::Archive`.
    pub(crate) kind: u8,
    pub(crate) message: Bytes,
    pub(crate) reply: oneshot::Sender<io::Result<Bytes>>,
}

#[derive(Debug, Default)]
pub(crate) struct ArchiveInbox {
    worker: Mutex<Option<mpsc::Sender<ArchiveRequest>>>,
}

impl ArchiveInbox {
    /// The caller is the worker until it drops the result.
    pub(crate) fn open(&self) -> mpsc::Receiver<ArchiveRequest> {
        let (sender, requests) = mpsc::channel(WAITING);
        *lock(&self.worker) = Some(sender);
        requests
    }

    pub(crate) async fn ask(&self, kind: u8, message: Bytes) -> io::Result<Bytes> {
        let no_worker = || io::Error::other("this node has no archive");
        let worker = lock(&self.worker).clone().ok_or_else(no_worker)?;
        let (reply, answer) = oneshot::channel();
        worker.send(ArchiveRequest { kind, message, reply }).await.map_err(|_| no_worker())?;
        answer.await.map_err(|_| no_worker())?
    }
}
