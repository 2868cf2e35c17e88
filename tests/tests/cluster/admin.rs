//! The commands and metrics of operators.

mod consuming;
pub(crate) mod features;
pub(crate) mod lag;
mod markers;
mod mistakes;
pub(crate) mod quotas;
pub(crate) mod verbs;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::steps;

#[tokio::test]
async fn a_single_node_is_administered() {
    let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with("group.consumer.min.heartbeat.interval.ms", "200")
        .with("group.consumer.heartbeat.interval.ms", "200");
    let cluster = Cluster::start(&spec.combined()).await.unwrap();
    steps!(&cluster;
        quotas::a_client_over_its_quota_is_not_read_for_the_throttle_time,
        features::a_feature_is_upgraded_only_when_that_is_confirmed,
        crate::cluster::planner::goals::the_last_voter_stays,
        mistakes::each_mistake_has_a_cause_and_a_fix,
        consuming::a_read_stops_before_an_offset_or_a_time,
        consuming::a_group_commits_only_what_was_printed,
        consuming::members_share_partitions_and_commit_at_ctrl_c,
        consuming::arguments_are_decoded_like_lines,
        markers::a_transaction_marker_is_no_unread_record,
    );
}
