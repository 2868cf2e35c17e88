//! One request as a handler sees it: its parameters, its caller's rights, and access to a current state.
//!
//! The `State` has the schemas as far as this node has read the registry's topic. To *catch up* is to read
//! that topic to its end.

use std::collections::BTreeSet;

use axum::body::Bytes;
use axum::extract::Query;
use axum::http::Uri;
use tokio::sync::OnceCell;

use crate::access::{Caller, Operation};
use crate::state::{Deleted, Name, RegistryError, Selector, State, Submission, Version};
use crate::store::Store;

pub(super) struct Call {
    pub store: Store,
    pub caller: Caller,
    /// The context that the path names, if it starts with `/contexts/NAME/`.
    context: Option<Name>,
    query: Vec<(String, String)>,
    body: Bytes,
    caught_up: OnceCell<Result<(), RegistryError>>,
}

impl Call {
    pub(super) fn new(
        store: Store,
        caller: Caller,
        context: Option<Name>,
        uri: &Uri,
        body: Bytes,
    ) -> Result<Self, RegistryError> {
        let Query(query) = Query::try_from_uri(uri).map_err(|error| RegistryError::new(400, error))?;
        Ok(Self { store, caller, context, query, body, caught_up: OnceCell::new() })
    }

    pub(super) fn parameters<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.parameters(name).any(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(super) fn deleted(&self) -> Deleted {
        if self.flag("deleted") { Deleted::Included } else { Deleted::Hidden }
    }

    /// Returns which versions a list shows, for the routes that also accept `deletedOnly`.
    pub(super) fn listed(&self) -> Deleted {
        if self.flag("deletedOnly") { Deleted::Only } else { self.deleted() }
    }

    pub(super) fn wants_format(&self, wanted: &str) -> bool {
        self.parameters("format").any(|format| format.eq_ignore_ascii_case(wanted))
    }

    /// Returns the part of a list that `offset` and `limit` ask for. A negative limit means no limit.
    pub(super) fn page<T>(&self, mut items: Vec<T>) -> Result<Vec<T>, RegistryError> {
        let count = |name: &str| {
            let Some(text) = self.parameters(name).next() else { return Ok(None) };
            match text.parse::<i64>() {
                Ok(number) => Ok(usize::try_from(number).ok()),
                Err(_) => Err(RegistryError::new(400, format!("The parameter {name} is not a number"))),
            }
        };
        items.drain(..count("offset")?.unwrap_or(0).min(items.len()));
        items.truncate(count("limit")?.unwrap_or(usize::MAX));
        Ok(items)
    }

    /// Returns a parameter that names a subject, or the start of one, qualified with the context of the path.
    pub(super) fn qualified(&self, name: &str) -> Option<String> {
        let text = self.parameters(name).next();
        match &self.context {
            Some(context) if !text.is_some_and(Name::is_qualified) => {
                let text = text.unwrap_or_default();
                Some(format!(":{}:{}", context.context(), text.strip_prefix(":*:").unwrap_or(text)))
            }
            _ => text.map(str::to_owned),
        }
    }

    /// Returns the prefix of the subjects to list. The default matches all subjects in all contexts.
    pub(super) fn prefix(&self) -> String {
        self.qualified("subjectPrefix").unwrap_or_else(|| ":*:".to_owned())
    }

    /// The subject or the context that a segment of the path names.
    pub(super) fn name(&self, segment: &str) -> Name {
        self.context.as_ref().map_or_else(|| Name::new(segment), |context| context.resolve(segment))
    }

    /// Returns the subject that a segment of the path leads to, if the caller may do `operation` with it.
    pub(super) async fn subject(&self, segment: &str, operation: Operation) -> Result<Name, RegistryError> {
        let subject = self.unchecked_subject(segment).await;
        self.caller.require(operation, Some(subject.as_str())).await?;
        Ok(subject)
    }

    /// Returns the subject that a segment of the path leads to, following an alias. It does not check the
    /// caller's rights.
    pub(super) async fn unchecked_subject(&self, segment: &str) -> Name {
        // Catch up first, since a stale state may lack the alias.
        let _ = self.catch_up().await;
        self.store.read().settings().follow_alias(self.name(segment))
    }

    /// Fails unless the caller may read the subject, or a schema that refers to this version of it. The
    /// second case is needed because records cannot be decoded without the references of their schema.
    pub(super) async fn require_version(
        &self,
        subject: &Name,
        number: Option<u32>,
    ) -> Result<(), RegistryError> {
        if !self.caller.readable(vec![subject.to_string()]).await?.is_empty() {
            return Ok(());
        }
        if let Some(number) = number {
            let used = subject.clone();
            let dependent = move |state: &State| {
                let version = state.version(&used, Selector::Number(number), Deleted::Included);
                Ok(version.map(|version| state.dependent_subjects(version)).unwrap_or_default())
            };
            let dependents = self.ask_blocking(dependent).await?;
            if !dependents.is_empty() && !self.caller.readable(dependents).await?.is_empty() {
                return Ok(());
            }
        }
        self.caller.require(Operation::Read, Some(subject.as_str())).await
    }

    /// Leaves out the versions of subjects that the caller may not read.
    pub(super) async fn readable(&self, mut versions: Vec<Version>) -> Result<Vec<Version>, RegistryError> {
        let mut names: Vec<String> = versions.iter().map(|version| version.subject.to_string()).collect();
        names.dedup();
        let count = names.len();
        let names = self.caller.readable(names).await?;
        if names.len() < count {
            let names = BTreeSet::from_iter(names);
            versions.retain(|version| names.contains(version.subject.as_str()));
        }
        Ok(versions)
    }

    /// The body without a byte-order mark. Its content type is not checked, since some clients send none.
    pub(super) fn body(&self) -> &[u8] {
        self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body)
    }

    /// Parses the schema in the body. The caller must be allowed to read its references, since error messages
    /// quote them.
    pub(super) async fn submission(&self, subject: &Name) -> Result<Submission, RegistryError> {
        let submission: Submission = serde_json::from_slice(self.body()).map_err(|error| {
            RegistryError::invalid_schema(format!(
                "the body must be JSON with the schema as a string: {error}"
            ))
        })?;
        let referenced = submission.references.iter().map(|reference| reference.target(subject));
        for (name, number) in referenced.collect::<BTreeSet<_>>() {
            self.require_version(&name, Some(number)).await?;
        }
        Ok(Submission { normalize: self.flag("normalize"), force: self.flag("force"), ..submission })
    }

    /// Reads the topic to its end, at most once per request.
    pub(super) async fn catch_up(&self) -> Result<(), RegistryError> {
        self.caught_up.get_or_init(|| self.store.catch_up()).await.clone()
    }

    /// Looks up something that never changes once it exists. The topic is read to its end only if the first
    /// attempt fails.
    pub(super) async fn find<T>(
        &self,
        ask: impl Fn(&State) -> Result<T, RegistryError>,
    ) -> Result<T, RegistryError> {
        if let Ok(found) = ask(&self.store.read()) {
            return Ok(found);
        }
        self.catch_up().await?;
        ask(&self.store.read())
    }

    /// Looks up something that can change, after reading the topic to its end.
    pub(super) async fn ask<T>(
        &self,
        ask: impl FnOnce(&State) -> Result<T, RegistryError>,
    ) -> Result<T, RegistryError> {
        let caught_up = self.catch_up().await;
        unless_stale(caught_up, ask(&self.store.read()))
    }

    /// Like [`Self::ask`], but on a thread that may block, for questions that parse schemas or scan all
    /// subjects.
    pub(super) async fn ask_blocking<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&State) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let caught_up = self.catch_up().await;
        let store = self.store.clone();
        unless_stale(caught_up, blocking(move || ask(&store.read())).await)
    }
}

/// Replaces a 404 by the error of catching up, if there was one. A registry that cannot reach its topic
/// serves what it has, but must not claim that something is missing.
fn unless_stale<T>(
    caught_up: Result<(), RegistryError>,
    result: Result<T, RegistryError>,
) -> Result<T, RegistryError> {
    match (caught_up, result) {
        (Err(unreachable), Err(error)) if error.status() == 404 => Err(unreachable),
        (_, result) => result,
    }
}

/// Runs `work` off the async threads.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RegistryError> + Send + 'static,
) -> Result<T, RegistryError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| RegistryError::new(500, error))?
}
