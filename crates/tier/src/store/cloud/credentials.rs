//! The credentials of S3 and Azure, each from the one source that the settings name.
//!
//! `object_store` makes its providers of tokens only as parts of a store. So a store is built for the source,
//! and only its provider is kept.

use std::fmt;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::aws::{AmazonS3ConfigKey, AwsCredential};
use object_store::azure::{AzureAccessKey, AzureCredential, split_sas};
use object_store::{CredentialProvider, StaticCredentialProvider};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::renewed::Renewed;
use super::transport::{Failure, Transport};
use super::{azure_builder, cause, s3_builder};
use crate::config::location::{FILE, SECRET_KEY, SOURCE, SettingProblem, Source};

const FILE_BYTES_MAX: u64 = 64 << 10;
const REREAD_AFTER: Duration = Duration::from_secs(1);
/// A placeholder for the bucket or account of a store that is built only for its provider of credentials.
pub(super) const UNUSED: &str = "unused";

pub(super) type Provider<T> = Arc<dyn CredentialProvider<Credential = T>>;

/// The credentials of a store.
pub(super) struct Credentials<T> {
    pub(super) provider: Provider<T>,
    pub(super) renewal_error: RenewalError,
}

/// Returns why the token could not be renewed, if the last attempt has failed.
pub(super) type RenewalError = Box<dyn Fn() -> Option<String> + Send + Sync>;

impl<T> From<Provider<T>> for Credentials<T> {
    fn from(provider: Provider<T>) -> Self {
        Self { provider, renewal_error: Box::new(|| None) }
    }
}

/// The source of credentials has failed, so the store was not called.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NoCredentials(pub(super) String);

impl From<NoCredentials> for object_store::Error {
    fn from(error: NoCredentials) -> Self {
        Self::Generic { store: "credentials", source: Box::new(error) }
    }
}

pub(super) fn for_s3(
    source: &Source,
    region: &str,
    transport: &Transport,
) -> Result<Credentials<AwsCredential>, SettingProblem> {
    let builder = s3_builder(transport, UNUSED).with_region(region);
    let builder = match source {
        Source::Keys { id, secret } => {
            let keys = AwsCredential { key_id: id.clone(), secret_key: secret.0.clone(), token: None };
            return Ok(fixed(keys).into());
        }
        Source::File(path) => return from_file(path, parse_aws_file),
        Source::WebIdentity { token_file, role, endpoint } => {
            let builder = builder
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, readable(token_file)?)
                .with_config(AmazonS3ConfigKey::RoleArn, role)
                .with_config(AmazonS3ConfigKey::RoleSessionName, "klamm");
            endpoint
                .iter()
                .fold(builder, |builder, at| builder.with_config(AmazonS3ConfigKey::StsEndpoint, at))
        }
        Source::Instance { endpoint, .. } => {
            endpoint.iter().fold(builder, |builder, at| builder.with_metadata_endpoint(at))
        }
    };
    Ok(from_service(Arc::clone(builder.build().map_err(unusable)?.credentials())))
}

pub(super) fn for_azure(
    source: &Source,
    transport: &Transport,
) -> Result<Credentials<AzureCredential>, SettingProblem> {
    let builder = azure_builder(transport, UNUSED, UNUSED);
    let builder = match source {
        Source::Keys { secret, .. } => {
            let parsed = parse_azure_secret(&secret.0).map(Credentials::from);
            return parsed.map_err(|problem| SettingProblem::new(SECRET_KEY, problem));
        }
        Source::File(path) => return from_file(path, parse_azure_secret),
        Source::WebIdentity { token_file, role, endpoint } => {
            let (tenant, client) = role.split_once('/').unwrap_or_default();
            let builder = builder
                .with_credential_type("workload_identity")
                .with_federated_token_file(readable(token_file)?)
                .with_tenant_id(tenant)
                .with_client_id(client);
            endpoint.iter().fold(builder, |builder, at| builder.with_authority_host(at))
        }
        Source::Instance { client_id, endpoint } => {
            let builder = builder.with_credential_type("managed_identity");
            let builder = client_id.iter().fold(builder, |builder, id| builder.with_client_id(id));
            let url = endpoint.as_ref().map(|at| format!("{at}/metadata/identity/oauth2/token"));
            url.into_iter().fold(builder, |builder, url| builder.with_msi_endpoint(url))
        }
    };
    Ok(from_service(Arc::clone(builder.build().map_err(unusable)?.credentials())))
}

/// Parses the profile `default`, or the keys before any profile. The syntax is that of Python's
/// `configparser`, with which Amazon's tools read the file.
fn parse_aws_file(text: &str) -> Result<Provider<AwsCredential>, String> {
    let value = |name: &str| {
        let mut is_default = true;
        text.lines().map(str::trim).find_map(|line| {
            if line.starts_with('[') {
                is_default = line.starts_with("[default]");
            }
            let (key, value) = line.split_once(['=', ':'])?;
            (is_default && key.trim().eq_ignore_ascii_case(name)).then(|| value.trim().to_owned())
        })
    };
    let required = |name| match value(name) {
        Some(value) if value.contains(char::is_control) => Err(format!("has a control character in {name}")),
        value => value.ok_or_else(|| format!("has no {name} in the profile default")),
    };
    Ok(fixed(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: value("aws_session_token"),
    }))
}

fn parse_azure_secret(text: &str) -> Result<Provider<AzureCredential>, String> {
    let text = text.trim();
    let credential = if text.contains('&') {
        split_sas(text).map(AzureCredential::SASToken).ok()
    } else {
        AzureAccessKey::try_new(text).map(AzureCredential::AccessKey).ok()
    };
    let credential = credential.filter(|_| !text.is_empty());
    credential.map(fixed).ok_or_else(|| "is neither an account key nor a SAS token".to_owned())
}

fn fixed<T: fmt::Debug + Send + Sync + 'static>(credential: T) -> Provider<T> {
    Arc::new(StaticCredentialProvider::new(credential))
}

fn unusable(error: object_store::Error) -> SettingProblem {
    SettingProblem::new(SOURCE, format!("cannot be used: {error}"))
}

pub(super) fn read_secret(path: &Path) -> Result<String, String> {
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text));
    read.map(|_| text).map_err(|error| format!("{} cannot be read: {error}", path.display()))
}

/// Returns the path as text, after checking that the file can be read now.
pub(super) fn readable(path: &Path) -> Result<String, SettingProblem> {
    read_secret(path).map_err(|problem| SettingProblem::new(FILE, problem))?;
    Ok(path.display().to_string())
}

/// Provides credentials from a file, which may be replaced while the node runs. An error of `parse` is the
/// end of a sentence about the file.
pub(super) fn from_file<T: Send + Sync + 'static>(
    path: &Path,
    parse: impl Fn(&str) -> Result<Provider<T>, String> + Send + Sync + 'static,
) -> Result<Credentials<T>, SettingProblem> {
    let file = FromFile { path: path.to_owned(), parse: Box::new(parse), loaded: Mutex::new(None) };
    file.provider().map_err(|problem| SettingProblem::new(FILE, problem))?;
    let provider: Provider<T> = Arc::new(file);
    Ok(provider.into())
}

type Parse<T> = dyn Fn(&str) -> Result<Provider<T>, String> + Send + Sync;

#[derive(derive_more::Debug)]
#[debug("FromFile({})", path.display())]
struct FromFile<T> {
    path: PathBuf,
    parse: Box<Parse<T>>,
    loaded: Mutex<Option<Loaded<T>>>,
}

struct Loaded<T> {
    text: String,
    read_at: Instant,
    provider: Provider<T>,
}

impl<T> FromFile<T> {
    /// Returns the provider, and reads the file again if a second has passed. That blocks briefly, but only
    /// one of the store's own threads.
    fn provider(&self) -> Result<Provider<T>, String> {
        let mut loaded = self.loaded.lock();
        if let Some(recent) = loaded.as_ref().filter(|loaded| loaded.read_at.elapsed() < REREAD_AFTER) {
            return Ok(Arc::clone(&recent.provider));
        }
        let text = read_secret(&self.path)?;
        let provider = match loaded.take() {
            Some(same) if same.text == text => same.provider,
            _ => (self.parse)(&text).map_err(|problem| format!("{} {problem}", self.path.display()))?,
        };
        *loaded = Some(Loaded { text, read_at: Instant::now(), provider: Arc::clone(&provider) });
        Ok(provider)
    }
}

#[async_trait]
impl<T: Send + Sync> CredentialProvider for FromFile<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        self.provider().map_err(NoCredentials)?.get_credential().await
    }
}

/// Provides the last token of a service while its renewal fails; `object_store` alone gives a token up five
/// minutes before it expires. Also marks the service's errors, whose 403 or 404 says nothing about the store.
pub(super) fn from_service<T: Send + Sync + 'static>(service: Provider<T>) -> Credentials<T> {
    let token = Renewed::new();
    let provider = Arc::new(FromService { service, token: token.clone() });
    Credentials { provider, renewal_error: Box::new(move || token.error()) }
}

#[derive(derive_more::Debug)]
#[debug("FromService")]
struct FromService<T> {
    /// The library's provider, which calls the token service only if its token is due for renewal.
    service: Provider<T>,
    token: Renewed<Arc<T>>,
}

#[async_trait]
impl<T: Send + Sync + 'static> CredentialProvider for FromService<T> {
    type Credential = T;

    async fn get_credential(&self) -> object_store::Result<Arc<T>> {
        let service = Arc::clone(&self.service);
        let fetch = async move {
            let reason = |error: object_store::Error| {
                cause::<Failure>(&error).map_or_else(|| error.to_string(), Failure::to_string)
            };
            service.get_credential().await.map_err(reason)
        };
        Ok(self.token.get(fetch).await.map_err(NoCredentials)?)
    }
}
