//! A bucket that can be down, slow or unreliable.
//!
//! Invariant: a request takes effect even if its sender has been killed, or gets an error.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use serde::{Deserialize, Serialize};
use stonelog_cluster::archive::{Bucket, Listed, WHOLE};
use tokio::time::sleep;

use crate::tests::dice::{chance, millis, shuffled};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    #[default]
    Fine,
    Down,
    Slow,
    Unreliable,
    /// All uploads together get this many bytes a second.
    Narrow(usize),
}

#[derive(Default)]
pub struct Contents {
    /// Each with the time of its creation.
    pub objects: BTreeMap<String, (Bytes, u64)>,
    pub condition: Condition,
    pub millis: u64,
    pub requests: usize,
    /// The bytes of the pieces that restores have read.
    pub downloaded: usize,
    /// Each upload that is under way has a clone.
    link: Arc<()>,
}

#[derive(Clone, Default)]
pub struct SimBucket {
    contents: Arc<Mutex<Contents>>,
    /// Whether it is always slow for this client.
    is_far: bool,
}

impl SimBucket {
    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap()
    }

    pub fn seen_from_afar(&self) -> SimBucket {
        SimBucket { is_far: true, ..self.clone() }
    }

    #[allow(clippy::disallowed_methods, reason = "the task belongs to no machine")]
    fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Contents) -> T + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let contents = self.contents.clone();
        let condition = if self.is_far { Condition::Slow } else { self.contents().condition };
        self.contents().requests += 1;
        let travel = move || async move {
            sleep(if condition == Condition::Slow { millis(100, 3000) } else { millis(1, 10) }).await;
            let fails = condition == Condition::Down || condition == Condition::Unreliable && chance(5);
            if fails { Err(io::Error::other("the storage answers 503")) } else { Ok(()) }
        };
        let task = tokio::spawn(async move {
            travel().await?;
            let answer = work(&mut contents.lock().unwrap());
            travel().await.map(|()| answer)
        });
        task.map(Result::unwrap).boxed()
    }

    /// Waits until the link has carried an upload. Its sender may give up meanwhile.
    async fn carry(&self, mut bytes: usize) {
        let link = self.contents().link.clone();
        while bytes > 0 {
            let Condition::Narrow(rate) = self.contents().condition else { return };
            sleep(Duration::from_millis(100)).await;
            let uploads = Arc::strong_count(&link) - 1;
            bytes = bytes.saturating_sub(rate.div_ceil(10 * uploads));
        }
    }
}

impl Bucket for SimBucket {
    fn create(&self, path: String, content: Bytes) -> BoxFuture<'static, io::Result<bool>> {
        let bucket = self.clone();
        Box::pin(async move {
            bucket.carry(content.len()).await;
            let store = |all: &mut Contents| {
                !all.objects.contains_key(&path) && all.objects.insert(path, (content, all.millis)).is_none()
            };
            bucket.request(store).await
        })
    }

    fn get(&self, path: String, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        self.request(move |all| {
            let (bytes, _) = all.objects.get(&path)?;
            let part =
                bytes.slice(bytes.len().min(range.start as usize)..bytes.len().min(range.end as usize));
            all.downloaded += if range == WHOLE { 0 } else { part.len() };
            Some(part)
        })
    }

    fn list(&self, folder: String, after: Option<String>) -> BoxStream<'static, io::Result<Listed>> {
        let listed = move |(path, (bytes, millis)): (&String, &(Bytes, u64))| {
            let name = path.strip_prefix(&folder)?.strip_prefix('/')?.to_string();
            let is_wanted = after.as_ref().is_none_or(|after| name > *after);
            is_wanted.then_some(Ok(Listed { name, bytes: bytes.len() as u64, millis: *millis }))
        };
        self.request(|all| stream::iter(shuffled(all.objects.iter().filter_map(listed).collect())))
            .try_flatten_stream()
            .boxed()
    }

    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>> {
        self.request(move |all| paths.iter().for_each(|path| _ = all.objects.remove(path)))
    }
}
