//! Keeps brokers that cannot read the object store from leading tiered partitions.
//!
//! Such a broker neither uploads nor serves remote records. It still takes records and serves the local ones,
//! so it is a better leader than none: it is elected last, and hands over only to a replica that can read.

use klamm_metadata::{ConfigResource, MetadataRecord, is_always_copied, is_tiered, unreadable_store_key};
use klamm_types::{BrokerEpoch, BrokerId};

use crate::decision::draft::Draft;
use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::{LeaderEligibility, Located};
use crate::{ControlResult, OfflineReportError, ReplicationControl};

/// A broker's report on whether it can read the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoreReport {
    pub broker: BrokerId,
    pub epoch: BrokerEpoch,
    pub reads: bool,
    /// Whether the broker asks to give up its leaderships. It does so once its reads have failed for so long
    /// that the other brokers would have reported an outage of the whole store.
    pub hands_over: bool,
}

impl ReplicationControl<'_> {
    /// Records in the metadata whether the broker can read the store, and moves its leaderships if it asks
    /// for that. `newcomers` are elected last. Returns how many leaderships have moved.
    pub fn store_reported(
        &self,
        report: &StoreReport,
        newcomers: &[BrokerId],
    ) -> Result<ControlResult<usize>, OfflineReportError> {
        let StoreReport { broker, epoch, reads, hands_over } = *report;
        if self.image.cluster.broker(broker).is_none_or(|known| known.epoch != epoch) {
            return Err(OfflineReportError::StaleBrokerEpoch { broker, epoch });
        }
        let mut draft = Draft::new(self.image);
        let is_marked = self.image.brokers_without_store().any(|marked| marked == broker);
        if is_marked == reads {
            let value = (!reads).then(|| "true".to_owned());
            let key = unreadable_store_key(broker);
            draft.push(MetadataRecord::ConfigChanged { resource: ConfigResource::Planner, key, value });
        }
        let mut moved = 0;
        if hands_over {
            let led = self.partitions().filter(|located| located.registration.leader == Some(broker));
            for located in led {
                let Some(record) = self.after(&draft).led_with_store(located, newcomers) else { continue };
                draft.push(record);
                moved += 1;
            }
        }
        Ok(ControlResult::stepwise(draft.records, moved))
    }

    /// The brokers that an election for this partition takes last.
    pub(crate) fn without_store(self, located: Located<'_>) -> Vec<BrokerId> {
        let mut brokers: Vec<_> = self.image.brokers_without_store().collect();
        brokers.retain(|broker| located.registration.replicas.contains(broker) && self.uses_store(located));
        brokers
    }

    fn uses_store(self, located: Located<'_>) -> bool {
        is_tiered(self.image, &located.topic.name) || is_always_copied(self.image, &located.topic.name)
    }

    /// Elects another in-sync replica that can read the store, if the partition needs one and has one. The old
    /// leader stays in sync.
    fn led_with_store(self, located: Located<'_>, newcomers: &[BrokerId]) -> Option<MetadataRecord> {
        let marked = self.without_store(located);
        let may_lead = |broker| {
            Some(broker) != located.registration.leader
                && self.image.cluster.is_active(broker)
                && !marked.contains(&broker)
        };
        if !self.uses_store(located) || !located.registration.isr.iter().copied().any(may_lead) {
            return None;
        }
        let mut builder =
            self.builder(located, &LeaderEligibility { may_lead: &may_lead, may_stay: &may_lead });
        builder.election = Election::Clean;
        builder.newcomers = newcomers;
        builder.build()
    }
}
