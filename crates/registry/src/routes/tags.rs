//! Handles `/subjects/S/versions/V/tags`, which adds a version with the same text and other tags, metadata or
//! rules.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::Reply;
use super::call::Call;
use super::response::{SchemaBody, json};
use crate::access::Operation;
use crate::state::{Deleted, Metadata, RegistryError, RuleSet, Selector, Submission, Version};

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Change {
    new_version: Option<i32>,
    tags_to_add: Option<Vec<Tags>>,
    tags_to_remove: Option<Vec<Tags>>,
    metadata: Option<Box<Metadata>>,
    rule_set: Option<Box<RuleSet>>,
    rules_to_merge: Option<RuleSet>,
    rules_to_remove: Option<BTreeSet<String>>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Tags {
    schema_entity: Entity,
    tags: BTreeSet<String>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entity {
    entity_path: String,
}

impl Change {
    /// Returns the submission of the changed version. Tags go into the metadata, by the path of their field,
    /// and the text stays as it is.
    fn applied_to(self, version: &Version) -> Submission {
        let content = &version.content;
        let attributes = content.attributes.clone();
        let mut metadata = self.metadata.or(attributes.metadata).unwrap_or_default();
        for Tags { schema_entity, tags } in self.tags_to_add.into_iter().flatten() {
            metadata.tags.entry(schema_entity.entity_path).or_default().extend(tags);
        }
        for Tags { schema_entity, tags } in self.tags_to_remove.into_iter().flatten() {
            metadata.tags.entry(schema_entity.entity_path).or_default().retain(|tag| !tags.contains(tag));
        }
        metadata.tags.retain(|_, tags| !tags.is_empty());
        let mut rule_set = self.rule_set.or(attributes.rule_set);
        if let Some(rules) = &self.rules_to_merge {
            rule_set.get_or_insert_default().merge(rules);
        }
        if let (Some(rules), Some(names)) = (&mut rule_set, &self.rules_to_remove) {
            rules.remove(names);
        }
        metadata.forget_version();
        Submission {
            schema: content.text.to_string(),
            schema_type: content.format.schema_type().to_owned(),
            references: attributes.references,
            metadata: Some(metadata),
            rule_set,
            version: self.new_version.filter(|&number| number > 0).unwrap_or(-1),
            ..Submission::default()
        }
    }
}

pub(super) async fn change(call: &Call, subject: &str, selector: Selector) -> Reply {
    let subject = call.subject(subject, Operation::Write).await?;
    let change: Change = serde_json::from_slice(call.body()).map_err(RegistryError::invalid_schema)?;
    let version = call.store.write(move |state| {
        state.register(
            &subject,
            change.clone().applied_to(state.version(&subject, selector, Deleted::Hidden)?),
        )
    });
    let version = version.await?;
    Ok(json(&SchemaBody { subject: None, ..SchemaBody::of_version(&version) }))
}
