//! The response to a member's heartbeat: its tasks, the statuses of the group, and the endpoints of all
//! processes.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, TaskIds, TopicPartition,
};
use klamm_protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::JOIN_EPOCH;
use crate::group::Caller;
use crate::group::streams::group::StreamsGroup;
use crate::group::streams::record::{MemberState, Role, task_list};
use crate::group::streams::step::StreamsStep;
use crate::group::streams::topology::inputs;
use crate::group::streams::topology::layout::{Layout, MISSING_SOURCE_TOPICS};

const STALE_TOPOLOGY: i8 = 0;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;

/// Clients of older versions fail on the status [`MISSING_CLIENT_TAGS`].
const VERSION_WITH_TAG_STATUS: i16 = 1;
/// The maximum length of a text that a status quotes from a request or a setting.
const QUOTE_LEN_MAX: usize = 1_000;

type PartitionsByName<'a> = BTreeMap<&'a str, Vec<i32>>;

impl StreamsStep<'_, '_> {
    pub(super) fn response(
        &self,
        caller: &Caller,
        request: &StreamsGroupHeartbeatRequest,
        layout: &Layout,
    ) -> StreamsGroupHeartbeatResponse {
        let group = self.group();
        let member = request.member_id.as_str();
        let assignment = group.assignment(member);
        let joins = request.member_epoch == JOIN_EPOCH;
        // A member gets its tasks with every response until it has reported that it owns them.
        let sends_tasks = joins || !group.soft.confirmed.contains_key(member);
        let [active_tasks, standby_tasks, warmup_tasks] = Role::ALL.map(|role| {
            let entry = |id: &Arc<str>, partitions| TaskIds { subtopology_id: id.to_string(), partitions };
            sends_tasks.then(|| task_list(&assignment.assigned, role, entry))
        });
        let sends_endpoints = joins || request.endpoint_information_epoch != group.soft.endpoint_epoch;
        let lag = self.settings.acceptable_recovery_lag;
        StreamsGroupHeartbeatResponse {
            member_id: member.to_owned(),
            member_epoch: assignment.epoch,
            heartbeat_interval_ms: self.heartbeat_interval(&group, assignment.state, layout),
            task_offset_interval_ms: self.settings.task_offset_interval_ms,
            acceptable_recovery_lag: if caller.version >= 1 { lag } else { -1 },
            // The list is never null, or the client would keep the statuses of an earlier response.
            status: Some(self.statuses(&group, member, caller.version, layout)),
            active_tasks,
            standby_tasks,
            warmup_tasks,
            endpoint_information_epoch: group.soft.endpoint_epoch,
            partitions_by_user_endpoint: sends_endpoints.then(|| group.endpoints(layout)),
            ..StreamsGroupHeartbeatResponse::default()
        }
    }

    /// Members that wait for tasks get a short interval, unless the group is so large that this would cause
    /// too much load.
    fn heartbeat_interval(&self, group: &StreamsGroup, state: MemberState, layout: &Layout) -> i32 {
        let usual = self.settings.heartbeat_interval_ms;
        let waits = match &layout.problem {
            // The Java client gives up on missing source topics after two intervals.
            Some(problem) => problem.status_code != MISSING_SOURCE_TOPICS,
            None => state == MemberState::Unreleased || group.needs_target(),
        };
        if waits { group.waiting_interval_ms(usual) } else { usual }
    }

    fn statuses(&self, group: &StreamsGroup, member: &str, version: i16, layout: &Layout) -> Vec<Status> {
        let mut statuses = Vec::new();
        let mut add =
            |status_code: i8, status_detail: String| statuses.push(Status { status_code, status_detail });
        let member = group.members.get(member).cloned().unwrap_or_default();
        let topology_epoch = group.topology.as_ref().map_or(0, |topology| topology.value.epoch);
        if member.topology_epoch < topology_epoch {
            let own = member.topology_epoch;
            let detail = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {topology_epoch}."
            );
            add(STALE_TOPOLOGY, detail);
        }
        if group.needs_target() {
            let cause =
                if self.is_in_initial_delay() { "initial rebalance delay" } else { "assignment interval" };
            add(ASSIGNMENT_DELAYED, format!("Assignment delayed due to the configured {cause}."));
        }
        if let Some(problem) = &layout.problem {
            add(problem.status_code, problem.status_detail.clone());
        }
        if let Some(requester) = &group.soft.shutdown_requester {
            let detail = format!(
                "Streams group member {} encountered a fatal error and requested a shutdown for the entire application.",
                quote(requester)
            );
            add(SHUTDOWN_APPLICATION, detail);
        }
        let required = self.settings.required_tags.iter().map(String::as_str);
        let missing: Vec<&str> =
            required.filter(|key| member.client_tags.iter().all(|tag| tag.key != *key)).collect();
        if !missing.is_empty() && version >= VERSION_WITH_TAG_STATUS {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
                 'client.tag.<tagKey>' in your Streams config.",
                quote(&missing.join(", "))
            );
            add(MISSING_CLIENT_TAGS, detail);
        }
        statuses
    }
}

fn quote(text: &str) -> &str {
    &text[..text.floor_char_boundary(QUOTE_LEN_MAX)]
}

impl StreamsGroup {
    /// The input partitions of the tasks behind each endpoint, which interactive queries use to find a key.
    /// The threads of a process share an endpoint, and the client keeps one entry for it.
    fn endpoints(&self, layout: &Layout) -> Vec<EndpointToPartitions> {
        let mut endpoints: BTreeMap<(&str, u16), [PartitionsByName<'_>; 2]> = BTreeMap::new();
        for (id, member) in self.members.iter() {
            let Some(endpoint) = &member.user_endpoint else { continue };
            let lists = endpoints.entry((&endpoint.host, endpoint.port)).or_default();
            for (task, role) in &self.assignment(id).assigned {
                let subtopology =
                    self.topology.as_ref().and_then(|known| known.subtopology(&task.subtopology));
                let has_partition =
                    |topic: &&str| layout.partitions.get(*topic).is_some_and(|count| task.partition < *count);
                for topic in subtopology.into_iter().flat_map(inputs).filter(has_partition) {
                    lists[usize::from(*role != Role::Active)].entry(topic).or_default().push(task.partition);
                }
            }
        }
        let entries = endpoints.into_iter().map(|((host, port), lists)| {
            let [active_partitions, standby_partitions] = lists.map(|topics| {
                let topics = topics.into_iter();
                topics
                    .map(|(topic, partitions)| TopicPartition { topic: topic.to_owned(), partitions })
                    .collect()
            });
            let user_endpoint = Endpoint { host: host.to_owned(), port };
            EndpointToPartitions { user_endpoint, active_partitions, standby_partitions }
        });
        entries.collect()
    }
}
