//! The values that a request gives to a change.

use axum::extract::RawPathParams;

/// The field in which the confirmation sends back the values of `Preview::pinned`.
pub(super) const PINNED: &str = "pinned";

/// The values in the body of a request, its query and its path, in this order of precedence.
#[derive(Clone, Default)]
pub(crate) struct Fields {
    path: Vec<(String, String)>,
    query: Vec<(String, String)>,
    body: Vec<(String, String)>,
}

impl Fields {
    pub(super) fn new(
        path: &RawPathParams,
        mut query: Vec<(String, String)>,
        body: Vec<(String, String)>,
    ) -> Self {
        query.retain(|(name, _)| body.iter().all(|(sent, _)| sent != name));
        let path = path.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { path, query, body }
    }

    /// The same values for a new preview.
    pub(super) fn unpinned(&self) -> Self {
        let mut fields = self.clone();
        fields.query.retain(|(name, _)| name != PINNED);
        fields.body.retain(|(name, _)| name != PINNED);
        fields
    }

    pub(super) fn query(&self) -> impl Iterator<Item = (&str, &str)> {
        self.query.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The values in the body, which only our own forms can send. Any page can make a browser send a query.
    pub(crate) fn body(&self) -> impl Iterator<Item = (&str, &str)> {
        self.body.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The values of the body and the query.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.body.iter().chain(&self.query).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.iter().any(|(known, _)| known == name)
    }

    /// The first value of a field; empty if there is none.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.iter().find(|(known, _)| *known == name).map_or_else(|| self.path(name), |(_, value)| value)
    }

    pub(crate) fn trimmed(&self, name: &str) -> &str {
        self.get(name).trim()
    }

    /// The value without surrounding spaces, unless it is empty.
    pub(crate) fn given(&self, name: &str) -> Option<&str> {
        Some(self.trimmed(name)).filter(|value| !value.is_empty())
    }

    pub(crate) fn all(&self, name: &str) -> Vec<&str> {
        self.iter().filter(|(known, _)| *known == name).map(|(_, value)| value).collect()
    }

    /// A part of the path, which a field of the same name cannot replace.
    pub(crate) fn path(&self, name: &str) -> &str {
        self.path.iter().find(|(known, _)| known == name).map_or("", |(_, value)| value)
    }

    /// What the confirmed preview has pinned; `None` before the confirmation.
    pub(crate) fn pinned(&self) -> Option<&str> {
        self.given(PINNED)
    }
}
