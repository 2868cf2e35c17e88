//! Builds the bodies of the registry's responses.

use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::{IntoResponse, Response};
use klamm_schema::{Schema, SchemaFormat, SchemaId};
use serde::Serialize;

use super::call::{Call, blocking};
use crate::state::{Metadata, Reference, RegistryError, RuleSet, Version};

/// Returns a response with exactly this body. Like Confluent's registry, it declares even the text of a
/// Protobuf schema as JSON.
pub(super) fn bare(body: Vec<u8>) -> Response {
    let mut response = Response::new(body.into());
    let content_type = HeaderValue::from_static("application/vnd.schemaregistry.v1+json");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

pub(super) fn json(body: &impl Serialize) -> Response {
    bare(serde_json::to_vec(body).expect("all keys of the maps are strings"))
}

impl IntoResponse for RegistryError {
    fn into_response(self) -> Response {
        let mut response = json(&serde_json::json!({ "error_code": self.code, "message": self.message }));
        *response.status_mut() =
            StatusCode::from_u16(self.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        response
    }
}

/// A schema in a response. Older Java clients fail on fields that they do not know, so empty ones are left
/// out.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaBody<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
    pub guid: String,
    pub schema_type: &'static str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub references: &'a [Reference],
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<&'a RuleSet>,
    pub schema: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_id: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
}

impl<'a> SchemaBody<'a> {
    pub(super) fn of_version(version: &'a Version) -> Self {
        let content = &version.content;
        Self {
            subject: Some(version.subject.as_str()),
            version: Some(version.number),
            id: Some(version.id),
            guid: SchemaId::Guid(content.guid).to_string(),
            schema_type: content.format.schema_type(),
            references: &content.attributes.references,
            metadata: content.attributes.metadata.as_deref(),
            rule_set: content.attributes.rule_set.as_deref(),
            schema: &content.text,
            max_id: None,
            deleted: version.is_deleted,
        }
    }

    /// Returns the body for a look-up by id, without the fields that belong to one subject.
    pub(super) fn of_id(version: &'a Version) -> Self {
        Self { subject: None, version: None, id: None, deleted: false, ..Self::of_version(version) }
    }

    /// Returns the response, with the schema's text in the format that the request asks for.
    pub(super) async fn respond(self, call: &Call, version: &Version) -> Result<Response, RegistryError> {
        let formatted = formatted(call, version).await?;
        Ok(json(&SchemaBody { schema: formatted.as_deref().unwrap_or(self.schema), ..self }))
    }
}

/// Returns a response with only the schema's text, in the format that the request asks for.
pub(super) async fn text(call: &Call, version: &Version) -> Result<Response, RegistryError> {
    let text = formatted(call, version).await?.unwrap_or_else(|| version.content.text.to_string());
    Ok(bare(text.into_bytes()))
}

/// Prints the schema in the format that the request asks for. Returns `None` if the stored text is wanted.
async fn formatted(call: &Call, version: &Version) -> Result<Option<String>, RegistryError> {
    let print: fn(&Schema) -> Option<String> = match version.content.format {
        SchemaFormat::Protobuf if call.wants_format("serialized") => Schema::serialized,
        SchemaFormat::Avro if call.wants_format("resolved") => Schema::self_contained,
        _ => return Ok(None),
    };
    let store = call.store.clone();
    let version = version.clone();
    blocking(move || Ok(print(&store.read().parse(&version.subject, &version.content)?))).await
}
