//! The settings of tiered storage.
