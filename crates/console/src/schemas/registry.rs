//! A client for schema registries with Confluent's HTTP API.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use klamm_client::{HttpsTrust, Secret, Store, TlsError, describe_tls_error};
use klamm_schema::SchemaId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ureq::{Agent, Body, http};

use crate::html::text::urlencoded;

/// How long a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The most references that are resolved for one schema, including indirect ones.
const REFERENCES_MAX: usize = 200;

/// Where a registry is, and how to log in: `http://[USER:PASSWORD@]HOST:PORT`.
#[derive(Clone)]
pub struct RegistryAddress {
    /// Without the login, and without a slash at the end.
    url: String,
    authorization: Option<String>,
    trust: HttpsTrust,
}

impl RegistryAddress {
    /// Trusts the certificates in this file, in place of the public authorities.
    pub fn with_trust_store(self, path: PathBuf, password: Option<&str>) -> Result<Self, TlsError> {
        let trust = HttpsTrust::from_store(&Store::File { path, password: password.map(Secret::new) })?;
        Ok(Self { trust, ..self })
    }
}

/// An address that cannot be used. The text does not repeat it, since it may have a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the address of a schema registry is http://HOST:PORT or https://HOST:PORT")]
pub struct RegistryAddressError;

impl FromStr for RegistryAddress {
    type Err = RegistryAddressError;

    fn from_str(text: &str) -> Result<Self, RegistryAddressError> {
        let text = text.trim().trim_end_matches('/');
        let (scheme, rest) = text.split_once("://").ok_or(RegistryAddressError)?;
        // A password may have any character, also `/`, so the last `@` ends the login.
        let (login, place) = match rest.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, rest),
        };
        let url = format!("{scheme}://{place}");
        let parsed: http::Uri = url.parse().map_err(|_| RegistryAddressError)?;
        let authority = parsed.authority().ok_or(RegistryAddressError)?;
        let has_bad_port = authority.port().is_none() && authority.as_str() != authority.host();
        if !matches!(scheme, "http" | "https") || authority.host().is_empty() || has_bad_port {
            return Err(RegistryAddressError);
        }
        let authorization =
            login.map(|login| format!("Basic {}", BASE64_STANDARD.encode(percent_decoded(login))));
        Ok(Self { url, authorization, trust: HttpsTrust::default() })
    }
}

/// A `%` without two hexadecimal digits after it stands for itself.
fn percent_decoded(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let digits = part.get(..2).filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
        let escaped = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(escaped.unwrap_or(b'%'));
        bytes.extend(part.bytes().skip(if escaped.is_some() { 2 } else { 0 }));
    }
    bytes
}

/// Without the password.
impl fmt::Debug for RegistryAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

/// Why a request to the registry failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RegistryError {
    #[error("the schema registry at {url} does not answer: {reason}")]
    Unreachable { url: String, reason: String },
    #[error("the schema registry rejected the request: {message}")]
    Rejected { status: u16, message: String },
}

/// A schema as the registry has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Schema {
    pub(crate) schema: String,
    /// Absent for Avro.
    schema_type: Option<String>,
    pub(crate) references: Vec<Reference>,
    pub(crate) id: Option<u32>,
    pub(crate) guid: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Reference {
    pub(crate) name: String,
    pub(crate) subject: String,
    pub(crate) version: i32,
}

impl Schema {
    pub(crate) fn kind(&self) -> &str {
        self.schema_type.as_deref().unwrap_or("AVRO")
    }
}

/// A new version of a schema.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NewSchema {
    pub(crate) schema: String,
    pub(crate) schema_type: String,
    pub(crate) references: Vec<Reference>,
}

/// A version of a subject that has a given schema.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Usage {
    pub(crate) subject: String,
    pub(crate) version: u32,
}

#[derive(Deserialize)]
struct Problem {
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    compatibility_level: String,
}

#[derive(Deserialize)]
struct Registered {
    id: u32,
}

/// Whether a schema is compatible with the earlier versions of its subject.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Compatibility {
    pub(crate) is_compatible: bool,
    #[serde(default)]
    pub(crate) messages: Vec<String>,
}

/// A client of the registry. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    address: Arc<RegistryAddress>,
    agent: Agent,
}

impl Registry {
    pub(crate) fn new(address: RegistryAddress) -> Self {
        let config =
            Agent::config_builder().timeout_global(Some(REQUEST_TIMEOUT)).http_status_as_error(false);
        Self { agent: address.trust.agent(config), address: Arc::new(address) }
    }

    pub(crate) async fn schema(&self, id: SchemaId) -> Result<Schema, RegistryError> {
        let kind = if matches!(id, SchemaId::Number(_)) { "ids" } else { "guids" };
        self.get(format!("/schemas/{kind}/{id}")).await
    }

    /// All schemas that this one references, directly or indirectly, by reference name.
    pub(crate) async fn references_of(
        &self,
        schema: &Schema,
    ) -> Result<BTreeMap<String, Schema>, RegistryError> {
        let mut found = BTreeMap::new();
        let mut wanted = schema.references.clone();
        while let Some(reference) = wanted.pop() {
            if found.contains_key(&reference.name) || found.len() >= REFERENCES_MAX {
                continue;
            }
            let schema = self.version(&reference.subject, &reference.version.to_string()).await?;
            wanted.extend(schema.references.iter().cloned());
            found.insert(reference.name, schema);
        }
        Ok(found)
    }

    pub(crate) async fn subjects(&self) -> Result<Vec<String>, RegistryError> {
        self.get("/subjects".to_owned()).await
    }

    pub(crate) async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<u32>, RegistryError> {
        self.get(format!("/subjects/{}/versions?deleted={deleted}", urlencoded(subject))).await
    }

    /// The subjects that have the schema with this id.
    pub(crate) async fn usages(&self, id: u32) -> Result<Vec<Usage>, RegistryError> {
        self.get(format!("/schemas/ids/{id}/versions")).await
    }

    /// The address of a version, without the login.
    pub(crate) fn url_of(&self, subject: &str, version: u32) -> String {
        format!("{}/subjects/{}/versions/{version}", self.address.url, urlencoded(subject))
    }

    /// `version` is a number, which may be that of a deleted version, or `latest`.
    pub(crate) async fn version(&self, subject: &str, version: &str) -> Result<Schema, RegistryError> {
        let query = if version.parse::<u32>().is_ok() { "?deleted=true" } else { "" };
        self.get(format!("/subjects/{}/versions/{version}{query}", urlencoded(subject))).await
    }

    /// The compatibility level of a subject, and whether it is set for the subject itself.
    pub(crate) async fn compatibility(&self, subject: &str) -> Result<(String, bool), RegistryError> {
        match self.get::<Config>(format!("/config/{}", urlencoded(subject))).await {
            Err(RegistryError::Rejected { status: 404, .. }) => {
                Ok((self.get::<Config>("/config".to_owned()).await?.compatibility_level, false))
            }
            own => Ok((own?.compatibility_level, true)),
        }
    }

    /// Whether the schema could become the next version.
    pub(crate) async fn check(
        &self,
        subject: &str,
        schema: &NewSchema,
    ) -> Result<Compatibility, RegistryError> {
        let path = format!("/compatibility/subjects/{}/versions", urlencoded(subject));
        match self.post(format!("{path}?verbose=true"), schema).await {
            // Older registries check against one version only, which is not enough for the transitive levels.
            Err(RegistryError::Rejected { status: 404 | 405, .. }) => {
                self.post(format!("{path}/latest?verbose=true"), schema).await
            }
            outcome => outcome,
        }
    }

    /// Adds a version, and returns its id. The same schema again keeps its id.
    pub(crate) async fn register(&self, subject: &str, schema: &NewSchema) -> Result<u32, RegistryError> {
        let registered: Registered =
            self.post(format!("/subjects/{}/versions", urlencoded(subject)), schema).await?;
        Ok(registered.id)
    }

    async fn get<T: DeserializeOwned + Send + 'static>(&self, path: String) -> Result<T, RegistryError> {
        let request = self.request(http::Method::GET, &path);
        self.send(move |agent| agent.run(request.body(())?)).await
    }

    async fn post<T: DeserializeOwned + Send + 'static>(
        &self,
        path: String,
        body: &impl Serialize,
    ) -> Result<T, RegistryError> {
        let body = serde_json::to_string(body).unwrap_or_default();
        let request = self
            .request(http::Method::POST, &path)
            .header("content-type", "application/vnd.schemaregistry.v1+json");
        self.send(move |agent| agent.run(request.body(body)?)).await
    }

    fn request(&self, method: http::Method, path: &str) -> http::request::Builder {
        let mut request = http::Request::builder().method(method).uri(format!("{}{path}", self.address.url));
        if let Some(authorization) = &self.address.authorization {
            request = request.header("authorization", authorization);
        }
        request
    }

    async fn send<T: DeserializeOwned + Send + 'static>(
        &self,
        run: impl FnOnce(&Agent) -> Result<http::Response<Body>, ureq::Error> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let (agent, url) = (self.agent.clone(), self.address.url.clone());
        let answer = tokio::task::spawn_blocking(move || {
            let mut response = run(&agent)?;
            let text = response.body_mut().read_to_string()?;
            Ok::<_, ureq::Error>((response.status().as_u16(), text))
        });
        let unreachable = |reason: String| RegistryError::Unreachable { url: url.clone(), reason };
        let answer = answer.await.map_err(|error| unreachable(error.to_string()))?;
        let (status, text) = answer.map_err(|error| unreachable(describe_tls_error(&error)))?;
        if (200..300).contains(&status) {
            return serde_json::from_str(&text).map_err(|error| unreachable(error.to_string()));
        }
        let problem: Result<Problem, _> = serde_json::from_str(&text);
        let message = problem.map_or_else(|_| format!("HTTP status {status}"), |problem| problem.message);
        Err(RegistryError::Rejected { status, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_login_which_is_not_shown() {
        let address: RegistryAddress = "https://anna:p@ss@registry.example:8081/base/".parse().unwrap();
        assert_eq!(format!("{address:?}"), "https://registry.example:8081/base");
        assert_eq!(address.authorization.as_deref(), Some("Basic YW5uYTpwQHNz"));
        for bad in ["registry:8081", "ftp://registry", "http://", "http://a b", "http://anna:se/cret"] {
            assert_eq!(bad.parse::<RegistryAddress>().err(), Some(RegistryAddressError), "{bad}");
        }
    }

    #[test]
    fn a_password_may_have_any_character() {
        for (written, meant) in
            [("a/b+c=", "a/b+c="), ("80/?# @", "80/?# @"), ("a%2Fb%40", "a/b@"), ("5%+1%", "5%+1%")]
        {
            let address: RegistryAddress = format!("http://anna:{written}@[::1]:8081").parse().unwrap();
            assert_eq!(address.url, "http://[::1]:8081");
            let login = BASE64_STANDARD.encode(format!("anna:{meant}"));
            assert_eq!(address.authorization, Some(format!("Basic {login}")), "{written}");
        }
    }
}
