//! The registry's errors, with the codes and phrases that clients of Confluent's registry expect.

use std::fmt::Display;

use klamm_schema::InvalidSchema;

use super::name::Name;

/// A refused request. The first three digits of the code are the HTTP status.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct RegistryError {
    pub code: u32,
    pub message: String,
}

impl RegistryError {
    pub(crate) fn new(code: u32, message: impl Display) -> Self {
        Self { code, message: message.to_string() }
    }

    /// The HTTP status.
    pub(crate) fn status(&self) -> u16 {
        let status = if self.code > 999 { self.code / 100 } else { self.code };
        u16::try_from(status).unwrap_or(500)
    }

    pub(crate) fn subject_not_found(subject: &Name) -> Self {
        Self::new(40401, format!("Subject '{subject}' not found."))
    }

    pub(crate) fn version_not_found(number: u32) -> Self {
        Self::new(40402, format!("Version {number} not found."))
    }

    pub(crate) fn id_not_found(id: impl Display) -> Self {
        Self::new(40403, format!("Schema {id} not found"))
    }

    pub(crate) fn invalid_schema(reason: impl Display) -> Self {
        Self::new(42201, format!("Invalid schema: {reason}"))
    }

    pub(crate) fn not_permitted(reason: impl Display) -> Self {
        Self::new(42205, reason)
    }
}

impl From<InvalidSchema> for RegistryError {
    fn from(invalid: InvalidSchema) -> Self {
        let code = if invalid.is_too_large { 42209 } else { 42201 };
        Self { code, ..Self::invalid_schema(invalid) }
    }
}
