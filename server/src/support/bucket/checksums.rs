//! Adds the header `Content-MD5` to uploads. The client cannot do that by itself.
//!
//! S3, Google Cloud and Azure all check this header. S3's newer checksums are faster, but some of its
//! imitations accept them without a check.
//!
//! Invariant: a request that was signed is signed again, because S3 and Azure sign this header too.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use md5::{Digest, Md5};
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider, MicrosoftAzureBuilder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{ClientOptions, HeaderValue, ObjectStore, ObjectStoreScheme, Result};
use stonelog_arguments::storage::Configuration;

use crate::support::system::spawn_blocking;

/// Only the directory buckets of S3 use this header, and they know no MD5.
const DIRECTORY_BUCKET: &str = "x-amz-s3session-token";

/// An extension of a request, for a [`client`].
#[derive(Clone)]
pub(super) struct ContentMd5(HeaderValue);

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic { store: "Content-MD5", source: error.into() }
}

impl ContentMd5 {
    pub(super) async fn of(content: Bytes) -> Result<ContentMd5> {
        let text =
            spawn_blocking(move || BASE64_STANDARD.encode(Md5::digest(&content))).await.map_err(failed)?;
        HeaderValue::try_from(text).map(ContentMd5).map_err(failed)
    }
}

/// `None` for any other kind of storage.
pub(super) fn client(
    Configuration { url, scheme, settings }: Configuration,
) -> Result<Option<Arc<dyn ObjectStore>>> {
    // Each builder has its own type for the names, and skips those of the other services.
    macro_rules! builder {
        ($type:ty) => {
            settings.iter().fold(<$type>::new().with_url(url), |builder, (name, value)| {
                match name.to_ascii_lowercase().parse() {
                    Ok(key) => builder.with_config(key, value),
                    Err(_) => builder,
                }
            })
        };
    }
    Ok(Some(match scheme {
        ObjectStoreScheme::AmazonS3 => {
            let builder = builder!(AmazonS3Builder);
            let keys = builder.clone().build()?.credentials().clone();
            Arc::new(builder.with_credentials(keys.clone()).with_http_connector(Signer::S3(keys)).build()?)
        }
        ObjectStoreScheme::MicrosoftAzure => {
            let builder = builder!(MicrosoftAzureBuilder);
            let keys = builder.clone().build()?.credentials().clone();
            Arc::new(builder.with_http_connector(Signer::Azure(keys)).build()?)
        }
        ObjectStoreScheme::GoogleCloudStorage => {
            Arc::new(builder!(GoogleCloudStorageBuilder).with_http_connector(Signer::None).build()?)
        }
        _ => return Ok(None),
    }))
}

#[derive(Debug, Clone)]
enum Signer {
    S3(AwsCredentialProvider),
    Azure(AzureCredentialProvider),
    /// A token signs nothing.
    None,
}

fn header(request: &HttpRequest, name: &str) -> Option<String> {
    Some(request.headers().get(name)?.to_str().ok()?.to_string())
}

impl Signer {
    /// The old signature shows what the client has chosen.
    async fn sign_again(&self, request: &mut HttpRequest) -> Result<()> {
        let old = header(request, AUTHORIZATION.as_str()).unwrap_or_default();
        match self {
            Signer::S3(keys) => {
                // The scope ends with `/REGION/s3/aws4_request`.
                let Some((scope, _)) = old.split_once("/s3/aws4_request") else { return Ok(()) };
                let region = scope.rsplit('/').next().unwrap_or_default();
                let sha256 =
                    header(request, "x-amz-content-sha256").and_then(|digits| hex::decode(digits).ok());
                let keys = keys.get_credential().await?;
                request.headers_mut().remove(AUTHORIZATION);
                let authorizer = AwsAuthorizer::new(&keys, "s3", region).with_sign_payload(sha256.is_some());
                authorizer.try_authorize(request, sha256.as_deref())
            }
            Signer::Azure(keys) => {
                let Some(signed) = old.strip_prefix("SharedKey ") else { return Ok(()) };
                let account = signed.split(':').next().unwrap_or_default();
                let keys = keys.get_credential().await?;
                request.headers_mut().remove(AUTHORIZATION);
                AzureAuthorizer::new(&keys, account).try_authorize(request)
            }
            Signer::None => Ok(()),
        }
    }
}

impl HttpConnector for Signer {
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        Ok(HttpClient::new(Service { client, signer: self.clone() }))
    }
}

#[derive(Debug)]
struct Service {
    client: HttpClient,
    signer: Signer,
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if let Some(ContentMd5(digest)) = request.extensions_mut().remove()
            && !request.headers().contains_key(DIRECTORY_BUCKET)
        {
            request.headers_mut().insert("content-md5", digest);
            let signed = self.signer.sign_again(&mut request).await;
            signed.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        }
        self.client.execute(request).await
    }
}
