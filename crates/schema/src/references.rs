//! How a caller passes the other schemas that a schema uses. This crate never fetches them itself.

use std::collections::BTreeMap;

/// The texts of the schemas that a schema uses, directly or indirectly, by the name of their reference.
pub type References = BTreeMap<String, String>;
