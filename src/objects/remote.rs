//! Sends requests through the crate `object_store`, and waits for the answers.
//!
//! The requests run on a thread of their own, because the caller may already be inside an async
//! runtime. Invariant: every request has a deadline, which grows with its size.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt, PutMode};

use super::storage::PART_BYTES;
use super::storage::{BACKUPS, STORES, Storage};
use crate::backup::bytes::Bytes;
use crate::backup::vault::Trouble;
use crate::error::{Error, Result};
use crate::format::scan::Source;
use crate::support::inbox::Inbox;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{scoped, thread};

/// A request may take this long, plus one second for each `SLOWEST_BYTES` that it carries.
const PATIENCE: Duration = Duration::from_secs(120);
const SLOWEST_BYTES: u64 = 8 << 10;
/// A listing has many pages. It counts as this many bytes.
const LISTING_BYTES: u64 = 16 << 20;
/// The number of deletions that are under way at once.
const MOST_DELETIONS: usize = 32;
/// The pauses before the repetitions of a deletion, in milliseconds.
const DELETION_PAUSES: [u64; 5] = [50, 200, 500, 1000, 3000];

/// See the module's documentation.
pub(super) struct Remote {
    store: Arc<dyn ObjectStore>,
    prefix: Path,
    runtime: tokio::runtime::Handle,
    /// The thread ends when this task is aborted.
    life: tokio::task::AbortHandle,
}

impl Drop for Remote {
    fn drop(&mut self) {
        self.life.abort();
    }
}

type Answer<T> = object_store::Result<T>;

fn failed(action: &'static str, path: &Path, error: object_store::Error) -> Error {
    Error::io(action, FilePath::new(path.as_ref()), None, std::io::Error::other(error))
}

impl Remote {
    pub(super) fn start(store: Arc<dyn ObjectStore>, prefix: Path) -> Result<Remote> {
        let failed = |error| Error::no_thread(FilePath::new("requests"), error);
        let started = Arc::new(Inbox::default());
        let inbox = started.clone();
        // The thread builds and drops the runtime. Dropping it inside another runtime would panic.
        let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Err(error) => inbox.put(Err(error)),
            Ok(runtime) => {
                let life = runtime.spawn(std::future::pending::<()>());
                inbox.put(Ok((runtime.handle().clone(), life.abort_handle())));
                let _ = runtime.block_on(life);
            }
        };
        scoped::Builder::new().name("stonelog-objects".to_string()).spawn(run).map_err(failed)?;
        let outcome = started.take_all(PATIENCE).pop();
        let (runtime, life) = outcome.unwrap_or(Err(std::io::ErrorKind::TimedOut.into())).map_err(failed)?;
        Ok(Remote { store, prefix, runtime, life })
    }

    /// Runs a request that carries about `bytes` bytes.
    fn wait<T: Send + 'static>(
        &self,
        bytes: u64,
        request: impl Future<Output = Answer<T>> + Send + 'static,
    ) -> Answer<T> {
        let ended = Arc::new(Inbox::default());
        let inbox = ended.clone();
        let task = self.runtime.spawn(request);
        let running = task.abort_handle();
        self.runtime.spawn(async move { inbox.put(task.await) });
        let patience = PATIENCE.saturating_add(Duration::from_secs(bytes / SLOWEST_BYTES));
        let why = match ended.take_all(patience).pop() {
            Some(Ok(answer)) => return answer,
            Some(Err(_)) => "the request panicked".to_string(),
            None => format!("no answer within {} s", patience.as_secs()),
        };
        running.abort();
        Err(object_store::Error::Generic { store: "storage", source: why.into() })
    }

    fn object(&self, folder: &str, name: &str) -> Path {
        self.prefix.clone().join(folder).join(name)
    }

    /// Sends the parts of an upload, and returns the checksum of what was sent.
    fn send_parts(
        &self,
        upload: &mut dyn MultipartUpload,
        path: &Path,
        bytes: &Bytes,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<Option<u32>> {
        let (mut hasher, mut position) = (crc32fast::Hasher::new(), 0);
        while position < bytes.length() {
            let mut part = Vec::new();
            if !bytes.load(position, PART_BYTES, &mut part)? {
                return Ok(None);
            }
            hasher.update(&part);
            position += part.len() as u64;
            self.wait(PART_BYTES, upload.put_part(part.into()))
                .map_err(|error| failed("uploading", path, error))?;
            on_bytes(position);
        }
        Ok(Some(hasher.finalize()))
    }

    /// The clouds delete in batches, whose parts can fail alone, for example with 503. The client
    /// repeats only a batch that has failed as a whole, so this repeats the parts.
    fn delete_all(&self, mut objects: Vec<Path>) -> Answer<()> {
        let mut pauses = DELETION_PAUSES.into_iter();
        loop {
            let (left, errors): (Vec<_>, Vec<_>) = self.try_to_delete(objects)?.into_iter().unzip();
            let Some(error) = errors.into_iter().next() else { return Ok(()) };
            let Some(pause) = pauses.next() else { return Err(error) };
            thread::sleep(Duration::from_millis(pause));
            objects = left;
        }
    }

    /// Returns the objects for which another attempt may succeed, each with its error.
    fn try_to_delete(&self, objects: Vec<Path>) -> Answer<Vec<(Path, object_store::Error)>> {
        let delete = |object: Path| {
            let store = self.store.clone();
            self.runtime.spawn(async move { (store.delete(&object).await, object) })
        };
        let tasks: Vec<_> = objects.into_iter().map(delete).collect();
        self.wait(0, async move {
            let mut left = Vec::new();
            for task in tasks {
                match task.await? {
                    (Ok(()) | Err(object_store::Error::NotFound { .. }), _) => {}
                    (Err(error @ object_store::Error::Generic { .. }), object) => left.push((object, error)),
                    (Err(error), _) => return Err(error),
                }
            }
            Ok(left)
        })
    }
}

impl Storage for Remote {
    fn path(&self) -> PathBuf {
        PathBuf::from(self.prefix.as_ref())
    }

    fn list(&self, folder: &str, after: Option<&str>) -> Result<BTreeMap<String, u64>> {
        let (store, path) = (self.store.clone(), self.prefix.clone().join(folder));
        let (folder, after) = (path.clone(), after.map(|name| path.clone().join(name)));
        let listed = self.wait(if after.is_some() { 0 } else { LISTING_BYTES }, async move {
            let Some(after) = after else {
                return Ok(store.list_with_delimiter(Some(&folder)).await?.objects);
            };
            let (mut stream, mut objects) = (store.list_with_offset(Some(&folder), &after), Vec::new());
            while let Some(object) = std::future::poll_fn(|context| stream.as_mut().poll_next(context)).await
            {
                objects.push(object?);
            }
            Ok(objects)
        });
        let named = |object: ObjectMeta| {
            let name = object.location.filename()?.to_string();
            (path.clone().join(name.as_str()) == object.location).then_some((name, object.size))
        };
        Ok(listed.map_err(|error| failed("listing", &path, error))?.into_iter().filter_map(named).collect())
    }

    fn get(&self, folder: &str, name: &str, range: Range<u64>, is_whole: bool) -> Result<Option<Vec<u8>>> {
        let (store, path) = (self.store.clone(), self.object(folder, name));
        let object = path.clone();
        let got = self.wait((range.end - range.start).min(PART_BYTES), async move {
            let download = async {
                // Some servers answer a range with the status 200, which the client rejects. So ask
                // for a range only if it is needed.
                if is_whole {
                    let got = store.get(&object).await?;
                    if got.meta.size <= range.end {
                        return got.bytes().await;
                    }
                }
                store.get_range(&object, range.clone()).await
            };
            match download.await {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(object_store::Error::NotFound { .. }) => Ok(None),
                // A range that starts after the end of an object is an error.
                Err(error) => match store.head(&object).await {
                    Ok(there) if there.size <= range.start => Ok(Some(Vec::new())),
                    _ => Err(error),
                },
            }
        });
        got.map_err(|error| failed("downloading", &path, error))
    }

    fn put(
        &self,
        name: &str,
        bytes: &Bytes,
        checksum: u32,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<(), Trouble> {
        let (store, path) = (self.store.clone(), self.object(STORES, name));
        let (object, uploading) = (path.clone(), |error| failed("uploading", &path, error));
        if bytes.length() <= PART_BYTES {
            let mut all = Vec::new();
            if !bytes.load(0, PART_BYTES, &mut all)? || crc32fast::hash(&all) != checksum {
                return Err(Trouble::Changed);
            }
            let put = self.wait(bytes.length(), async move { store.put(&object, all.into()).await });
            return Ok(put.map(drop).map_err(uploading)?);
        }
        let mut upload =
            self.wait(0, async move { store.put_multipart(&object).await }).map_err(uploading)?;
        let sent = self.send_parts(upload.as_mut(), &path, bytes, on_bytes);
        let is_whole = matches!(sent, Ok(Some(sent)) if sent == checksum);
        let ended = self.wait(PART_BYTES, async move {
            let completed = if is_whole { upload.complete().await.map(drop) } else { Ok(()) };
            if !is_whole || completed.is_err() {
                // If the abort fails, the parts stay until a lifecycle rule of the bucket removes
                // them.
                let _ = upload.abort().await;
            }
            completed
        });
        sent?;
        if is_whole { Ok(ended.map_err(uploading)?) } else { Err(Trouble::Changed) }
    }

    fn create(&self, name: &str, bytes: Vec<u8>) -> Result<bool> {
        let (store, path) = (self.store.clone(), self.object(BACKUPS, name));
        let object = path.clone();
        let mode = if mutant::on(Mutant::ObjectReplaced) { PutMode::Overwrite } else { PutMode::Create };
        match self
            .wait(bytes.len() as u64, async move { store.put_opts(&object, bytes.into(), mode.into()).await })
        {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
            Err(error) => Err(failed("uploading", &path, error)),
        }
    }

    fn delete(&self, folder: &str, names: &[String]) -> Result<()> {
        for names in names.chunks(MOST_DELETIONS) {
            let deleted = self.delete_all(names.iter().map(|name| self.object(folder, name)).collect());
            deleted.map_err(|error| failed("deleting in", &self.prefix.clone().join(folder), error))?;
        }
        Ok(())
    }
}
