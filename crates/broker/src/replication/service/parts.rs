//! Sends a response that is too large for one message in parts.

use bytes::Bytes;
use klamm_log::LogSlice;
use klamm_pb::replication::v1 as pb;
use klamm_replica::{FetchBounds, FollowerFetch};
use klamm_types::Offset;

use super::Context;
use super::reader::BatchReader;
use super::responses::{records, rejected, response};
use crate::partition::PartitionHandle;

#[derive(Debug)]
pub(super) struct Parts {
    pub(super) fetch_id: u64,
    bounds: FetchBounds,
    content: Content,
    part_bytes: usize,
    sent: usize,
}

#[derive(Debug)]
pub(super) enum Content {
    Batch(Box<LargeBatch>),
    /// The state from which a follower continues after tiered records.
    State(Bytes),
}

#[derive(Debug)]
pub(super) struct LargeBatch {
    pub(super) slice: LogSlice,
    pub(super) partition: PartitionHandle,
    pub(super) fetch: FollowerFetch,
    pub(super) removed_end: Offset,
}

impl Parts {
    pub(super) fn new(fetch_id: u64, bounds: FetchBounds, content: Content, part_bytes: usize) -> Self {
        Self { fetch_id, bounds, content, part_bytes, sent: 0 }
    }

    fn len(&self) -> usize {
        match &self.content {
            Content::Batch(batch) => batch.slice.len(),
            Content::State(state) => state.len(),
        }
    }

    pub(super) fn next_len(&self) -> usize {
        (self.len() - self.sent).min(self.part_bytes)
    }

    /// Returns the next part, and the remaining ones. After a failed read, an error replaces them all.
    pub(super) fn split_next(
        mut self,
        reader: &mut BatchReader,
        context: &Context,
    ) -> (pb::PartitionResponse, Option<Self>) {
        let range = self.sent..self.sent + self.next_len();
        self.sent = range.end;
        let continues = self.sent < self.len();
        let answer = match &self.content {
            Content::Batch(batch) => {
                let LargeBatch { slice, partition, fetch, removed_end } = &**batch;
                let part = match reader.read_part(partition, fetch, &slice.part(range)) {
                    Ok(part) => part,
                    Err(rejection) => return (rejected(self.fetch_id, rejection), None),
                };
                if context.is_throttled(partition, fetch.broker) {
                    context.throttle.take(part.len());
                }
                let is_acknowledged = !partition.log().is_awaited();
                response(
                    self.fetch_id,
                    pb::FetchedRecords {
                        continues,
                        is_acknowledged,
                        ..records(part, &self.bounds, *removed_end)
                    },
                )
            }
            Content::State(state) => {
                let tiered = pb::TieredState {
                    state: state.slice(range),
                    state_len: u32::try_from(state.len()).unwrap_or(u32::MAX),
                    continues,
                    log_start_offset: self.bounds.log_start_offset.0,
                };
                let outcome = Some(pb::partition_response::Outcome::Tiered(tiered));
                pb::PartitionResponse { fetch_id: self.fetch_id, outcome }
            }
        };
        (answer, continues.then_some(self))
    }
}
