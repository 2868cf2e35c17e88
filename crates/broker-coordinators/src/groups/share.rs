//! Connects the group coordinator with the share coordinator: initializes, resets or deletes the stored state
//! of a share group's partitions, and reads the group's offsets. The group's shard cannot make calls, so it
//! only begins such a change and returns it as a `StateChange`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_coordinator::group::{
    ApiError, GroupId, GroupQuery, GroupRequest, GroupResponse, PartitionsByTopic, ShareQuery, ShareRequest,
    ShareResponse, StateChange, StateOutcome,
};
use klamm_coordinator::share::{ShareKey, StateError};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::ShareGroupHeartbeatRequest;
use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicId};
use tracing::warn;

use super::GroupCoordinator;
use crate::error::CoordinatorError;
use crate::runtime::{PendingReply, RequestGuard};

/// How long a heartbeat waits for the initialization that it has begun. Without the wait, a new group would
/// get its first partitions only with the next heartbeat.
const INITIALIZATION_WAIT: Duration = Duration::from_secs(1);

/// How far a share group has read a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShareOffset {
    /// The start offset is `None` until a member has fetched from the partition.
    pub start_offset: Option<Offset>,
    pub leader_epoch: LeaderEpoch,
    /// The records from the start offset on that are neither acknowledged nor archived. `None` if that is
    /// unknown.
    pub lag: Option<u64>,
    /// The start offset plus the number of acknowledged or archived records above it: the offset from which
    /// the lag counts.
    pub progress: Option<Offset>,
}

/// The offsets of those partitions of a share group that have state.
pub type ShareOffsets = BTreeMap<(TopicId, PartitionId), ShareOffset>;

impl GroupCoordinator {
    /// Queues a request that may begin a [`StateChange`]. A task carries the change out, so that it also
    /// finishes if the client disconnects.
    pub(super) fn request_with_state_change(
        &self,
        group: &str,
        request: GroupRequest,
        guard: Option<RequestGuard>,
    ) -> PendingReply<GroupResponse> {
        let reply = self.runtime.request(group, request.clone(), guard);
        let coordinator = self.clone();
        let group = GroupId::from(group);
        PendingReply::spawn(async move {
            let response = reply.done().await?;
            coordinator.complete(group, request, response).await
        })
    }

    /// Carries out the change in the shard's response to `request`, if it has one. Returns the final
    /// response.
    async fn complete(
        self,
        group: GroupId,
        request: GroupRequest,
        response: GroupResponse,
    ) -> Result<GroupResponse, CoordinatorError> {
        let GroupResponse::Share(response) = response else { return Ok(response) };
        let response = match (request, response) {
            (GroupRequest::DeleteGroup(_), ShareResponse::Begun(Ok(change))) => {
                let code = match self.change_state(group, change).await? {
                    Ok(codes) => codes.into_values().find(|code| *code != ErrorCode::None),
                    Err(error) => Some(error.code),
                };
                return Ok(GroupResponse::DeleteGroup(code.unwrap_or(ErrorCode::None)));
            }
            (_, ShareResponse::Begun(Ok(change))) => {
                ShareResponse::Finished(self.change_state(group, change).await?)
            }
            (_, ShareResponse::Begun(Err(error))) => ShareResponse::Finished(Err(error)),
            (
                GroupRequest::Share(_, ShareRequest::Heartbeat(caller, heartbeat)),
                ShareResponse::Heartbeat(mut response, Some(change)),
            ) => {
                // If partitions are initialized in time, the heartbeat is repeated, so that its response
                // already assigns them.
                let changed = PendingReply::spawn(self.clone().change_state(Arc::clone(&group), change));
                if let Ok(Ok(Ok(codes))) = tokio::time::timeout(INITIALIZATION_WAIT, changed.done()).await
                    && codes.values().any(|code| *code == ErrorCode::None)
                {
                    let next =
                        ShareGroupHeartbeatRequest { member_epoch: response.member_epoch, ..heartbeat };
                    let next = GroupRequest::Share(Arc::clone(&group), ShareRequest::Heartbeat(caller, next));
                    let next = self.runtime.request(&group, next, None).done().await?;
                    if let GroupResponse::Share(ShareResponse::Heartbeat(next, change)) = next {
                        if let Some(change) = change {
                            drop(PendingReply::spawn(self.change_state(group, change)));
                        }
                        let first = std::mem::replace(&mut response, next);
                        response.assignment = response.assignment.take().or(first.assignment);
                    }
                }
                ShareResponse::Heartbeat(response, None)
            }
            (_, response) => response,
        };
        Ok(GroupResponse::Share(response))
    }

    /// Carries out `change` and reports its outcome to the group. Returns the result for each topic.
    async fn change_state(
        self,
        group: GroupId,
        change: Arc<StateChange>,
    ) -> Result<Result<BTreeMap<TopicId, ErrorCode>, ApiError>, CoordinatorError> {
        let timeout = Duration::from_millis(u64::try_from(change.timeout_ms).unwrap_or(0));
        // The group has given up after this time, and may have begun another change.
        let outcome = tokio::time::timeout(timeout, self.write_state(&group, &change)).await;
        let outcome = outcome.map_err(|_| CoordinatorError::TimedOut)?;
        if let Some((topic_id, code)) = outcome.failed.first_key_value() {
            let error = code.name();
            warn!(group = &*group, %topic_id, error, "cannot change the state of a share group");
        }
        let request = GroupRequest::Share(Arc::clone(&group), ShareRequest::StateChanged(outcome));
        match self.runtime.request(&group, request, None).done().await? {
            GroupResponse::Share(ShareResponse::Finished(result)) => Ok(result),
            _ => Ok(Err(ErrorCode::UnknownServerError.into())),
        }
    }

    async fn write_state(&self, group: &GroupId, change: &StateChange) -> StateOutcome {
        let state = &self.share_state;
        let mut outcome = StateOutcome { id: change.id, ..StateOutcome::default() };
        let mut deletions = Vec::new();
        for key in keys(group, &change.delete) {
            deletions.push(async move { (key.topic_id, state.delete(&key, change.issued_at).await) });
        }
        for (topic_id, result) in join_all(deletions).await {
            match result {
                // The share coordinator has no state for a partition that it does not know.
                Ok(()) | Err(StateError::UnknownPartition | StateError::NotInitialized) => {}
                Err(error) => drop(outcome.failed.insert(topic_id, error.code())),
            }
        }

        let mut initializations = Vec::new();
        for (topic_id, offsets) in
            change.initialize.iter().filter(|(id, _)| !outcome.failed.contains_key(*id))
        {
            for (partition, start_offset) in offsets {
                let key = ShareKey { group: Arc::clone(group), topic_id: *topic_id, partition: *partition };
                initializations.push(async move {
                    let initialized =
                        state.initialize(&key, change.state_epoch, *start_offset, change.issued_at);
                    let error = initialized.await.err()?;
                    let is_fenced = error == StateError::FencedStateEpoch;
                    let stored = if is_fenced { state.summarize(&key).await.ok().flatten() } else { None };
                    Some((key.topic_id, error, stored.map(|stored| stored.state_epoch)))
                });
            }
        }
        for (topic_id, error, fenced_by) in join_all(initializations).await.into_iter().flatten() {
            outcome.failed.insert(topic_id, error.code());
            outcome.fenced_by = outcome.fenced_by.max(fenced_by);
        }
        outcome
    }

    /// Returns the stored offsets of `group` without lags, for the partitions in `asked`, or for all if that
    /// is `None`.
    pub(super) async fn stored_share_offsets(
        &self,
        group: &GroupId,
        asked: Option<&PartitionsByTopic>,
    ) -> Result<ShareOffsets, CoordinatorError> {
        let query = GroupQuery::Share(Arc::clone(group), ShareQuery::Partitions);
        let GroupResponse::Share(ShareResponse::Partitions(known)) = self.runtime.query(group, query).await?
        else {
            return Ok(ShareOffsets::new());
        };
        let is_asked = |key: &ShareKey| {
            let partitions = asked.map(|asked| asked.get(&key.topic_id).map_or(&[][..], Vec::as_slice));
            partitions.is_none_or(|partitions| partitions.binary_search(&key.partition).is_ok())
        };
        let keys: Vec<ShareKey> = keys(group, &known).into_iter().filter(is_asked).collect();
        let summaries: Vec<_> = keys.iter().map(|key| self.share_state.summarize(key)).collect();
        let mut offsets = ShareOffsets::new();
        for (key, summary) in keys.iter().zip(join_all(summaries).await) {
            let summary = match summary {
                Ok(Some(summary)) => summary,
                Ok(None) | Err(StateError::UnknownPartition) => continue,
                Err(_) => return Err(CoordinatorError::NotAvailable),
            };
            let counted_from = summary.start_offset.filter(|_| summary.complete_count >= 0);
            let offset = ShareOffset {
                start_offset: summary.start_offset,
                leader_epoch: summary.leader_epoch,
                lag: None,
                progress: counted_from.and_then(|start| start.checked_plus(summary.complete_count.into())),
            };
            offsets.insert((key.topic_id, key.partition), offset);
        }
        Ok(offsets)
    }
}

fn keys(group: &GroupId, partitions: &PartitionsByTopic) -> Vec<ShareKey> {
    let mut keys = Vec::new();
    for (topic_id, partitions) in partitions {
        let key = |partition: &PartitionId| ShareKey {
            group: Arc::clone(group),
            topic_id: *topic_id,
            partition: *partition,
        };
        keys.extend(partitions.iter().map(key));
    }
    keys
}
