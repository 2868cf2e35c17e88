//! A state with its topic. After every decision the topic is compacted and replayed, and must give the same
//! state.

mod deletion;
mod loss;
mod random;
mod registration;
mod settings;
mod takeover;

use std::collections::BTreeMap;
use std::fmt::Debug;

use serde_json::{Value, json};

use super::record::Key;
use super::replay::Skipped;
use super::{Config, Decision, Deleted, Mode, Name, Record, RegistryError, State, Submission, Version};

#[derive(Default)]
struct Registry {
    topic: Vec<Record>,
    state: State,
}

impl Registry {
    /// Takes over a topic, and makes a first change.
    fn taking_over(records: &[(&str, Option<Value>)]) -> Self {
        let mut registry = Self::default();
        for (key, value) in records {
            let value = value.as_ref().map(|value| value.to_string().into_bytes());
            registry.append(Record { key: key.as_bytes().to_vec(), value });
        }
        registry.repair();
        registry
    }

    fn repair(&mut self) {
        let noop = Record { key: Key::Noop.to_bytes(), value: None };
        self.decide(|_| Ok(Decision { records: vec![noop], outcome: () })).unwrap();
        assert_eq!(self.state.repairs(), []);
    }

    fn append(&mut self, record: Record) {
        let result = self.state.apply(&record.key, record.value.as_deref());
        assert!(matches!(result, Ok(()) | Err(Skipped::IdUsedTwice { .. })), "{result:?}");
        self.topic.push(record);
    }

    fn decide<T>(
        &mut self,
        decide: impl FnOnce(&State) -> Result<Decision<T>, RegistryError>,
    ) -> Result<T, RegistryError> {
        let Decision { records, outcome } = self.state.with_repairs(decide(&self.state)?);
        for record in records {
            self.append(record);
        }
        assert_eq!(visible(&replayed(&compacted(&self.topic, self.topic.len()))), visible(&self.state));
        Ok(outcome)
    }

    /// Starts again from the compacted topic.
    fn restart(&mut self) {
        self.topic = compacted(&self.topic, self.topic.len());
        self.state = replayed(&self.topic);
    }

    fn submit(&mut self, subject: &str, submission: Submission) -> Result<Version, RegistryError> {
        self.decide(|state| state.register(&Name::new(subject), submission))
    }

    /// Returns the id and the version.
    fn register(&mut self, subject: &str, body: Value) -> Result<(u32, u32), RegistryError> {
        self.submit(subject, submission(body)).map(|version| (version.id, version.number))
    }

    fn look_up(&self, subject: &str, body: Value) -> Result<(u32, u32), RegistryError> {
        let found = self.state.look_up(&Name::new(subject), submission(body), Deleted::Hidden);
        found.map(|version| (version.id, version.number))
    }

    fn configure(&mut self, scope: &str, config: Value) -> Result<(), RegistryError> {
        let config: Config = serde_json::from_value(config).unwrap();
        self.decide(|state| state.set_config(&Name::new(scope), config))
    }

    fn set_mode(&mut self, scope: &str, mode: Mode) -> Result<(), RegistryError> {
        self.decide(|state| state.set_mode(&Name::new(scope), mode, false))
    }

    fn soft_delete(&mut self, subject: &str, version: &str) -> Result<u32, RegistryError> {
        self.decide(|state| state.soft_delete_version(&Name::new(subject), version.parse()?))
    }

    fn hard_delete(&mut self, subject: &str, version: &str) -> Result<u32, RegistryError> {
        self.decide(|state| state.hard_delete_version(&Name::new(subject), version.parse()?))
    }

    fn soft_delete_subject(&mut self, subject: &str) -> Result<Vec<u32>, RegistryError> {
        self.decide(|state| state.soft_delete_subject(&Name::new(subject)))
    }

    fn hard_delete_subject(&mut self, subject: &str) -> Result<Vec<u32>, RegistryError> {
        self.decide(|state| state.hard_delete_subject(&Name::new(subject)))
    }

    fn numbers(&self, subject: &str, deleted: Deleted) -> Vec<u32> {
        let versions = self.state.versions(&Name::new(subject), deleted).unwrap_or_default();
        versions.iter().map(|version| version.number).collect()
    }

    fn text_of(&self, id: u32) -> Option<&str> {
        self.state.by_id(id, None).map(|version| &*version.content.text)
    }
}

/// The topic after the records before `end` were compacted, and their tombstones have expired.
fn compacted(topic: &[Record], end: usize) -> Vec<Record> {
    let last: BTreeMap<&[u8], usize> = topic[..end].iter().map(|record| &*record.key).zip(0..).collect();
    let is_kept = |index: usize, record: &Record| {
        index >= end || (record.value.is_some() && last[&*record.key] == index)
    };
    topic
        .iter()
        .enumerate()
        .filter(|(index, record)| is_kept(*index, record))
        .map(|(_, kept)| kept.clone())
        .collect()
}

fn replayed(topic: &[Record]) -> State {
    let mut state = State::default();
    for record in topic {
        let result = state.apply(&record.key, record.value.as_deref());
        assert!(matches!(result, Ok(()) | Err(Skipped::IdUsedTwice { .. })), "{result:?}");
    }
    state
}

/// All that requests can find out about a state.
fn visible(state: &State) -> impl Debug + PartialEq + use<> {
    let keys = |versions: &mut dyn Iterator<Item = &Version>| {
        let mut keys: Vec<_> = versions.map(Version::key).collect();
        keys.sort();
        keys
    };
    let describe = |version: &Version| {
        let context = version.subject.context();
        let by_id = state.content_of(context, version.id).cloned();
        let by_guid: Vec<_> = state.by_guid(version.content.guid).map(|first| first.id).collect();
        let sharing = keys(&mut state.versions_with_id(context, version.id));
        (version.clone(), version.content.guid, by_id, by_guid, sharing, keys(&mut state.referrers(version)))
    };
    let versions: Vec<_> = state.subjects_matching(":*:").into_iter().flatten().map(describe).collect();
    let highest = state.contexts.iter().map(|(name, context)| (name.clone(), context.highest_id));
    let highest: Vec<_> = highest.filter(|(_, id)| *id > 0).collect();
    let contexts = state.context_names().join(" ");
    (versions, highest, contexts, state.settings.clone(), state.counts())
}

fn submission(body: Value) -> Submission {
    serde_json::from_value(body).unwrap()
}

/// The text of an Avro record with fields of the type int. A field whose name ends with `?` has a default.
fn record_text(fields: &[&str]) -> String {
    let field = |name: &&str| match name.strip_suffix('?') {
        Some(name) => format!(r#"{{"name":"{name}","type":"int","default":0}}"#),
        None => format!(r#"{{"name":"{name}","type":"int"}}"#),
    };
    let fields: Vec<_> = fields.iter().map(field).collect();
    format!(r#"{{"type":"record","name":"R","fields":[{}]}}"#, fields.join(","))
}

fn record(fields: &[&str]) -> Value {
    json!({ "schema": record_text(fields) })
}

/// A record named `name` that uses the record named `used`.
fn referrer(name: &str, used: &str, subject: &str, version: i32) -> Value {
    let text = format!(r#"{{"type":"record","name":"{name}","fields":[{{"name":"used","type":"{used}"}}]}}"#);
    json!({ "schema": text, "references": [{ "name": used, "subject": subject, "version": version }] })
}

/// `body` with further fields.
fn with(mut body: Value, fields: Value) -> Value {
    let Value::Object(fields) = fields else { panic!("not an object") };
    body.as_object_mut().unwrap().extend(fields);
    body
}

#[track_caller]
fn code<T: Debug>(result: Result<T, RegistryError>) -> u32 {
    result.unwrap_err().code
}
