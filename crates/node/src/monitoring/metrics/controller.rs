//! Metrics of a controller, and of the cluster as it sees it.

use std::fmt;

use klamm_controller::{ControllerMetrics, ControllerStatus, QuorumRole};

use super::samples::{Samples, as_gauge};

pub(super) fn of_controller(status: &ControllerStatus, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let leader = status.leader.as_ref().map_or(-1, |leader| i64::from(leader.node_id.0));
    let term = i64::try_from(status.term).unwrap_or(i64::MAX);
    let leads = i64::from(status.role == QuorumRole::Leader);
    samples.gauge(
        "controller_active",
        "1 on the active controller, 0 elsewhere",
        i64::from(status.is_active),
    )?;
    samples.gauge("controller_leads_quorum", "1 on the leader of the metadata quorum", leads)?;
    samples.gauge(
        "controller_quorum_leader",
        "The node that leads the metadata quorum, -1 if none does",
        leader,
    )?;
    samples.gauge("controller_quorum_term", "The term of the metadata quorum", term)?;
    let committed = status.committed_end_offset.0;
    samples.gauge("controller_committed_end_offset", "Exclusive end of the committed metadata", committed)
}

/// The metrics of the cluster, which every controller has.
pub(super) fn of_cluster(metrics: &ControllerMetrics, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let gauges = metrics.gauges();
    for (name, help, value) in [
        ("controller_topics", "Topics", gauges.topics),
        ("controller_partitions", "Partitions of all topics", gauges.partitions),
        ("controller_offline_partitions", "Partitions without a leader", gauges.offline_partitions),
        (
            "controller_offline_replicas",
            "Replicas that their brokers cannot serve, as log directories have failed",
            gauges.offline_replicas,
        ),
        (
            "controller_partitions_not_led_by_preferred",
            "Partitions whose leader is not the preferred replica",
            gauges.not_led_by_preferred,
        ),
        ("controller_active_brokers", "Brokers that are not fenced", gauges.active_brokers),
        ("controller_fenced_brokers", "Brokers that are registered and fenced", gauges.fenced_brokers),
    ] {
        samples.gauge(name, help, as_gauge(value))?;
    }
    let elections = metrics.elections();
    for (name, help, value) in [
        ("controller_leader_elections", "Elections of partition leaders", elections.all),
        (
            "controller_eligible_leader_elections",
            "Elections of a replica that was out of sync but eligible",
            elections.from_eligible,
        ),
        (
            "controller_unclean_leader_elections",
            "Elections of a replica that may lack committed records",
            elections.unclean,
        ),
    ] {
        samples.counter(name, help, value)?;
    }
    Ok(())
}
