//! The commands and metrics of operators.

pub(crate) mod features;
pub(crate) mod lag;
pub(crate) mod quotas;
pub(crate) mod verbs;

use klamm_tests::cluster::{Cluster, ClusterSpec};
use klamm_tests::steps;

#[tokio::test]
async fn a_single_node_is_administered() {
    let cluster = Cluster::start(&ClusterSpec { nodes: 1, ..ClusterSpec::default() }).await.unwrap();
    steps!(&cluster;
        quotas::a_client_over_its_quota_is_not_read_for_the_throttle_time,
        features::a_feature_is_upgraded_only_when_that_is_confirmed,
        crate::planner::goals::the_last_voter_stays,
    );
}
