//! Finds the schema id of a key or value: in a header of the record, or in front of the data.

use bytes::Bytes;

use crate::id::SchemaId;

/// The name and the value of a record's header.
pub type Header = (Bytes, Option<Bytes>);

/// The key or the value of a record. Each has its own schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    /// The header in which serializers may put the schema id of this part.
    pub fn header_name(self) -> &'static [u8] {
        match self {
            Self::Key => b"__key_schema_id",
            Self::Value => b"__value_schema_id",
        }
    }
}

/// A key or value that names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Framed<'a> {
    pub schema: SchemaId,
    /// The bytes after the schema id. They begin with Protobuf's message indexes, if any. The data follows,
    /// unless the id is in a header.
    pub(crate) indexes: &'a [u8],
    /// The data, if the id is in a header.
    pub(crate) data: Option<&'a [u8]>,
}

impl<'a> Framed<'a> {
    /// Finds the schema id of `bytes`, or returns `None` if it has none. An id in a header takes precedence,
    /// as in Confluent's deserializers.
    pub fn find(part: RecordPart, bytes: &'a [u8], headers: &'a [Header]) -> Option<Self> {
        Self::find_among(part, bytes, headers.iter().map(|(name, value)| (name.as_ref(), value.as_deref())))
    }

    /// Like [`Self::find`], for headers that are borrowed from a batch.
    #[inline]
    pub fn find_among(
        part: RecordPart,
        bytes: &'a [u8],
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Option<Self> {
        let named = headers.filter(|(name, _)| *name == part.header_name()).last();
        if let Some((schema, indexes)) = named.and_then(|(_, value)| SchemaId::split(value?)) {
            return Some(Self { schema, indexes, data: Some(bytes) });
        }
        let (schema, indexes) = SchemaId::split(bytes)?;
        Some(Self { schema, indexes, data: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_in_a_header_comes_first() {
        let guid = Bytes::from([&[1][..], &[7; 16], &[0]].concat());
        let headers = [(Bytes::from_static(b"__value_schema_id"), Some(guid))];
        let bytes = [0, 0, 0, 0, 12, 9];
        let in_header = Framed { schema: SchemaId::Guid([7; 16]), indexes: &[0], data: Some(&bytes) };
        let in_front = Framed { schema: SchemaId::Number(12), indexes: &[9], data: None };
        assert_eq!(Framed::find(RecordPart::Value, &bytes, &headers), Some(in_header));
        assert_eq!(Framed::find(RecordPart::Value, &bytes, &[]), Some(in_front));
        assert_eq!(Framed::find(RecordPart::Key, &bytes, &headers), Some(in_front));
    }
}
