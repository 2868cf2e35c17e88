//! The lag of followers, as reported by their leaders.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use klamm_protocol::messages::describe_quorum_response::{PartitionData as DescribedPartition, ReplicaState};
use klamm_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use klamm_types::{BrokerId, PartitionId};
use tokio::time::timeout;

use super::{Admin, TopicDescription};

/// The timeout for a leader. It responds from memory, so a short one is enough.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// A follower's lag, as reported by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerLag {
    pub replica: BrokerId,
    /// The number of missing offsets; `None` before its first fetch from this leader.
    pub records: Option<u64>,
    /// How long the follower has not been caught up, in milliseconds. 0 if it is caught up, `None` if it has never
    /// been since this leader was elected.
    pub millis: Option<u64>,
}

/// The followers by topic and partition. Partitions whose leader did not respond are missing.
pub type FollowerLags = HashMap<(String, PartitionId), Vec<FollowerLag>>;

impl Admin {
    /// Requests the lag of followers from the leaders of all partitions of these topics. Each leader gets one
    /// request, all in parallel. The result omits leaders that do not respond within two seconds, and brokers that do
    /// not support this request, such as Apache Kafka's.
    pub async fn follower_lags<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a TopicDescription>,
    ) -> FollowerLags {
        let mut wanted: BTreeMap<BrokerId, Vec<TopicData>> = BTreeMap::new();
        for topic in topics {
            let mut partitions: BTreeMap<BrokerId, Vec<PartitionData>> = BTreeMap::new();
            for view in topic.partitions.iter().map(|partition| &partition.view) {
                if let Some(leader) = view.leader {
                    let partition = PartitionData { partition_index: view.partition.0 };
                    partitions.entry(leader).or_default().push(partition);
                }
            }
            for (leader, partitions) in partitions {
                let topic_name = topic.name.clone();
                wanted.entry(leader).or_default().push(TopicData { topic_name, partitions });
            }
        }
        let answers = wanted.into_iter().map(|(leader, topics)| self.ask_leader(leader, topics));
        let mut lags = FollowerLags::new();
        for answer in join_all(answers).await.into_iter().flatten() {
            for topic in answer.topics {
                for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                    let key = (topic.topic_name.clone(), PartitionId(partition.partition_index));
                    lags.insert(key, followers(partition));
                }
            }
        }
        lags
    }

    async fn ask_leader(&self, leader: BrokerId, topics: Vec<TopicData>) -> Option<DescribeQuorumResponse> {
        let request = DescribeQuorumRequest { topics };
        let asked = async {
            let connection = self.cluster.broker(leader).await.ok()?;
            connection.call_within(&request, LEADER_TIMEOUT).await.ok()
        };
        timeout(LEADER_TIMEOUT, asked).await.ok().flatten()
    }
}

/// The followers by ascending id. Empty if the response does not include the leader.
fn followers(partition: &DescribedPartition) -> Vec<FollowerLag> {
    let states = || partition.current_voters.iter().chain(&partition.observers);
    let Some(leader) = states().find(|state| state.replica_id == partition.leader_id) else {
        return Vec::new();
    };
    let lag = |state: &ReplicaState| {
        let behind = |leader: i64, own: i64| {
            (leader >= 0 && own >= 0).then(|| u64::try_from(leader.saturating_sub(own)).unwrap_or(0))
        };
        let records = behind(leader.log_end_offset, state.log_end_offset);
        let millis = behind(leader.last_caught_up_timestamp, state.last_caught_up_timestamp);
        FollowerLag { replica: BrokerId(state.replica_id), records, millis }
    };
    let mut followers: Vec<_> =
        states().filter(|state| state.replica_id != partition.leader_id).map(lag).collect();
    followers.sort_unstable_by_key(|follower| follower.replica);
    followers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(replica_id: i32, log_end_offset: i64, last_caught_up_timestamp: i64) -> ReplicaState {
        ReplicaState { replica_id, log_end_offset, last_caught_up_timestamp, ..ReplicaState::default() }
    }

    #[test]
    fn lags_count_from_the_leader() {
        let partition = DescribedPartition {
            leader_id: 2,
            current_voters: vec![state(2, 50, 1_000), state(3, 44, 990)],
            observers: vec![state(1, -1, -1), state(4, 60, 1_001)],
            ..DescribedPartition::default()
        };
        let lag = |replica: i32, records, millis| FollowerLag { replica: BrokerId(replica), records, millis };
        let expected = [lag(1, None, None), lag(3, Some(6), Some(10)), lag(4, Some(0), Some(0))];
        assert_eq!(followers(&partition), expected);
    }

    #[test]
    fn a_response_without_its_leader_has_no_lags() {
        let partition = DescribedPartition {
            leader_id: 2,
            current_voters: vec![state(3, 44, 990)],
            ..DescribedPartition::default()
        };
        assert!(followers(&partition).is_empty());
    }
}
