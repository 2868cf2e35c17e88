//! Preferred and unclean elections on request. Elections after fencing or ISR changes are part of those
//! decisions.

use klamm_metadata::MetadataRecord;
use klamm_types::{BrokerId, ErrorCode, PartitionId, TopicName, TopicPartition};

use crate::decision::draft::Draft;
use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::{LeaderEligibility, Located, is_unfenced};
use crate::partitions::settings::{min_insync_replicas, unclean_election_enabled};
use crate::{ControlResult, HasErrorCode, LogReports, ReplicationControl};

/// The kind of election that an administrator requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionKind {
    /// The first replica, if it is in sync.
    Preferred,
    /// Any replica, if no other can lead; acknowledged records may be lost.
    Unclean,
}

/// Why no new leader was elected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ElectionError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`.
    #[error("the partition does not exist")]
    UnknownPartition,
    /// `ELECTION_NOT_NEEDED`: the preferred replica leads already, or, for an unclean election, any replica
    /// does.
    #[error("broker {leader} is already the leader")]
    NotNeeded { leader: BrokerId },
    /// `PREFERRED_LEADER_NOT_AVAILABLE`: the preferred replica is fenced, shutting down or not in sync.
    #[error("the preferred leader is not available")]
    PreferredNotAvailable,
    /// `ELIGIBLE_LEADERS_NOT_AVAILABLE`: no replica is active, or some have not reported their logs yet.
    #[error("no eligible leader is available")]
    EligibleNotAvailable,
    /// `ELECTION_NOT_NEEDED`: recovery applies only to a partition whose ISR and ELR are both empty.
    #[error("complete replicas of the partition exist")]
    NotLost,
}

impl HasErrorCode for ElectionError {
    fn error_code(&self) -> ErrorCode {
        match self {
            Self::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
            Self::NotNeeded { .. } | Self::NotLost => ErrorCode::ElectionNotNeeded,
            Self::PreferredNotAvailable => ErrorCode::PreferredLeaderNotAvailable,
            Self::EligibleNotAvailable => ErrorCode::EligibleLeadersNotAvailable,
        }
    }
}

/// The results of requested elections by partition.
pub type ElectionOutcomes = Vec<(TopicPartition, Result<(), ElectionError>)>;

impl ReplicationControl<'_> {
    /// Elects leaders on an administrator's request. A lost partition gets the longest log in `reports`. For a
    /// partition with a leader, success may only mean that a transfer has begun.
    pub fn elect_leaders(
        &self,
        kind: ElectionKind,
        wanted: &[TopicPartition],
        reports: &LogReports,
    ) -> ControlResult<ElectionOutcomes> {
        let mut draft = Draft::new(self.image);
        let outcomes =
            wanted.iter().map(|tp| (tp.clone(), self.elect_one(&mut draft, kind, tp, reports))).collect();
        ControlResult::stepwise(draft.records, outcomes)
    }

    /// The same for all partitions. The result leaves out those that need no election.
    pub fn elect_all_leaders(
        &self,
        kind: ElectionKind,
        reports: &LogReports,
    ) -> ControlResult<ElectionOutcomes> {
        let all = self.image.topics.topics_by_name();
        let all = all
            .flat_map(|topic| topic.partitions().map(|(id, _)| TopicPartition::new(topic.name.clone(), id)));
        let all: Vec<_> = all.collect();
        let needed =
            |outcome: &(TopicPartition, _)| !matches!(outcome.1, Err(ElectionError::NotNeeded { .. }));
        self.elect_leaders(kind, &all, reports).map(|outcomes| outcomes.into_iter().filter(needed).collect())
    }

    fn elect_one(
        &self,
        draft: &mut Draft,
        kind: ElectionKind,
        wanted: &TopicPartition,
        reports: &LogReports,
    ) -> Result<(), ElectionError> {
        let image = draft.image().clone();
        let control = ReplicationControl::new(&image, self.config);
        let located = control.locate(&wanted.topic, wanted.partition)?;
        let leader = located.registration.leader;
        let (election, not_available) = match kind {
            ElectionKind::Preferred => {
                if let Some(leader) = leader.filter(|_| leader == located.registration.preferred_leader()) {
                    return Err(ElectionError::NotNeeded { leader });
                }
                if leader.is_some()
                    && located.registration.target_leader() == located.registration.preferred_leader()
                {
                    return Ok(());
                }
                (Election::Preferred, ElectionError::PreferredNotAvailable)
            }
            ElectionKind::Unclean => {
                if let Some(leader) = leader {
                    return Err(ElectionError::NotNeeded { leader });
                }
                (Election::Unclean, ElectionError::EligibleNotAvailable)
            }
        };
        let record = match reports.of_lost(located) {
            Some(reports) if kind == ElectionKind::Unclean => control.elect_longest_active(located, reports),
            _ => control.hold(located, election),
        };
        let record = record.ok_or(not_available)?;
        let MetadataRecord::PartitionChanged(change) = &record else { return Err(not_available) };
        let new_leader = change.merge_into(located.registration).target_leader();
        let elected = match kind {
            ElectionKind::Preferred => new_leader == located.registration.preferred_leader(),
            ElectionKind::Unclean => new_leader.is_some(),
        };
        if !elected {
            return Err(not_available);
        }
        draft.push(record);
        Ok(())
    }

    pub(crate) fn locate(
        &self,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Result<Located<'_>, ElectionError> {
        let topic = self.image.topics.topic_by_name(topic).ok_or(ElectionError::UnknownPartition)?;
        let registration = topic.partition(partition).ok_or(ElectionError::UnknownPartition)?;
        let min_isr = min_insync_replicas(self.image, self.config, &topic.name);
        Ok(Located { topic, partition, registration, min_isr })
    }

    /// Elects a leader of one partition.
    pub(crate) fn hold(&self, located: Located<'_>, election: Election) -> Option<MetadataRecord> {
        let may_lead = |broker| self.image.cluster.is_active(broker);
        let may_stay = |broker| is_unfenced(self.image, broker);
        let mut builder =
            self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay });
        builder.election = election;
        builder.build()
    }

    /// Elects a leader for every partition without one, cleanly or not as its topic allows. Called by a timer
    /// (`unclean.leader.election.interval.ms`) and when unclean elections become allowed. Returns how many
    /// partitions got a leader.
    pub fn elect_leaderless(&self) -> ControlResult<usize> {
        let records = self.elect_where(|_| true);
        let elected = |record: &&MetadataRecord| match record {
            MetadataRecord::PartitionChanged(change) => change.leader.flatten().is_some(),
            _ => false,
        };
        let count = records.iter().filter(elected).count();
        ControlResult::stepwise(records, count)
    }

    /// Whether `topic` allows unclean elections.
    pub fn allows_unclean_election(&self, topic: &TopicName) -> bool {
        unclean_election_enabled(self.image, self.config, topic)
    }
}
