//! Finds records, and turns their keys and values into text.

pub(crate) mod decode;
pub(crate) mod filter;
pub(crate) mod scan;
