//! Object storage or a directory, as the archive needs it.
//!
//! Invariant: a request ends if the storage is silent, but never because the link is slow.

mod checksums;
mod deletions;
mod directory;
mod errors;
mod uploads;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use stonelog_cluster::archive::{Bucket, Listed, WHOLE};

use super::system::spawn_blocking;
use errors::{failed, redacted, secrets};
use uploads::Uploads;

/// The client has no value for "never".
const FOR_EVER: (&str, &str) = ("timeout", "30days");
const READING: [(&str, &str); 2] = [FOR_EVER, ("read_timeout", "2m")];
/// The archive times its uploads by the speed of the link. Under any fixed limit, a large one could fail for ever.
const UPLOADING: [(&str, &str); 2] = [FOR_EVER, ("read_timeout", FOR_EVER.1)];

#[cfg(test)]
thread_local! {
    /// In a simulation, every URL means this bucket.
    pub static SIMULATED: std::cell::RefCell<Option<Arc<dyn Bucket>>> = const { std::cell::RefCell::new(None) };
}

#[derive(Clone)]
struct Storage {
    client: Arc<dyn ObjectStore>,
    uploads: Arc<Uploads>,
    prefix: Path,
    directory: Option<PathBuf>,
}

pub fn is_url(place: &str) -> bool {
    place.contains("://")
}

/// Sends no request. `place` is a URL or a directory. If this succeeds, it has no secret, and may be shown.
pub fn open(place: &str) -> Result<Arc<dyn Bucket>, String> {
    #[cfg(test)]
    if let Some(bucket) = SIMULATED.with_borrow(Clone::clone) {
        return Ok(bucket);
    }
    let wrong =
        |why: String| format!("{place:?} cannot be used as an archive: {}", redacted(&why, &secrets()));
    let prefix = match place.split_once("://") {
        // Azure names a container before the `@`.
        Some((scheme, rest))
            if rest.contains('?') || rest.contains('@') && !["abfs", "abfss", "file"].contains(&scheme) =>
        {
            return Err(
                "the URL of an archive takes no keys and no query. Set them in the environment".into()
            );
        }
        Some((scheme, _)) => {
            let (client, prefix) = stonelog_arguments::storage::connect(place, &READING).map_err(wrong)?;
            if !scheme.eq_ignore_ascii_case("file") {
                let uploads = Arc::new(Uploads::connect(place, &UPLOADING).map_err(wrong)?);
                return Ok(Arc::new(Storage { client: client.into(), uploads, prefix, directory: None }));
            }
            prefix
        }
        None if ["s3:", "gs:", "az:"].iter().any(|scheme| place.starts_with(scheme)) => {
            return Err(wrong("a URL has two slashes, as in s3://bucket/prefix".into()));
        }
        None => {
            Path::from_absolute_path(absolute(place.as_ref())).map_err(|error| wrong(error.to_string()))?
        }
    };
    let client = LocalFileSystem::new().with_fsync(true);
    let directory = Some(client.path_to_filesystem(&prefix).map_err(|error| wrong(error.to_string()))?);
    let client = Arc::new(client);
    let uploads = Arc::new(Uploads::unchecked(client.clone()));
    Ok(Arc::new(Storage { client, uploads, prefix, directory }))
}

/// The path without `..` and links, as far as it exists.
pub fn absolute(path: &std::path::Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_default();
    let resolved =
        |above: &std::path::Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(resolved).unwrap_or(path)
}

impl Storage {
    fn path(&self, path: &str) -> Path {
        path.split('/').fold(self.prefix.clone(), Path::join)
    }

    fn list_after(&self, folder: Path, after: &str) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        let client = self.client.clone();
        let mut later = client.list_with_offset(Some(&folder), &folder.clone().join(after));
        let begin = async move {
            match later.next().await {
                // The directory buckets of S3 know no offset. Any other error comes again.
                Some(Err(_)) => client.list(Some(&folder)),
                Some(first) => stream::iter([first]).chain(later).boxed(),
                None => stream::empty().boxed(),
            }
        };
        stream::once(begin).flatten().boxed()
    }

    async fn read(&self, path: &Path, range: Range<u64>) -> object_store::Result<Bytes> {
        if range == WHOLE {
            let object = self.client.get(path).await?;
            return if object.meta.size <= range.end { object.bytes().await } else { Ok(Bytes::new()) };
        }
        match self.client.get_range(path, range.clone()).await {
            // A range that begins after the end of an object is an error.
            Err(_) if self.client.head(path).await.is_ok_and(|object| object.size <= range.start) => {
                Ok(Bytes::new())
            }
            read => read,
        }
    }
}

impl Bucket for Storage {
    fn create(&self, path: String, content: Bytes) -> BoxFuture<'static, io::Result<bool>> {
        let folder = path.split_once('/').map(|(folder, _)| folder.to_string());
        let path = self.path(&path);
        let Storage { client, uploads, directory, .. } = self.clone();
        Box::pin(async move {
            if let Some(directory) = directory {
                spawn_blocking(move || directory::prepare(&directory, folder.as_deref())).await??;
                // A put first writes a temporary file, which a kill would leave behind. Each start of a node
                // repeats the put of an existing object.
                if client.head(&path).await.is_ok() {
                    return Ok(false);
                }
            }
            match uploads.create(&path, content).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                put => put.map(|()| true).map_err(failed),
            }
        })
    }

    fn get(&self, path: String, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        let storage = self.clone();
        Box::pin(async move {
            match storage.read(&storage.path(&path), range).await {
                Err(object_store::Error::NotFound { source, .. })
                    if !source.to_string().contains("NoSuchBucket") =>
                {
                    Ok(None)
                }
                read => read.map(Some).map_err(failed),
            }
        })
    }

    fn list(&self, folder: String, after: Option<String>) -> BoxStream<'static, io::Result<Listed>> {
        let folder = self.path(&folder);
        let objects = match after {
            Some(after) => self.list_after(folder.clone(), &after),
            None => self.client.list(Some(&folder)),
        };
        let all = objects.map_err(failed).map_ok(move |object| Listed {
            name: object.location.as_ref().get(folder.as_ref().len() + 1..).unwrap_or_default().to_string(),
            bytes: object.size,
            millis: object.last_modified.timestamp_millis().try_into().unwrap_or(0),
        });
        all.boxed()
    }

    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>> {
        let paths = paths.iter().map(|path| self.path(path)).collect();
        let client = self.client.clone();
        Box::pin(async move { deletions::delete(&*client, paths).await.map_err(failed) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_with_a_secret_is_refused_and_not_shown() {
        for place in ["s3://key:hunter22@bucket", "az://container?sig=hunter22"] {
            assert!(open(place).is_err_and(|why| !why.contains("hunter22")));
        }
    }

    #[tokio::test]
    #[cfg(unix)]
    async fn only_the_owner_reaches_the_objects_in_a_directory_that_all_may_read() {
        use std::os::unix::fs::PermissionsExt;
        let home = tempfile::tempdir().unwrap();
        let earlier = home.path().join("earlier");
        std::fs::create_dir(&earlier).unwrap();
        for folder in [home.path(), &earlier] {
            std::fs::set_permissions(folder, PermissionsExt::from_mode(0o755)).unwrap();
        }
        let bucket = open(home.path().to_str().unwrap()).unwrap();
        for path in ["earlier/bundles/1", "new/bundles/1"] {
            assert!(bucket.create(path.to_string(), Bytes::from_static(b"paid")).await.unwrap());
        }
        let mode = |name| home.path().join(name).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(["", "earlier", "new"].map(mode), [0o755, 0o700, 0o700]);
    }

    #[tokio::test]
    #[allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "it needs a folder's time")]
    async fn a_name_that_is_taken_leaves_its_folder_untouched() {
        let home = tempfile::tempdir().unwrap();
        let bucket = open(home.path().to_str().unwrap()).unwrap();
        let create = || bucket.create("clusters/1".to_string(), Bytes::from_static(b"greeting"));
        assert!(create().await.unwrap());
        let folder = std::fs::File::open(home.path().join("clusters")).unwrap();
        folder.set_modified(std::time::UNIX_EPOCH).unwrap();

        assert!(!create().await.unwrap());
        assert_eq!(folder.metadata().unwrap().modified().unwrap(), std::time::UNIX_EPOCH);
    }
}
