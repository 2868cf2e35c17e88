//! The mirrored topics and their lag, summed up once for all requests of their page.

use std::cmp::Reverse;
use std::time::Duration;

use klamm_client::Admin;
use klamm_client::mirror::{MirrorAdmin, MirrorHealth, MirrorState, MirrorStatus, MirrorTopic};
use klamm_types::PartitionId;

use crate::failure::Failure;
use crate::state::loader::Pace;

/// Leaders know the lag from memory. The partitions of one that takes longer count as unknown.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Mirror {
    pub(crate) topic: MirrorTopic,
    pub(crate) health: MirrorHealth,
    /// `None` if the lag of a partition is unknown.
    pub(crate) lag_records: Option<u64>,
    pub(crate) lag: Option<Duration>,
    /// Each partition that the copier cannot continue, with the reason.
    pub(crate) failures: Vec<(PartitionId, String)>,
}

impl Mirror {
    /// The worst first, then by name; those that have stopped come last.
    pub(crate) async fn load_all(admin: Admin, pace: Pace) -> Result<Vec<Self>, Failure> {
        let all = MirrorAdmin::new(admin).status(LEADER_TIMEOUT).await?;
        pace.count(all.iter().map(|status| status.topic.partition_count).sum());
        let mut all: Vec<_> = all.into_iter().map(Self::new).collect();
        all.sort_by_key(|mirror| (mirror.has_stopped(), Reverse(mirror.health)));
        Ok(all)
    }

    fn new(status: MirrorStatus) -> Self {
        Self {
            health: status.health(),
            lag_records: status.lag_records(),
            lag: status.lag(),
            failures: status
                .partitions
                .into_iter()
                .filter_map(|one| Some((one.partition, one.failure?)))
                .collect(),
            topic: status.topic,
        }
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.topic.state == MirrorState::Stopped
    }
}
