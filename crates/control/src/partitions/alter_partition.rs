//! ISR changes that leaders propose (KIP-497, KIP-841, KIP-903).

use std::sync::Arc;

use klamm_metadata::{LeaderRecovery, PartitionRegistration, TopicImage};
use klamm_types::{
    BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionId, TopicId, mutant,
};

use crate::decision::draft::Draft;
use crate::partitions::replication_control::{LeaderEligibility, Located, is_unfenced};
use crate::partitions::settings::min_insync_replicas;
use crate::partitions::transfer::undrained;
use crate::{ControlResult, HasErrorCode, ReplicationControl};

/// The proposals of one broker, for partitions that it leads.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlterPartitionRequest {
    pub broker: BrokerId,
    pub broker_epoch: BrokerEpoch,
    /// Decided one after the other; each is accepted or rejected independently.
    pub proposals: Vec<IsrProposal>,
}

/// The ISR that a leader proposes for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IsrProposal {
    pub topic: TopicId,
    pub partition: PartitionId,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: PartitionEpoch,
    /// The complete new ISR.
    pub isr: Vec<IsrMember>,
    /// `Recovered` confirms the log of an uncleanly elected leader.
    pub recovery: LeaderRecovery,
    /// If not empty, `isr` is ignored, and only these replicas have all records that were acknowledged with `acks=1`.
    /// The leader then asks for the election of its transfer or, without one, that the others leave the ELR.
    pub drained: Vec<BrokerId>,
}

/// One member of a proposed ISR.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IsrMember {
    pub broker: BrokerId,
    /// The broker epoch under which it fetched. If the broker has restarted since, its log may differ, so the
    /// epoch no longer matches.
    pub epoch: BrokerEpoch,
}

/// The result of one proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IsrResponse {
    /// The partition is now as proposed.
    Accepted(PartitionState),
    /// The proposal completed a transfer or a reassignment, which moved the leader (`NEW_LEADER_ELECTED`, with a state).
    NewLeaderElected(PartitionState),
    /// Nothing changed.
    Rejected(IsrError),
}

/// A partition after a decision.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartitionState {
    pub registration: Arc<PartitionRegistration>,
    /// The effective `min.insync.replicas` of this decision. The leader may not know yet that it was raised,
    /// and would advance its high watermark past replicas that remain eligible. So it uses the larger of this
    /// and its own value until it has applied the metadata of this partition epoch.
    pub min_insync_replicas: usize,
}

/// Why a whole request is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AlterPartitionError {
    /// `STALE_BROKER_EPOCH`: the sender is not registered, or has another broker epoch.
    #[error("broker {broker} is not registered under epoch {epoch}")]
    StaleBrokerEpoch {
        broker: BrokerId,
        /// The epoch in the request.
        epoch: BrokerEpoch,
    },
}

impl HasErrorCode for AlterPartitionError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::StaleBrokerEpoch { .. } => ErrorCode::StaleBrokerEpoch,
        }
    }
}

/// Why one proposal is rejected, in the order of the checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IsrError {
    /// `UNKNOWN_TOPIC_ID`.
    #[error("topic {topic} does not exist")]
    UnknownTopic { topic: TopicId },
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    /// `NOT_CONTROLLER`: the sender knows a newer epoch, so this controller is no longer the active one
    /// (KAFKA-14154).
    #[error(
        "leader epoch {leader_epoch} or partition epoch {partition_epoch} is newer than the controller's"
    )]
    FutureEpoch { leader_epoch: LeaderEpoch, partition_epoch: PartitionEpoch },
    #[error("leader epoch {found} is stale, the current one is {current}")]
    FencedLeaderEpoch {
        /// The epoch in the proposal.
        found: LeaderEpoch,
        /// The epoch of the partition.
        current: LeaderEpoch,
    },
    /// `INVALID_REQUEST`: the sender does not lead the partition.
    #[error("broker {broker} does not lead the partition")]
    NotLeader { broker: BrokerId },
    /// `INVALID_UPDATE_VERSION`: the partition has changed since.
    #[error("partition epoch {found} is stale, the current one is {current}")]
    OldPartitionEpoch {
        /// The epoch in the proposal.
        found: PartitionEpoch,
        current: PartitionEpoch,
    },
    /// `INVALID_REQUEST`: a member is listed twice or is not a replica.
    #[error("broker {broker} cannot be in the isr")]
    BadMember { broker: BrokerId },
    /// `INVALID_REQUEST`: the leader is not a member.
    #[error("the isr lacks the leader {leader}")]
    LeaderMissing { leader: BrokerId },
    /// `INVALID_REQUEST`: a recovering leader must be the only member, and a recovered one cannot return to
    /// recovering.
    #[error("the leader recovery state is invalid for an isr of {members}")]
    BadRecovery {
        /// The size of the proposed ISR.
        members: usize,
    },
    #[error("broker {broker} is not active under epoch {epoch}, or cannot serve its replica")]
    IneligibleReplica {
        broker: BrokerId,
        /// The epoch in the proposal.
        epoch: BrokerEpoch,
    },
}

impl HasErrorCode for IsrError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::UnknownTopic { .. } => ErrorCode::UnknownTopicId,
            Self::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::FutureEpoch { .. } => ErrorCode::NotController,
            Self::FencedLeaderEpoch { .. } => ErrorCode::FencedLeaderEpoch,
            Self::OldPartitionEpoch { .. } => ErrorCode::InvalidUpdateVersion,
            Self::IneligibleReplica { .. } => ErrorCode::IneligibleReplica,
            Self::NotLeader { .. }
            | Self::BadMember { .. }
            | Self::LeaderMissing { .. }
            | Self::BadRecovery { .. } => ErrorCode::InvalidRequest,
        }
    }
}

impl ReplicationControl<'_> {
    /// Decides on a leader's proposals. Every accepted proposal becomes a record and increases the partition
    /// epoch, even if it proposes the current ISR: the leader recognises the result of its proposal by the
    /// epoch.
    ///
    /// # Errors
    /// [`AlterPartitionError`] if the sender's broker epoch is not the registered one. No proposal is decided
    /// then.
    pub fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
    ) -> Result<ControlResult<Vec<IsrResponse>>, AlterPartitionError> {
        let AlterPartitionRequest { broker, broker_epoch: epoch, proposals } = request;
        if self.image.cluster.broker(*broker).is_none_or(|known| known.epoch != *epoch) {
            return Err(AlterPartitionError::StaleBrokerEpoch { broker: *broker, epoch: *epoch });
        }
        let mut draft = Draft::new(self.image);
        let answers = proposals.iter().map(|p| self.alter_one(&mut draft, *broker, p)).collect();
        Ok(ControlResult::stepwise(draft.records, answers))
    }

    fn alter_one(&self, draft: &mut Draft, sender: BrokerId, proposal: &IsrProposal) -> IsrResponse {
        let image = draft.image().clone();
        let control = ReplicationControl::new(&image, self.config);
        let (topic, registration) = match control.validate(sender, proposal) {
            Ok(found) => found,
            Err(rejection) => return IsrResponse::Rejected(rejection),
        };
        let partition = proposal.partition;
        let min_isr = min_insync_replicas(&image, self.config, &topic.name);
        let may_lead = |broker| image.cluster.is_active(broker);
        let may_stay = |broker| is_unfenced(&image, broker);
        let eligibility = LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay };
        let located = Located { topic, partition, registration, min_isr };
        let mut builder = control.builder(located, &eligibility);
        builder.always = true;
        let record = if proposal.drained.is_empty() {
            builder.target.isr = proposal.isr.iter().map(|member| member.broker).collect();
            builder.target.recovery = proposal.recovery;
            builder.build()
        } else if registration.transfer.is_none() {
            builder.lossy = undrained(registration, &proposal.drained);
            builder.build()
        } else {
            builder.target.transfer = None;
            control.elect_drained(located, &proposal.drained).or_else(|| builder.build())
        };
        record.into_iter().for_each(|record| draft.push(record));
        let new = draft.image().topics.partition(topic.id, partition).unwrap_or(registration);
        let min_insync_replicas = new.effective_min_isr(min_isr);
        let state = PartitionState { registration: Arc::clone(new), min_insync_replicas };
        if new.leader == Some(sender) {
            IsrResponse::Accepted(state)
        } else {
            IsrResponse::NewLeaderElected(state)
        }
    }

    /// The order of the checks matters: an outdated sender must learn that first, not that its proposal is
    /// invalid.
    fn validate(
        &self,
        sender: BrokerId,
        proposal: &IsrProposal,
    ) -> Result<(&Arc<TopicImage>, &Arc<PartitionRegistration>), IsrError> {
        let &IsrProposal { topic, partition, leader_epoch, partition_epoch, .. } = proposal;
        let topic = self.image.topics.topic(topic).ok_or(IsrError::UnknownTopic { topic })?;
        let current = topic.partition(partition).ok_or(IsrError::UnknownPartition { partition })?;
        if leader_epoch > current.leader_epoch || partition_epoch > current.partition_epoch {
            return Err(IsrError::FutureEpoch { leader_epoch, partition_epoch });
        }
        if leader_epoch != current.leader_epoch {
            return Err(IsrError::FencedLeaderEpoch { found: leader_epoch, current: current.leader_epoch });
        }
        if current.leader != Some(sender) {
            return Err(IsrError::NotLeader { broker: sender });
        }
        if partition_epoch != current.partition_epoch {
            return Err(IsrError::OldPartitionEpoch {
                found: partition_epoch,
                current: current.partition_epoch,
            });
        }
        if proposal.drained.is_empty() {
            self.validate_members(sender, proposal, current)?;
        }
        Ok((topic, current))
    }

    fn validate_members(
        &self,
        leader: BrokerId,
        proposal: &IsrProposal,
        current: &PartitionRegistration,
    ) -> Result<(), IsrError> {
        let isr = &proposal.isr;
        for (i, &IsrMember { broker, .. }) in isr.iter().enumerate() {
            let twice = isr.iter().take(i).any(|earlier| earlier.broker == broker);
            if twice || !current.replicas.contains(&broker) {
                return Err(IsrError::BadMember { broker });
            }
        }
        if isr.iter().all(|member| member.broker != leader) {
            return Err(IsrError::LeaderMissing { leader });
        }
        let recovering = proposal.recovery == LeaderRecovery::Recovering;
        if recovering && (isr.len() > 1 || current.recovery == LeaderRecovery::Recovered) {
            return Err(IsrError::BadRecovery { members: isr.len() });
        }
        let is_offline = |broker| self.image.offline.contains(broker, proposal.topic, proposal.partition);
        let ineligible =
            isr.iter().find(|member| !self.is_eligible(**member, leader) || is_offline(member.broker));
        match ineligible {
            Some(&IsrMember { broker, epoch }) => Err(IsrError::IneligibleReplica { broker, epoch }),
            None => Ok(()),
        }
    }

    /// A leader that is shutting down may still shrink the ISR to itself. No other broker that is shutting
    /// down may be a member.
    fn is_eligible(&self, member: IsrMember, leader: BrokerId) -> bool {
        let Some(registration) = self.image.cluster.broker(member.broker) else { return false };
        let active = registration.is_active() || (member.broker == leader && !registration.fenced);
        let same = registration.epoch == member.epoch;
        (active || mutant!("isr-admits-fenced-broker")) && (same || mutant!("isr-admits-restarted-broker"))
    }
}
