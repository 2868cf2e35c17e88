//! Registers the APIs of share groups that the group coordinator serves.

mod alter_share_group_offsets;
mod delete_share_group_offsets;
mod describe_share_group_offsets;
mod share_group_describe;
mod share_group_heartbeat;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_broker_coordinators::Groups;
use klamm_coordinator::group::{ApiError, GroupRequest, ShareRequest, ShareResponse};
use klamm_metadata::{MetadataImage, TopicImage};
use klamm_protocol::ErrorCode;
use klamm_types::{TopicId, TopicName};

use crate::dispatch::table::ApiTableBuilder;
use crate::handlers::cluster::Cluster;
use crate::handlers::groups::requests::{Asked, picked};

pub(crate) fn add_share_group_apis(
    table: ApiTableBuilder,
    cluster: &Arc<Cluster>,
    groups: &Arc<dyn Groups>,
) -> ApiTableBuilder {
    let groups = || ShareGroups { cluster: Arc::clone(cluster), groups: Arc::clone(groups) };
    table
        .handler(share_group_heartbeat::ShareGroupHeartbeatHandler(groups()))
        .handler(share_group_describe::ShareGroupDescribeHandler(groups()))
        .handler(describe_share_group_offsets::DescribeShareGroupOffsetsHandler(groups()))
        .handler(alter_share_group_offsets::AlterShareGroupOffsetsHandler(groups()))
        .handler(delete_share_group_offsets::DeleteShareGroupOffsetsHandler(groups()))
}

/// The handlers' access to share groups.
#[derive(Clone)]
struct ShareGroups {
    cluster: Arc<Cluster>,
    groups: Arc<dyn Groups>,
}

impl ShareGroups {
    fn check_enabled(&self) -> Result<(), ErrorCode> {
        if self.cluster.has_share_groups() { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
    }

    /// Queues `request` at once, so that the requests of a connection keep their order.
    fn request(
        &self,
        group: &str,
        request: ShareRequest,
    ) -> BoxFuture<'static, Result<ShareResponse, ErrorCode>> {
        let request = GroupRequest::Share(group.into(), request);
        let asked = self.check_enabled().map(|()| Asked::new(&self.groups, group, request));
        Box::pin(async move { asked?.response(picked!(Share)).await })
    }

    /// Queues an administrator's request, whose response has the result for each topic that it has changed.
    fn change_offsets(
        &self,
        group: &str,
        request: ShareRequest,
    ) -> BoxFuture<'static, Result<BTreeMap<TopicId, ErrorCode>, ApiError>> {
        let response = (!group.is_empty()).then(|| self.request(group, request));
        Box::pin(async move {
            match response.ok_or(ErrorCode::InvalidGroupId)?.await? {
                ShareResponse::Finished(result) => result,
                _ => Err(ErrorCode::UnknownServerError.into()),
            }
        })
    }
}

fn topic<'a>(image: &'a MetadataImage, name: &str) -> Option<&'a Arc<TopicImage>> {
    image.topics.topic_by_name(&TopicName::new(name).ok()?)
}

/// The standard message of an error, and none for a success.
fn message(code: ErrorCode) -> Option<String> {
    (code != ErrorCode::None).then(|| code.message().to_owned())
}
