//! Logs every change of an in-sync set with its reason.

use std::collections::BTreeSet;

use klamm_replica::{IsrProposal, IsrState, Registration, Replica};
use klamm_types::{BrokerId, Timestamp, TopicPartition};

/// Logs a proposal with the last fetch of each follower, which shows how far and for how long it lags.
pub(super) fn log_proposal(
    partition: &TopicPartition,
    replica: &Replica,
    proposal: &IsrProposal,
    now: Timestamp,
) {
    if let Some(successor) = replica.registration().and_then(|known| known.transfer?.successor)
        && !proposal.drained.is_empty()
        && !proposal.drained.contains(&successor)
    {
        tracing::info!(%partition, %successor, "the chosen successor has not fetched the records with acks=1 in time");
    }
    let brokers = replica.registration().into_iter().flat_map(|registration| &registration.replicas);
    let fetches = brokers.filter_map(|broker| Some((broker.0, replica.follower(*broker)?.fetched())));
    tracing::debug!(
        %partition, ?proposal, now = now.0, log_end_offset = %replica.log().log_end_offset(),
        last_fetches = ?fetches.collect::<Vec<_>>(), "proposing an ISR"
    );
}

/// The in-sync set before a step that may change it.
#[derive(Debug)]
pub(super) struct IsrBefore {
    members: BTreeSet<BrokerId>,
    /// The set that this leader has proposed.
    proposed: Option<Vec<BrokerId>>,
}

impl IsrBefore {
    pub(super) fn of(replica: &Replica) -> Option<Self> {
        let pending = replica.isr().and_then(IsrState::pending);
        let proposed = pending.map(|it| it.proposal().members.iter().map(|member| member.broker).collect());
        Some(Self { members: replica.registration()?.in_sync_replicas.clone(), proposed })
    }

    /// Logs a change of the set, if this replica leads. If the partition has no leader, every replica logs
    /// it.
    pub(super) fn log_change(&self, partition: &TopicPartition, replica: &Replica) {
        let Some(after) = replica.registration().filter(|after| after.in_sync_replicas != self.members)
        else {
            return;
        };
        if !replica.is_leader() && (after.leader.is_some() || !after.replicas.contains(&replica.broker())) {
            return;
        }
        let ids = |set: &BTreeSet<BrokerId>| set.iter().map(|broker| broker.0).collect::<Vec<_>>();
        let changed = self.members.symmetric_difference(&after.in_sync_replicas);
        let reasons: Vec<_> = changed
            .map(|broker| format!("broker {broker} {}", self.reason(*broker, after, replica)))
            .collect();
        tracing::info!(
            %partition, from = ?ids(&self.members), to = ?ids(&after.in_sync_replicas), reason = reasons.join("; "),
            "ISR changed"
        );
    }

    fn reason(&self, broker: BrokerId, after: &Registration, replica: &Replica) -> &'static str {
        if after.in_sync_replicas.contains(&broker) {
            return if after.leader == Some(broker) { "was elected" } else { "has caught up" };
        }
        let is_proposed = self.proposed.as_ref().is_some_and(|proposed| !proposed.contains(&broker));
        match replica.broker_state(broker) {
            _ if !after.replicas.contains(&broker) => "is no longer a replica",
            None => "was unregistered",
            Some(state) if state.shutting_down => "is shutting down",
            Some(state) if state.fenced => "is fenced, or its replica is offline",
            _ if is_proposed && replica.unreachable().contains(&broker) => {
                "cannot be reached from the leader"
            }
            _ if is_proposed => "has not caught up within replica.lag.time.max.ms",
            _ => "was removed by the controller: it is being fenced, or has reported a fault of its disk",
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_replica::{BrokerState, Effects, Event, LeaderRecovery, LogPosition, ReplicaConfig};
    use klamm_types::{BrokerEpoch, LeaderEpoch, PartitionEpoch, Timestamp};

    use super::*;

    const ACTIVE: BrokerState = BrokerState { epoch: BrokerEpoch(1), fenced: false, shutting_down: false };

    /// The reason that the leader 1 gives for broker 2, which is in `state` and no longer in sync.
    fn reason_for(state: Option<BrokerState>, replicas: &[i32], is_proposed: bool) -> &'static str {
        let registration = Registration {
            replicas: replicas.iter().copied().map(BrokerId).collect(),
            leader: Some(BrokerId(1)),
            in_sync_replicas: [BrokerId(1)].into(),
            has_elr: false,
            leader_epoch: LeaderEpoch(1),
            partition_epoch: PartitionEpoch(1),
            recovery: LeaderRecovery::Recovered,
            last_unclean_epoch: None,
            transfer: None,
        };
        let brokers =
            [(BrokerId(1), ACTIVE)].into_iter().chain(state.map(|state| (BrokerId(2), state))).collect();
        let mut replica =
            Replica::new(BrokerId(1), ACTIVE.epoch, ReplicaConfig::default(), LogPosition::empty());
        let event = Event::RegistrationChanged { config: None, registration: registration.clone(), brokers };
        replica.step(Timestamp(0), event, &mut Effects::new());
        let members = [BrokerId(1), BrokerId(2)].into();
        let before = IsrBefore { members, proposed: is_proposed.then(|| vec![BrokerId(1)]) };
        before.reason(BrokerId(2), &registration, &replica)
    }

    #[test]
    fn each_way_out_of_an_in_sync_set_has_its_reason() {
        for (state, replicas, is_proposed, expected) in [
            (Some(ACTIVE), &[1][..], false, "is no longer a replica"),
            (None, &[1, 2][..], false, "was unregistered"),
            (Some(BrokerState { shutting_down: true, ..ACTIVE }), &[1, 2][..], false, "is shutting down"),
            (Some(BrokerState { fenced: true, ..ACTIVE }), &[1, 2][..], true, "is fenced"),
            (Some(ACTIVE), &[1, 2][..], true, "has not caught up"),
            (Some(ACTIVE), &[1, 2][..], false, "was removed by the controller"),
        ] {
            let reason = reason_for(state, replicas, is_proposed);
            assert!(reason.starts_with(expected), "{reason}, not {expected}");
        }
    }
}
