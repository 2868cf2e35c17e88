//! Carries record bytes into a step of the replica, and its immediate results out.
//!
//! The state machine sees only offsets and epochs. The caller of a step fills a [`StepIo`], and `effects.rs`
//! takes the bytes from it when the replica asks for a write.

use bytes::Bytes;
use klamm_log::{AppendError as LogAppendError, AppendInfo, AppendOrigin, CutState, PreparedAppend};
use klamm_replica::mirror::MirrorRequest;
use klamm_replica::{
    Acknowledged, Acks, AppendError, AppendId, DeletionError, DeletionId, FetchBounds, FetchError,
};
use klamm_types::{MirrorState, Offset};

use super::AppendFailure;

/// The input of a step, and its immediate results for the caller.
#[derive(Debug, Default)]
pub(super) struct StepIo {
    /// The records that the caller wants to append.
    pub(super) append: Option<Records>,
    /// The request of a mirror's copier, in place of `append`.
    pub(super) mirror: Option<Box<MirrorIo>>,
    /// The id of the caller's append.
    pub(super) id: Option<AppendId>,
    /// Whether the appended or fetched records are acknowledged before they are on disk, so that their flush is not urgent.
    pub(super) is_acknowledged_unflushed: bool,
    /// What the log returned if it accepted the append.
    pub(super) appended: Option<AppendInfo>,
    /// The log's error if it rejected the append.
    pub(super) rejected: Option<LogAppendError>,
    /// The outcome of the append, if the replica decided it within this step.
    pub(super) completed: Option<Result<Acknowledged, AppendError>>,
    /// The id of the caller's deletion.
    pub(super) deletion: Option<DeletionId>,
    /// The outcome of the deletion, if the replica decided it within this step.
    pub(super) deleted: Option<Result<Offset, DeletionError>>,
    /// The records of a fetch response.
    pub(super) fetched: Bytes,
    /// The base offset of the first fetched batch.
    pub(super) fetched_base: Option<Offset>,
    /// The end of the tombstones and markers that the leader has removed. The log adopts it with the records.
    pub(super) removed_end: Offset,
    /// The leader's epochs and producers, if the fetch response has these in place of records.
    pub(super) state: Option<CutState>,
    /// The response to a follower's fetch.
    pub(super) follower: Option<Result<FetchBounds, FetchError>>,
}

/// Records that a client or a coordinator wants to append.
#[derive(Debug)]
pub(super) struct Records {
    pub(super) bytes: Bytes,
    pub(super) origin: AppendOrigin,
    /// The sequence number with which an unknown producer must begin; `None` accepts any.
    pub(super) first_sequence: Option<i32>,
    /// The result of the log's checks, if they were done before the lock was taken.
    pub(super) prepared: Option<Result<PreparedAppend, LogAppendError>>,
}

/// The request of a mirror's copier.
#[derive(Debug)]
pub(super) struct MirrorIo {
    pub(super) request: MirrorRequest,
    pub(super) state: MirrorState,
    pub(super) are_followers_matched: bool,
    /// Batches whose checksums were verified before the lock was taken.
    pub(super) records: Bytes,
    /// Why the request was not written, or only a part of it.
    pub(super) failure: Option<AppendFailure>,
}

impl StepIo {
    pub(super) fn appending(id: AppendId, acks: Acks, records: Records) -> Self {
        let is_acknowledged_unflushed = acks != Acks::All;
        Self { append: Some(records), id: Some(id), is_acknowledged_unflushed, ..Self::default() }
    }

    pub(super) fn deleting(id: DeletionId) -> Self {
        Self { deletion: Some(id), ..Self::default() }
    }

    pub(super) fn restarting(state: CutState) -> Self {
        Self { state: Some(state), ..Self::default() }
    }

    pub(super) fn following(fetched: Bytes, fetched_base: Option<Offset>, removed_end: Offset) -> Self {
        Self { fetched, fetched_base, removed_end, ..Self::default() }
    }
}
