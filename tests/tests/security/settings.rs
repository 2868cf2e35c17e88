//! Defaults, mistakes and secrets in the settings.

pub(crate) mod compose;
pub(crate) mod defaults;
pub(crate) mod mistakes;
pub(crate) mod providers;
