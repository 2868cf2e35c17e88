//! Handles changes that administrators request.

use std::sync::Arc;
use std::time::Duration;

use klamm_pb::controller::v1 as pb;
use klamm_rpc::LinkPeer;
use klamm_rpc::stubs::controller::v1::admin_server::Admin;
use klamm_types::{BrokerId, ErrorCode};
use pb::submit_request::Change;
use pb::submit_response::Outcome;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::decision::Decision;
use super::first_topics::FirstTopics;
use super::{ServiceDependencies, changes, configs, feature_support, trash};
use crate::ControllerError;
use crate::raft::WatchReceiver as _;

/// The timeout of a request without one.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
/// The maximum timeout.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// The maximum number of items in a request. A larger decision would block all other requests for too long.
pub(super) const ITEMS_MAX: usize = 20_000;

pub(super) struct AdminService {
    dependencies: Arc<ServiceDependencies>,
    first_topics: FirstTopics,
}

impl AdminService {
    pub(super) fn new(dependencies: Arc<ServiceDependencies>) -> Self {
        Self { dependencies, first_topics: FirstTopics::default() }
    }

    fn awaits_brokers(&self) -> bool {
        let ServiceDependencies { raft, status, committed, .. } = &*self.dependencies;
        let is_active = status.borrow().is_active;
        let members = Arc::clone(&raft.metrics().borrow_watched().membership_config);
        let voters = members.membership().voter_ids().filter_map(|id| id.try_into().ok()).map(BrokerId);
        let voters: Vec<_> = voters.collect();
        is_active && self.first_topics.must_wait(&committed.borrow(), &voters, Instant::now())
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn submit(
        &self,
        request: Request<pb::SubmitRequest>,
    ) -> Result<Response<pb::SubmitResponse>, Status> {
        let (peer, message) = LinkPeer::split(request);
        self.dependencies.admit(peer, message.caller.as_ref())?;
        let timeout = timeout_of(message.timeout_ms);
        let change = message.change.ok_or_else(|| Status::invalid_argument("the request names no change"))?;
        if items(&change) > ITEMS_MAX {
            return Ok(too_much(format!("a request may have {ITEMS_MAX} items")));
        }
        if let Change::UpdateFeatures(update) = &change
            && let Some(rejection) = feature_support::unsupported(&self.dependencies, &update.updates).await
        {
            let outcome = Some(Outcome::Refusal(rejection));
            return Ok(Response::new(pb::SubmitResponse { applied: None, outcome }));
        }
        if matches!(change, Change::CreateTopics(_)) && self.awaits_brokers() {
            // The broker repeats the request.
            return Err(klamm_rpc::status::overloaded(
                "topics, until the brokers of a new cluster have registered",
            ));
        }
        let decision = decode(change);
        let decided = tokio::time::timeout(timeout, self.dependencies.handle.change(decision)).await;
        let (offset, outcome) = match decided {
            Ok(Ok(decided)) => decided,
            // The change is rejected as a whole. A retry would fail as well.
            Ok(Err(error @ ControllerError::TooLarge { .. })) => return Ok(too_much(error.to_string())),
            Ok(Err(error)) => return Err(error.into()),
            Err(_) => return Err(Status::deadline_exceeded("the change is not committed yet")),
        };
        let applied = Some(pb::Applied { offset: offset.0 });
        Ok(Response::new(pb::SubmitResponse { applied, outcome: Some(outcome) }))
    }
}

/// The timeout of a request; 0 means that it has none.
pub(super) fn timeout_of(millis: u32) -> Duration {
    if millis == 0 { TIMEOUT_DEFAULT } else { Duration::from_millis(u64::from(millis)).min(TIMEOUT_MAX) }
}

fn items(change: &Change) -> usize {
    match change {
        Change::CreateTopics(change) => {
            change.topics.iter().map(|topic| 1 + topic.assignments.len() + topic.configs.len()).sum()
        }
        Change::DeleteTopics(change) => change.topics.len(),
        Change::CreatePartitions(change) => {
            change.topics.iter().map(|topic| 1 + topic.assignments.len()).sum()
        }
        Change::AlterConfigs(change) => {
            change.resources.iter().map(|resource| 1 + resource.operations.len()).sum()
        }
        Change::ElectLeaders(change) => change.partitions.len(),
        Change::AlterReassignments(change) => change.partitions.len(),
        Change::UpdateFeatures(change) => change.updates.len(),
        Change::UnregisterBroker(_) | Change::ChangeTrash(_) => 1,
    }
}

fn decode(change: Change) -> Decision {
    match change {
        Change::CreateTopics(change) => changes::create_topics(change),
        Change::DeleteTopics(change) => changes::delete_topics(change),
        Change::CreatePartitions(change) => changes::create_partitions(change),
        Change::ElectLeaders(change) => changes::elect_leaders(change),
        Change::AlterReassignments(change) => changes::alter_reassignments(change),
        Change::AlterConfigs(change) => configs::alter_configs(change),
        Change::UpdateFeatures(change) => configs::update_features(change),
        Change::UnregisterBroker(change) => configs::unregister_broker(&change),
        Change::ChangeTrash(change) => trash::change_trash(change),
    }
}

/// The response to a change that is rejected as a whole because of its size.
fn too_much(message: String) -> Response<pb::SubmitResponse> {
    let rejection = super::request_error::request_error(ErrorCode::PolicyViolation, message);
    Response::new(pb::SubmitResponse { applied: None, outcome: Some(Outcome::Refusal(rejection)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_that_does_not_say_waits_a_while() {
        assert_eq!(timeout_of(0), TIMEOUT_DEFAULT);
        assert_eq!(timeout_of(7), Duration::from_millis(7));
        assert_eq!(timeout_of(u32::MAX), TIMEOUT_MAX);
    }
}
