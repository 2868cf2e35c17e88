//! Names of brokers, topics, partitions and producers.

use std::fmt;
use std::str::FromStr;

use base64::DecodeError;
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id!(
    /// A node's number in the cluster (`node.id`); valid from 0.
    BrokerId(i32)
);
id!(
    /// A partition's number within its topic; valid from 0.
    PartitionId(i32)
);
id!(
    /// A producer's number, unique in the cluster; valid from 0 (KIP-98).
    ProducerId(i64)
);

impl BrokerId {
    /// The wire value for "no broker" (-1).
    pub const NONE: Self = Self(-1);
}

impl ProducerId {
    /// The wire value for "not idempotent" (-1).
    pub const NONE: Self = Self(-1);
    /// The first id that schema registries use. Clusters assign ids from 0 upwards, and never get this far.
    pub const FIRST_OF_REGISTRIES: Self = Self(1 << 62);
}

/// The highest schema id that a registry reserves or counts from. A higher one is *oversized*: it comes from a
/// mistake, as 2147483647 does. The limit is no round decimal number, so that a mistyped id seldom lies just
/// below it.
pub const SCHEMA_ID_MAX: u32 = (1 << 31) - (1 << 24);

/// A topic's identity: 128 bits drawn when the topic is created, so that a topic deleted and created again
/// under the same name is a different one (KIP-516).
///
/// Its text form is Kafka's: the URL-safe base64 alphabet without padding, 22 characters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[display("{}", BASE64_URL_SAFE_NO_PAD.encode(_0))]
#[debug("TopicId({self})")]
pub struct TopicId(pub [u8; 16]);

/// Identifies a quorum of controllers: 128 random bits, drawn when it was created. If the metadata is lost and the
/// quorum created again, the new one has another id, although its terms and offsets look the same.
///
/// Its text form is that of a [`TopicId`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display, derive_more::Debug)]
#[display("{}", TopicId(*_0))]
#[debug("QuorumId({self})")]
pub struct QuorumId(pub [u8; 16]);

impl FromStr for QuorumId {
    type Err = TopicIdError;

    fn from_str(text: &str) -> Result<Self, TopicIdError> {
        text.parse().map(|TopicId(bits)| Self(bits))
    }
}

/// Why a text is not a [`TopicId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TopicIdError {
    /// The text does not have 22 characters; it has this many.
    #[error("a topic id has 22 characters, not {0}")]
    Length(usize),
    /// The byte at this position is not of the URL-safe base64 alphabet, or has bits past the 128th.
    #[error("character {0} of a topic id is not base64 (URL-safe)")]
    Character(usize),
}

impl TopicId {
    /// The id that no topic has: "unknown" on the wire.
    pub const ZERO: Self = Self([0; 16]);

    const TEXT_LEN: usize = 22;

    /// The id that clients see after the topic was renamed. A topic that returns to a name gets the id that it had
    /// under that name.
    #[must_use]
    pub fn renamed(self, old_name: &str, new_name: &str) -> Self {
        let fnv1a = |name: &str| {
            name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
                (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
            })
        };
        Self((u128::from_be_bytes(self.0) ^ u128::from(fnv1a(old_name) ^ fnv1a(new_name))).to_be_bytes())
    }

    /// Whether both are ids of one topic, which may have been [renamed](Self::renamed). The first half is random.
    pub fn is_same_topic(self, other: Self) -> bool {
        self.0[..8] == other.0[..8]
    }
}

impl FromStr for TopicId {
    type Err = TopicIdError;

    fn from_str(text: &str) -> Result<Self, TopicIdError> {
        if text.len() != Self::TEXT_LEN {
            return Err(TopicIdError::Length(text.len()));
        }
        match BASE64_URL_SAFE_NO_PAD.decode(text) {
            Ok(bytes) => Ok(Self(bytes.try_into().expect("22 characters without padding are 16 bytes"))),
            Err(DecodeError::InvalidByte(at, _)) => Err(TopicIdError::Character(at)),
            // The last character is padding, or has bits past the 128th.
            Err(_) => Err(TopicIdError::Character(Self::TEXT_LEN - 1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_id_reads_what_it_wrote() {
        for id in [TopicId::ZERO, TopicId([0xff; 16]), TopicId(*b"0123456789abcdef")] {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        assert_eq!(TopicId([0xff; 16]).to_string(), "_____________________w");
        assert_eq!(TopicId(*b"0123456789abcdef").to_string(), "MDEyMzQ1Njc4OWFiY2RlZg");
    }

    #[test]
    fn a_bad_topic_id_says_where() {
        assert_eq!("short".parse::<TopicId>(), Err(TopicIdError::Length(5)));
        assert_eq!("AAAAAAAAAA+AAAAAAAAAAA".parse::<TopicId>(), Err(TopicIdError::Character(10)));
        assert_eq!("AAAAAAAAAAAAAAAAAAAAAB".parse::<TopicId>(), Err(TopicIdError::Character(21)));
    }
}
