//! What the user may do to a group, so that pages can grey what the cluster would refuse.

use klamm_client::{Admin, ClientError, GroupDescription, Operation};
use klamm_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, ShareGroupDescribeRequest,
    StreamsGroupDescribeRequest,
};

/// A bit for each authorized operation; negative if they are unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupRights(i32);

impl GroupRights {
    /// Asks the coordinator. That repeats the description of all members, so it is only done for a login.
    pub(crate) async fn of(admin: &Admin, group: &GroupDescription) -> Self {
        if admin.cluster().options().security.login.is_none() {
            return Self(-1);
        }
        Self(Box::pin(operations(admin, group)).await.ok().flatten().unwrap_or(-1))
    }

    /// Unknown rights allow everything, since the decision stays with the cluster.
    pub(crate) fn allows(self, operation: Operation) -> bool {
        self.0 < 0 || self.0 & (1 << operation.code()) != 0
    }
}

async fn operations(admin: &Admin, group: &GroupDescription) -> Result<Option<i32>, ClientError> {
    let coordinator = admin.cluster().broker(admin.group_coordinator(&group.group).await?).await?;
    // Each kind of group has its own request, and the four have no common type.
    macro_rules! ask {
        ($request:ident, $ids:ident) => {{
            let mut request = $request::default();
            request.$ids.push(group.group.clone());
            request.include_authorized_operations = true;
            let found = coordinator.call(&request).await?.groups.pop();
            found.filter(|found| found.error_code == 0).map(|found| found.authorized_operations)
        }};
    }
    Ok(match group.kind {
        "consumer" => ask!(ConsumerGroupDescribeRequest, group_ids),
        "share" => ask!(ShareGroupDescribeRequest, group_ids),
        "streams" => ask!(StreamsGroupDescribeRequest, group_ids),
        _ => ask!(DescribeGroupsRequest, groups),
    })
}
