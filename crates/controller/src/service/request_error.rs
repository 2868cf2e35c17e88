//! Encodes errors for gRPC.

use klamm_control::HasErrorCode;
use klamm_pb::controller::v1 as pb;
use klamm_types::ErrorCode;

/// Encodes `error` with the messages of its sources.
pub(super) fn to_request_error<E: HasErrorCode + std::error::Error>(error: &E) -> pb::RequestError {
    let mut message = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        message.push_str(": ");
        message.push_str(&cause.to_string());
        source = cause.source();
    }
    request_error(error.error_code(), message)
}

/// An error code with its message.
pub(super) fn request_error(code: ErrorCode, message: impl Into<String>) -> pb::RequestError {
    let message = message.into();
    // The message about an invalid setting quotes its value.
    let reason = (code != ErrorCode::InvalidConfig).then_some(message.as_str());
    tracing::debug!(%code, reason, "request rejected");
    pb::RequestError { code: code.into(), message }
}

/// The error for a request that cannot be decoded.
pub(super) fn malformed(error: &impl std::fmt::Display) -> pb::RequestError {
    request_error(ErrorCode::InvalidRequest, error.to_string())
}
