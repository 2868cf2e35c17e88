//! Requests and responses without their types, so that the code that sends and retries them is compiled only once.

use bytes::Bytes;
use klamm_protocol::messages::ApiVersionsResponse;
use klamm_protocol::{
    ApiKey, ApiMessage, ApiRequest, Budget, EncodeError, ErrorCode, Reader, Writer, decode_response_header,
};

use crate::NodeAddress;
use crate::error::ClientError;

/// A request of any API.
pub(crate) trait AnyRequest: Sync {
    fn key(&self) -> ApiKey;

    fn write(&self, version: i16, writer: &mut Writer) -> Result<(), EncodeError>;
}

impl<R: ApiRequest> AnyRequest for R {
    fn key(&self) -> ApiKey {
        R::KEY
    }

    fn write(&self, version: i16, writer: &mut Writer) -> Result<(), EncodeError> {
        self.encode_into(version, writer)
    }
}

/// A response that has arrived and is not decoded yet.
pub(crate) struct ResponseFrame {
    pub(super) bytes: Bytes,
    pub(super) endpoint: NodeAddress,
    pub(super) api: ApiKey,
    pub(super) version: i16,
}

impl ResponseFrame {
    /// Decodes the response. `A` must be the response type of the request.
    pub(crate) fn decode<A: ApiMessage>(self) -> Result<A, ClientError> {
        let Self { bytes, endpoint, api, version } = self;
        let mut reader = Reader::shared(&bytes, Budget::for_response(bytes.len()));
        let decoded = match decode_response_header(api, version, &mut reader) {
            Ok(_) => A::decode_whole(version, reader),
            Err(error) => Err(error),
        };
        decoded.map_err(|source| ClientError::Decode { endpoint, api, source })
    }

    /// Decodes the response to ApiVersions, which has version 0 if the broker does not support the requested one.
    pub(super) fn decode_versions(mut self) -> Result<ApiVersionsResponse, ClientError> {
        // In every version, the response starts with the correlation id and the error code.
        let code = self.bytes.get(4..6).and_then(|bytes| bytes.first_chunk::<2>()).copied();
        if code.map(i16::from_be_bytes) == Some(ErrorCode::UnsupportedVersion.code()) {
            self.version = 0;
        }
        self.decode()
    }
}
