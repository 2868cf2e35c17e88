//! Builds the response to the fetch of one partition.

use std::time::Duration;

use bytes::Bytes;
use klamm_pb::replication::v1 as pb;
use klamm_record::Batches;
use klamm_replica::{FetchBounds, FetchError, FollowerFetch};
use klamm_types::Offset;

use crate::replication::fetcher::wire::fetch_error_to_pb;

/// How long a response without records may wait to be sent together with others.
pub(super) const BOUNDS_LINGER: Duration = Duration::from_millis(5);

/// How long a high watermark may wait if no consumer reads from followers. The next records often take it along.
///
/// Below `min.insync.replicas`, a new leader cannot raise the watermark that it has received. So a follower that would
/// be left there by the loss of this leader gets it soon.
pub(super) fn watermark_linger(in_sync: usize, min_in_sync: usize) -> Duration {
    if in_sync > min_in_sync { Duration::from_millis(50) } else { BOUNDS_LINGER }
}

/// What a response to a fetch could contain now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FetchReadiness {
    Records,
    /// A higher high watermark or log start that the follower can take over without records.
    Bounds,
    Nothing,
}

/// Compares the bounds with what the follower already has according to its fetch.
pub(super) fn readiness(bounds: &FetchBounds, fetch: &FollowerFetch) -> FetchReadiness {
    if bounds.log_end_offset > fetch.offset {
        return FetchReadiness::Records;
    }
    let high_watermark = bounds.high_watermark.min(fetch.flushed_offset).max(fetch.high_watermark);
    let log_start_offset = bounds.log_start_offset.min(high_watermark);
    if high_watermark > fetch.high_watermark || log_start_offset > fetch.log_start_offset {
        return FetchReadiness::Bounds;
    }
    FetchReadiness::Nothing
}

/// The position after `batches`, if they reach the log end. A follower with a backlog sets its own pace.
pub(super) fn continuation_after(batches: &[u8], bounds: &FetchBounds) -> Option<pb::Continuation> {
    let last = Batches::new(batches).map_while(Result::ok).last()?;
    let offset = last.header().next_offset();
    let continuation = pb::Continuation { offset: offset.0, last_epoch: last.header().leader_epoch().0 };
    (offset >= bounds.log_end_offset).then_some(continuation)
}

pub(super) fn records(batches: Bytes, bounds: &FetchBounds, removed_end: Offset) -> pb::FetchedRecords {
    pb::FetchedRecords {
        batches,
        high_watermark: bounds.high_watermark.0,
        log_start_offset: bounds.log_start_offset.0,
        log_end_offset: Some(bounds.log_end_offset.0),
        continues: false,
        removed_end: removed_end.0,
        continuation: None,
        is_acknowledged: false,
    }
}

pub(super) fn response(fetch_id: u64, records: pb::FetchedRecords) -> pb::PartitionResponse {
    pb::PartitionResponse { fetch_id, outcome: Some(pb::partition_response::Outcome::Records(records)) }
}

pub(super) fn rejected(fetch_id: u64, rejection: FetchError) -> pb::PartitionResponse {
    let outcome = pb::partition_response::Outcome::Refusal(fetch_error_to_pb(rejection));
    pb::PartitionResponse { fetch_id, outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_watermark_waits_for_records_only_if_the_next_leader_could_raise_it() {
        for (in_sync, min_in_sync) in [(2, 2), (3, 3), (2, 3)] {
            assert_eq!(watermark_linger(in_sync, min_in_sync), BOUNDS_LINGER);
        }
        for (in_sync, min_in_sync) in [(3, 2), (2, 1)] {
            assert!(watermark_linger(in_sync, min_in_sync) > BOUNDS_LINGER);
        }
    }
}
