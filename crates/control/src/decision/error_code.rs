//! Errors by their names in Kafka.

use klamm_types::ErrorCode;

/// An error type that maps to Kafka's errors. Each variant documents its mapping.
pub trait HasErrorCode {
    fn error_code(&self) -> ErrorCode;
}
