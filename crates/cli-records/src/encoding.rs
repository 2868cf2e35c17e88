//! Encodes the keys and values that `klamm topic produce` sends by their schemas.

use bytes::Bytes;
use klamm_client::OwnedRecord;
use klamm_registry::client::Encoder;

/// The schemas of keys and values. A part without a schema is sent unchanged.
#[derive(Debug, Default)]
pub struct RecordEncoder {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
    /// The Protobuf message of the values.
    pub message: Option<String>,
}

/// A key or value that does not fit its schema.
#[derive(Debug, thiserror::Error)]
#[error("the {part} of record {number} does not fit its schema: {reason}")]
pub struct EncodeError {
    number: u64,
    part: &'static str,
    reason: String,
}

impl RecordEncoder {
    pub(crate) fn encodes_values(&self) -> bool {
        self.value.is_some()
    }

    /// Encodes record `number`. A missing key and a tombstone stay as they are.
    pub(crate) fn encode(&self, number: u64, record: &mut OwnedRecord) -> Result<(), EncodeError> {
        let parts = [
            ("key", &self.key, None, &mut record.key),
            ("value", &self.value, self.message.as_deref(), &mut record.value),
        ];
        for (part, encoder, message, bytes) in parts {
            let (Some(encoder), Some(bytes)) = (encoder, bytes) else { continue };
            let failure = |reason: String| EncodeError { number, part, reason };
            let json = std::str::from_utf8(bytes).map_err(|_| failure("it is not UTF-8".to_owned()))?;
            *bytes = Bytes::from(encoder.encode(json, message).map_err(|error| failure(error.to_string()))?);
        }
        Ok(())
    }
}
