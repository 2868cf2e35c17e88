//! The id of a schema, and its wire format.

/// How a record names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum SchemaId {
    Number(u32),
    #[display("{}", uuid::Uuid::from_bytes(*_0))]
    Guid([u8; 16]),
}

impl SchemaId {
    /// The bytes that precede the data in a key or value: the inverse of [`Self::split`].
    pub fn prefix(self) -> Vec<u8> {
        match self {
            Self::Number(id) => [&[0][..], &id.to_be_bytes()].concat(),
            Self::Guid(guid) => [&[1][..], &guid].concat(),
        }
    }

    /// Splits `bytes` into a schema id and the rest. The wire format is a 0 followed by a 32-bit number, or a
    /// 1 followed by a GUID.
    #[inline]
    pub fn split(bytes: &[u8]) -> Option<(Self, &[u8])> {
        match bytes {
            // Ids begin at 1. These bytes are more likely the start of a small 64-bit number without a
            // schema.
            [0, 0, 0, 0, 0, ..] => None,
            [0, a, b, c, d, data @ ..] => Some((Self::Number(u32::from_be_bytes([*a, *b, *c, *d])), data)),
            [1, rest @ ..] => rest.split_first_chunk::<16>().map(|(guid, data)| (Self::Guid(*guid), data)),
            _ => None,
        }
    }
}
