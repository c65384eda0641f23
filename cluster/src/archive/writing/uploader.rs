//! Does the upload tasks that the coordinator has given this node.
//!
//! Invariant: a node uploads only to the bucket in which it has found the coordinator's journal.

use std::io;
use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::copies::LocalCopies;
use super::messages::{Upload, Uploaded};
use super::packer::{Packed, Packer};
use crate::archive::bucket::{Folder, Name, Objects};
use crate::archive::journal::{Bundle, Journal, unseal};
use crate::support::io::Io;
use crate::support::runtime::random;

/// The number of bundles that are under way at once.
const UPLOADS: usize = 3;
/// After packing a bundle, a node rests this many times as long.
const REST: u32 = 4;
/// A node that is far behind answers after this time, so that a failure costs little.
pub(super) const ROUND: Duration = Duration::from_secs(20);
/// Each round waits for all nodes, so one that cannot reach the bucket must say that soon.
const FIRST_READ: Duration = Duration::from_secs(15);

pub(super) struct Uploader {
    copies: LocalCopies,
    objects: Objects,
    interval: Duration,
    /// The writer whose journal this node has found. An upload holds the lock, which bounds the memory.
    known_writer: Mutex<Option<u64>>,
}

/// The packing of one round.
struct Round {
    packer: Packer,
    begun: Instant,
    /// How long the last bundle took.
    packing_time: Duration,
}

impl Uploader {
    pub(super) fn new(copies: LocalCopies, objects: Objects, interval: Duration) -> Uploader {
        Uploader { copies, objects, interval, known_writer: Mutex::default() }
    }

    /// After a failure, the result still lists the bundles before it.
    pub(super) async fn upload(&self, upload: Upload) -> Uploaded {
        let mut known_writer = self.known_writer.lock().await;
        let writer = upload.writer;
        // After a failure or a cancellation, the next upload checks the bucket again.
        let is_bucket_checked = known_writer.take() == Some(writer);
        let mut uploaded = Uploaded::default();
        match self.try_upload(upload, is_bucket_checked, &mut uploaded).await {
            Ok(()) => *known_writer = Some(writer),
            Err(error) => uploaded.failure = Some(error.to_string()),
        }
        uploaded
    }

    async fn try_upload(
        &self,
        mut upload: Upload,
        is_bucket_checked: bool,
        uploaded: &mut Uploaded,
    ) -> io::Result<()> {
        if !is_bucket_checked {
            let checked = timeout(FIRST_READ, self.check_bucket(&upload)).await;
            checked.map_err(|_| io::Error::other("the storage does not answer"))??;
        }
        // The time may not suffice for all, and no log must always come last. But the logs of a topic stay
        // side by side, so that its restore downloads no others.
        let start = usize::try_from(random() % (upload.tasks.len() as u64 + 1)).unwrap_or(0);
        upload.tasks.rotate_left(start);
        let journal = upload.journal;
        let bundles = self.pack(Packer::new(self.copies.clone(), journal, upload.tasks));

        // The results keep their order. So the list ends before the first failure, and no stream gets a hole.
        let mut stored = bundles.map_ok(|packed| self.store(journal, packed)).try_buffered(UPLOADS).boxed();
        while let Some(one) = stored.try_next().await? {
            uploaded.bundles.extend(one.bundles);
            uploaded.failure = uploaded.failure.take().or(one.failure);
        }
        Ok(())
    }

    async fn check_bucket(&self, upload: &Upload) -> io::Result<()> {
        let name = Folder::Journal.name(upload.journal.saturating_sub(1));
        let bytes = self.objects.get(name).await?;
        let journal: Option<Journal> = bytes.and_then(|bytes| unseal(&self.objects.path(name), &bytes).ok());
        if journal.is_some_and(|journal| journal.writer == upload.writer) {
            return Ok(());
        }
        let why = "it has another archive. Give all nodes the same --archive. They must share a directory";
        Err(io::Error::other(why))
    }

    fn pack(&self, packer: Packer) -> impl Stream<Item = io::Result<Packed>> + Send {
        let round = Round { packer, begun: Instant::now(), packing_time: Duration::ZERO };
        stream::try_unfold(round, |round| self.pack_next(round))
    }

    async fn pack_next(&self, round: Round) -> io::Result<Option<(Packed, Round)>> {
        let Round { mut packer, begun, packing_time } = round;
        if packer.is_done() || begun.elapsed() >= ROUND {
            return Ok(None);
        }
        // A burst would take the processors from the clients. Only a node that falls behind hurries.
        let spare_time = (self.interval / 2).saturating_sub(begun.elapsed());
        sleep((packing_time * REST).min(spare_time)).await;

        let start = Instant::now();
        let bytes = self.objects.bundle_bytes();
        let pack = move || {
            let packed = packer.next_bundle(bytes);
            Ok((packed, packer))
        };
        let (packed, packer) = Io::of(&*self.copies.config.disk).run(pack).await?;
        Ok(Some((packed, Round { packer, begun, packing_time: start.elapsed() })))
    }

    async fn store(&self, journal: u64, Packed { pieces, content, failure }: Packed) -> io::Result<Uploaded> {
        let mut bundles = Vec::new();
        if !pieces.is_empty() {
            let name = Name { random: random(), ..Folder::Bundles.name(journal) };
            self.objects.add(name, content).await?;
            bundles.push(Bundle { name, pieces });
        }
        Ok(Uploaded { bundles, failure })
    }
}
