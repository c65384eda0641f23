//! The part of each node: it answers the coordinator's polls and uploads.
//!
//! Invariant: a poll never waits for an upload. Otherwise, a slow bucket would stop the moments.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::copies::LocalCopies;
use super::messages::{FILES, Files, HURRY, POLL, Poll, Reports, UPLOAD, Upload};
use super::status::ArchiveStatus;
use super::uploader::Uploader;
use crate::format::messages::inquiry::Wire;
use crate::host::inbox::{ArchiveInbox, ArchiveRequest};
use crate::support::io::damaged;
use crate::support::lock;
use crate::support::runtime::random;
use crate::support::seed::is_simulated;

/// Ends the pauses of a coordinator on this node.
#[derive(Default)]
pub(super) struct Hurry {
    pub(super) round: Notify,
    /// A round may be waiting for the bucket, but a moment never does.
    pub(super) moment: Notify,
}

pub(super) struct Worker {
    pub(super) inbox: Arc<ArchiveInbox>,
    pub(super) copies: LocalCopies,
    pub(super) uploader: Uploader,
    pub(super) status: Arc<Mutex<ArchiveStatus>>,
    pub(super) hurry: Arc<Hurry>,
}

impl Worker {
    /// Returns only if another worker takes the inbox.
    pub(super) async fn run(&self) {
        let mut requests = self.inbox.open();
        let mut under_way = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = under_way.next() => {}
                request = requests.recv() => match request {
                    Some(request) => under_way.push(self.serve(request)),
                    None => return,
                },
            }
        }
    }

    async fn serve(&self, ArchiveRequest { kind, message, mut reply }: ArchiveRequest) {
        let answer = tokio::select! {
            biased;
            // Without its coordinator, no journal would list the bundles of an upload.
            () = reply.closed() => return,
            answer = self.answer(kind, message) => answer,
        };
        // This fails only if the coordinator has given up just now. It asks again in its next round.
        let _ = reply.send(answer);
    }

    async fn answer(&self, kind: u8, message: Bytes) -> io::Result<Bytes> {
        let received = Instant::now();
        // A real poll can be overtaken by whole transactions. The simulated network is too even for that.
        if is_simulated() && random().is_multiple_of(4) {
            sleep(Duration::from_millis(random() % 300)).await;
        }
        match kind {
            POLL => {
                let poll = Poll::decoded(message).map_err(damaged)?;
                Ok(self.poll(poll, received).encoded())
            }
            UPLOAD => {
                let upload = Upload::decoded(message).map_err(damaged)?;
                Ok(self.uploader.upload(upload).await.encoded())
            }
            HURRY => {
                self.hurry.round.notify_one();
                self.hurry.moment.notify_one();
                Ok(true.encoded())
            }
            FILES => {
                let prefix = String::decoded(message).map_err(damaged)?;
                let present = self.copies.with_files(prefix.clone()).await?;
                // This comes second, so that a log that goes just now is in one of the lists.
                let mut abandoned = self.copies.holds.abandoned();
                abandoned.retain(|(key, _)| key.starts_with(&prefix));
                Ok(Files { present, abandoned }.encoded())
            }
            _ => Err(io::Error::other("it does not know this request. Upgrade it")),
        }
    }

    fn poll(&self, poll: Poll, received: Instant) -> Reports {
        if let Some(ends) = poll.archived {
            self.copies.holds.learn(ends);
        }
        let reports = self.copies.reports(poll.commits);
        let mut status = lock(&self.status);
        if let Some(age_millis) = poll.lag_millis {
            status.note_moment(Duration::from_millis(age_millis) + received.elapsed());
        }
        status.note_poll(poll.trouble, &reports);
        reports
    }
}
