//! The credentials of Google Cloud Storage.
//!
//! `object_store` has no workload identity federation, and asks the instance's metadata service only after it
//! has searched the home directory. This file therefore fetches these two kinds of tokens itself.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::{Request, header};
use http_body_util::{BodyExt, Limited};
use object_store::CredentialProvider;
use object_store::client::{HttpRequest, HttpRequestBody, HttpService};
use object_store::gcp::GcpCredential;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::credentials::{
    Credentials, NoCredentials, UNUSED, from_file, from_service, read_secret, readable,
};
use super::google_builder;
use super::transport::Transport;
use crate::config::location::{SOURCE, SettingProblem, Source};

const METADATA_SERVICE: &str = "http://metadata.google.internal";
const TOKEN_SERVICE: &str = "https://sts.googleapis.com";
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const LIFETIME_MAX_S: u64 = 86_400;

pub(super) fn credentials(
    source: &Source,
    transport: &Transport,
) -> Result<Credentials<GcpCredential>, SettingProblem> {
    let transport = transport.clone();
    let grant = match source {
        Source::Keys { .. } => return Err(SettingProblem::new(SOURCE, "cannot be keys for gs://")),
        Source::File(path) => {
            return from_file(path, move |key| {
                // The parser's error is dropped, since its message may quote the key.
                let built = google_builder(&transport, UNUSED).with_service_account_key(key).build();
                let store = built.map_err(|_| "is not the JSON key of a service account")?;
                Ok(Arc::clone(store.credentials()))
            });
        }
        Source::WebIdentity { token_file, role, endpoint } => {
            readable(token_file)?;
            let url = format!("{}/v1/token", endpoint.as_deref().unwrap_or(TOKEN_SERVICE));
            Grant::Exchange { url, token_file: token_file.clone(), audience: role.clone() }
        }
        Source::Instance { endpoint, .. } => {
            let service = endpoint.as_deref().unwrap_or(METADATA_SERVICE);
            Grant::Instance {
                url: format!("{service}/computeMetadata/v1/instance/service-accounts/default/token"),
            }
        }
    };
    Ok(from_service(Arc::new(Tokens { grant, transport, current: Mutex::new(None) })))
}

#[derive(Debug)]
enum Grant {
    Instance {
        url: String,
    },
    /// A token exchange as in RFC 8693.
    Exchange {
        url: String,
        token_file: PathBuf,
        audience: String,
    },
}

impl Grant {
    fn request(&self) -> Result<HttpRequest, String> {
        let request = match self {
            Self::Instance { url } => {
                Request::get(url).header("Metadata-Flavor", "Google").body(HttpRequestBody::empty())
            }
            Self::Exchange { url, token_file, audience } => {
                let fields = [
                    ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
                    ("audience", audience),
                    ("scope", "https://www.googleapis.com/auth/devstorage.read_write"),
                    ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
                    ("subject_token_type", "urn:ietf:params:oauth:token-type:jwt"),
                    ("subject_token", &read_secret(token_file)?),
                ];
                let fields = fields.map(|(name, value)| (name, value.trim()));
                let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
                Request::post(url)
                    .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                    .body(form.into())
            }
        };
        request.map_err(|error| error.to_string())
    }
}

#[derive(derive_more::Debug)]
#[debug("{grant:?}")]
struct Tokens {
    grant: Grant,
    transport: Transport,
    /// The token, and the time at which it must be renewed. The lock is held during a renewal, so that one
    /// call fetches the token for all.
    current: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

impl Tokens {
    async fn fetch(&self) -> object_store::Result<(Arc<GcpCredential>, Instant)> {
        let failed = |source| object_store::Error::Generic { store: "GCS", source };
        let request = self.grant.request().map_err(NoCredentials)?;
        let response = self.transport.call(request).await.map_err(|error| failed(Box::new(error)))?;
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await.map_err(failed)?;
        let json: serde_json::Value = serde_json::from_slice(&body.to_bytes()).unwrap_or_default();
        let token = json["access_token"].as_str().zip(json["expires_in"].as_u64());
        let (bearer, seconds) = token.ok_or_else(|| NoCredentials("the response has no token".to_owned()))?;
        let renew_at = Instant::now() + Duration::from_secs(seconds.min(LIFETIME_MAX_S)) / 2;
        Ok((Arc::new(GcpCredential { bearer: bearer.to_owned() }), renew_at))
    }
}

#[async_trait]
impl CredentialProvider for Tokens {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let mut current = self.current.lock().await;
        let (token, _) = match &mut *current {
            Some(fresh) if Instant::now() < fresh.1 => fresh,
            stale => stale.insert(self.fetch().await?),
        };
        Ok(Arc::clone(token))
    }
}
