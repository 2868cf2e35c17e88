//! JoinGroup (11): a member of a classic group joins a rebalance. The response waits for the other members.

use std::sync::Arc;

use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::GroupRequest;
use klamm_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use klamm_protocol::{ErrorCode, VersionRange};

use crate::dispatch::context::RequestContext;
use crate::dispatch::quirks::Quirk;
use crate::dispatch::table::{Handler, PendingResponse, Response};
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::{Asked, caller, picked};

/// First version whose error responses have no protocol name, instead of an empty one.
const NO_PROTOCOL_SINCE: i16 = 7;

pub(crate) struct JoinGroupHandler {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
}

impl JoinGroupHandler {
    pub(crate) fn new(cluster: Arc<Cluster>, groups: Arc<dyn Groups>) -> Self {
        Self { cluster, groups }
    }

    /// Whether the member may take a name for the topic that had it before an undelete.
    fn may_have_old_metadata(&self, context: &RequestContext) -> bool {
        let image = self.cluster.metadata.image();
        context.software.has(Quirk::RejoinsWithOldMetadata)
            && image.undeletions().any(|(_, one)| one.name_was_reused && context.was_connected_at(one.at))
    }
}

pub(crate) fn failed_join(code: ErrorCode, member_id: String, version: i16) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: code.code(),
        generation_id: -1,
        protocol_name: (version < NO_PROTOCOL_SINCE).then(String::new),
        member_id,
        ..JoinGroupResponse::default()
    }
}

impl Handler for JoinGroupHandler {
    type Request = JoinGroupRequest;

    const VERSIONS: VersionRange = JoinGroupRequest::VERSIONS;

    fn handle(
        &self,
        context: RequestContext,
        request: JoinGroupRequest,
    ) -> PendingResponse<JoinGroupResponse> {
        // The undelete has fenced the members of the topic's groups, so they have no id.
        if request.member_id.is_empty() && self.may_have_old_metadata(&context) {
            return PendingResponse::ready(Response::CloseConnection);
        }
        let (group, member_id) = (request.group_id.clone(), request.member_id.clone());
        let request = GroupRequest::Join(caller(&context), request);
        let asked = Asked::deferred(&self.groups, &group, request, &context.memory);
        PendingResponse::later(async move {
            let response = asked.response(picked!(Join)).await;
            Response::Message(response.unwrap_or_else(|code| failed_join(code, member_id, context.version)))
        })
    }
}

#[cfg(test)]
mod tests {
    use klamm_metadata::Undeletion;
    use klamm_types::{LeaderEpoch, Timestamp};

    use super::*;
    use crate::fixtures::broker::outcome;
    use crate::fixtures::cluster::{TestCluster, context_of, topic_id};
    use crate::fixtures::groups::TestGroups;

    #[tokio::test]
    async fn java_and_aiokafka_reconnect_once_after_a_name_has_changed_hands() {
        for (software, name_was_reused, reconnects) in [
            ("apache-kafka-java", true, true),
            ("apache-kafka-java", false, false),
            ("", true, true),
            ("kafka-python", true, false),
        ] {
            let test = TestCluster::with_brokers(&[(1, false)]);
            let handler = JoinGroupHandler::new(test.cluster(), TestGroups::new());
            let is_closed = async |context: &RequestContext| {
                context.software.set(software, "1");
                let response = outcome(handler.handle(context.clone(), JoinGroupRequest::default())).await;
                matches!(response, Response::CloseConnection)
            };
            let old = context_of::<JoinGroupRequest>(9);
            assert!(!is_closed(&old).await && !is_closed(&old).await);
            let undeletion = Undeletion {
                at: Timestamp(1),
                name_was_reused,
                leader_epoch: LeaderEpoch(1),
                retention_pause: None,
            };
            test.learn(&[undeletion.record(topic_id(1))]);
            let unfenced = JoinGroupRequest { member_id: "m".to_owned(), ..JoinGroupRequest::default() };
            assert!(matches!(outcome(handler.handle(old.clone(), unfenced)).await, Response::Message(_)));
            assert_eq!(is_closed(&old).await, reconnects);
            let new = RequestContext { connected_at: Timestamp(2), ..context_of::<JoinGroupRequest>(9) };
            assert!(!is_closed(&new).await && !is_closed(&new).await);
        }
    }
}
