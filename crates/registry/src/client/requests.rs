//! The client's methods for the routes of a registry's API.

use std::collections::BTreeMap;

use klamm_schema::limits::REFERENCES_MAX;
use klamm_schema::{References, Schema, SchemaId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use ureq::http::Method;

use super::messages::{Compatibility, NewSchema, Reference, Setting, StoredSchema, Usage};
use super::transport::{RegistryClient, RequestError, encoded};

/// How many schemas are requested at once.
const PAGE_SCHEMAS: usize = 1_000;

impl Setting {
    /// The value that removes a setting.
    pub const DEFAULT: &'static str = "DEFAULT";

    /// The values that it can have.
    pub fn values(self) -> &'static [&'static str] {
        match self {
            Self::Compatibility => &[
                "BACKWARD",
                "BACKWARD_TRANSITIVE",
                "FORWARD",
                "FORWARD_TRANSITIVE",
                "FULL",
                "FULL_TRANSITIVE",
                "NONE",
            ],
            Self::Mode => &["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"],
        }
    }

    /// Reads one of its values or [`Self::DEFAULT`], in any case and also with hyphens.
    pub fn parse(self, text: &str) -> Result<String, String> {
        let value = text.to_uppercase().replace('-', "_");
        if value == Self::DEFAULT || self.values().contains(&value.as_str()) {
            return Ok(value);
        }
        Err(format!("one of {}, default", self.values().join(", ").to_lowercase()))
    }

    fn path(self, subject: Option<&str>) -> String {
        let route = if self == Self::Mode { "mode" } else { "config" };
        subject.map_or_else(|| format!("/{route}"), |subject| format!("/{route}/{}", encoded(subject)))
    }

    /// The field that has the value in a response.
    pub(super) fn response_field(self) -> &'static str {
        if self == Self::Mode { "mode" } else { "compatibilityLevel" }
    }

    /// The setting's name, which is also the field that holds its value in a request.
    pub fn name(self) -> &'static str {
        if self == Self::Mode { "mode" } else { "compatibility" }
    }
}

/// Requests that only read.
impl RegistryClient {
    pub async fn schema(&self, id: SchemaId) -> Result<StoredSchema, RequestError> {
        let kind = if matches!(id, SchemaId::Number(_)) { "ids" } else { "guids" };
        self.get(&format!("/schemas/{kind}/{id}")).await
    }

    /// Fetches the schema with this id, if there is one.
    pub async fn find_schema(&self, id: u32) -> Result<Option<StoredSchema>, RequestError> {
        found(self.schema(SchemaId::Number(id)).await)
    }

    /// The ids of the schema with this GUID, in all contexts.
    pub async fn ids_of(&self, guid: &str) -> Result<Vec<u32>, RequestError> {
        #[derive(Deserialize)]
        struct InContext {
            id: u32,
        }
        let path = format!("/schemas/guids/{}/ids", encoded(guid));
        let ids: Vec<InContext> = found(self.get(&path).await)?.unwrap_or_default();
        Ok(ids.iter().map(|one| one.id).collect())
    }

    /// Fetches the texts of the `references` of `subject`, and of all that they refer to in turn, by name.
    pub async fn resolve(&self, subject: &str, references: &[Reference]) -> Result<References, RequestError> {
        let qualified = |parent: &str, reference: &Reference| Reference {
            subject: reference.qualified_subject(parent),
            ..reference.clone()
        };
        let mut found = References::new();
        let mut wanted: Vec<_> = references.iter().map(|reference| qualified(subject, reference)).collect();
        while let Some(reference) = wanted.pop() {
            if found.contains_key(&reference.name) {
                continue;
            }
            if found.len() >= REFERENCES_MAX {
                return Err(RequestError::unusable(format!("it has more than {REFERENCES_MAX} references")));
            }
            let schema = self.version(&reference.subject, u32::try_from(reference.version).ok()).await?;
            wanted.extend(schema.references().iter().map(|inner| qualified(&reference.subject, inner)));
            found.insert(reference.name, schema.schema);
        }
        Ok(found)
    }

    /// Parses a schema with its references.
    pub async fn parsed(&self, stored: &StoredSchema) -> Result<Schema, RequestError> {
        let references = self.resolve(&stored.subject, stored.references()).await?;
        let format = stored.format().map_err(RequestError::unusable)?;
        Schema::parse_stored(format, &stored.schema, &references).map_err(RequestError::unusable)
    }

    /// Lists the subjects. With `deleted`, soft-deleted ones are included.
    pub async fn subjects(&self, deleted: bool) -> Result<Vec<String>, RequestError> {
        self.get(&format!("/subjects?deleted={deleted}")).await
    }

    /// The latest version of each subject, by subject.
    pub async fn latest_versions(&self) -> Result<BTreeMap<String, StoredSchema>, RequestError> {
        let mut latest = BTreeMap::new();
        let mut offset = 0;
        loop {
            let path = format!("/schemas?latestOnly=true&offset={offset}&limit={PAGE_SCHEMAS}");
            let page: Vec<StoredSchema> = match self.get(&path).await {
                // Not all registries have this route.
                Err(RequestError::Rejected { status: 404 | 405, .. }) => break,
                page => page?,
            };
            offset += page.len();
            let known = latest.len();
            latest.extend(page.into_iter().map(|schema| (schema.subject.clone(), schema)));
            if latest.len() == known {
                break;
            }
        }
        // Some registries list only the default context under `/schemas`.
        for subject in self.subjects(false).await? {
            if !latest.contains_key(&subject)
                && let Some(schema) = found(self.version(&subject, None).await)?
            {
                latest.insert(subject, schema);
            }
        }
        Ok(latest)
    }

    pub async fn versions(&self, subject: &str, deleted: bool) -> Result<Vec<u32>, RequestError> {
        self.get(&format!("/subjects/{}/versions?deleted={deleted}", encoded(subject))).await
    }

    /// The versions that are not deleted; none if the subject is unknown or deleted.
    pub async fn live_versions(&self, subject: &str) -> Result<Vec<u32>, RequestError> {
        Ok(found(self.versions(subject, false).await)?.unwrap_or_default())
    }

    /// Fetches the version with this number, even if it is soft-deleted. Without a number, it fetches the
    /// latest.
    pub async fn version(&self, subject: &str, number: Option<u32>) -> Result<StoredSchema, RequestError> {
        let version = number.map_or_else(|| "latest".to_owned(), |number| format!("{number}?deleted=true"));
        let mut schema: StoredSchema =
            self.get(&format!("/subjects/{}/versions/{version}", encoded(subject))).await?;
        subject.clone_into(&mut schema.subject);
        Ok(schema)
    }

    /// The address of a version, without the login.
    pub fn url_of(&self, subject: &str, version: u32) -> String {
        format!("{}/subjects/{}/versions/{version}", self.url(), encoded(subject))
    }

    /// The subjects that have the schema with this id.
    pub async fn usages(&self, id: u32) -> Result<Vec<Usage>, RequestError> {
        self.get(&format!("/schemas/ids/{id}/versions")).await
    }

    /// The live versions that refer to this one, as far as the user may read them.
    pub async fn referrers(&self, subject: &str, version: u32) -> Result<Vec<Usage>, RequestError> {
        let ids: Vec<u32> =
            self.get(&format!("/subjects/{}/versions/{version}/referencedby", encoded(subject))).await?;
        let mut referrers = Vec::new();
        for id in ids {
            match self
                .get::<Vec<Usage>>(&format!("/schemas/ids/{id}/versions?subject={}", encoded(subject)))
                .await
            {
                Err(RequestError::Rejected { status: 403 | 404, .. }) => {}
                usages => referrers.extend(usages?),
            }
        }
        Ok(referrers)
    }

    /// Returns the value that applies to a subject or to the registry, and whether it is set there and not
    /// inherited.
    pub async fn setting(
        &self,
        setting: Setting,
        subject: Option<&str>,
    ) -> Result<(String, bool), RequestError> {
        let mut fields = self.own_settings(setting, subject).await?;
        let is_own = fields.as_ref().is_some_and(|fields| fields.contains_key(setting.response_field()));
        if !is_own {
            fields = found(self.get(&format!("{}?defaultToGlobal=true", setting.path(subject))).await)?;
        }
        let fields = match fields {
            Some(fields) => fields,
            None => self.get(&setting.path(None)).await?,
        };
        let value = fields.get(setting.response_field()).and_then(Value::as_str);
        Ok((value.unwrap_or_default().to_owned(), is_own))
    }

    /// All fields of a configuration or a mode; `None` if the subject has none of its own.
    pub(super) async fn own_settings(
        &self,
        setting: Setting,
        subject: Option<&str>,
    ) -> Result<Option<Map<String, Value>>, RequestError> {
        found(self.get(&setting.path(subject)).await)
    }

    /// Whether the schema could become the next version.
    pub async fn check(&self, subject: &str, schema: &NewSchema) -> Result<Compatibility, RequestError> {
        let path = format!("/compatibility/subjects/{}/versions", encoded(subject));
        let response = match self.send(Method::POST, &format!("{path}?verbose=true"), json(schema)).await {
            // Older registries check against one version only, which is not enough for the transitive levels.
            Err(RequestError::Rejected { status: 404 | 405, .. }) => {
                self.send(Method::POST, &format!("{path}/latest?verbose=true"), json(schema)).await
            }
            response => response,
        };
        self.parse(&response?)
    }

    /// Finds the version of `subject` that has this schema.
    pub async fn look_up(
        &self,
        subject: &str,
        schema: &NewSchema,
    ) -> Result<Option<StoredSchema>, RequestError> {
        let path = format!("/subjects/{}", encoded(subject));
        let response = found(self.send(Method::POST, &path, json(schema)).await)?;
        response.map(|response| self.parse(&response)).transpose()
    }
}

/// Requests that change the registry.
impl RegistryClient {
    /// Adds a version, and returns its id. A schema that is registered again keeps its id.
    pub async fn register(&self, subject: &str, schema: &NewSchema) -> Result<u32, RequestError> {
        self.add_version(subject, json(schema)).await
    }

    /// Adds a version with its id and number. The subject must be in the mode `IMPORT`.
    pub(super) async fn register_stored(&self, schema: &StoredSchema) -> Result<u32, RequestError> {
        self.add_version(&schema.subject, json(schema)).await
    }

    async fn add_version(&self, subject: &str, body: Option<String>) -> Result<u32, RequestError> {
        let response =
            self.send(Method::POST, &format!("/subjects/{}/versions", encoded(subject)), body).await?;
        let registered: Value = self.parse(&response)?;
        self.parse(&registered["id"].to_string())
    }

    /// Deletes one version or all, and returns their numbers. Only what is soft-deleted can be deleted
    /// permanently.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<u32>,
        permanent: bool,
    ) -> Result<Vec<u32>, RequestError> {
        let part = version.map(|version| format!("/versions/{version}")).unwrap_or_default();
        let path = format!("/subjects/{}{part}?permanent={permanent}", encoded(subject));
        let response = self.send(Method::DELETE, &path, None).await?;
        version.map_or_else(|| self.parse(&response), |version| Ok(vec![version]))
    }

    pub async fn set(
        &self,
        setting: Setting,
        subject: Option<&str>,
        value: &str,
    ) -> Result<(), RequestError> {
        let fields = Map::from_iter([(setting.name().to_owned(), value.into())]);
        // Without `force`, setting the mode IMPORT would remove the soft-deleted versions.
        self.put_settings(setting, subject, &fields, value == "IMPORT").await
    }

    /// Sets several fields at once. With `force`, a subject that has versions can get the mode `IMPORT`.
    pub(super) async fn put_settings(
        &self,
        setting: Setting,
        subject: Option<&str>,
        fields: &Map<String, Value>,
        force: bool,
    ) -> Result<(), RequestError> {
        let path = format!("{}{}", setting.path(subject), if force { "?force=true" } else { "" });
        self.send(Method::PUT, &path, json(fields)).await.map(drop)
    }

    /// Sets a value that [`Setting::parse`] has returned.
    pub async fn change(
        &self,
        setting: Setting,
        subject: Option<&str>,
        value: &str,
    ) -> Result<(), RequestError> {
        match value {
            Setting::DEFAULT => self.unset(setting, subject).await,
            value => self.set(setting, subject, value).await,
        }
    }

    /// Removes a setting, if there is one.
    pub async fn unset(&self, setting: Setting, subject: Option<&str>) -> Result<(), RequestError> {
        found(self.send(Method::DELETE, &setting.path(subject), None).await).map(drop)
    }
}

/// Turns the status 404 into `None`.
pub(super) fn found<T>(result: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

fn json(body: &impl Serialize) -> Option<String> {
    serde_json::to_string(body).ok()
}
