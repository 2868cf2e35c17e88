//! What the generated examples of all formats share: their placeholder values, and the limit on their size.

use crate::json::{Json, Value};

pub(crate) const TEXT: &str = "text";
pub(crate) const DATE: &str = "2026-01-31";
pub(crate) const TIME_OF_DAY: &str = "12:30:00";
pub(crate) const LOCAL_TIME: &str = "2026-01-31T12:30:00";
pub(crate) const INSTANT: &str = "2026-01-31T12:30:00Z";
pub(crate) const DURATION: &str = "PT1H30M";
pub(crate) const UUID: &str = "123e4567-e89b-42d3-a456-426614174000";

/// The most objects and arrays inside each other.
pub(crate) const DEPTH_MAX: usize = 24;

/// The bytes that an example may still take. A few types that use each other twice describe a huge value.
pub(crate) struct Budget(usize);

impl Budget {
    pub(crate) fn new() -> Self {
        Self(64 << 10)
    }

    /// Pays for one value with `bytes` of text. Returns `None` once the budget is used up.
    pub(crate) fn spend(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.saturating_sub(bytes.saturating_add(16));
        (self.0 > 0).then_some(())
    }
}

pub(crate) fn string(text: &str) -> Json {
    Value::String(text.to_owned()).into()
}

pub(crate) fn number(text: &str) -> Json {
    Value::Number(text.to_owned()).into()
}

#[cfg(test)]
#[path = "example_test.rs"]
mod tests;
