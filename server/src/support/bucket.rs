//! Object storage or a directory, as the archive needs it.
//!
//! Invariant: an error is one line, and has no secret. The client's own errors quote URLs with tokens, and
//! the server's answer, which can repeat the request's headers.

use std::error::Error;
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
use object_store::{ObjectStore, ObjectStoreExt, PutMode};
use stonelog::disk::sync_dir;
use stonelog_cluster::archive::{Bucket, Listed, WHOLE};

use super::system::{disk, spawn_blocking};

/// TLS guards a request, and each piece has a checksum. A hash for the signature would double the cost.
const DEFAULTS: [(&str, &str); 2] = [("timeout", "2m"), ("aws_unsigned_payload", "true")];

#[cfg(test)]
thread_local! {
    /// In a simulation, every URL means this bucket.
    pub static SIMULATED: std::cell::RefCell<Option<Arc<dyn Bucket>>> = const { std::cell::RefCell::new(None) };
}

#[derive(Clone)]
struct Storage {
    client: Arc<dyn ObjectStore>,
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
            let (client, prefix) = stonelog_arguments::storage::connect(place, &DEFAULTS).map_err(wrong)?;
            if !scheme.eq_ignore_ascii_case("file") {
                return Ok(Arc::new(Storage { client: client.into(), prefix, directory: None }));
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
    Ok(Arc::new(Storage { client: Arc::new(client), prefix, directory }))
}

/// The path without `..` and links, as far as it exists.
pub fn absolute(path: &std::path::Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_default();
    let resolved =
        |above: &std::path::Path| Some(above.canonicalize().ok()?.join(path.strip_prefix(above).ok()?));
    path.ancestors().find_map(resolved).unwrap_or(path)
}

fn secrets() -> Vec<String> {
    let is_secret =
        |name: &str| ["KEY", "SECRET", "TOKEN", "PASSWORD"].iter().any(|word| name.contains(word));
    let all = std::env::vars_os().filter(|(name, _)| is_secret(&name.to_string_lossy().to_ascii_uppercase()));
    all.filter_map(|(_, value)| value.into_string().ok()).filter(|value| value.len() >= 8).collect()
}

fn redacted(text: &str, secrets: &[String]) -> String {
    let text = secrets.iter().fold(text.to_string(), |text, secret| text.replace(secret, "***"));
    let words = text.split_whitespace().map(|word| if word.contains('@') { "***" } else { word });
    let words: Vec<&str> = words.filter_map(|word| word.split('?').next()).collect();
    words.join(" ").chars().filter(|letter| !letter.is_control()).take(240).collect()
}

/// The status and the code of a server's answer, with advice.
fn answer(text: &str) -> Option<String> {
    let status = text.split_once("status code: ")?.1.split(':').next()?;
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next()).unwrap_or_default();
    let advice = match status.get(..3)? {
        "401" | "403" => ". Check the keys, and their permissions",
        "404" => ". Check the name of the bucket",
        "400" => ". Check the region and the endpoint",
        _ => "",
    };
    Some(format!("the storage answers {status}{}{code}{advice}", if code.is_empty() { "" } else { ", " }))
}

fn failed(error: object_store::Error) -> io::Error {
    let (whole, causes) =
        (error.to_string(), std::iter::successors(error.source(), |cause| (*cause).source()));
    let cause = causes.last().map_or_else(|| whole.clone(), ToString::to_string);
    let text = match answer(&whole) {
        _ if whole.contains("/latest/api/token") => {
            "there are no keys. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_string()
        }
        Some(answer) => answer,
        None if cause.contains("scheme is not allowed") => {
            "the endpoint has no TLS. Set AWS_ALLOW_HTTP=true".into()
        }
        None => format!("the storage cannot be reached: {cause}"),
    };
    io::Error::other(redacted(&text, &secrets()))
}

/// Creates only the last part. A missing parent is more likely a disk that is not mounted.
fn create_directory(directory: &std::path::Path) -> io::Result<()> {
    match disk().create_dir(directory) {
        Err(_) if disk().exists(directory)? => Ok(()),
        Err(error) => Err(io::Error::other(format!("cannot create {}: {error}", directory.display()))),
        Ok(()) => sync_dir(&*disk(), directory.parent().unwrap_or(directory)),
    }
}

impl Storage {
    fn path(&self, path: &str) -> Path {
        path.split('/').fold(self.prefix.clone(), Path::join)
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
        let (path, Storage { client, directory, .. }) = (self.path(&path), self.clone());
        Box::pin(async move {
            if let Some(directory) = directory {
                spawn_blocking(move || create_directory(&directory)).await??;
            }
            match client.put_opts(&path, content.into(), PutMode::Create.into()).await {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                put => put.map(|_| true).map_err(failed),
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

    fn list(&self, folder: String) -> BoxStream<'static, io::Result<Listed>> {
        let folder = self.path(&folder);
        let all = self.client.list(Some(&folder)).map_err(failed).map_ok(move |object| Listed {
            name: object.location.as_ref().get(folder.as_ref().len() + 1..).unwrap_or_default().to_string(),
            bytes: object.size,
            millis: object.last_modified.timestamp_millis().try_into().unwrap_or(0),
        });
        all.boxed()
    }

    fn delete(&self, paths: Vec<String>) -> BoxFuture<'static, io::Result<()>> {
        let paths: Vec<_> = paths.iter().map(|path| Ok(self.path(path))).collect();
        let all = self.client.delete_stream(stream::iter(paths).boxed()).map(|deleted| match deleted {
            Err(object_store::Error::NotFound { .. }) => Ok(()),
            deleted => deleted.map(drop).map_err(failed),
        });
        Box::pin(all.try_collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_shows_a_secret() {
        let body =
            "PUT https://b/k?sig=1 - status code: 403 Forbidden: <Code>ExpiredToken</Code><Token>abc</Token>";
        let said = "the storage answers 403 Forbidden, ExpiredToken. Check the keys, and their permissions";
        assert_eq!(answer(body).unwrap(), said);
        let text = "GET https://b/k?sig=1\nvia http://u:p@proxy with hunter22\x1b";
        assert_eq!(redacted(text, &["hunter22".into()]), "GET https://b/k via *** with ***");
        for place in ["s3://key:hunter22@bucket", "az://container?sig=hunter22"] {
            assert!(open(place).is_err_and(|why| !why.contains("hunter22")));
        }
    }
}
