//! Encodes the keys and values that `klamm topic produce` sends by their schemas.

use bytes::Bytes;
use klamm_client::OwnedRecord;
use klamm_registry::client::Encoder;
use klamm_schema::{NotJson, RecordPart, RecordPlace, SchemaFormat};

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
    #[error("the value of {place} was written with another message type of the Protobuf schema")]
    OtherMessage { place: RecordPlace },
}

impl RecordEncoder {
    pub(crate) fn encodes_values(&self) -> bool {
        self.value.is_some()
    }

    /// Encodes the record at `place`. A missing key and a tombstone stay as they are. A value that was decoded from
    /// `former_value` must keep its message.
    pub(crate) fn encode(
        &self,
        place: RecordPlace,
        record: &mut OwnedRecord,
        former_value: Option<Bytes>,
    ) -> Result<(), EncodeError> {
        let is_id_of = |part: RecordPart, name: &Bytes| name == part.header_name();
        let header = record.headers.iter().rfind(|(name, _)| is_id_of(RecordPart::Value, name));
        let former = former_value.map(|value| header.and_then(|(_, id)| id.clone()).unwrap_or(value));
        let parts = [
            ("key", RecordPart::Key, &self.key, None, &mut record.key),
            ("value", RecordPart::Value, &self.value, self.message.as_deref(), &mut record.value),
        ];
        for (part, kind, encoder, message, bytes) in parts {
            let (Some(encoder), Some(bytes)) = (encoder, bytes) else { continue };
            let json = std::str::from_utf8(bytes).map_err(|_| EncodeError::NotUtf8 { place, part })?;
            let encoded = encoder.encode(json, message);
            *bytes = Bytes::from(encoded.map_err(|reason| EncodeError::Mismatch { place, part, reason })?);
            // The id is now in front of the data. Readers would prefer the one in a header.
            record.headers.retain(|(name, _)| !is_id_of(kind, name));
        }
        let is_protobuf =
            self.value.as_ref().is_some_and(|one| one.schema().format() == SchemaFormat::Protobuf);
        match former.zip(record.value.as_ref()) {
            Some((former, value)) if is_protobuf && message_indexes(&former) != message_indexes(value) => {
                Err(EncodeError::OtherMessage { place })
            }
            _ => Ok(()),
        }
    }
}

/// The message indexes after a schema id: twice their number, and then at least a byte for each.
pub(crate) fn message_indexes(framed: &[u8]) -> Option<&[u8]> {
    let after_id = framed.get(if framed.first() == Some(&0) { 5 } else { 17 }..)?;
    after_id.get(..=usize::from(after_id.first()? / 2))
}
