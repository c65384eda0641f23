//! The requests that the archive sends, and the names of its objects.
//!
//! Invariant: a cluster writes and deletes only below its own id. A restore gives it a new one.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout};

use super::pace::Pace;
use crate::support::lock;
use crate::support::seed::small_in_tests;

/// Each cluster has a small object here, so that a reader finds them all with one request.
const CLUSTERS: &str = "clusters";
const GREETING: &[u8] = b"This is an archive of stonelogd. `stonelogd history` shows what it has.\n";
/// No object is larger.
pub(super) const MOST_BYTES: u64 = 1 << 30;
/// The range that asks for all bytes of an object.
pub const WHOLE: Range<u64> = 0..MOST_BYTES;

/// An object in a folder.
#[derive(Debug, Clone)]
pub struct Listed {
    /// Without the folder.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// When it was created, by the clock of the bucket.
    pub millis: u64,
}

/// Object storage. No error may show a secret. Each request but `create` must end if the storage is silent.
pub trait Bucket: Send + Sync {
    /// Stores an object durably and atomically. Returns `false` if the name is taken.
    fn create(&self, path: String, content: Bytes) -> BoxFuture<'static, io::Result<bool>>;

    /// The bytes that an object has within `range`. `None` if it does not exist.
    fn get(&self, path: String, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>>;

    /// The objects of a folder, in any order. It may leave out the names up to `after`.
    fn list(&self, folder: String, after: Option<String>) -> BoxStream<'static, io::Result<Listed>>;

    /// Ignores the objects that do not exist.
    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>>;
}

/// The ids of the clusters that have used the bucket, each with the time of its first start there.
///
/// # Errors
/// Fails if the bucket does.
pub async fn clusters(bucket: &dyn Bucket) -> io::Result<Vec<(u128, u64)>> {
    let listed: Vec<Listed> = bucket.list(CLUSTERS.to_string(), None).try_collect().await?;
    let id =
        |object: &Listed| u128::from_str_radix(&object.name, 16).ok().filter(|_| object.name.len() == 32);
    let mut all: Vec<_> = listed.iter().filter_map(|object| Some((id(object)?, object.millis))).collect();
    all.sort_by_key(|(_, millis)| *millis);
    Ok(all)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Folder {
    Checkpoints,
    Journal,
    /// Only the journal with a bundle's number may list it first.
    Bundles,
    /// What a pruning has written. Only the checkpoint with an object's number may list it first.
    Kept,
    /// Each has the number of its first journal.
    Inventories,
    /// Each has the number of a journal in which the times of the moments go back.
    Jumps,
}

impl Folder {
    fn text(self) -> &'static str {
        match self {
            Folder::Checkpoints => "checkpoints",
            Folder::Journal => "journal",
            Folder::Bundles => "bundles",
            Folder::Kept => "kept",
            Folder::Inventories => "inventories",
            Folder::Jumps => "jumps",
        }
    }

    pub(super) fn name(self, number: u64) -> Name {
        Name { folder: self, number, random: 0 }
    }

    fn parse(self, text: &str) -> Option<Name> {
        let (number, random) = text.split_once('-').unwrap_or((text, "0"));
        let name = Name { random: u64::from_str_radix(random, 16).ok()?, ..self.name(number.parse().ok()?) };
        (number.len() == 12 && name.to_string() == format!("{}/{text}", self.text())).then_some(name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) folder: Folder,
    pub(super) number: u64,
    pub(super) random: u64,
}

impl fmt::Display for Name {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{:012}", self.folder.text(), self.number)?;
        match self.folder {
            Folder::Bundles | Folder::Kept => write!(out, "-{:016x}", self.random),
            Folder::Checkpoints | Folder::Journal | Folder::Inventories | Folder::Jumps => Ok(()),
        }
    }
}

/// The objects of one cluster.
#[derive(Clone)]
pub(super) struct Objects {
    pub(super) bucket: Arc<dyn Bucket>,
    pub(super) cluster: u128,
    pace: Arc<Mutex<Pace>>,
}

impl Objects {
    pub(super) fn new(bucket: Arc<dyn Bucket>, cluster: u128) -> Objects {
        Objects { bucket, cluster, pace: Arc::default() }
    }

    /// The size for the next bundle.
    pub(super) fn bundle_bytes(&self) -> usize {
        lock(&self.pace).bundle_bytes()
    }

    /// [`Bucket::create`], with a limit on its time.
    async fn put(&self, path: String, content: Bytes) -> io::Result<bool> {
        let bytes = content.len() as u64;
        let limit = lock(&self.pace).limit(bytes);
        let begun = Instant::now();
        let Ok(outcome) = timeout(limit, self.bucket.create(path, content)).await else {
            lock(&self.pace).note_timeout(bytes, limit);
            let seconds = limit.as_secs();
            let why =
                format!("the storage has not taken {bytes} bytes within {seconds} s. It is slow or down");
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        };
        let is_created = outcome?;
        lock(&self.pace).note_success(bytes, begun.elapsed());
        Ok(is_created)
    }

    pub(super) fn path(&self, name: Name) -> String {
        format!("{:032x}/{name}", self.cluster)
    }

    /// Lists the cluster, and checks that the bucket refuses to replace an object.
    pub(super) async fn announce(&self) -> io::Result<()> {
        let create = || self.put(format!("{CLUSTERS}/{:032x}", self.cluster), GREETING.into());
        if create().await? && create().await? {
            return Err(io::Error::other(
                "the storage ignores conditional writes (If-None-Match). Upgrade it",
            ));
        }
        Ok(())
    }

    /// Returns `false` if the name has other content. A request whose answer was lost may be repeated.
    pub(super) async fn create(&self, name: Name, content: Bytes) -> io::Result<bool> {
        if self.put(self.path(name), content.clone()).await? {
            return Ok(true);
        }
        // S3 also refuses a write because of another one that is under way, and that may fail.
        let there =
            self.get(name).await?.ok_or_else(|| io::Error::other(format!("{name} is being written")))?;
        Ok(there == content)
    }

    /// Like [`Objects::create`], for a random name.
    pub(super) async fn add(&self, name: Name, content: Bytes) -> io::Result<()> {
        self.create(name, content)
            .await?
            .then_some(())
            .ok_or_else(|| io::Error::other(format!("{name} exists")))
    }

    pub(super) fn get(&self, name: Name) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        self.bucket.get(self.path(name), WHOLE)
    }

    /// The objects from the number `first` on. Leaves out foreign objects.
    pub(super) fn list(&self, folder: Folder, first: u64) -> BoxStream<'static, io::Result<(Name, Listed)>> {
        let after = first.checked_sub(1).map(|number| format!("{number:012}"));
        let all = self.bucket.list(format!("{:032x}/{}", self.cluster, folder.text()), after);
        let named = move |object: Listed| {
            let name = folder.parse(&object.name).filter(|name| name.number >= first);
            ready(Ok(name.map(|name| (name, object))))
        };
        all.try_filter_map(named).boxed()
    }

    /// The number and the time of each object from the number `first` on, in order.
    pub(super) async fn numbers(&self, folder: Folder, first: u64) -> io::Result<Vec<(u64, u64)>> {
        let listed = self.list(folder, first).map_ok(|(name, object)| (name.number, object.millis));
        let mut all: Vec<_> = listed.try_collect().await?;
        all.sort_unstable();
        Ok(all)
    }

    /// Lists each folder from its number on.
    pub(super) async fn sizes(&self, folders: &[(Folder, u64)]) -> io::Result<Sizes> {
        let mut all = Vec::new();
        for (folder, first) in folders {
            let mut listed = self.list(*folder, *first);
            while let Some((name, object)) = listed.try_next().await? {
                all.push((name, object.bytes));
            }
        }
        all.sort_unstable();
        Ok(Sizes(all))
    }

    /// The highest journal from the number `first` on. A week has dozens of pages, so this reads only a few.
    pub(super) async fn last_journal(&self, first: u64) -> io::Result<Option<u64>> {
        // A page has 1,000 names, and one more would ask for the next page.
        let page: u32 = small_in_tests(8, 999);
        let mut highest = None;
        // No journal had this number, or a higher one.
        let mut end = None::<u64>;
        let mut step = u64::from(page);
        let mut from = first;
        loop {
            let listed = self.list(Folder::Journal, from).take(page as usize);
            let some: Vec<u64> = listed.map_ok(|(name, _)| name.number).try_collect().await?;
            let unknown = |highest: Option<u64>| highest.map_or(first, |number| number + 1);
            match some.iter().copied().max() {
                Some(number) if some.len() < page as usize => return Ok(Some(number)),
                Some(number) => highest = Some(number),
                None if from == unknown(highest) => return Ok(highest),
                None => end = Some(from),
            }
            step = step.saturating_mul(2);
            from = match end.map(|end| end.saturating_sub(unknown(highest))) {
                Some(left) if left < page.into() => unknown(highest),
                Some(left) => unknown(highest) + left / 2,
                None => unknown(highest).saturating_add(step),
            };
        }
    }
}

/// The objects that a listing has shown, in the order of their names.
pub(super) struct Sizes(Vec<(Name, u64)>);

impl Sizes {
    pub(super) fn of(&self, name: Name) -> Option<u64> {
        let place = self.0.binary_search_by_key(&name, |(name, _)| *name).ok()?;
        self.0.get(place).map(|(_, bytes)| *bytes)
    }

    pub(super) fn total(&self) -> u64 {
        self.0.iter().map(|(_, bytes)| bytes).sum()
    }
}
