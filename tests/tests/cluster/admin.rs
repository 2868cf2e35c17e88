//! The commands and metrics of operators.

pub(crate) mod features;
pub(crate) mod lag;
pub(crate) mod quotas;
pub(crate) mod verbs;
