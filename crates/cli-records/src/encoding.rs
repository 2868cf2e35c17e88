//! Encodes the keys and values that `klamm topic produce` sends by their schemas.

use bytes::Bytes;
use klamm_client::OwnedRecord;
use klamm_registry::client::Encoder;
use klamm_schema::{NotJson, RecordPlace};

/// The schemas of keys and values. A part without a schema is sent unchanged.
#[derive(Debug, Default)]
pub struct RecordEncoder {
    pub key: Option<Encoder>,
    pub value: Option<Encoder>,
    /// The Protobuf message of the values.
    pub message: Option<String>,
}

/// Why a record cannot be encoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodeError {
    #[error(transparent)]
    NotJson(#[from] NotJson),
    #[error("the {part} of {place} is not UTF-8")]
    NotUtf8 { place: RecordPlace, part: &'static str },
    #[error("the {part} of {place} does not fit its schema: {reason}")]
    Mismatch { place: RecordPlace, part: &'static str, reason: klamm_schema::EncodeError },
}

impl RecordEncoder {
    pub(crate) fn encodes_values(&self) -> bool {
        self.value.is_some()
    }

    /// Encodes the record at `place`. A missing key and a tombstone stay as they are.
    pub(crate) fn encode(&self, place: RecordPlace, record: &mut OwnedRecord) -> Result<(), EncodeError> {
        let parts = [
            ("key", &self.key, None, &mut record.key),
            ("value", &self.value, self.message.as_deref(), &mut record.value),
        ];
        for (part, encoder, message, bytes) in parts {
            let (Some(encoder), Some(bytes)) = (encoder, bytes) else { continue };
            let json = std::str::from_utf8(bytes).map_err(|_| EncodeError::NotUtf8 { place, part })?;
            let encoded = encoder.encode(json, message);
            *bytes = Bytes::from(encoded.map_err(|reason| EncodeError::Mismatch { place, part, reason })?);
        }
        Ok(())
    }
}
