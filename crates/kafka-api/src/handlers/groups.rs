//! Registers the group APIs.

pub(crate) mod consumer_group_describe;
pub(crate) mod consumer_group_heartbeat;
pub(crate) mod delete_groups;
pub(crate) mod describe_groups;
pub(crate) mod find_coordinator;
pub(crate) mod heartbeat;
pub(crate) mod join_group;
pub(crate) mod leave_group;
pub(crate) mod list_groups;
pub(crate) mod requests;
mod share;
pub(crate) mod sync_group;

use std::sync::Arc;

use klamm_broker_coordinators::Groups;

use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::consumer_group_describe::ConsumerGroupDescribeHandler;
use crate::handlers::groups::consumer_group_heartbeat::ConsumerGroupHeartbeatHandler;
use crate::handlers::groups::delete_groups::DeleteGroupsHandler;
use crate::handlers::groups::describe_groups::DescribeGroupsHandler;
use crate::handlers::groups::heartbeat::HeartbeatHandler;
use crate::handlers::groups::join_group::JoinGroupHandler;
use crate::handlers::groups::leave_group::LeaveGroupHandler;
use crate::handlers::groups::list_groups::ListGroupsHandler;
use crate::handlers::groups::sync_group::SyncGroupHandler;
use crate::handlers::offsets::offset_commit::OffsetCommitHandler;
use crate::handlers::offsets::offset_delete::OffsetDeleteHandler;
use crate::handlers::offsets::offset_fetch::OffsetFetchHandler;

pub(crate) fn add_group_apis(
    table: ApiTableBuilder,
    cluster: &Arc<Cluster>,
    groups: &Arc<dyn Groups>,
) -> ApiTableBuilder {
    share::add_share_group_apis(table, cluster, groups)
        .handler(JoinGroupHandler::new(cluster.clone(), groups.clone()))
        .handler(SyncGroupHandler::new(groups.clone()))
        .handler(HeartbeatHandler::new(groups.clone()))
        .handler(LeaveGroupHandler::new(groups.clone()))
        .handler(OffsetCommitHandler::new(cluster.clone(), groups.clone()))
        .handler(OffsetFetchHandler::new(cluster.clone(), groups.clone()))
        .handler(OffsetDeleteHandler::new(cluster.clone(), groups.clone()))
        .handler(DescribeGroupsHandler::new(groups.clone()))
        .handler(ListGroupsHandler::new(groups.clone()))
        .handler(DeleteGroupsHandler::new(groups.clone()))
        .handler(ConsumerGroupHeartbeatHandler::new(groups.clone()))
        .handler(ConsumerGroupDescribeHandler::new(groups.clone()))
}
