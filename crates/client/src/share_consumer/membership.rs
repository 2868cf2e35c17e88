//! The membership in a share group.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_protocol::messages::ShareGroupHeartbeatRequest;
use klamm_protocol::messages::share_group_heartbeat_response::Assignment;
use klamm_protocol::{ErrorCode, Uuid};
use klamm_security::scram::random;
use klamm_types::{PartitionId, TopicName, TopicPartition};
use tokio::time::Instant;

use crate::admin::{Admin, ShareGroup};
use crate::cluster::Cluster;
use crate::consumer::Stall;
use crate::error::{ApiError, ClientError};
use crate::options::ClientOptions;

/// How long a request to the coordinator is retried before records are read again.
const COORDINATOR_PATIENCE: Duration = Duration::from_millis(200);
/// The pause after a join or a failure. It doubles up to the group's heartbeat interval, since new partitions are
/// assigned shortly after a join.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

#[derive(Debug)]
pub(super) struct Membership {
    admin: Admin,
    pub(super) group: String,
    pub(super) member: String,
    topics: Vec<TopicName>,
    epoch: i32,
    /// The coordinator's last assignment. It may have topics that the metadata does not have yet.
    target: Option<Assignment>,
    /// The partitions with their topic ids.
    pub(super) assigned: BTreeMap<TopicPartition, Uuid>,
    pause: Duration,
    next_heartbeat: Instant,
    pub(super) stall: Option<Stall>,
}

impl Membership {
    pub(super) fn new(cluster: &Cluster, group: String, topics: Vec<TopicName>) -> Result<Self, ClientError> {
        let id = random::<16>().map_err(|error| ApiError {
            code: ErrorCode::UnknownServerError,
            message: Some(format!("cannot choose a member id: {error}")),
        })?;
        let impatient =
            ClientOptions { operation_timeout: COORDINATOR_PATIENCE, ..cluster.options().clone() };
        Ok(Self {
            admin: Admin::new(cluster.apart_with(impatient)),
            group,
            member: Uuid(id).to_string(),
            topics,
            epoch: JOIN_EPOCH,
            target: None,
            assigned: BTreeMap::new(),
            pause: FIRST_PAUSE,
            next_heartbeat: Instant::now(),
            stall: None,
        })
    }

    /// Sends a heartbeat if one is due. Only permanent errors are returned.
    pub(super) async fn maintain(&mut self) -> Result<(), ClientError> {
        if Instant::now() < self.next_heartbeat {
            return Ok(());
        }
        match self.heartbeat().await {
            Ok(()) => {
                self.stall = None;
                return Ok(());
            }
            Err(error) if is_removed(&error) => self.epoch = JOIN_EPOCH,
            Err(error) if error.is_retryable() => Stall::extend(&mut self.stall, error),
            Err(error) => return Err(error),
        }
        self.pause = FIRST_PAUSE;
        self.next_heartbeat = Instant::now() + FIRST_PAUSE;
        Ok(())
    }

    /// Each heartbeat names the topics, so that each response has the assignment.
    async fn heartbeat(&mut self) -> Result<(), ClientError> {
        let names: Vec<_> = self.topics.iter().map(ToString::to_string).collect();
        let metadata = self.admin.cluster().metadata(Some(&names)).await?;
        let request =
            ShareGroupHeartbeatRequest { subscribed_topic_names: Some(names), ..self.request(self.epoch) };
        let response = ShareGroup::new(&self.admin, &self.group).heartbeat(&request).await?;
        self.epoch = response.member_epoch;
        let interval = Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or(0));
        self.next_heartbeat = Instant::now() + self.pause;
        self.pause = (2 * self.pause).min(interval);
        self.target = response.assignment.or(self.target.take());
        self.assigned.clear();
        for topic in self.target.iter().flat_map(|target| &target.topic_partitions) {
            let known = metadata.topics.iter().find(|known| known.topic_id == topic.topic_id);
            let Some(name) = known.and_then(|known| TopicName::new(known.name.as_deref()?).ok()) else {
                continue;
            };
            let at = |number: &i32| TopicPartition::new(name.clone(), PartitionId(*number));
            self.assigned.extend(topic.partitions.iter().map(|number| (at(number), topic.topic_id)));
        }
        Ok(())
    }

    pub(super) async fn leave(self) -> Result<(), ClientError> {
        match ShareGroup::new(&self.admin, &self.group).heartbeat(&self.request(LEAVE_EPOCH)).await {
            Ok(_) => Ok(()),
            Err(error) if self.epoch == JOIN_EPOCH || is_removed(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn request(&self, member_epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member.clone(),
            member_epoch,
            ..ShareGroupHeartbeatRequest::default()
        }
    }
}

/// Whether the coordinator does not know the member, or knows it with another epoch.
fn is_removed(error: &ClientError) -> bool {
    use ErrorCode::{FencedMemberEpoch, UnknownMemberId};
    matches!(error, ClientError::Api(ApiError { code: FencedMemberEpoch | UnknownMemberId, .. }))
}
