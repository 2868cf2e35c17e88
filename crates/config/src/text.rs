//! Settings as they are written: files, their encodings, environment variables and units.

pub(crate) mod duration;
pub(crate) mod encoding;
pub(crate) mod environment;
pub(crate) mod host_limits;
pub(crate) mod properties;
pub mod units;
