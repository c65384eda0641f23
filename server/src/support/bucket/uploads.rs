//! Sends each upload with a checksum that the storage checks: SHA-256 for S3, and MD5 for Google and Azure.
//!
//! Invariant: an upload goes without one only if the storage has refused the checksum itself, twice. Bytes
//! that do not fit their checksum never cause that.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use md5::{Digest, Md5};
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider, MicrosoftAzureBuilder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{ClientOptions, HeaderValue, ObjectStore, ObjectStoreScheme, PutMode, PutOptions};
use stonelog_arguments::storage::{Configuration, configure};
use tokio::time::Instant;

use super::errors::may_refuse_checksums;
use crate::support::system::spawn_blocking;

/// A storage that has refused checksums gets them again after this time. It may have been upgraded.
const NEXT_TRY: Duration = Duration::from_secs(60 * 60);
/// The checksum guards the bytes. A second hash for the signature would guard nothing more.
const UNSIGNED: (&str, &str) = ("aws_unsigned_payload", "true");
const SHA256: (&str, &str) = ("aws_checksum_algorithm", "sha256");

struct Checked {
    client: Arc<dyn ObjectStore>,
    /// The client of S3 makes its own checksum.
    needs_md5: bool,
}

pub(super) struct Uploads {
    checked: Option<Checked>,
    unchecked: Arc<dyn ObjectStore>,
    /// When the storage has last refused a checksum.
    refused: Mutex<Option<Instant>>,
}

impl Uploads {
    pub(super) fn unchecked(client: Arc<dyn ObjectStore>) -> Uploads {
        Uploads { checked: None, unchecked: client, refused: Mutex::default() }
    }

    pub(super) fn connect(url: &str, defaults: &[(&str, &str)]) -> Result<Uploads, String> {
        let defaults = [defaults, &[UNSIGNED]].concat();
        let (unchecked, _) = stonelog_arguments::storage::connect(url, &defaults)?;
        let configuration = configure(url, &[&defaults[..], &[SHA256]].concat())?;
        let checked = checked_client(configuration).map_err(|error| error.to_string())?;
        Ok(Uploads { checked: Some(checked), ..Uploads::unchecked(unchecked.into()) })
    }

    fn refused(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if the object exists.
    pub(super) async fn create(&self, path: &Path, content: Bytes) -> object_store::Result<()> {
        let without_checksum =
            || self.unchecked.put_opts(path, content.clone().into(), PutMode::Create.into());
        let takes_checksums = self.refused().is_none_or(|refused| refused.elapsed() >= NEXT_TRY);
        let Some(checked) = self.checked.as_ref().filter(|_| takes_checksums) else {
            return without_checksum().await.map(drop);
        };
        let mut outcome = checked.create(path, &content).await;
        if outcome.as_ref().is_err_and(may_refuse_checksums) {
            outcome = checked.create(path, &content).await;
        }
        if !outcome.as_ref().is_err_and(may_refuse_checksums) {
            return outcome;
        }
        let unchecked = without_checksum().await.map(drop);
        if matches!(unchecked, Ok(()) | Err(object_store::Error::AlreadyExists { .. })) {
            let is_news = self.refused().replace(Instant::now()).is_none();
            if is_news {
                tracing::info!("the storage of the archive takes no checksums, so uploads have none");
            }
        }
        unchecked
    }
}

impl Checked {
    async fn create(&self, path: &Path, content: &Bytes) -> object_store::Result<()> {
        let mut options = PutOptions::from(PutMode::Create);
        if self.needs_md5 {
            let content = content.clone();
            let digest = spawn_blocking(move || BASE64_STANDARD.encode(Md5::digest(&content))).await;
            let digest = digest
                .map_err(|error| object_store::Error::Generic { store: "MD5", source: error.into() })?;
            options.extensions.insert(ContentMd5(digest));
        }
        self.client.put_opts(path, content.clone().into(), options).await.map(drop)
    }
}

fn checked_client(Configuration { url, scheme, settings }: Configuration) -> object_store::Result<Checked> {
    let settings = settings.into_iter().map(|(name, value)| (name.to_ascii_lowercase(), value));
    // Each builder skips the settings of the other services.
    let client: Arc<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::GoogleCloudStorage => {
            let known = settings.filter_map(|(name, value)| Some((name.parse().ok()?, value)));
            let builder = GoogleCloudStorageBuilder::new().with_url(url);
            let builder = known.fold(builder, |builder, (key, value)| builder.with_config(key, value));
            Arc::new(builder.with_http_connector(Md5Connector { azure: None }).build()?)
        }
        ObjectStoreScheme::MicrosoftAzure => {
            let known = settings.filter_map(|(name, value)| Some((name.parse().ok()?, value)));
            let builder = MicrosoftAzureBuilder::new().with_url(url);
            let builder = known.fold(builder, |builder, (key, value)| builder.with_config(key, value));
            let azure = Some(builder.clone().build()?.credentials().clone());
            Arc::new(builder.with_http_connector(Md5Connector { azure }).build()?)
        }
        _ => {
            let (client, _) = object_store::parse_url_opts(&url, settings)?;
            return Ok(Checked { client: client.into(), needs_md5: false });
        }
    };
    Ok(Checked { client, needs_md5: true })
}

/// The client cannot add a header to one request, but it passes this on.
#[derive(Clone)]
struct ContentMd5(String);

#[derive(Debug)]
struct Md5Connector {
    azure: Option<AzureCredentialProvider>,
}

impl HttpConnector for Md5Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Md5Service { client, azure: self.azure.clone() }))
    }
}

#[derive(Debug)]
struct Md5Service {
    client: HttpClient,
    azure: Option<AzureCredentialProvider>,
}

impl Md5Service {
    /// Azure's shared keys sign the new header too. Tokens sign nothing.
    async fn sign_again(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let authorization = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let account = authorization.and_then(|text| text.strip_prefix("SharedKey ")?.split(':').next());
        let (Some(account), Some(azure)) = (account.map(String::from), &self.azure) else { return Ok(()) };
        let credential = azure.get_credential().await?;
        request.headers_mut().remove(AUTHORIZATION);
        AzureAuthorizer::new(&credential, &account).try_authorize(request)
    }
}

#[async_trait::async_trait]
impl HttpService for Md5Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(ContentMd5(digest)) = request.extensions_mut().remove() {
            let digest = HeaderValue::try_from(digest)
                .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            request.headers_mut().insert("content-md5", digest);
            self.sign_again(&mut request)
                .await
                .map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        self.client.execute(request).await
    }
}
