//! Metadata and rule sets. The registry stores and merges them; serializers run the rules.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest as _, Md5};
use serde::{Deserialize, Deserializer, Serialize};

use crate::state::RegistryError;

/// The property of the metadata that holds the version's number, if a client asks for that.
pub(in crate::state) const VERSION_PROPERTY: &str = "confluent:version";
const RULE_NAME_BYTES_MAX: usize = 256;

/// Reads `null` as an absent field.
pub(in crate::state) fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Metadata {
    /// The tags of each field, by the field's path.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<String, String>,
    /// The names of the properties that are sensitive.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub sensitive: BTreeSet<String>,
}

impl Metadata {
    pub(crate) fn forget_version(&mut self) {
        self.properties.remove(VERSION_PROPERTY);
    }

    /// Adds the entries of `newer`, which replace those with the same key.
    pub(in crate::state) fn merge(&mut self, newer: &Self) {
        self.tags.extend(newer.tags.clone());
        self.properties.extend(newer.properties.clone());
        self.sensitive.extend(newer.sensitive.clone());
    }

    pub(super) fn hash_into(&self, md5: &mut Md5) {
        for (path, tags) in &self.tags {
            md5.update(path);
            md5.update(concatenated(tags));
        }
        hash_pairs(&self.properties, md5);
        md5.update(concatenated(&self.sensitive));
    }
}

fn concatenated(texts: &BTreeSet<String>) -> String {
    texts.iter().map(String::as_str).collect()
}

fn hash_pairs(pairs: &BTreeMap<String, String>, md5: &mut Md5) {
    for (key, value) in pairs {
        md5.update(key);
        md5.update(value);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

impl RuleSet {
    /// Appends the rules of `newer`, which replace those with the same name.
    pub(crate) fn merge(&mut self, newer: &Self) {
        for (rules, added) in self.lists_mut().into_iter().zip(newer.lists()) {
            let names: BTreeSet<_> = added.iter().map(|rule| &rule.name).collect();
            rules.retain(|rule| !names.contains(&rule.name));
            rules.extend_from_slice(added);
        }
        self.enable_at = newer.enable_at.clone().or(self.enable_at.take());
    }

    pub(crate) fn remove(&mut self, names: &BTreeSet<String>) {
        for rules in self.lists_mut() {
            rules.retain(|rule| !names.contains(&rule.name));
        }
    }

    pub(in crate::state) fn check(&self) -> Result<(), RegistryError> {
        const MIGRATION_MODES: [&str; 3] = ["UPGRADE", "DOWNGRADE", "UPDOWN"];
        const DATA_MODES: [&str; 3] = ["WRITE", "READ", "WRITEREAD"];
        let mut names = BTreeSet::new();
        for (rules, modes) in self.lists().into_iter().zip([MIGRATION_MODES, DATA_MODES, DATA_MODES]) {
            for rule in rules {
                let is_new = names.insert(&rule.name);
                let fault =
                    if is_new { rule.fault(modes) } else { Some("its name is used twice".to_owned()) };
                if let Some(fault) = fault {
                    return Err(RegistryError::new(42210, format!("Invalid rule '{}': {fault}", rule.name)));
                }
            }
        }
        Ok(())
    }

    pub(super) fn hash_into(&self, md5: &mut Md5) {
        for rule in self.lists().into_iter().flatten() {
            rule.hash_into(md5);
        }
        md5.update(self.enable_at.as_deref().unwrap_or_default());
    }

    fn lists(&self) -> [&Vec<Rule>; 3] {
        [&self.migration_rules, &self.domain_rules, &self.encoding_rules]
    }

    fn lists_mut(&mut self) -> [&mut Vec<Rule>; 3] {
        [&mut self.migration_rules, &mut self.domain_rules, &mut self.encoding_rules]
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default, deserialize_with = "or_default")]
    name: String,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    doc: String,
    #[serde(default, deserialize_with = "or_default")]
    kind: RuleKind,
    #[serde(default, deserialize_with = "or_default")]
    mode: RuleMode,
    #[serde(default, deserialize_with = "or_default", rename = "type")]
    executor: String,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    expr: String,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    on_success: String,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    on_failure: String,
    #[serde(default, deserialize_with = "or_default")]
    disabled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RuleKind(String);

impl Default for RuleKind {
    fn default() -> Self {
        Self("TRANSFORM".to_owned())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct RuleMode(String);

impl Default for RuleMode {
    fn default() -> Self {
        Self("WRITEREAD".to_owned())
    }
}

impl Rule {
    fn fault(&self, modes: [&str; 3]) -> Option<String> {
        let is_named = self.name.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && self.name.chars().all(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '-'))
            && self.name.len() <= RULE_NAME_BYTES_MAX;
        let has_two_directions = self.mode.0 == modes[2];
        if !is_named {
            Some(format!(
                "a name has up to {RULE_NAME_BYTES_MAX} letters, digits, _ and -, and no digit first"
            ))
        } else if self.executor.is_empty() {
            Some("it has no type".to_owned())
        } else if !matches!(self.kind.0.as_str(), "TRANSFORM" | "CONDITION") {
            Some("its kind must be TRANSFORM or CONDITION".to_owned())
        } else if !modes.contains(&self.mode.0.as_str()) {
            Some(format!("its mode must be one of {}", modes.join(", ")))
        } else if !has_two_directions && (self.on_success.contains(',') || self.on_failure.contains(',')) {
            Some(format!("two actions need the mode {}", modes[2]))
        } else {
            None
        }
    }

    fn hash_into(&self, md5: &mut Md5) {
        for text in [&self.name, &self.doc, &self.kind.0, &self.mode.0, &self.executor] {
            md5.update(text);
        }
        md5.update(concatenated(&self.tags));
        hash_pairs(&self.params, md5);
        for text in [&self.expr, &self.on_success, &self.on_failure] {
            md5.update(text);
        }
        if self.disabled {
            md5.update([1u8]);
        }
    }
}
