//! Allocates producer ids (KIP-730).

use klamm_metadata::{MetadataImage, MetadataRecord};
use klamm_types::{BrokerEpoch, BrokerId, ErrorCode, ProducerId};

use crate::{ControlResult, HasErrorCode};

/// The number of ids per block.
pub const PRODUCER_ID_BLOCK: i32 = 1_000;

/// Ids `first .. first + length`, reserved for one broker whether it uses them or not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub length: i32,
}

/// Why no block was allocated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProducerIdError {
    #[error("broker {broker} is not registered under epoch {epoch}")]
    StaleBrokerEpoch {
        broker: BrokerId,
        /// The epoch in the request.
        epoch: BrokerEpoch,
    },
    /// `UNKNOWN_SERVER_ERROR`: fewer than a block of the 2^63 ids are left.
    #[error("producer ids are exhausted at {end}")]
    Exhausted {
        /// The first free id.
        end: ProducerId,
    },
}

impl HasErrorCode for ProducerIdError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
            Self::Exhausted { .. } => ErrorCode::UnknownServerError,
        }
    }
}

/// Decisions about producer ids, on one image.
#[derive(Clone, Copy, Debug)]
pub struct ProducerIdControl<'a> {
    image: &'a MetadataImage,
}

impl<'a> ProducerIdControl<'a> {
    /// Decisions on `image`, which must be the newest one.
    pub fn new(image: &'a MetadataImage) -> Self {
        Self { image }
    }

    /// Allocates the next block to `broker`. A repeated call gets another block; the first stays unused,
    /// which is harmless.
    pub fn allocate(
        &self,
        broker: BrokerId,
        epoch: BrokerEpoch,
    ) -> Result<ControlResult<ProducerIdBlock>, ProducerIdError> {
        if self.image.cluster.broker(broker).is_none_or(|known| known.epoch != epoch) {
            return Err(ProducerIdError::StaleBrokerEpoch { broker, epoch });
        }
        let first = self.image.producer_ids.end();
        let end = first.0.checked_add(i64::from(PRODUCER_ID_BLOCK)).map(ProducerId);
        let end = end.ok_or(ProducerIdError::Exhausted { end: first })?;
        let block = ProducerIdBlock { first, length: PRODUCER_ID_BLOCK };
        let record = MetadataRecord::ProducerIdsAllocated { broker, epoch, end };
        Ok(ControlResult::atomic(vec![record], block))
    }
}
