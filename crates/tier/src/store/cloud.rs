//! The backend for S3, Google Cloud Storage and Azure Blob Storage, which uses the crate `object_store`.

mod connector;
mod credentials;
mod google;
mod renewed;
mod transport;

use std::collections::HashSet;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::StatusCode;
use klamm_types::Backoff;
use object_store::aws::AmazonS3Builder;
use object_store::aws::Checksum::SHA256;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, PutOptions, RetryConfig};
use rustls::ClientConfig;

use self::credentials::{NoCredentials, RenewalError};
use self::transport::{Failure, Transport};
use super::{Backend, Object, StoreError};
use crate::config::location::{Bucket, Cloud, Encryption, SettingProblem, URL};

/// How often one page of a listing is requested. A listing of a thousand pages would seldom complete if one
/// 503 made it start over.
const PAGE_ATTEMPTS: usize = 5;
const PAGE_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

pub(super) struct CloudBackend {
    objects: Box<dyn Client>,
    /// A second client for S3, which sends a checksum with each object and deletes objects one by one. Buckets
    /// with Object Lock demand the checksum, and some servers lack `DeleteObjects`. It is used only after a
    /// refusal, because other servers reject the checksum's header.
    fallback: Option<Box<dyn Client>>,
    needs_checksum: AtomicBool,
    renewal_error: RenewalError,
    bucket: String,
    prefix: String,
}

impl CloudBackend {
    /// Builds the client without calling the store. Every builder is given its credentials explicitly, so
    /// that none searches for others.
    pub(super) fn new(bucket: &Bucket, tls: Option<Arc<ClientConfig>>) -> Result<Self, SettingProblem> {
        let transport = Transport::new(tls);
        let endpoint = bucket.endpoint.as_deref();
        let mut fallback = None;
        let (objects, renewal_error) = match &bucket.cloud {
            Cloud::S3 { region, encryption } => {
                let credentials = credentials::for_s3(&bucket.source, region, &transport)?;
                let builder = s3_builder(&transport, &bucket.name)
                    .with_region(region)
                    .with_credentials(credentials.provider);
                let builder = match endpoint {
                    Some(endpoint) => builder.with_endpoint(endpoint),
                    // Amazon's certificate does not cover a name with dots.
                    None => builder.with_virtual_hosted_style_request(!bucket.name.contains('.')),
                };
                let builder = encryption.iter().try_fold(builder, with_encryption).map_err(unusable)?;
                let careful = builder.clone().with_checksum_algorithm(SHA256).with_disable_bulk_delete(true);
                fallback = Some(boxed(careful.build())?);
                (boxed(builder.build())?, credentials.renewal_error)
            }
            Cloud::Google => {
                let credentials = google::credentials(&bucket.source, &transport)?;
                let builder = google_builder(&transport, &bucket.name).with_credentials(credentials.provider);
                let builder = endpoint.into_iter().fold(builder, GoogleCloudStorageBuilder::with_base_url);
                (boxed(builder.build())?, credentials.renewal_error)
            }
            Cloud::Azure { account } => {
                let credentials = credentials::for_azure(&bucket.source, &transport)?;
                let builder =
                    azure_builder(&transport, account, &bucket.name).with_credentials(credentials.provider);
                let endpoint = endpoint.map(str::to_owned);
                let builder = endpoint.into_iter().fold(builder, MicrosoftAzureBuilder::with_endpoint);
                (boxed(builder.build())?, credentials.renewal_error)
            }
        };
        Ok(Self {
            objects,
            fallback,
            needs_checksum: AtomicBool::new(false),
            renewal_error,
            bucket: bucket.name.clone(),
            prefix: bucket.prefix.clone(),
        })
    }

    fn path(&self, key: &str) -> Path {
        Path::from(format!("{}{key}", self.prefix))
    }

    /// Requests the page that `token` names, or the first one.
    async fn page(&self, prefix: &str, token: Option<String>) -> object_store::Result<PaginatedListResult> {
        let request = || {
            let options =
                PaginatedListOptions { page_token: token.clone(), ..PaginatedListOptions::default() };
            self.objects.list_paginated(Some(prefix).filter(|prefix| !prefix.is_empty()), options)
        };
        // A missing response is retried only after the first page. Before that, the store is probably out of
        // reach, and giving up loses no work.
        let may_pass = |failure: &Failure| {
            failure.is_transient_refusal() || token.is_some() && matches!(failure, Failure::NoResponse { .. })
        };
        let mut backoff = PAGE_BACKOFF;
        for _ in 1..PAGE_ATTEMPTS {
            match request().await {
                Err(error) if cause(&error).is_some_and(may_pass) => {}
                result => return result,
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
        request().await
    }

    async fn delete_with(&self, client: &dyn Client, keys: &[String]) -> object_store::Result<()> {
        let paths: Vec<_> = keys.iter().map(|key| Ok(self.path(key))).collect();
        let mut results = client.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = results.next().await {
            match result {
                // `NotFound` is about one key of a batch. An error status of the whole response is a
                // `Failure`.
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) if self.classify("", &error).is_missing() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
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
                let renewal =
                    (self.renewal_error)().map(|error| format!("; the token cannot be renewed: {error}"));
                StoreError::Denied { reason: reason + &renewal.unwrap_or_default() }
            }
            _ => StoreError::Failed { reason },
        }
    }
}

#[async_trait]
impl Backend for CloudBackend {
    async fn put(&self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let path = self.path(key);
        let payload = || bytes.clone().into();
        let is_bad_request =
            |failure: &Failure| matches!(failure, Failure::Refused { status: StatusCode::BAD_REQUEST, .. });
        let with_checksum = self.fallback.as_ref().filter(|_| self.needs_checksum.load(Relaxed));
        let first = with_checksum.unwrap_or(&self.objects);
        let Err(error) = first.put_opts(&path, payload(), PutOptions::default()).await else { return Ok(()) };
        // If the second attempt fails too, the checksum was not the reason, and the first error says more.
        if let Some(fallback) = self.fallback.as_ref().filter(|_| with_checksum.is_none())
            && cause(&error).is_some_and(is_bad_request)
            && fallback.put_opts(&path, payload(), PutOptions::default()).await.is_ok()
        {
            self.needs_checksum.store(true, Relaxed);
            return Ok(());
        }
        Err(self.classify(key, &error))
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
        let prefix = format!("{}{dir}", self.prefix);
        let mut objects = Vec::new();
        let mut tokens = HashSet::new();
        let mut token = None;
        loop {
            let page = self.page(&prefix, token).await.map_err(|error| self.classify(dir, &error))?;
            objects.extend(page.result.objects.into_iter().filter_map(|found| {
                let key = found.location.as_ref().strip_prefix(&self.prefix)?.to_owned();
                Some(Object { key, len: found.size })
            }));
            let Some(next) = page.page_token.filter(|next| !next.is_empty()) else { return Ok(objects) };
            if !tokens.insert(next.clone()) {
                return Err(StoreError::Failed { reason: "the pages of a listing repeat".to_owned() });
            }
            token = Some(next);
        }
    }

    async fn delete(&self, keys: &[String]) -> Result<(), StoreError> {
        let mut result = self.delete_with(self.objects.as_ref(), keys).await;
        // The fallback also helps with a response that lists only failed keys, which the library cannot read.
        let fails_any_call = |error: &object_store::Error| match cause(error) {
            Some(Failure::NoResponse { .. }) => true,
            Some(refusal) => refusal.is_transient_refusal(),
            None => cause::<NoCredentials>(error).is_some(),
        };
        if let Some(fallback) = &self.fallback
            && result.as_ref().is_err_and(|error| !fails_any_call(error))
        {
            result = self.delete_with(fallback.as_ref(), keys).await;
        }
        result.map_err(|error| self.classify("", &error))
    }
}

fn boxed(built: object_store::Result<impl Client>) -> Result<Box<dyn Client>, SettingProblem> {
    Ok(Box::new(built.map_err(unusable)?))
}

fn unusable(error: object_store::Error) -> SettingProblem {
    SettingProblem::new(URL, format!("cannot be used: {error}"))
}

/// Sets the server-side encryption. The options are parsed from their names, since the library does not
/// export them as constants.
fn with_encryption(
    builder: AmazonS3Builder,
    encryption: &Encryption,
) -> object_store::Result<AmazonS3Builder> {
    let builder = builder.with_config("aws_server_side_encryption".parse()?, &encryption.algorithm);
    Ok(match &encryption.key_id {
        Some(id) => builder.with_config("aws_sse_kms_key_id".parse()?, id),
        None => builder,
    })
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
