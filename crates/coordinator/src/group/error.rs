//! The error with which groups of any type reject a request.

use klamm_protocol::ErrorCode;

/// An error code with a message for the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ApiError {
    pub code: ErrorCode,
    pub message: String,
}

/// The maximum length of an error message. Messages quote names and expressions of the request, which may be
/// as long as a string of the protocol can be.
const MESSAGE_LEN_MAX: usize = 1_000;

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_LEN_MAX));
        Self { code, message }
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.message())
    }
}
