//! Heartbeats for Streams groups, for tests that act as a member.

use klamm_protocol::messages::StreamsGroupHeartbeatRequest;
use klamm_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};

/// A subtopology with lists of topics, each separated by spaces: sources, repartition sources, sinks, changelogs.
pub fn subtopology(id: &str, [sources, repartition, sinks, changelogs]: [&str; 4]) -> Subtopology {
    let internal = |name: &str| TopicInfo { name: name.to_owned(), ..TopicInfo::default() };
    Subtopology {
        subtopology_id: id.to_owned(),
        source_topics: sources.split_whitespace().map(str::to_owned).collect(),
        repartition_source_topics: repartition.split_whitespace().map(internal).collect(),
        repartition_sink_topics: sinks.split_whitespace().map(str::to_owned).collect(),
        state_changelog_topics: changelogs.split_whitespace().map(internal).collect(),
        ..Subtopology::default()
    }
}

/// A heartbeat that reports no change.
pub fn heartbeat(group: &str, member: &str, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        ..StreamsGroupHeartbeatRequest::default()
    }
}

/// The first heartbeat of a member that is a process of its own.
pub fn join(group: &str, member: &str, subtopologies: Vec<Subtopology>) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 300_000,
        topology: Some(Topology { epoch: 0, subtopologies }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(format!("process-{member}")),
        ..heartbeat(group, member, 0)
    }
}
