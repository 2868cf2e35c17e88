//! Parses and checks the names of subjects and contexts.

use std::borrow::Borrow;
use std::sync::Arc;

use super::error::RegistryError;

const DEFAULT_CONTEXT: &str = ".";
/// The context that holds the settings for all contexts without their own.
const GLOBAL_CONTEXT: &str = ".__GLOBAL";
const NAME_BYTES_MAX: usize = 1024;

/// A subject (`orders-value`, `:.test:orders-value`) or a whole context (`:.test:`). The default context is
/// never spelled out, so its own name is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(crate) struct Name(Arc<str>);

/// Splits `:.context:rest` into the context and the rest. Returns `None` if the text names no context.
fn split(text: &str) -> Option<(&str, &str)> {
    let rest = text.strip_prefix(':').filter(|rest| rest.starts_with('.'))?;
    Some(rest.split_once(':').unwrap_or((rest, "")))
}

impl Name {
    pub(crate) fn new(mut text: &str) -> Self {
        while let Some((context, local)) = split(text) {
            if context != DEFAULT_CONTEXT {
                return Self(format!(":{context}:{local}").into());
            }
            text = local;
        }
        Self(text.into())
    }

    /// The context with this name, with or without its dot and colons.
    pub(crate) fn of_context(context: &str) -> Self {
        let context = context.trim_matches(':');
        Self::new(&format!(":.{}:", context.strip_prefix('.').unwrap_or(context)))
    }

    pub(super) fn global() -> Self {
        Self::of_context(GLOBAL_CONTEXT)
    }

    pub(crate) fn is_qualified(text: &str) -> bool {
        split(text).is_some()
    }

    /// Returns the subject that `text` names, taking this name's context as the default.
    pub(crate) fn resolve(&self, text: &str) -> Self {
        if Self::is_qualified(text) || self.is_in_default_context() {
            Self::new(text)
        } else {
            Self(format!(":{}:{text}", self.context()).into())
        }
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the context, such as `.test`, or `.` for the default context.
    pub(crate) fn context(&self) -> &str {
        split(&self.0).map_or(DEFAULT_CONTEXT, |(context, _)| context)
    }

    /// The name within the context.
    pub(crate) fn local(&self) -> &str {
        split(&self.0).map_or(self.as_str(), |(_, local)| local)
    }

    pub(crate) fn is_context(&self) -> bool {
        self.local().is_empty()
    }

    pub(crate) fn is_in_default_context(&self) -> bool {
        self.context() == DEFAULT_CONTEXT
    }

    pub(super) fn is_global(&self) -> bool {
        self.is_context() && self.context() == GLOBAL_CONTEXT
    }

    /// Whether a setting of this subject or context applies to `subject`.
    pub(super) fn covers(&self, subject: &Self) -> bool {
        self == subject || self.is_global() || (self.is_context() && self.context() == subject.context())
    }

    /// Refuses a name that must not get settings.
    pub(super) fn check(&self) -> Result<(), RegistryError> {
        if self.0.len() > NAME_BYTES_MAX {
            Err(self.invalid(&format!("it is longer than {NAME_BYTES_MAX} bytes")))
        } else if self.0.chars().any(char::is_control) {
            Err(self.invalid("it has control characters"))
        } else if matches!(self.local(), "__GLOBAL" | "__EMPTY")
            || self.0.starts_with(":*:")
            || (self.context() == GLOBAL_CONTEXT && !self.is_context())
        {
            Err(self.invalid("it is reserved"))
        } else {
            Ok(())
        }
    }

    /// Refuses a name that must not get versions.
    pub(crate) fn check_subject(&self) -> Result<(), RegistryError> {
        if self.is_context() { Err(self.invalid("it names only a context")) } else { self.check() }
    }

    fn invalid(&self, reason: &str) -> RegistryError {
        let name = self.0.escape_debug();
        RegistryError::new(42208, format!("The specified subject '{name}' is not valid: {reason}."))
    }
}

impl Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}
