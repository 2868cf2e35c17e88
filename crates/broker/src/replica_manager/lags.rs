//! The lag of followers in all partitions that this broker leads.

use klamm_types::{BrokerId, TopicPartition};

use super::ReplicaManager;
use crate::partition::{PartitionHandle, ReplicaLag};

/// The followers of the partitions that a broker leads, at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaLags {
    /// The largest lag of a follower, in records.
    pub records_max: u64,
    /// The longest time since a follower was last caught up, in milliseconds.
    pub millis_max: u64,
    /// The number of followers that have lagged for longer than the given time.
    pub lagging: usize,
    /// Those that have lagged longest, worst first; limited in number.
    pub worst: Vec<LaggingReplica>,
}

/// One follower that lags.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LaggingReplica {
    pub partition: TopicPartition,
    /// The follower.
    pub broker: BrokerId,
    pub lag: ReplicaLag,
}

impl ReplicaManager {
    /// Checks all partitions that this broker leads, and returns up to `named_max` followers that have lagged
    /// for longer than `lagging_after_ms`. A partition that is fully committed with all replicas in sync
    /// costs two atomic loads and no lock.
    pub fn replica_lags(&self, lagging_after_ms: u64, named_max: usize) -> ReplicaLags {
        let mut lags = ReplicaLags::default();
        let mut lagging: Vec<(ReplicaLag, BrokerId, PartitionHandle)> = Vec::new();
        for handle in self.partitions().into_iter().filter(|handle| handle.may_have_lag()) {
            // It may have lost the leadership since.
            let Ok(view) = handle.leader_view() else { continue };
            for follower in &view.followers {
                let lag = view.lag_of(follower);
                lags.records_max = lags.records_max.max(lag.records);
                lags.millis_max = lags.millis_max.max(lag.millis);
                if lag.millis > lagging_after_ms {
                    lagging.push((lag, follower.broker, handle.clone()));
                }
            }
        }
        lags.lagging = lagging.len();
        lagging.sort_unstable_by(|(left, left_broker, left_handle), (right, right_broker, right_handle)| {
            let by_place =
                (left_handle.partition(), left_broker).cmp(&(right_handle.partition(), right_broker));
            right.cmp(left).then(by_place)
        });
        let named = lagging.into_iter().take(named_max).map(|(lag, broker, handle)| LaggingReplica {
            partition: handle.partition().clone(),
            broker,
            lag,
        });
        lags.worst = named.collect();
        lags
    }

    /// The number of replicas here that have yet to catch up with their leader. Replicas that a move adds do
    /// not count, nor do those whose disk keeps them from catching up.
    pub fn catching_up(&self) -> usize {
        let image = self.image();
        let node = self.node_id();
        let full = self.dirs.full();
        let can_follow = |replica: PartitionHandle| {
            let dir = replica.log().log_dir();
            !replica.role().is_failed && !dir.is_avoided() && !full.contains_key(dir.path())
        };
        let behind = image.topics.partitions().filter(|(_, _, known)| {
            known.leader.is_some()
                && known.replicas.contains(&node)
                && !known.isr.contains(&node)
                && !known.adding.contains(&node)
        });
        behind.filter(|(topic, id, _)| self.partition(topic.id, *id).is_ok_and(can_follow)).count()
    }
}
