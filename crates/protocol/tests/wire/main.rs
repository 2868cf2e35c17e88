//! Tests the generated code against the listing and malformed input.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod encoding;
mod hostile;
mod recode;
mod records;
mod round_trip;
