//! Sends each upload with a checksum that the storage checks.
//!
//! Invariant: an upload goes without one only if the storage has refused the checksum itself, twice. Bytes
//! that do not fit their checksum never cause that.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, PutMode, PutOptions};
use stonelog_arguments::storage::configure;
use tokio::time::Instant;

use super::checksums::{self, ContentMd5};
use super::errors::may_refuse_checksums;

/// A storage that has refused checksums gets them again after this time. It may have been upgraded.
const NEXT_TRY: Duration = Duration::from_secs(60 * 60);
/// TLS and the checksum guard the bytes. A second hash for the signature would guard nothing more.
const UNSIGNED: (&str, &str) = ("aws_unsigned_payload", "true");

pub(super) struct Uploads {
    client: Arc<dyn ObjectStore>,
    sends_checksums: bool,
    /// When the storage has last refused a checksum.
    refused: Mutex<Option<Instant>>,
}

impl Uploads {
    pub(super) fn unchecked(client: Arc<dyn ObjectStore>) -> Uploads {
        Uploads { client, sends_checksums: false, refused: Mutex::default() }
    }

    /// The `fixed` settings override the environment.
    pub(super) fn connect(url: &str, fixed: &[(&str, &str)]) -> Result<Uploads, String> {
        let mut configuration = configure(url, &[UNSIGNED])?;
        configuration
            .settings
            .extend(fixed.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        if let Some(client) = checksums::client(configuration.clone()).map_err(|error| error.to_string())? {
            return Ok(Uploads { sends_checksums: true, ..Uploads::unchecked(client) });
        }
        let connected = object_store::parse_url_opts(&configuration.url, configuration.settings);
        let (client, _) = connected.map_err(|error| error.to_string())?;
        Ok(Uploads::unchecked(client.into()))
    }

    fn refused(&self) -> MutexGuard<'_, Option<Instant>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn put(
        &self,
        path: &Path,
        content: &Bytes,
        checksum: Option<&ContentMd5>,
    ) -> object_store::Result<()> {
        let mut options = PutOptions::from(PutMode::Create);
        if let Some(checksum) = checksum {
            options.extensions.insert(checksum.clone());
        }
        self.client.put_opts(path, content.clone().into(), options).await.map(drop)
    }

    /// Fails if the object exists.
    pub(super) async fn create(&self, path: &Path, content: Bytes) -> object_store::Result<()> {
        let is_refused = self.refused().is_some_and(|refused| refused.elapsed() < NEXT_TRY);
        if !self.sends_checksums || is_refused {
            return self.put(path, &content, None).await;
        }
        let checksum = ContentMd5::of(content.clone()).await?;
        for _ in 0..2 {
            let outcome = self.put(path, &content, Some(&checksum)).await;
            if !outcome.as_ref().is_err_and(may_refuse_checksums) {
                return outcome;
            }
        }
        let outcome = self.put(path, &content, None).await;
        if matches!(outcome, Ok(()) | Err(object_store::Error::AlreadyExists { .. })) {
            let is_news = self.refused().replace(Instant::now()).is_none();
            if is_news {
                tracing::info!("the storage of the archive takes no checksums, so uploads have none");
            }
        }
        outcome
    }
}
