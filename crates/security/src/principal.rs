//! The identity of a client.

use std::sync::Arc;

/// An authenticated user, shown as `User:alice`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, derive_more::Display)]
#[display("{}:{name}", Self::TYPE)]
pub struct Principal {
    name: Arc<str>,
}

impl Principal {
    /// The type that all principals have, as in Kafka.
    pub const TYPE: &'static str = "User";

    pub fn user(name: &str) -> Self {
        Self { name: name.into() }
    }

    /// A client that did not authenticate.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// The name without the type.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl Default for Principal {
    fn default() -> Self {
        Self::anonymous()
    }
}
