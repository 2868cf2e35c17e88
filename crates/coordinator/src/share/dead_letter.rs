//! Records that a share group has given up, because a member has rejected them or they were delivered too
//! often. If the group has a dead-letter topic, the broker writes one *dead letter* there for each such
//! record.

use klamm_types::Offset;

/// Why a record was given up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadLetterCause {
    Rejected,
    /// It was delivered `share.delivery.count.limit` times.
    DeliveryLimit,
}

impl DeadLetterCause {
    /// Kafka's text for the header `__dlq.errors.message`.
    pub fn message(self) -> &'static str {
        match self {
            Self::Rejected => "Offset rejected by client.",
            Self::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        }
    }
}

/// The offsets from `first` to `last`, both inclusive, each of which needs a dead letter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DeadLetterRange {
    pub first: Offset,
    pub last: Offset,
    pub delivery_count: i16,
    pub cause: DeadLetterCause,
}
