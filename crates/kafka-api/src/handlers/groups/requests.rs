//! Shared code of the handlers of group APIs.

use std::sync::Arc;

use klamm_broker_coordinators::{CoordinatorError, Groups, PendingReply, RequestGuard};
use klamm_coordinator::group::{Caller, GroupQuery, GroupRequest, GroupResponse, VisibleTopics};
use klamm_protocol::ErrorCode;

use crate::dispatch::context::{RequestContext, RequestMemory, record_in_span};
use crate::dispatch::quirks::Quirk;

/// All operations on a group, as a bit set of their numbers in Kafka's ACLs: read, delete, describe, describe
/// configs, alter configs.
pub(crate) const GROUP_OPERATIONS: i32 = 1 << 3 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 11;

/// The client that sent a request, as the coordinator stores it.
pub(crate) fn caller(context: &RequestContext) -> Caller {
    Caller {
        version: context.version,
        client_id: context.client_id.as_deref().unwrap_or_default().to_owned(),
        // The format in which Java prints an address.
        client_host: format!("/{}", context.peer.ip().to_canonical()),
        keeps_positions: context.software.has(Quirk::KeepsPositionsWhenFenced),
        rejoins_in_background: context.software.has(Quirk::RejoinsInBackground),
        commits_epoch_zero: context.software.has(Quirk::CommitsEpochZero),
        visible_topics: context.access.clone().map_or_else(VisibleTopics::default, |access| {
            VisibleTopics::only(move |topic| access.sees_topic(topic))
        }),
    }
}

/// Whether the sender of a commit was removed from its group. Partitions that do not exist must report that,
/// because Java repeats a commit for them until it times out, and does not join again meanwhile.
pub(crate) async fn is_fenced(groups: &dyn Groups, group: &str, member: &str) -> bool {
    if member.is_empty() {
        return false;
    }
    let response = groups.query(group, GroupQuery::HasMember(group.into(), member.into())).await;
    matches!(response, Ok(GroupResponse::HasMember(false)))
}

/// The error code for a request that the coordinator did not carry out.
pub(crate) fn coordinator_code(error: CoordinatorError) -> ErrorCode {
    match error {
        CoordinatorError::NotCoordinator => ErrorCode::NotCoordinator,
        CoordinatorError::Loading => ErrorCode::CoordinatorLoadInProgress,
        CoordinatorError::NotAvailable | CoordinatorError::TimedOut => ErrorCode::CoordinatorNotAvailable,
        CoordinatorError::Unstorable => ErrorCode::UnknownServerError,
        CoordinatorError::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        CoordinatorError::TransactionCoordinatorFenced => ErrorCode::TransactionCoordinatorFenced,
    }
}

/// Releases the memory of a request as soon as the coordinator has handled it, since the response may take minutes.
pub(crate) fn release_when_handled(memory: &RequestMemory) -> Option<RequestGuard> {
    struct Release(RequestMemory);
    impl Drop for Release {
        fn drop(&mut self) {
            self.0.release();
        }
    }
    Some(Box::new(Release(memory.clone())))
}

/// A pending request to the coordinator of a group.
pub(crate) struct Asked(PendingReply<GroupResponse>);

impl Asked {
    pub(crate) fn new(groups: &Arc<dyn Groups>, group: &str, request: GroupRequest) -> Self {
        record_in_span("group", group);
        Self(groups.request(group, request, None))
    }

    /// For a request whose response may have to wait for other members.
    pub(crate) fn deferred(
        groups: &Arc<dyn Groups>,
        group: &str,
        request: GroupRequest,
        memory: &RequestMemory,
    ) -> Self {
        record_in_span("group", group);
        Self(groups.request(group, request, release_when_handled(memory)))
    }

    /// Waits for the response and extracts it with `pick`, or returns the coordinator's error code.
    pub(crate) async fn response<R>(
        self,
        pick: impl FnOnce(GroupResponse) -> Option<R>,
    ) -> Result<R, ErrorCode> {
        let response = self.0.done().await.map_err(coordinator_code)?;
        pick(response).ok_or(ErrorCode::UnknownServerError)
    }
}

/// Extracts one kind of response from a [`GroupResponse`].
macro_rules! picked {
    ($kind:ident) => {
        |response| match response {
            klamm_coordinator::group::GroupResponse::$kind(response) => Some(response),
            _ => None,
        }
    };
}
pub(crate) use picked;
