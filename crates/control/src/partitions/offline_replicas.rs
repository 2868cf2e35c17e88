//! Replicas that a broker in service cannot serve: those of a log directory that has failed or is missing.
//!
//! Such a replica is treated like one on a fenced broker: it leaves the ISR, another leader is elected, and
//! it may neither lead nor join the ISR until the broker registers again. The broker's other replicas are not
//! affected.

use std::collections::BTreeSet;

use klamm_metadata::{MetadataRecord, ReplicasOffline};
use klamm_types::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, PartitionId, TopicId};

use crate::decision::draft::Draft;
use crate::partitions::partition_change::Replacement;
use crate::partitions::replication_control::{Located, Loss};
use crate::{ControlResult, HasErrorCode, ReplicationControl};

/// A broker's report of replicas that it cannot serve.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OfflineReport {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    /// Replicas whose log has failed. Those already marked, and partitions of which the broker has no
    /// replica, are ignored.
    pub replicas: Vec<OfflineReplica>,
    /// Replicas whose disk is full, hung or slow, so that they cannot keep up. Leadership moves to another
    /// replica in sync, and a follower leaves the ISR so that producers do not wait for it. They remain
    /// replicas and join again once caught up.
    pub full: Vec<OfflineReplica>,
}

/// A replica that its broker cannot serve.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OfflineReplica {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// The leader epoch that the broker knows. If it is not the current one, the replica is ignored, since it
    /// may have been removed and added again since. The broker reports it again once it knows the current
    /// epoch.
    pub leader_epoch: LeaderEpoch,
    /// Whether its writes hang, so that as a leader it cannot drain.
    pub is_stuck: bool,
}

/// Why a whole report is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OfflineReportError {
    /// `STALE_BROKER_EPOCH`: the sender is not registered, or under another epoch.
    #[error("broker {broker} is not registered under epoch {epoch}")]
    StaleBrokerEpoch {
        broker: BrokerId,
        /// The epoch in the report.
        epoch: BrokerEpoch,
    },
}

impl HasErrorCode for OfflineReportError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        }
    }
}

impl ReplicationControl<'_> {
    /// Marks replicas that cannot be served. Each first leaves its ISR, and another leader is elected if it
    /// led, so that no prefix of the records has a marked member in an ISR. A leader whose disk is full hands
    /// over if another replica can lead, a follower whose disk is full leaves the ISR, and neither is marked.
    /// `newcomers` are elected last. Returns how many replicas are newly marked.
    ///
    /// # Errors
    /// [`OfflineReportError`]; nothing changes then.
    pub fn replicas_offline(
        &self,
        report: &OfflineReport,
        newcomers: &[BrokerId],
    ) -> Result<ControlResult<usize>, OfflineReportError> {
        let OfflineReport { broker, epoch, ref replicas, ref full } = *report;
        if self.image.cluster.broker(broker).is_none_or(|known| known.epoch != epoch) {
            return Err(OfflineReportError::StaleBrokerEpoch { broker, epoch });
        }
        let mut draft = Draft::new(self.image);
        let mut marked = BTreeSet::new();
        for replica in replicas.iter().collect::<BTreeSet<_>>() {
            let Some(located) = self.locate_replica(broker, replica) else { continue };
            if located.registration.isr.contains(&broker) {
                let record = self.after(&draft).without_member(located, broker, Loss::Nothing, newcomers);
                record.into_iter().for_each(|record| draft.push(record));
            }
            marked.insert((replica.topic, replica.partition));
        }
        // A disk may fail after it was full. One change per partition is enough, and two in one decision
        // would conflict.
        let is_marked = |replica: &&OfflineReplica| marked.contains(&(replica.topic, replica.partition));
        for replica in full.iter().filter(|replica| !is_marked(replica)).collect::<BTreeSet<_>>() {
            let located = self.locate_replica(broker, replica);
            let replacement = if replica.is_stuck { Replacement::Immediate } else { Replacement::AfterDrain };
            let record = located
                .and_then(|located| self.after(&draft).without_room(located, broker, replacement, newcomers));
            record.into_iter().for_each(|record| draft.push(record));
        }
        // The change of leader may have completed a reassignment that removes the replica.
        let is_kept = |&(topic, partition): &(TopicId, PartitionId)| {
            draft.image().topics.partition(topic, partition).is_some_and(|now| now.replicas.contains(&broker))
        };
        let marked: Vec<_> = marked.into_iter().filter(is_kept).collect();
        for replicas in marked.chunks(ReplicasOffline::REPLICAS_MAX) {
            let replicas = replicas.to_vec();
            draft.push(MetadataRecord::ReplicasOffline(ReplicasOffline { broker, epoch, replicas }));
        }
        Ok(ControlResult::stepwise(draft.records, marked.len()))
    }

    /// The change for a replica of `broker` whose disk is full.
    fn without_room(
        self,
        located: Located<'_>,
        broker: BrokerId,
        replacement: Replacement,
        newcomers: &[BrokerId],
    ) -> Option<MetadataRecord> {
        match located.registration.leader? {
            leader if leader == broker => self.handed_over(located, broker, replacement, newcomers),
            // Otherwise producers with `acks=all` would wait for its disk. If fewer than the minimum would
            // remain, keep it: no producer could write, the high watermark would not move, and the replica,
            // which has everything below it, would rejoin at once.
            _ if located.registration.isr.contains(&broker)
                && located.registration.isr.len()
                    > located.registration.effective_min_isr(located.min_isr) =>
            {
                self.without_member(located, broker, Loss::Nothing, newcomers)
            }
            _ => None,
        }
    }

    /// The reported partition, if `broker` has a replica of it that is not marked as offline.
    fn locate_replica(&self, broker: BrokerId, replica: &OfflineReplica) -> Option<Located<'_>> {
        let OfflineReplica { topic, partition, leader_epoch, .. } = *replica;
        let located = self.locate_id(topic, partition)?;
        let is_meant = located.registration.replicas.contains(&broker)
            && located.registration.leader_epoch == leader_epoch
            && !self.image.offline.contains(broker, topic, partition);
        is_meant.then_some(located)
    }
}
