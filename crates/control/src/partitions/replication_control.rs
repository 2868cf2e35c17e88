//! Decisions about the replicas and leaders of partitions.

use std::sync::Arc;

use klamm_metadata::{MetadataImage, MetadataRecord, MinIsr, PartitionRegistration, TopicImage};
use klamm_types::{BrokerId, PartitionId, TopicId};

use crate::ControlConfig;
use crate::decision::draft::Draft;
use crate::partitions::partition_change::{Election, PartitionChangeBuilder, Replacement};
use crate::partitions::settings::{min_insync_replicas, unclean_election_enabled, write_caching};

/// Decisions about topics and partitions, on one image.
///
/// Its methods are in one file per operation: creation and deletion in `topics`, ISR changes in
/// `alter_partition`, elections in `election` and `transfer`, reassignment in `reassignment`.
#[derive(Clone, Copy, Debug)]
pub struct ReplicationControl<'a> {
    pub(crate) image: &'a MetadataImage,
    pub(crate) config: &'a ControlConfig,
}

/// One partition of an image, with the configured `min.insync.replicas` of its topic.
#[derive(Clone, Copy)]
pub(crate) struct Located<'a> {
    pub(crate) topic: &'a Arc<TopicImage>,
    pub(crate) partition: PartitionId,
    pub(crate) registration: &'a Arc<PartitionRegistration>,
    pub(crate) min_isr: MinIsr,
}

impl Located<'_> {
    /// Whether the order of the replicas says who leads next, whatever the load. An operator may have put a
    /// distant replica last, and a move puts those last that it removes.
    pub(crate) fn keeps_replica_order(self) -> bool {
        self.registration.planner_flags.is_pinned || self.registration.is_reassigning()
    }
}

/// Which brokers may become or stay leader in one decision.
pub(crate) struct LeaderEligibility<'a> {
    pub(crate) may_lead: &'a dyn Fn(BrokerId) -> bool,
    pub(crate) may_stay: &'a dyn Fn(BrokerId) -> bool,
}

/// What a broker that leaves its ISRs may have lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    Nothing,
    /// The end of its logs, in a crash. It stays eligible, but is unverified. Topics with `write.caching` had
    /// acknowledged unflushed records, so there it stays only if no other replica is complete: with that
    /// setting, losing the last records is better than having no leader.
    Tail,
    Anything,
}

impl<'a> ReplicationControl<'a> {
    /// Decisions on `image`, which must be the newest one, under `config`.
    pub fn new(image: &'a MetadataImage, config: &'a ControlConfig) -> Self {
        Self { image, config }
    }

    /// All partitions with their effective `min.insync.replicas`, in the order of topic ids.
    pub(crate) fn partitions(self) -> impl Iterator<Item = Located<'a>> {
        self.image.topics.topics().flat_map(move |topic| {
            let min_isr = min_insync_replicas(self.image, self.config, &topic.name);
            let located =
                move |(partition, registration)| Located { topic, partition, registration, min_isr };
            topic.partitions().map(located)
        })
    }

    pub(crate) fn locate_id(self, topic: TopicId, partition: PartitionId) -> Option<Located<'a>> {
        let topic = self.image.topics.topic(topic)?;
        let registration = topic.partition(partition)?;
        let min_isr = min_insync_replicas(self.image, self.config, &topic.name);
        Some(Located { topic, partition, registration, min_isr })
    }

    /// The same decisions on the newest image of `draft`. An election on it counts the leaderships that the
    /// earlier ones have moved.
    pub(crate) fn after<'b>(self, draft: &'b Draft) -> ReplicationControl<'b>
    where
        'a: 'b,
    {
        ReplicationControl::new(draft.image(), self.config)
    }

    pub(crate) fn builder<'b>(
        self,
        located: Located<'b>,
        eligibility: &LeaderEligibility<'b>,
    ) -> PartitionChangeBuilder<'b>
    where
        'a: 'b,
    {
        let Located { topic, partition, registration, min_isr } = located;
        let is_offline = |broker: &BrokerId| self.image.offline.contains(*broker, topic.id, partition);
        // No unclean election is held after a restore of the metadata. The complete replicas still exist
        // then, and the first broker that returns must not overrule them.
        let unclean = unclean_election_enabled(self.image, self.config, &topic.name)
            && !registration.is_restored_without_leader();
        PartitionChangeBuilder {
            topic: topic.id,
            partition,
            old: registration,
            target: registration.as_ref().clone(),
            min_isr,
            election: if unclean { Election::Unclean } else { Election::Clean },
            replacement: match self.image.features.is_finalized_for_0_7() {
                true => Replacement::AfterDrain,
                false => Replacement::Immediate,
            },
            lossy: Vec::new(),
            crashed: None,
            always: false,
            forget_elr: false,
            newcomers: &[],
            without_store: self.without_store(located),
            loads: (!located.keeps_replica_order()).then_some(&self.image.topics),
            offline: registration.replicas.iter().copied().filter(is_offline).collect(),
            may_lead: eligibility.may_lead,
            may_stay: eligibility.may_stay,
        }
    }

    /// Removes `broker` from every ISR and, if it may have lost records, from every ELR, and elects new
    /// leaders; `newcomers` last.
    pub(crate) fn remove_from_isr(
        draft: &mut Draft,
        config: &ControlConfig,
        broker: BrokerId,
        loss: Loss,
        newcomers: &[BrokerId],
    ) {
        let image = draft.image().clone();
        let control = ReplicationControl::new(&image, config);
        // The partitions that the broker leads come first. They serve no client until their records are
        // committed, and a large decision takes several log entries.
        let is_led = |located: &Located<'_>| located.registration.leader == Some(broker);
        let others = control.partitions().filter(|located| !is_led(located));
        for located in control.partitions().filter(is_led).chain(others) {
            let in_isr = located.registration.isr.contains(&broker);
            let untrusted = loss != Loss::Nothing && located.registration.elr.contains(&broker);
            if !in_isr && !untrusted {
                continue;
            }
            let record = control.after(draft).without_member(located, broker, loss, newcomers);
            record.into_iter().for_each(|record| draft.push(record));
        }
    }

    /// Removes `broker` from one ISR and, depending on `loss`, from the ELR, and elects a new leader;
    /// `newcomers` last.
    pub(crate) fn without_member(
        self,
        located: Located<'_>,
        broker: BrokerId,
        loss: Loss,
        newcomers: &[BrokerId],
    ) -> Option<MetadataRecord> {
        let may_lead = |other| other != broker && self.image.cluster.is_active(other);
        let may_stay = |other| other != broker && is_unfenced(self.image, other);
        let mut builder =
            self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay });
        builder.target.isr.retain(|member| *member != broker);
        let old = located.registration;
        let is_lossy = match loss {
            Loss::Nothing => false,
            Loss::Tail => {
                write_caching(self.image, self.config, &located.topic.name, broker)
                    && old.isr.iter().chain(&old.elr).any(|other| *other != broker)
            }
            Loss::Anything => true,
        };
        let can_compare = old.replicas.len() > 1;
        if old.leader == Some(broker) {
            builder.replacement = Replacement::Immediate;
        }
        builder.lossy.extend(is_lossy.then_some(broker));
        builder.crashed = (loss == Loss::Tail && can_compare).then_some(broker);
        builder.newcomers = newcomers;
        builder.build()
    }

    /// Removes `broker` from one ISR although it could still lead, and elects a new leader, `newcomers` last.
    /// It stays if no other replica can lead.
    pub(crate) fn handed_over(
        self,
        located: Located<'_>,
        broker: BrokerId,
        replacement: Replacement,
        newcomers: &[BrokerId],
    ) -> Option<MetadataRecord> {
        let may_lead = |other| other != broker && self.image.cluster.is_active(other);
        let may_stay = |other| other != broker && is_unfenced(self.image, other);
        let mut builder =
            self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay });
        builder.election = Election::Clean;
        if builder.replacement != Replacement::Immediate {
            builder.replacement = replacement;
        }
        builder.newcomers = newcomers;
        builder.target.isr.retain(|member| *member != broker);
        builder.build().filter(|record| match record {
            MetadataRecord::PartitionChanged(change) => {
                change.merge_into(located.registration).leader.is_some()
            }
            _ => false,
        })
    }

    /// Elects a leader for every partition without one that has a replica on `broker`, which has just become
    /// active.
    pub(crate) fn elect_for_newcomer(draft: &mut Draft, config: &ControlConfig, broker: BrokerId) {
        let image = draft.image().clone();
        let control = ReplicationControl::new(&image, config);
        let records = control.elect_where(|partition| partition.replicas.contains(&broker));
        records.into_iter().for_each(|record| draft.push(record));
    }

    /// Holds an election for every partition without a leader that `wanted` selects.
    pub(crate) fn elect_where(self, wanted: impl Fn(&PartitionRegistration) -> bool) -> Vec<MetadataRecord> {
        if self.image.topics.counts().leaderless == 0 {
            return Vec::new();
        }
        let may_lead = |broker| self.image.cluster.is_active(broker);
        let may_stay = |broker| is_unfenced(self.image, broker);
        let eligibility = LeaderEligibility { may_lead: &may_lead, may_stay: &may_stay };
        let leaderless =
            self.partitions().filter(|p| p.registration.leader.is_none() && wanted(p.registration));
        leaderless.filter_map(|located| self.builder(located, &eligibility).build()).collect()
    }
}

pub(crate) fn is_unfenced(image: &MetadataImage, broker: BrokerId) -> bool {
    image.cluster.broker(broker).is_some_and(|registration| !registration.fenced)
}
