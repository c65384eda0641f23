//! The requests that the archive sends, and the names of its objects.
//!
//! Invariant: a cluster writes and deletes only below its own id. A restore gives it a new one.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

/// Each cluster has a small object here, so that a reader finds them all with one request.
const CLUSTERS: &str = "clusters";
const GREETING: &[u8] = b"This is an archive of stonelogd. `stonelogd history` shows what it has.\n";
/// No object is larger.
pub(super) const MOST_BYTES: u64 = 256 << 20;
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

/// Object storage. Each request must end in time, and no error may show a secret.
pub trait Bucket: Send + Sync {
    /// Stores an object durably and atomically. Returns `false` if the name is taken.
    fn create(&self, path: String, content: Bytes) -> BoxFuture<'static, io::Result<bool>>;

    /// The bytes that an object has within `range`. `None` if it does not exist.
    fn get(&self, path: String, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>>;

    /// The objects of a folder, in any order.
    fn list(&self, folder: String) -> BoxStream<'static, io::Result<Listed>>;

    /// Ignores the objects that do not exist.
    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>>;
}

/// The ids of the clusters that have used the bucket, each with the time of its first start there.
///
/// # Errors
/// Fails if the bucket does.
pub async fn clusters(bucket: &dyn Bucket) -> io::Result<Vec<(u128, u64)>> {
    let listed: Vec<Listed> = bucket.list(CLUSTERS.to_string()).try_collect().await?;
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
}

impl Folder {
    fn text(self) -> &'static str {
        match self {
            Folder::Checkpoints => "checkpoints",
            Folder::Journal => "journal",
            Folder::Bundles => "bundles",
            Folder::Kept => "kept",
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
            Folder::Checkpoints | Folder::Journal => Ok(()),
        }
    }
}

/// The objects of one cluster.
#[derive(Clone)]
pub(super) struct Objects {
    pub(super) bucket: Arc<dyn Bucket>,
    pub(super) cluster: u128,
}

impl Objects {
    pub(super) fn path(&self, name: Name) -> String {
        format!("{:032x}/{name}", self.cluster)
    }

    /// Lists the cluster, and checks that the bucket refuses to replace an object.
    pub(super) async fn announce(&self) -> io::Result<()> {
        let create = || self.bucket.create(format!("{CLUSTERS}/{:032x}", self.cluster), GREETING.into());
        if create().await? && create().await? {
            return Err(io::Error::other(
                "the storage ignores conditional writes (If-None-Match). Upgrade it",
            ));
        }
        Ok(())
    }

    /// Returns `false` if the name has other content. A request whose answer was lost may be repeated.
    pub(super) async fn create(&self, name: Name, content: Bytes) -> io::Result<bool> {
        if self.bucket.create(self.path(name), content.clone()).await? {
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

    /// Leaves out foreign objects.
    pub(super) fn list(&self, folder: Folder) -> BoxStream<'static, io::Result<(Name, Listed)>> {
        let all = self.bucket.list(format!("{:032x}/{}", self.cluster, folder.text()));
        all.try_filter_map(move |object| ready(Ok(folder.parse(&object.name).map(|name| (name, object)))))
            .boxed()
    }

    /// The number and the time of each object, in order.
    pub(super) async fn numbers(&self, folder: Folder) -> io::Result<Vec<(u64, u64)>> {
        let listed = self.list(folder).map_ok(|(name, object)| (name.number, object.millis));
        let mut all: Vec<_> = listed.try_collect().await?;
        all.sort_unstable();
        Ok(all)
    }
}
