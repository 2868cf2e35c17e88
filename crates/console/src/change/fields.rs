//! The values that a request gives to a change.

use axum::extract::RawPathParams;

use crate::failure::Failure;

/// The field in which the confirmation sends back the values of `Preview::pinned`.
const PINNED: &str = "pinned";
/// The fields that belong to the steps, and not to a change.
const RESERVED: [&str; 8] = ["token", "serial", "origin", "seal", PINNED, "step", "confirm", "preview"];

/// The values in the body of a request, its query and its path, in this order of precedence.
#[derive(Clone, Default)]
pub(crate) struct Fields {
    path: Vec<(String, String)>,
    query: Vec<(String, String)>,
    body: Vec<(String, String)>,
}

/// Whether `text` is a date, perhaps with a time of day, without `Z` or an offset.
fn lacks_zone(text: &str) -> bool {
    text.matches('-').count() == 2 && !text.contains(['Z', '+'])
}

impl Fields {
    pub(super) fn new(
        path: &RawPathParams,
        mut query: Vec<(String, String)>,
        body: Vec<(String, String)>,
    ) -> Self {
        query.retain(|(name, _)| body.iter().all(|(sent, _)| sent != name));
        let path = path.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        // A time in a link is in UTC. The form must say so, or the browser would send it back as local time.
        for (_, time) in query.iter_mut().filter(|(name, value)| name == "at" && lacks_zone(value)) {
            *time = format!("{}Z", time.trim());
        }
        Self { path, query, body }
    }

    /// What a browser sends for a form with these values.
    pub(super) fn of_form<'a>(values: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let body = values.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Self { body, ..Self::default() }
    }

    /// Removes the query parameters that the change does not use, and returns their names. Links collect such
    /// parameters in chats and dashboards.
    pub(super) fn drop_unknown_parameters(&mut self, known: &[&str]) -> Vec<String> {
        let is_known = |name: &str| known.contains(&name) || RESERVED.contains(&name);
        self.query.extract_if(.., |(name, _)| !is_known(name)).map(|(name, _)| name).collect()
    }

    /// Fails if a name is not among those of `Change::FIELDS`.
    pub(super) fn check(&self, known: &[&str]) -> Result<(), Failure> {
        let used = self.only(known);
        match self.iter().find(|(name, _)| !RESERVED.contains(name) && !used.has(name)) {
            Some((name, _)) => Err(Failure::form("Form", format!("it does not use the parameter {name}"))),
            None => Ok(()),
        }
    }

    /// The values whose names are among those of `Change::FIELDS`.
    pub(super) fn only(&self, known: &[&str]) -> Self {
        let has_prefix = |name: &str| known.iter().any(|one| one.ends_with('.') && name.starts_with(one));
        let mut fields = self.clone();
        fields.query.retain(|(name, _)| known.contains(&name.as_str()));
        fields.body.retain(|(name, _)| known.contains(&name.as_str()) || has_prefix(name));
        fields
    }

    /// The user's values in a form that depends neither on their order nor on a browser's line ends.
    pub(super) fn digest(&self, except: &[&str]) -> Vec<(&str, String)> {
        let own = self.iter().filter(|(name, _)| !RESERVED.contains(name) && !except.contains(name));
        let own = own.filter(|(_, value)| !value.is_empty());
        let mut values =
            Vec::from_iter(own.map(|(name, value)| (name, value.replace("\r\n", "\n").replace('\r', "\n"))));
        values.sort_unstable();
        values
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

    /// Whether the request is a form that was sent, and not an address that was opened.
    pub(crate) fn is_sent(&self) -> bool {
        !self.body.is_empty()
    }

    /// The first value of a field in the body.
    pub(crate) fn sent(&self, name: &str) -> Option<&str> {
        self.body().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// The value of a parameter of the address that no field has replaced.
    pub(crate) fn addressed(&self, name: &str) -> Option<&str> {
        self.query().find(|(known, value)| *known == name && !value.is_empty()).map(|(_, value)| value)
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
