//! What all decisions share: how their records are collected and returned, their errors, their randomness.

pub(crate) mod draft;
pub(crate) mod error_code;
pub(crate) mod randomness;
pub(crate) mod result;
