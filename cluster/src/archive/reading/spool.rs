//! Keeps what a restore has downloaded in a temporary file, because it reads the entries more than once.
//!
//! Invariant: this is only a cache. After any error of its own, the bytes come from the bucket again.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use stonelog::disk::{Disk, DiskFile, OpenMode, read_exact_at, write_all_at};

use crate::archive::bucket::{Bucket, Listed, WHOLE};
use crate::support::io::{Io, damaged};
use crate::support::lock;

/// Some bytes of an object.
#[derive(Clone)]
struct Part {
    range: Range<u64>,
    position: u64,
    checksum: u32,
}

#[derive(Default)]
struct Parts {
    by_path: BTreeMap<String, Vec<Part>>,
    file_bytes: u64,
}

#[derive(Clone)]
pub(in crate::archive) struct Spool {
    bucket: Arc<dyn Bucket>,
    io: Io,
    file: Arc<dyn DiskFile>,
    most_bytes: u64,
    parts: Arc<Mutex<Parts>>,
}

impl Spool {
    /// The file has no name, so not even a crash leaves it behind. Blocks.
    pub(in crate::archive) fn create(
        bucket: Arc<dyn Bucket>,
        disk: &dyn Disk,
        directory: &Path,
        most_bytes: u64,
    ) -> io::Result<Spool> {
        let path = directory.join("spool");
        if disk.exists(&path)? {
            disk.remove(&path)?;
        }
        let file = disk.open(&path, OpenMode::CreateNew)?;
        file.hold()?;
        disk.remove(&path)?;
        Ok(Spool { bucket, io: Io::of(disk), file, most_bytes, parts: Arc::default() })
    }

    async fn read(&self, path: &str, range: &Range<u64>) -> Option<Bytes> {
        let has_all = |part: &&Part| part.range.start <= range.start && range.end <= part.range.end;
        let part = lock(&self.parts).by_path.get(path)?.iter().find(has_all)?.clone();
        let within = |at: u64| usize::try_from(at - part.range.start).ok();
        let wanted = within(range.start)?..within(range.end)?;
        let mut bytes = vec![0; within(part.range.end)?];
        let file = self.file.clone();
        let read = move || {
            read_exact_at(&*file, &mut bytes, part.position)?;
            if crc32fast::hash(&bytes) != part.checksum {
                return Err(damaged("its bytes have changed"));
            }
            Ok(Bytes::from(bytes).slice(wanted))
        };
        self.io.run(read).await.inspect_err(|error| tracing::debug!(%error, "the spool cannot be read")).ok()
    }

    async fn write(&self, path: String, start: u64, bytes: Bytes) {
        let length = bytes.len() as u64;
        let position = {
            let mut parts = lock(&self.parts);
            if parts.file_bytes + length > self.most_bytes {
                return;
            }
            parts.file_bytes += length;
            parts.file_bytes - length
        };
        let file = self.file.clone();
        let write = move || write_all_at(&*file, &bytes, position).map(|()| crc32fast::hash(&bytes));
        match self.io.run(write).await {
            Ok(checksum) => {
                let part = Part { range: start..start + length, position, checksum };
                lock(&self.parts).by_path.entry(path).or_default().push(part);
            }
            Err(error) => tracing::debug!(%error, "the spool cannot be written"),
        }
    }
}

impl Bucket for Spool {
    fn create(&self, path: String, content: Bytes) -> BoxFuture<'static, io::Result<bool>> {
        self.bucket.create(path, content)
    }

    fn get(&self, path: String, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        let spool = self.clone();
        Box::pin(async move {
            // A journal is always read as a whole, and a bundle never.
            let first_part = || Some(lock(&spool.parts).by_path.get(&path)?.first()?.range.clone());
            let known = if range == WHOLE { first_part() } else { Some(range.clone()) };
            if let Some(range) = known
                && let Some(bytes) = spool.read(&path, &range).await
            {
                return Ok(Some(bytes));
            }
            let found = spool.bucket.get(path.clone(), range.clone()).await?;
            if let Some(bytes) = &found {
                spool.write(path, range.start, bytes.clone()).await;
            }
            Ok(found)
        })
    }

    fn list(&self, folder: String, after: Option<String>) -> BoxStream<'static, io::Result<Listed>> {
        self.bucket.list(folder, after)
    }

    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>> {
        self.bucket.delete(paths)
    }
}
