//! Moves leaderships back to preferred leaders, and keeps them spread while one of those is away.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::{MetadataRecord, PartitionChanged};
use klamm_types::{BrokerId, Timestamp};

use crate::partitions::leader_shares::LeaderShares;
use crate::partitions::partition_change::Election;
use crate::{ControlConfig, ControlResult, ReplicationControl};

/// Moves leaderships back to preferred leaders (`auto.leader.rebalance.enable`), a limited number per second.
/// While a preferred leader is away, it also keeps the other brokers near their even share of the leaderships.
///
/// A broker must have been in the ISR of all its partitions for a while first: moving leaderships to a broker
/// that still loads its coordinators disturbs consumers (KAFKA-20075). The state is in memory only; a new
/// active controller starts without it.
#[derive(Clone, Debug, Default)]
pub struct LeaderBalancer {
    /// Since when each active broker has been in the ISR of all its partitions, as far as this controller has
    /// seen.
    whole_since: BTreeMap<BrokerId, Timestamp>,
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
        self.observe(control, now);
        let elapsed = self.last_run.map_or(0, |last| now.millis_since(last).clamp(0, 1_000));
        let moves = u64::from(config.rebalance_moves_per_second) * elapsed.unsigned_abs() / 1_000;
        if moves == 0 && self.last_run.is_some() {
            return ControlResult::stepwise(Vec::new(), 0);
        }
        self.last_run = Some(now);
        let has_settled = |since: Timestamp| now.millis_since(since) >= i64::from(config.rebalance_settle_ms);
        let settled = self.whole_since.iter().filter(|(_, since)| has_settled(**since));
        let settled: BTreeSet<_> = settled.map(|(broker, _)| *broker).collect();
        let records = decide(*control, &settled, usize::try_from(moves).unwrap_or(0));
        let count = records.len();
        ControlResult::stepwise(records, count)
    }

    fn observe(&mut self, control: &ReplicationControl<'_>, now: Timestamp) {
        let active = control.image.cluster.brokers().filter(|broker| broker.is_active());
        let mut whole: BTreeSet<_> = active.map(|broker| broker.id).collect();
        let partitions = control.image.topics.partitions();
        for (topic, id, partition) in partitions.filter(|(.., known)| known.isr.len() < known.replicas.len())
        {
            // A replica known to be offline returns only after its broker restarts, so do not wait for it.
            let is_awaited = |replica: &&BrokerId| {
                !partition.isr.contains(replica) && !control.image.offline.contains(**replica, topic.id, id)
            };
            let missing = partition.replicas.iter().filter(is_awaited);
            missing.for_each(|replica| {
                whole.remove(replica);
            });
        }
        self.whole_since.retain(|broker, _| whole.contains(broker));
        for broker in whole {
            self.whole_since.entry(broker).or_insert(now);
        }
    }
}

/// Returns leaderships to their preferred leaders among the `settled` brokers, which have been in sync for
/// `rebalance_settle_ms`. If none can return, moves leaderships away from the brokers that lead too many.
fn decide(
    control: ReplicationControl<'_>,
    settled: &BTreeSet<BrokerId>,
    moves_max: usize,
) -> Vec<MetadataRecord> {
    let astray = control.partitions().filter_map(|located| {
        let preferred = located.registration.preferred_leader()?;
        (located.registration.leader != Some(preferred)).then_some((located, preferred))
    });
    let (returning, waiting): (Vec<_>, Vec<_>) =
        astray.partition(|(_, preferred)| settled.contains(preferred));
    let has_stand_ins = waiting.iter().any(|(located, _)| located.registration.leader.is_some());
    let mut shares = has_stand_ins.then(|| LeaderShares::new(control.image, settled));
    let mut records = Vec::new();
    for (located, preferred) in returning {
        if records.len() == moves_max {
            break;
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
    matches!(record, MetadataRecord::PartitionChanged(PartitionChanged { leader: Some(Some(_)), .. }))
}
