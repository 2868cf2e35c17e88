//! What brokers learn from each other: dead links, and the leader epochs that confirm a leader without a
//! session.

use std::collections::BTreeSet;

use klamm_replica::{CONFIRMED_LEASE_MS, Confirmation, Input};
use klamm_types::{BrokerId, PartitionId, Timestamp};

use super::World;
use crate::message::{Address, Life, Message};

/// How long before the end of its session a broker begins to ask.
const HEAD_START_MS: i64 = 400;

/// The periodic work of a running broker.
pub(super) fn watch_peers(world: &mut World, id: BrokerId) {
    let now = world.scheduler.now();
    let now_us = world.scheduler.now_us();
    let others = (1..=world.scenario.brokers).map(BrokerId).filter(move |other| *other != id);
    let is_cut = |from, to| world.network.is_cut_between(Address::Broker(from), Address::Broker(to), now_us);
    let unreachable: BTreeSet<_> =
        others.clone().filter(|other| is_cut(id, *other) || is_cut(*other, id)).collect();
    let broker = world.broker(id);
    let Some(process) = &broker.process else { return };
    let life = broker.life;
    let is_expiring = process.lease_until < now.plus_millis(HEAD_START_MS);
    let outdated = process.replicas.iter().filter(|(_, hosted)| *hosted.replica.unreachable() != unreachable);
    for partition in outdated.map(|(partition, _)| *partition).collect::<Vec<_>>() {
        let input = Input::ReachabilityChanged(unreachable.clone());
        world.with_replica(id, None, partition, |hosted, now, out| hosted.submit(now, input, out));
    }
    for other in others.filter(|_| is_expiring) {
        world.send(Address::Broker(id), Address::Broker(other), Message::ListEpochs { life, asked_at: now });
    }
}

pub(super) fn list_epochs(world: &mut World, id: BrokerId, from: Address, life: Life, asked_at: Timestamp) {
    let Some(process) = &world.broker(id).process else { return };
    let answers = process.replicas.iter().map(|(partition, hosted)| {
        let broker_epoch = hosted.replica.broker_epoch();
        let leader_epoch = hosted.replica.leader_epoch();
        (*partition, Confirmation { asked_at, broker_epoch, leader_epoch })
    });
    let message = Message::Epochs { life, answers: answers.collect() };
    world.send(Address::Broker(id), from, message);
}

pub(super) fn on_epochs(
    world: &mut World,
    id: BrokerId,
    from: Address,
    life: Life,
    answers: Vec<(PartitionId, Confirmation)>,
) {
    let broker = world.broker_mut(id);
    if let (Address::Broker(from), Some(process)) = (from, &mut broker.process)
        && broker.life == life
    {
        process
            .confirmations
            .extend(answers.into_iter().map(|(partition, answer)| ((from, partition), answer)));
    }
}

/// Until when the broker's replica may serve; `None` if the broker has no such replica.
pub(super) fn lease_of(world: &mut World, id: BrokerId, partition: PartitionId) -> Option<Timestamp> {
    let now = world.scheduler.now();
    let process = world.brokers[World::index(id)].process.as_ref()?;
    let hosted = process.replicas.get(&partition)?;
    let replica = &hosted.replica;
    let answer_of = |broker| process.confirmations.get(&(broker, partition)).copied();
    let witnesses = replica.witnesses().filter(|_| process.lease_until <= now && !hosted.is_suspended());
    let Some(at) = witnesses.and_then(|witnesses| witnesses.confirmed_at(now, answer_of)) else {
        return Some(process.lease_until);
    };
    world.oracle.check_confirmed(partition, (id, replica.leader_epoch()), at);
    let until = at.plus_millis(CONFIRMED_LEASE_MS);
    world.served_without_session += u64::from(now < until);
    Some(until)
}

/// Records the leaderships of a broker that has applied metadata.
pub(super) fn note_leaders(world: &mut World, id: BrokerId) {
    let broker = &world.brokers[World::index(id)];
    let Some(process) = &broker.process else { return };
    for (_, partition, known) in broker.stored.topics.partitions() {
        if let Some(epoch) = known.last_unclean_epoch {
            world.oracle.on_unclean_election(partition, epoch);
        }
    }
    for (partition, hosted) in process.replicas.iter().filter(|(_, hosted)| hosted.replica.is_leader()) {
        world.oracle.on_leading(*partition, (id, hosted.replica.leader_epoch()), world.scheduler.now());
    }
}

/// Cuts the link from a broker to another one or to the controller, in both directions.
pub(super) fn cut_pair(world: &mut World, id: BrokerId) {
    let until = world.scheduler.now_us() + world.chance.range(50_000, 8_000_000);
    let other = BrokerId(world.chance.range(1, world.scenario.brokers as u64) as i32);
    let other = if other == id { Address::Quorum } else { Address::Broker(other) };
    world.network.cut(Address::Broker(id), other, until);
    world.network.cut(other, Address::Broker(id), until);
}
