//! What a node shows of itself: its log, its metrics and its health.

pub(crate) mod admin_http;
pub(crate) mod log_writer;
pub(crate) mod metrics;
pub(crate) mod overload;
pub(crate) mod telemetry;
pub(crate) mod throttling;
