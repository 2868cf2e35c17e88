//! Finds the id that a record's schema has in the registry of the topic that it is copied to.
//!
//! Each registry numbers its schemas itself, so an id that is copied unchanged may mean another schema.

use bytes::Bytes;
use klamm_registry::client::{DiscoveryError, RegistryClient, RequestError, StoredSchema};
use klamm_schema::{Framed, Header, RecordPart, SchemaId};

/// The schema of a key or value, as a line names it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SourceSchema {
    pub(crate) part: RecordPart,
    pub(crate) id: u32,
    /// Missing in lines of releases before 0.7.0, and if no registry of the source has told it.
    pub(crate) guid: Option<String>,
}

/// What the target's registry has for a [`SourceSchema`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum TargetSchema {
    /// The same schema, with this id.
    Same(u32),
    /// A schema that may be another one, so each record must decode as its line shows it.
    Candidate(u32),
    /// Nothing to compare with, for this reason. The bytes are sent unchanged.
    Unchecked(&'static str),
}

/// Why a key or value is not sent with a schema id.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SchemaProblem {
    #[error("this cluster's registry does not have that schema")]
    Missing,
    #[error("this cluster has no registry in which to look it up")]
    NoRegistry,
    #[error("schema {0} of this cluster's registry does not decode it as the line shows it")]
    Different(u32),
    #[error(
        "the line does not show whether that is schema {0} here; give `topic consume` the source's --schema-registry"
    )]
    NotDecoded(u32),
    #[error("it cannot be looked up: {0}")]
    Lookup(String),
}

impl From<RequestError> for SchemaProblem {
    fn from(error: RequestError) -> Self {
        Self::Lookup(error.to_string())
    }
}

impl From<DiscoveryError> for SchemaProblem {
    fn from(error: DiscoveryError) -> Self {
        Self::Lookup(error.to_string())
    }
}

impl SourceSchema {
    pub(crate) async fn find_in(
        &self,
        registry: Option<&RegistryClient>,
    ) -> Result<TargetSchema, SchemaProblem> {
        let Some(registry) = registry else {
            return match self.guid {
                Some(_) => Err(SchemaProblem::NoRegistry),
                None => {
                    Ok(TargetSchema::Unchecked("the cluster has no registry; --schema-registry names one"))
                }
            };
        };
        let guid = match (registry.find_schema(self.id).await?, &self.guid) {
            (None, None) => return Ok(TargetSchema::Unchecked("the registry lacks it; import the schemas")),
            (Some(_), None) => return Ok(TargetSchema::Candidate(self.id)),
            (Some(stored), _) if stored.guid.is_none() => return Ok(TargetSchema::Candidate(self.id)),
            (Some(stored), _) if stored.guid == self.guid => return Ok(with_same_guid(self.id, &stored)),
            (_, Some(guid)) => guid,
        };
        let ids = registry.ids_of(guid).await?;
        // The record was read with another context of this registry, in which its id stays right.
        if ids.contains(&self.id) {
            return Ok(TargetSchema::Same(self.id));
        }
        for id in ids {
            // The ids of other contexts mean other schemas in this one.
            if let Some(stored) = registry.find_schema(id).await?.filter(|stored| stored.guid == self.guid) {
                return Ok(with_same_guid(id, &stored));
            }
        }
        Err(SchemaProblem::Missing)
    }

    /// Whether `bytes` still have this schema's id. If an edit has given them another, that is sent as written.
    pub(crate) fn is_named_by(&self, bytes: &[u8], headers: &[Header]) -> bool {
        Framed::find(self.part, bytes, headers)
            .is_some_and(|framed| framed.schema == SchemaId::Number(self.id))
    }
}

/// A GUID covers the subjects and versions of references, but not the schemas that they have in this registry.
fn with_same_guid(id: u32, stored: &StoredSchema) -> TargetSchema {
    if stored.references().is_empty() { TargetSchema::Same(id) } else { TargetSchema::Candidate(id) }
}

/// Replaces the schema id where deserializers look for it: in a header, or else in front of the data.
pub(crate) fn replace_id(part: RecordPart, bytes: &mut Bytes, headers: &mut [Header], id: u32) {
    let is_in_header = Framed::find(part, bytes, headers).is_some_and(|framed| framed.has_id_in_header());
    let header = headers.iter_mut().rfind(|(name, _)| name == part.header_name());
    let framed = match header {
        Some((_, Some(header))) if is_in_header => header,
        _ => bytes,
    };
    if let Some((_, rest)) = SchemaId::split(framed) {
        *framed = [&SchemaId::Number(id).prefix(), rest].concat().into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_id_that_readers_use_is_replaced() {
        let framed = |id: u8| Bytes::from(vec![0, 0, 0, 0, id, 2, 2]);
        let header = |id| (Bytes::from("__value_schema_id"), Some(framed(id)));
        let mut bytes = framed(1);
        let mut headers = [header(1), header(1)];
        replace_id(RecordPart::Value, &mut bytes, &mut headers, 9);
        assert_eq!((&bytes, &headers), (&framed(1), &[header(1), header(9)]));
        replace_id(RecordPart::Key, &mut bytes, &mut headers, 8);
        assert_eq!((&bytes, &headers), (&framed(8), &[header(1), header(9)]));
    }
}
