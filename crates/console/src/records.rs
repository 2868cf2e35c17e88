//! Finds records, and turns their keys and values into text.

pub(crate) mod decode;
pub(crate) mod export;
pub(crate) mod filter;
#[cfg(test)]
mod fixtures;
mod matcher;
pub(crate) mod origin;
pub(crate) mod scan;
