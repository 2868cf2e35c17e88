//! Producers with `acks=1`, in runs whose changes of leader are all planned.
//!
//! The oracle treats their acknowledgements like all others, which checks `planned-change-loses-nothing`.

use klamm_replica::Acks;
use klamm_types::BrokerId;

use super::World;
use crate::broker::{Broker, Process};

/// How long a producer with `acks=1` may wait while its partition has a leader and a controller is active.
const WAIT_MAX_MS: i64 = 2_000;
/// The same if followers may be seconds behind: the longest drain, and the longest wait for the election after it.
const SLOW_WAIT_MAX_MS: i64 = 13_000;
/// Counted from the end of the session.
const GIVE_UP_AFTER_MS: i64 = 1_000;

fn uses_acks_1(world: &World, producer: usize) -> bool {
    world.scenario.is_graceful && producer < 2
}

/// As on a real broker, `acks=1` counts only during a session that a settled controller has granted.
pub(super) fn acks_of(world: &World, id: BrokerId, producer: usize) -> Acks {
    if uses_acks_1(world, producer) && has_session(world, id) { Acks::Leader } else { Acks::All }
}

fn has_session(world: &World, id: BrokerId) -> bool {
    world.broker(id).process.as_ref().is_some_and(|process| world.scheduler.now() < process.settled_until)
}

/// Whether a broker that wants to stop does so without approval, because the quorum was stopped first.
pub(super) fn gives_up_on_quorum(world: &World, id: BrokerId) -> bool {
    let has_waited = |process: &Process| {
        process.wants_shutdown && world.scheduler.now() >= process.lease_until.plus_millis(GIVE_UP_AFTER_MS)
    };
    world.scenario.is_graceful
        && !world.quorum.is_active()
        && world.broker(id).process.as_ref().is_some_and(has_waited)
}

/// Whether no running replica that is eligible according to this broker's metadata still waits for its leader's records.
pub(super) fn is_drained(world: &World, id: BrokerId) -> bool {
    let Some(process) = world.broker(id).process.as_ref().filter(|_| world.scenario.is_graceful) else {
        return true;
    };
    let image = world.quorum.image(process.applied);
    image.topics.partitions().all(|(_, partition, known)| {
        let Some(leader) = known.leader else { return true };
        let hosted =
            world.broker(leader).process.as_ref().and_then(|process| process.replicas.get(&partition));
        let is_awaited = |follower: &BrokerId| {
            [leader, *follower].contains(&id)
                && world.broker(*follower).process.is_some()
                && hosted.is_some_and(|hosted| hosted.replica.waits_for(*follower))
        };
        !known.isr.iter().chain(&known.elr).any(is_awaited)
    })
}

/// Whether the quorum of a graceful run has yet to commit the topic.
pub(super) fn needs_quorum(world: &World) -> bool {
    let image = world.quorum.image(world.quorum.committed());
    world.scenario.is_graceful && image.topics.topics().next().is_none()
}

/// Asserts `transfer-is-bounded`.
pub(super) fn check_progress(world: &mut World) {
    let now = world.scheduler.now();
    let image = world.quorum.image(world.quorum.committed());
    // A broker that has stopped without a quorum is fenced only when its session expires.
    let has_left = |broker: &Broker| {
        let epoch = broker.process.as_ref().and_then(|process| process.epoch);
        image.cluster.broker(broker.id).is_some_and(|known| !known.fenced && Some(known.epoch) != epoch)
    };
    let is_controlled = world.quorum.is_active() && !world.brokers.iter().any(has_left);
    let is_slow = world.scenario.delay_us.1 > 10_000;
    let wait_max_ms = if is_slow { SLOW_WAIT_MAX_MS } else { WAIT_MAX_MS };
    for number in 0..world.producers.len() {
        let producer = &world.producers[number];
        let known = image.topics.topics().next().and_then(|topic| topic.partition(producer.partition));
        let can_write = is_controlled && known.is_some_and(|known| known.leader.is_some());
        let waits = uses_acks_1(world, number) && can_write && producer.in_flight.is_some();
        let since = waits.then(|| producer.waits_since.unwrap_or(now));
        assert!(
            since.is_none_or(|since| now.millis_since(since) <= wait_max_ms),
            "transfer-is-bounded: producer {number} waits since {since:?}: {known:?}"
        );
        world.producers[number].waits_since = since;
    }
}
