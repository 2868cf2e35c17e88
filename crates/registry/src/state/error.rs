//! Refusals, with the codes and the phrases that clients of Confluent's registry match.

use std::fmt::Display;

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
}
