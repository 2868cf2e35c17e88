//! Moves leaderships back to preferred leaders, and keeps them spread while one of those is away.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{MetadataRecord, PartitionChanged};
use klamm_types::{BrokerEpoch, BrokerId, PartitionId, Timestamp, TopicId};

use crate::partitions::leader_shares::LeaderShares;
use crate::partitions::partition_change::Election;
use crate::partitions::replication_control::Located;
use crate::{ControlConfig, ControlResult, ReplicationControl};

/// Moves leaderships back to preferred leaders (`auto.leader.rebalance.enable`), a limited number per second.
/// While a preferred leader is away, it also keeps the other brokers near their even share of the leaderships.
///
/// A broker must have been active for a while first, and in the ISR of the partition: moving leaderships to a broker
/// that still loads its coordinators disturbs consumers (KAFKA-20075). The state is in memory only; a new
/// active controller starts without it.
#[derive(Clone, Debug, Default)]
pub struct LeaderBalancer {
    /// Since when each broker has been active, as far as this controller has seen.
    active_since: BTreeMap<(BrokerId, BrokerEpoch), Timestamp>,
    /// The partitions whose preferred leader was seen outside the ISR, and since when it is back.
    back_since: BTreeMap<(TopicId, PartitionId), Option<Timestamp>>,
    /// The transfers that it has begun, with their successors.
    transfers: Vec<(TopicId, PartitionId, BrokerId)>,
    last_run: Option<Timestamp>,
}

impl LeaderBalancer {
    pub fn new() -> Self {
        Self::default()
    }

    /// Moves as many leaderships as the time since the last call allows, at most one second's allowance.
    /// `now` is monotonic.
    pub fn tick(
        &mut self,
        control: &ReplicationControl<'_>,
        config: &ControlConfig,
        now: Timestamp,
    ) -> ControlResult<usize> {
        self.observe_transfers(*control);
        let astray = self.observe(*control, now);
        let elapsed = self.last_run.map_or(0, |last| now.millis_since(last).clamp(0, 1_000));
        let moves = u64::from(config.rebalance_moves_per_second) * elapsed.unsigned_abs() / 1_000;
        if moves == 0 && self.last_run.is_some() {
            return ControlResult::stepwise(Vec::new(), 0);
        }
        self.last_run = Some(now);
        let has_settled = |since: Timestamp| now.millis_since(since) >= i64::from(config.rebalance_settle_ms);
        let settled = self.active_since.iter().filter(|(_, since)| has_settled(**since));
        let mut settled: BTreeSet<_> = settled.map(|((broker, _), _)| *broker).collect();
        let (returning, waiting): (Vec<_>, Vec<_>) = astray.into_iter().partition(|(located, preferred)| {
            let back_since = self.back_since.get(&(located.topic.id, located.partition));
            settled.contains(preferred) && back_since.is_none_or(|since| since.is_some_and(has_settled))
        });
        let has_stand_ins = waiting.iter().any(|(located, _)| located.registration.leader.is_some());
        let shares = has_stand_ins.then(|| LeaderShares::new(control.image, &settled));
        // A broker that still waits for its own partitions gets no others.
        for (_, preferred) in &waiting {
            settled.remove(preferred);
        }
        let records = decide(*control, returning, shares, &settled, usize::try_from(moves).unwrap_or(0));
        self.transfers.extend(records.iter().filter_map(|record| match record {
            MetadataRecord::PartitionChanged(change) => {
                Some((change.topic, change.partition, change.transfer?.successor?))
            }
            _ => None,
        }));
        let count = records.len();
        ControlResult::stepwise(records, count)
    }

    /// A successor that was too slow must settle again, since each attempt makes producers wait.
    fn observe_transfers(&mut self, control: ReplicationControl<'_>) {
        self.transfers.retain(|&(topic, partition, successor)| {
            let Some(known) = control.image.topics.partition(topic, partition) else { return false };
            if known.target_leader() != Some(successor) {
                self.active_since.retain(|(broker, _), _| *broker != successor);
                return false;
            }
            known.transfer.is_some()
        });
    }

    /// Returns the partitions that their preferred leader does not lead, each with that broker.
    fn observe<'a>(
        &mut self,
        control: ReplicationControl<'a>,
        now: Timestamp,
    ) -> Vec<(Located<'a>, BrokerId)> {
        let active = control.image.cluster.brokers().filter(|broker| broker.is_active());
        let since = |id| (id, self.active_since.get(&id).copied().unwrap_or(now));
        self.active_since = active.map(|broker| since((broker.id, broker.epoch))).collect();
        let astray = control.partitions().filter_map(|located| {
            let preferred = located.registration.preferred_leader()?;
            (located.registration.leader != Some(preferred)).then_some((located, preferred))
        });
        let astray: Vec<_> = astray.take(control.image.topics.counts().not_led_by_preferred).collect();
        let back_since = astray.iter().filter_map(|(located, preferred)| {
            let key = (located.topic.id, located.partition);
            match located.registration.isr.contains(preferred) {
                true => Some((key, self.back_since.get(&key)?.or(Some(now)))),
                false => Some((key, None)),
            }
        });
        self.back_since = back_since.collect();
        astray
    }
}

/// Gives the `returning` partitions back to their preferred leaders. If none can return, moves leaderships from the
/// brokers that lead too many to `settled` ones. There are `shares` while some preferred leader is away.
fn decide(
    control: ReplicationControl<'_>,
    returning: Vec<(Located<'_>, BrokerId)>,
    mut shares: Option<LeaderShares>,
    settled: &BTreeSet<BrokerId>,
    moves_max: usize,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (located, preferred) in returning {
        if records.len() == moves_max {
            break;
        }
        if located.registration.transfer.is_some() {
            continue;
        }
        let leader = located.registration.leader;
        let is_full = shares.as_ref().is_some_and(|shares| !shares.has_room(preferred));
        // A broker that leads its share gets no more, unless the partition has no leader or its order is fixed.
        if is_full && leader.is_some() && !located.keeps_replica_order() {
            continue;
        }
        let Some(record) = control.hold(located, Election::Preferred).filter(moves_leader) else { continue };
        records.push(record);
        if let (Some(shares), Some(leader)) = (&mut shares, leader) {
            shares.on_moved(leader, preferred);
        }
    }
    match shares {
        Some(shares) if records.is_empty() => shares.level(control, settled, moves_max),
        _ => records,
    }
}

fn moves_leader(record: &MetadataRecord) -> bool {
    let moves = |change: &PartitionChanged| change.leader.flatten().is_some() || change.transfer.is_some();
    matches!(record, MetadataRecord::PartitionChanged(change) if moves(change))
}
