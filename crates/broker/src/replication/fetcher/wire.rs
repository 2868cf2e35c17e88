//! Converts fetches, errors and bounds between protobuf and the types of `replica`.

use bytes::Bytes;
use klamm_pb::replication::v1 as pb;
use klamm_replica::{FetchError, FollowerFetch};
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};

use crate::partition::PartitionHandle;

/// Identifies the partition of a fetch. It uses the topic id, because a topic may be deleted and created
/// again under the same name.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct PartitionKey {
    pub(crate) topic: TopicId,
    pub(crate) partition: PartitionId,
}

impl PartitionKey {
    pub(crate) fn of(partition: &PartitionHandle) -> Self {
        Self { topic: partition.topic_id(), partition: partition.partition().partition }
    }

    /// The index, in `0..streams`, of the stream that carries this partition's fetches. It never changes.
    pub(crate) fn stream(self, streams: usize) -> usize {
        let [.., b2, b1, b0] = self.topic.0;
        let topic = u32::from_be_bytes([0, b2, b1, b0]);
        topic.wrapping_add(self.partition.0.unsigned_abs()) as usize % streams.max(1)
    }
}

/// A protocol violation by the peer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum WireError {
    #[error("a topic id has {len} bytes, not 16")]
    TopicId { len: usize },
    #[error("the response to fetch {fetch_id} has neither records nor an error")]
    NoOutcome { fetch_id: u64 },
    #[error(
        "the response to fetch {fetch_id} has more than the {size_max} bytes that its first part announced"
    )]
    PartsTooLarge { fetch_id: u64, size_max: usize },
    #[error("the first part of the response to fetch {fetch_id} has no complete batch header")]
    PartTooSmall { fetch_id: u64 },
    #[error("the stream does not start with an open message")]
    NotOpened,
}

pub(crate) fn fetch_to_pb(fetch_id: u64, key: PartitionKey, fetch: &FollowerFetch) -> pb::PartitionFetch {
    pb::PartitionFetch {
        fetch_id,
        topic_id: Bytes::copy_from_slice(&key.topic.0),
        partition_id: key.partition.0,
        broker_epoch: fetch.broker_epoch.0,
        leader_epoch: fetch.leader_epoch.0,
        offset: fetch.offset.0,
        flushed_offset: (fetch.flushed_offset != fetch.offset).then_some(fetch.flushed_offset.0),
        last_epoch: fetch.last_epoch.0,
        log_start_offset: fetch.log_start_offset.0,
        high_watermark: fetch.high_watermark.0,
        bytes_max: None,
        skips_tiered: false,
        lacks_until: fetch.lacks_until.0,
        flushed_start_offset: (fetch.flushed_start_offset != fetch.log_start_offset)
            .then_some(fetch.flushed_start_offset.0),
    }
}

/// The fetch that follows `answered` if the follower appends all records of the response.
pub(crate) fn continued(answered: &FollowerFetch, at: pb::Continuation) -> FollowerFetch {
    FollowerFetch { offset: Offset(at.offset), last_epoch: LeaderEpoch(at.last_epoch), ..*answered }
}

/// Decodes a fetch. Its sender is the broker that opened the stream.
pub(crate) fn fetch_from_pb(
    from: BrokerId,
    fetch: &pb::PartitionFetch,
) -> Result<(PartitionKey, FollowerFetch), WireError> {
    let len = fetch.topic_id.len();
    let topic = <[u8; 16]>::try_from(fetch.topic_id.as_ref()).map_err(|_| WireError::TopicId { len })?;
    let key = PartitionKey { topic: TopicId(topic), partition: PartitionId(fetch.partition_id) };
    let fetch = FollowerFetch {
        broker: from,
        broker_epoch: BrokerEpoch(fetch.broker_epoch),
        leader_epoch: LeaderEpoch(fetch.leader_epoch),
        offset: Offset(fetch.offset),
        flushed_offset: Offset(fetch.flushed_offset.unwrap_or(fetch.offset)),
        last_epoch: LeaderEpoch(fetch.last_epoch),
        log_start_offset: Offset(fetch.log_start_offset),
        flushed_start_offset: Offset(fetch.flushed_start_offset.unwrap_or(fetch.log_start_offset)),
        high_watermark: Offset(fetch.high_watermark),
        lacks_until: Offset(fetch.lacks_until),
    };
    Ok((key, fetch))
}

pub(crate) fn fetch_error_to_pb(error: FetchError) -> pb::FetchError {
    use pb::fetch_error::Reason;
    let reason = match error {
        FetchError::FencedLeaderEpoch { current } => {
            Reason::FencedLeaderEpoch(pb::CurrentLeaderEpoch { leader_epoch: current.0 })
        }
        FetchError::UnknownLeaderEpoch { current } => {
            Reason::UnknownLeaderEpoch(pb::CurrentLeaderEpoch { leader_epoch: current.0 })
        }
        FetchError::NotLeader => Reason::NotLeader(pb::NotLeader {}),
        FetchError::NotReplica => Reason::NotReplica(pb::NotReplica {}),
        FetchError::StaleBrokerEpoch { current } => {
            Reason::StaleBrokerEpoch(pb::CurrentBrokerEpoch { broker_epoch: current.0 })
        }
        FetchError::OffsetOutOfRange { log_start_offset, log_end_offset } => {
            Reason::OffsetOutOfRange(pb::LogBounds {
                log_start_offset: log_start_offset.0,
                log_end_offset: log_end_offset.0,
            })
        }
        FetchError::Diverging { epoch, end_offset, high_watermark } => {
            Reason::Diverging(pb::DivergingEpoch {
                epoch: epoch.0,
                end_offset: end_offset.0,
                high_watermark: high_watermark.0,
            })
        }
        FetchError::LogFailed => Reason::LogFailed(pb::LogFailed {}),
    };
    pb::FetchError { reason: Some(reason) }
}

/// Decodes an error; `None` if this version does not know its kind.
pub(crate) fn fetch_error_from_pb(error: &pb::FetchError) -> Option<FetchError> {
    use pb::fetch_error::Reason;
    Some(match error.reason.as_ref()? {
        Reason::FencedLeaderEpoch(at) => {
            FetchError::FencedLeaderEpoch { current: LeaderEpoch(at.leader_epoch) }
        }
        Reason::UnknownLeaderEpoch(at) => {
            FetchError::UnknownLeaderEpoch { current: LeaderEpoch(at.leader_epoch) }
        }
        Reason::NotLeader(_) => FetchError::NotLeader,
        Reason::NotReplica(_) => FetchError::NotReplica,
        Reason::StaleBrokerEpoch(at) => {
            FetchError::StaleBrokerEpoch { current: BrokerEpoch(at.broker_epoch) }
        }
        Reason::OffsetOutOfRange(bounds) => FetchError::OffsetOutOfRange {
            log_start_offset: Offset(bounds.log_start_offset),
            log_end_offset: Offset(bounds.log_end_offset),
        },
        Reason::Diverging(at) => FetchError::Diverging {
            epoch: LeaderEpoch(at.epoch),
            end_offset: Offset(at.end_offset),
            high_watermark: Offset(at.high_watermark),
        },
        Reason::LogFailed(_) => FetchError::LogFailed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_survives_the_wire() {
        let key = PartitionKey { topic: TopicId([7; 16]), partition: PartitionId(3) };
        let fetch = FollowerFetch {
            broker: BrokerId(2),
            broker_epoch: BrokerEpoch(11),
            leader_epoch: LeaderEpoch(4),
            offset: Offset(100),
            flushed_offset: Offset(95),
            last_epoch: LeaderEpoch::NONE,
            log_start_offset: Offset(10),
            high_watermark: Offset(90),
            flushed_start_offset: Offset(8),
            lacks_until: Offset(20),
        };
        let sent = fetch_to_pb(5, key, &fetch);
        assert_eq!(fetch_from_pb(BrokerId(2), &sent), Ok((key, fetch)));
        let first_version = pb::PartitionFetch { flushed_offset: None, ..sent.clone() };
        let flushed = FollowerFetch { flushed_offset: fetch.offset, ..fetch };
        assert_eq!(fetch_from_pb(BrokerId(2), &first_version), Ok((key, flushed)));
        let cut = pb::PartitionFetch { topic_id: Bytes::from_static(b"short"), ..sent };
        assert_eq!(fetch_from_pb(BrokerId(2), &cut), Err(WireError::TopicId { len: 5 }));
    }

    #[test]
    fn every_refusal_survives_the_wire() {
        let (epoch, offset) = (LeaderEpoch(9), Offset(77));
        for error in [
            FetchError::FencedLeaderEpoch { current: epoch },
            FetchError::UnknownLeaderEpoch { current: epoch },
            FetchError::NotLeader,
            FetchError::NotReplica,
            FetchError::StaleBrokerEpoch { current: BrokerEpoch(8) },
            FetchError::OffsetOutOfRange { log_start_offset: Offset(1), log_end_offset: offset },
            FetchError::Diverging { epoch, end_offset: offset, high_watermark: Offset(5) },
            FetchError::LogFailed,
        ] {
            assert_eq!(fetch_error_from_pb(&fetch_error_to_pb(error)), Some(error));
        }
        assert_eq!(fetch_error_from_pb(&pb::FetchError { reason: None }), None);
    }
}
