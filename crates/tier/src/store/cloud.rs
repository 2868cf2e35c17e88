//! The backend for S3, Google Cloud Storage and Azure Blob Storage, which uses the crate `object_store`.

mod credentials;
mod google;
mod transport;

use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutOptions, RetryConfig};
use rustls::ClientConfig;

use self::credentials::NoCredentials;
use self::transport::{Failure, Transport};
use super::{Backend, Call, DEADLINE, Object, StoreError};
use crate::config::location::{Bucket, Cloud, SettingProblem, URL};

/// The deadline of a whole listing. It takes a request for every 1,000 objects, and so minutes for a topic of
/// some terabytes. Each request has the usual deadline.
const LIST_DEADLINE: Duration = Duration::from_secs(3_600);

pub(super) struct CloudBackend {
    objects: Box<dyn ObjectStore>,
    bucket: String,
    prefix: String,
}

impl CloudBackend {
    /// Builds the client without calling the store. Every builder is given its credentials explicitly, so
    /// that none searches for others.
    pub(super) fn new(bucket: &Bucket, tls: Option<Arc<ClientConfig>>) -> Result<Self, SettingProblem> {
        let transport = Transport::new(tls);
        let endpoint = bucket.endpoint.as_deref();
        let objects = match &bucket.cloud {
            Cloud::S3 { region } => {
                let builder = s3_builder(&transport, &bucket.name)
                    .with_region(region)
                    .with_credentials(credentials::for_s3(&bucket.source, region, &transport)?);
                match endpoint {
                    Some(endpoint) => builder.with_endpoint(endpoint),
                    // Amazon's certificate does not cover a name with dots.
                    None => builder.with_virtual_hosted_style_request(!bucket.name.contains('.')),
                }
                .build()
                .map(boxed)
            }
            Cloud::Google => {
                let builder = google_builder(&transport, &bucket.name)
                    .with_credentials(google::credentials(&bucket.source, &transport)?);
                endpoint
                    .into_iter()
                    .fold(builder, GoogleCloudStorageBuilder::with_base_url)
                    .build()
                    .map(boxed)
            }
            Cloud::Azure { account } => {
                let builder = azure_builder(&transport, account, &bucket.name)
                    .with_credentials(credentials::for_azure(&bucket.source, &transport)?);
                let endpoint = endpoint.map(str::to_owned);
                endpoint.into_iter().fold(builder, MicrosoftAzureBuilder::with_endpoint).build().map(boxed)
            }
        };
        let objects =
            objects.map_err(|error| SettingProblem::new(URL, format!("cannot be used: {error}")))?;
        Ok(Self { objects, bucket: bucket.name.clone(), prefix: bucket.prefix.clone() })
    }

    fn path(&self, key: &str) -> Path {
        Path::from(format!("{}{key}", self.prefix))
    }

    /// Converts an error of `object_store`. An object counts as missing only if the store's error code says
    /// so, since a wrong endpoint or a proxy also answers 404.
    fn classify(&self, key: &str, error: &object_store::Error) -> StoreError {
        if let Some(NoCredentials(reason)) = cause(error) {
            return StoreError::NoCredentials { reason: reason.clone() };
        }
        let Some(failure) = cause::<Failure>(error) else {
            return StoreError::Failed { reason: error.to_string() };
        };
        let reason = failure.to_string();
        let Failure::Refused { status, code, .. } = failure else {
            return StoreError::Unreachable { reason };
        };
        match (*status, code.as_str()) {
            (StatusCode::NOT_FOUND, "NoSuchKey" | "BlobNotFound") => {
                StoreError::Missing { key: key.to_owned() }
            }
            (StatusCode::NOT_FOUND, "NoSuchBucket" | "ContainerNotFound") => {
                StoreError::NoBucket { name: format!("the bucket {}", self.bucket) }
            }
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) | (_, "ExpiredToken" | "InvalidToken") => {
                StoreError::Denied { reason }
            }
            _ => StoreError::Failed { reason },
        }
    }
}

#[async_trait]
impl Backend for CloudBackend {
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let written = self.objects.put_opts(&self.path(key), bytes.into(), PutOptions::default()).await;
        written.map(drop).map_err(|error| self.classify(key, &error))
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        let path = self.path(key);
        let end = range.as_ref().map_or(0, |range| range.end);
        let options = GetOptions { range: range.map(Into::into), ..GetOptions::default() };
        let error = match async { self.objects.get_opts(&path, options).await?.bytes().await }.await {
            // The body is copied. A short one is a slice of the connection's buffer, and would keep all of
            // that buffer alive in the cache.
            Ok(bytes) => return Ok(Vec::from(bytes).into_boxed_slice().into()),
            Err(error) => error,
        };
        let is_past_end = match cause(&error) {
            Some(Failure::Refused { status, .. }) => *status == StatusCode::RANGE_NOT_SATISFIABLE,
            // Some servers answer a range past the end with success and impossible bounds.
            None if cause::<NoCredentials>(&error).is_none() => {
                let head =
                    self.objects.get_opts(&path, GetOptions { head: true, ..GetOptions::default() }).await;
                head.is_ok_and(|found| found.meta.size < end)
            }
            _ => false,
        };
        if is_past_end { Ok(Bytes::new()) } else { Err(self.classify(key, &error)) }
    }

    async fn list(&self, dir: &str) -> Result<Vec<Object>, StoreError> {
        let objects = self.objects.list(Some(&self.path(dir))).try_filter_map(|found| {
            let key = found.location.as_ref().strip_prefix(&self.prefix).map(str::to_owned);
            std::future::ready(Ok(key.map(|key| Object { key, len: found.size })))
        });
        collect_listing(objects.map_err(|error| self.classify(dir, &error)).boxed()).await
    }

    async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        let paths: Vec<_> = keys.iter().map(|key| Ok(self.path(key))).collect();
        let mut results = self.objects.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            match result {
                // `NotFound` is about one key of a batch. An error status of the whole response is a
                // `Failure`.
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => match self.classify("", &error) {
                    StoreError::Missing { .. } => {}
                    error => return Err(error),
                },
            }
        }
        Ok(())
    }

    fn list_deadline(&self) -> Duration {
        LIST_DEADLINE
    }
}

async fn collect_listing(
    mut listing: BoxStream<'_, Result<Object, StoreError>>,
) -> Result<Vec<Object>, StoreError> {
    let timed_out = |_| StoreError::TimedOut { call: Call::List, after: DEADLINE };
    let mut objects = Vec::new();
    while let Some(object) = tokio::time::timeout(DEADLINE, listing.next()).await.map_err(timed_out)? {
        objects.push(object?);
    }
    Ok(objects)
}

fn boxed(objects: impl ObjectStore) -> Box<dyn ObjectStore> {
    Box::new(objects)
}

fn without_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn s3_builder(transport: &Transport, bucket: &str) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_http_connector(transport.clone())
        .with_retry(without_retries())
        .with_bucket_name(bucket)
}

fn google_builder(transport: &Transport, bucket: &str) -> GoogleCloudStorageBuilder {
    GoogleCloudStorageBuilder::new()
        .with_http_connector(transport.clone())
        .with_retry(without_retries())
        .with_bucket_name(bucket)
        // Bulk deletions use another API, which private endpoints may not serve.
        .with_disable_bulk_delete(true)
}

fn azure_builder(transport: &Transport, account: &str, container: &str) -> MicrosoftAzureBuilder {
    MicrosoftAzureBuilder::new()
        .with_http_connector(transport.clone())
        .with_retry(without_retries())
        .with_account(account)
        .with_container_name(container)
}

/// The first error of type `T` among `error` and its sources.
fn cause<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    std::iter::successors(Some(error), |error| (*error).source()).find_map(|error| error.downcast_ref())
}

#[cfg(test)]
mod cloud_test;
