//! Streams groups: a member joins, gets its internal topics and its tasks, and is described.

use std::time::Duration;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::*;
use klamm_tests::cluster::wait_for;
use klamm_tests::streams_requests::{heartbeat, join, subtopology};

use super::bed::{Bed, TOPIC, versions};

pub(crate) async fn run_tasks(bed: &mut Bed) {
    for version in versions::<StreamsGroupHeartbeatRequest>() {
        let group = format!("streams-{version}");
        let topology = vec![subtopology("0", [TOPIC, "", "", &format!("{group}-changelog")])];
        let joined = bed.ask(version, &join(&group, "m", topology)).await;
        assert!(joined.status.iter().flatten().any(|status| status.status_code == 3), "{joined:?}");
        let mut epoch = joined.member_epoch;
        let tasks = wait_for("the member has tasks", Duration::from_secs(30), async || {
            let answer = bed.ask(version, &heartbeat(&group, "m", epoch)).await;
            epoch = answer.member_epoch;
            answer.active_tasks.iter().flatten().next().cloned().ok_or(format!("{answer:?}"))
        });
        assert_eq!(tasks.await.unwrap().partitions, [0, 1], "version {version}");
        for version in versions::<StreamsGroupDescribeRequest>() {
            let request = StreamsGroupDescribeRequest {
                group_ids: vec![group.clone()],
                include_authorized_operations: true,
                include_topology_description: version >= 1,
            };
            let described = bed.ask(version, &request).await.groups.remove(0);
            assert_eq!((described.group_state.as_str(), described.members.len()), ("Stable", 1));
            assert_eq!(described.topology_description_status, i8::from(version >= 1));
        }
    }
    for version in versions::<StreamsGroupTopologyDescriptionUpdateRequest>() {
        let answer = bed.ask(version, &StreamsGroupTopologyDescriptionUpdateRequest::default()).await;
        assert_eq!(answer.error_code, ErrorCode::UnsupportedVersion.code());
    }
}
