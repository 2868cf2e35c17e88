//! The position of one partition that is being copied: what has been fetched, sent and acknowledged.
//!
//! The copier fetches batches from the source cluster and appends them to the copy in this one. A cursor
//! starts from a survey, and is dropped after an error.

use std::time::Duration;

use bytes::Bytes;
use klamm_client::ApiError;
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::fetch_request::FetchPartition;
use klamm_protocol::messages::fetch_response::PartitionData;
use klamm_record::{BatchError, Batches};
use klamm_types::{BrokerId, LeaderEpoch, Offset, Timestamp};

use crate::problem::Problem;
use crate::survey::peek::Leader;
use crate::survey::{Bounds, Surveyed};

/// The leader of an idle copy gets a request at this interval, by which it knows that a copier runs.
pub(super) const IDLE_INTERVAL_MS: i64 = 5_000;

/// Why a partition cannot go on from its cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    /// A survey finds out how to go on.
    Error(ApiError),
    /// A survey would not find this problem, so the partition stays failed.
    Failed(Problem),
}

/// What to send to the copy's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) expected_end: Offset,
    pub(super) source_start: Offset,
    pub(super) source_end: Offset,
    pub(super) records: Bytes,
    pub(super) record_count: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Cursor {
    pub(super) source_leader: Leader,
    pub(super) copy_leader: BrokerId,
    /// Whether a fetch was sent for this cursor. A response before that belongs to the partition's last
    /// cursor.
    pub(super) is_requested: bool,
    pub(super) source: Bounds,
    /// The end up to which the copy is committed.
    pub(super) acked_end: Offset,
    /// The source's records up to this time have been fetched. If that is longer ago than
    /// `delete.retention.ms`, compaction may have removed tombstones that were not copied.
    pub(super) complete_at: Timestamp,
    /// The copy's end after all appends that are in flight.
    sent_end: Offset,
    sent_start: Offset,
    sent_at: Option<Timestamp>,
    in_flight: usize,
    /// The source's leader epoch of the last fetched batch.
    last_epoch: LeaderEpoch,
    /// An end of the source and when it was seen. Reaching it advances `complete_at`.
    goal: (Offset, Timestamp),
    is_copy_empty: bool,
}

impl Cursor {
    /// `complete_at` is the latest time up to which the copy is known to be complete from earlier.
    pub(super) fn new(now: Timestamp, surveyed: &Surveyed, complete_at: Timestamp) -> Self {
        let logs = &surveyed.logs;
        let complete_at = logs.last_timestamp().map_or(complete_at, |last| last.max(complete_at)).min(now);
        Self {
            source_leader: surveyed.source_leader,
            copy_leader: surveyed.copy_leader.broker,
            is_requested: false,
            source: logs.source,
            acked_end: logs.copy.end,
            complete_at: if logs.lag() == 0 { now } else { complete_at },
            sent_end: logs.copy.end,
            sent_start: logs.copy.start,
            sent_at: None,
            in_flight: 0,
            last_epoch: logs.last_epoch(),
            goal: (logs.source.end, now),
            is_copy_empty: logs.copy.is_empty(),
        }
    }

    /// The offset to fetch next. Only an empty copy skips what the source has deleted. For any other copy the
    /// fetch is then out of range, and the partition fails.
    fn fetch_offset(&self) -> Offset {
        if self.is_copy_empty { self.sent_end.max(self.source.start) } else { self.sent_end }
    }

    pub(super) fn lag(&self) -> u64 {
        self.acked_end.max(self.source.start).distance_to(self.source.end)
    }

    pub(super) fn fetch(&self, partition: i32, partition_max_bytes: i32) -> FetchPartition {
        FetchPartition {
            partition,
            current_leader_epoch: self.source_leader.epoch.0,
            fetch_offset: self.fetch_offset().0,
            last_fetched_epoch: self.last_epoch.0,
            partition_max_bytes,
            ..FetchPartition::default()
        }
    }

    /// Returns the whole batches of a response, without copying them.
    pub(super) fn on_fetched(
        &mut self,
        now: Timestamp,
        data: &PartitionData,
        tombstones_kept: Option<Duration>,
    ) -> Result<Option<Piece>, Interruption> {
        ApiError::check(data.error_code, None).map_err(Interruption::Error)?;
        let common_end = Offset(data.diverging_epoch.end_offset);
        if common_end >= self.acked_end {
            return Err(error(ErrorCode::OffsetOutOfRange, "the source has been truncated"));
        } else if common_end >= Offset::ZERO {
            return Err(Interruption::Failed(Problem::Diverged(common_end)));
        }
        let bytes = data.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
        let run = Run::of(&bytes, self.sent_end, self.last_epoch)?;
        if self.is_copy_empty {
            self.complete_at = now;
        }
        let behind = Duration::from_millis(now.millis_since(self.complete_at).max(0).unsigned_abs());
        if run.has_gap && tombstones_kept.is_some_and(|kept| behind > kept) {
            return Err(Interruption::Failed(Problem::Compacted));
        }
        self.source.start.advance_to(Offset(data.log_start_offset));
        self.source.end.advance_to(Offset(data.high_watermark).max(run.end));
        if run.size == 0 {
            return Ok(None);
        }
        let piece =
            Piece { records: bytes.slice(..run.size), record_count: run.record_count, ..self.send(now) };
        self.sent_end = run.end;
        self.last_epoch = run.last_epoch;
        self.is_copy_empty = false;
        if self.sent_end >= self.goal.0 {
            self.complete_at = self.complete_at.max(self.goal.1);
            self.goal = (self.source.end, now);
        }
        Ok(Some(piece))
    }

    /// Returns a piece without records if the log start has moved, or if the leader has got nothing for a
    /// while.
    pub(super) fn idle_piece(&mut self, now: Timestamp) -> Option<Piece> {
        let is_silent = self.sent_at.is_none_or(|at| now.millis_since(at) >= IDLE_INTERVAL_MS);
        if self.in_flight > 0 || !(is_silent || self.start_to_send() > self.sent_start) {
            return None;
        }
        if self.lag() == 0 {
            self.complete_at = now;
        }
        let mut piece = self.send(now);
        // If both logs are empty, send the source's start, to which the leader moves the copy's end. That
        // must not happen for a source with records, since its start may be inside a batch.
        if self.is_copy_empty && self.source.is_empty() {
            piece.source_start = self.source.start;
        }
        Some(piece)
    }

    fn start_to_send(&self) -> Offset {
        self.source.start.min(self.sent_end)
    }

    fn send(&mut self, now: Timestamp) -> Piece {
        self.in_flight += 1;
        self.sent_at = Some(now);
        self.sent_start = self.start_to_send();
        Piece {
            expected_end: self.sent_end,
            source_start: self.sent_start,
            source_end: self.source.end,
            records: Bytes::new(),
            record_count: 0,
        }
    }

    /// Returns whether the cursor still describes the copy.
    pub(super) fn on_acknowledged(&mut self, end: Offset) -> bool {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.acked_end.advance_to(end);
        end <= self.sent_end
    }
}

fn error(code: ErrorCode, message: &str) -> Interruption {
    Interruption::Error(ApiError { code, message: Some(message.to_owned()) })
}

/// The whole batches at the start of a response.
struct Run {
    size: usize,
    record_count: u64,
    end: Offset,
    last_epoch: LeaderEpoch,
    /// Whether compaction has removed records between them, or from them.
    has_gap: bool,
}

impl Run {
    fn of(bytes: &[u8], end: Offset, last_epoch: LeaderEpoch) -> Result<Self, Interruption> {
        let mut run = Self { size: 0, record_count: 0, end, last_epoch, has_gap: false };
        for batch in Batches::new(bytes) {
            let batch = match batch {
                Ok(batch) if batch.base_offset() >= run.end => batch,
                // The limit of a response ends inside a batch. A bad batch is the first of the next response.
                Err(BatchError::Truncated { .. }) => break,
                _ if run.size > 0 => break,
                Ok(batch) => return Err(Interruption::Failed(Problem::Diverged(batch.base_offset()))),
                Err(BatchError::Magic { magic: 0 | 1 }) => {
                    return Err(Interruption::Failed(Problem::OldFormat(end)));
                }
                Err(damage) => return Err(error(ErrorCode::CorruptMessage, &damage.to_string())),
            };
            run.has_gap |= batch.base_offset() > run.end || batch.record_count() <= batch.last_offset_delta();
            run.size += batch.size();
            run.record_count += u64::from(batch.record_count().unsigned_abs());
            // The last record may be gone, so only the header tells where the batch ends.
            run.end = batch.next_offset();
            run.last_epoch = batch.leader_epoch();
        }
        Ok(run)
    }
}
