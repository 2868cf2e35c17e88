//! Injects the loss of all controllers, and simulates how brokers deal with a restored quorum.

use klamm_control::{LostLog, LostLogs};
use klamm_types::{BrokerId, LeaderEpoch};

use super::{Happening, World};
use crate::message::{Address, Message};

/// Takes the quorum back to a copy that is behind the metadata of every broker. A broker that is not ahead of
/// the copy could not tell that it is old, and might acknowledge records that are truncated later.
pub(super) fn restore_controllers(world: &mut World) {
    let is_copy = |entries: &usize| {
        let copy = world.quorum.image(*entries);
        let is_ahead =
            |broker: &crate::broker::Broker| !copy.history.includes(broker.stored.history.position());
        copy.topics.topic_count() > 0 && world.brokers.iter().all(is_ahead)
    };
    let copies: Vec<_> = (1..=world.quorum.committed()).filter(is_copy).collect();
    if copies.is_empty() || !world.quorum.is_active() {
        return;
    }
    let entries = copies[world.chance.range(0, copies.len() as u64 - 1) as usize];
    let is_replaced = world.chance.per_mille(500);
    world.note(|_| format!("the quorum goes back to {entries} entries; replaced: {is_replaced}"));
    world.quorum.go_back(entries, is_replaced);
    let leaderless = world.chance.range(20_000, 3_000_000);
    world.scheduler.after(leaderless, Happening::TakeOver { term: world.quorum.term() });
}

/// Whether the quorum has all metadata that any broker has.
pub(super) fn has_all_metadata(world: &World) -> bool {
    world.brokers.iter().all(|broker| world.quorum.includes(&broker.stored))
}

/// Whether the quorum serves a call of this broker. If not, the broker sends its image instead.
pub(super) fn admit(world: &mut World, id: BrokerId) -> bool {
    let stored = world.broker(id).stored.clone();
    let now = world.scheduler.now();
    let is_admitted = world.quorum.includes(&stored);
    if !is_admitted && world.broker(id).process.is_some() {
        world.decide(|quorum| quorum.adopt(id, &stored, now));
    }
    is_admitted
}

/// Whether the feed brings this broker the image after `entries` entries.
pub(super) fn feeds(world: &World, id: BrokerId, entries: usize) -> bool {
    let restored_at = world.quorum.image(world.quorum.committed()).history.restored_at();
    world.quorum.includes(&world.broker(id).stored) && restored_at.is_none_or(|at| at.0 < entries as i64)
}

/// Reports the ends of a broker's logs of partitions whose logs decide which replica leads.
pub(super) fn report_logs(world: &mut World, id: BrokerId) {
    let broker = world.broker(id);
    let Some(process) = broker.process.as_ref().filter(|process| !process.disk_failed) else { return };
    let Some(epoch) = process.epoch else { return };
    let is_applied = broker.stored.provenance.last_offset.0 + 1 == process.applied as i64;
    let lost = broker
        .stored
        .topics
        .partitions()
        .filter(|(.., partition)| is_applied && partition.needs_log_reports());
    let logs = lost.filter_map(|(topic, partition, known)| {
        let log = &process.replicas.get(&partition)?.log;
        let is_durable =
            known.is_lost() || known.elr.contains(&id) || log.flushed_end_offset() >= log.log_end_offset();
        is_durable.then(|| LostLog {
            was_missing: false,
            topic: topic.id,
            partition,
            leader_epoch: known.leader_epoch,
            last_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::NONE),
            log_end_offset: log.log_end_offset(),
            recent_epochs: log.leader_epochs(),
        })
    });
    let logs = LostLogs { broker: id, epoch, logs: logs.collect() };
    if !logs.logs.is_empty() {
        world.send(Address::Broker(id), Address::Quorum, Message::Logs(logs));
    }
}
