//! A bucket that can be down, slow or unreliable.
//!
//! Invariant: a request takes effect even if its sender has been killed, or gets an error.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use serde::{Deserialize, Serialize};
use stonelog_cluster::archive::{Bucket, Listed};
use tokio::time::sleep;

use crate::tests::dice::{chance, millis, shuffled};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    #[default]
    Fine,
    Down,
    Slow,
    Unreliable,
}

#[derive(Default)]
pub struct Contents {
    /// Each with the time of its creation.
    pub objects: BTreeMap<String, (Bytes, u64)>,
    pub condition: Condition,
    pub millis: u64,
    pub requests: usize,
}

#[derive(Clone, Default)]
pub struct SimBucket(pub Arc<Mutex<Contents>>);

impl SimBucket {
    #[allow(clippy::disallowed_methods, reason = "the task belongs to no machine")]
    fn request<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Contents) -> T + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let (contents, condition) = (self.0.clone(), self.0.lock().unwrap().condition);
        contents.lock().unwrap().requests += 1;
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
}

impl Bucket for SimBucket {
    fn create(&self, path: String, content: Bytes) -> BoxFuture<'static, io::Result<bool>> {
        self.request(|all| {
            !all.objects.contains_key(&path) && all.objects.insert(path, (content, all.millis)).is_none()
        })
    }

    fn get(&self, path: String, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        self.request(move |all| {
            let (bytes, _) = all.objects.get(&path)?;
            Some(bytes.slice(bytes.len().min(range.start as usize)..bytes.len().min(range.end as usize)))
        })
    }

    fn list(&self, folder: String) -> BoxStream<'static, io::Result<Listed>> {
        let listed = move |(path, (bytes, millis)): (&String, &(Bytes, u64))| {
            let name = path.strip_prefix(&folder)?.strip_prefix('/')?.to_string();
            Some(Ok(Listed { name, bytes: bytes.len() as u64, millis: *millis }))
        };
        self.request(|all| stream::iter(shuffled(all.objects.iter().filter_map(listed).collect())))
            .try_flatten_stream()
            .boxed()
    }

    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>> {
        self.request(move |all| paths.iter().for_each(|path| _ = all.objects.remove(path)))
    }
}
