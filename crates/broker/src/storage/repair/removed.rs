//! Deletes the log of a removed replica once the remaining replicas do not need it for a repair.
//!
//! After a reassignment, the replica manager keeps the log that this broker no longer hosts. This task asks
//! the in-sync replicas about their logs every second, and deletes the kept log when one of them reports no
//! damage. Those replicas may have removed the kept log's records by local retention, so this broker first
//! checks that the object store has them (the invariant `dropped-is-seen`).
//!
//! If the partition's pointer has `is_copy`, the store only holds a backup and the replicas keep all records,
//! so the store is not checked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use klamm_log::Log;
use klamm_pb::replication::v1::LogCondition;
use klamm_tier::segment::PartitionKey;
use klamm_types::{BrokerId, PartitionId, TopicId};

use super::peers::Question;
use super::{Shared, TICK};

/// Runs until the broker stops.
pub(super) async fn delete_removed_logs(shared: Arc<Shared>) {
    let removed = &shared.replicas.removed;
    let rounds = async {
        loop {
            let _ = tokio::time::timeout(TICK, removed.added()).await;
            let mut logs = removed.all();
            let asked = logs.iter().map(|(key, removed)| (*key, removed.scrub_epoch)).collect();
            let needed = needed(&shared, asked).await;
            logs.retain(|key, _| !needed.contains(key));
            let mut store_responds = true;
            for (key, removed) in logs {
                match look_in_store(&shared, key, &removed.log, store_responds).await {
                    Look::Found => shared.replicas.delete_removed_log(removed.log).await,
                    Look::Lacking => shared.replicas.set_removed_log_aside(removed.log).await,
                    Look::Failed => store_responds = false,
                }
            }
        }
    };
    shared.stop.run_until_cancelled(rounds).await;
}

/// Whether the store has the tiered records of a log.
enum Look {
    Found,
    /// An object is missing, or this broker has no store. The log may be the only copy.
    Lacking,
    /// The next round tries again.
    Failed,
}

/// Checks that the store has the tiered records of `log`. `responds` is false once a call has failed in this
/// round. The store is not called then, so that an outage costs one call in each round.
async fn look_in_store(
    shared: &Shared,
    (topic, number): (TopicId, PartitionId),
    log: &Log,
    responds: bool,
) -> Look {
    let current = || {
        let image = shared.replicas.image();
        image.topics.partition(topic, number).and(image.tiers.pointer(topic, number).copied())
    };
    let Some(pointer) = current().filter(|pointer| !pointer.is_copy) else { return Look::Found };
    let offsets = log.local_start_offset().max(pointer.start)..log.log_end_offset().min(pointer.end);
    if offsets.is_empty() {
        return Look::Found;
    }
    let Some(tier) = shared.replicas.tier() else { return Look::Lacking };
    if !responds {
        return Look::Failed;
    }
    match tier.remote().confirm(PartitionKey::new(topic, number), &pointer, offsets).boxed().await {
        Ok(()) => Look::Found,
        // Retention may have deleted the objects of an outdated pointer.
        Err(error) if error.is_damage() && current().is_some_and(|now| now.start == pointer.start) => {
            Look::Lacking
        }
        Err(_) => Look::Failed,
    }
}

/// Returns the partitions of `asked` that still exist and of which no in-sync replica reports a sound log.
async fn needed(shared: &Shared, asked: Vec<Question>) -> BTreeSet<(TopicId, PartitionId)> {
    let image = shared.replicas.image();
    let mut questions: BTreeMap<BrokerId, Vec<Question>> = BTreeMap::new();
    let mut partitions = BTreeSet::new();
    for (key, scrub_epoch) in asked {
        let Some(registration) = image.topics.partition(key.0, key.1) else { continue };
        for broker in &registration.isr {
            questions.entry(*broker).or_default().push((key, scrub_epoch));
        }
        partitions.insert(key);
    }
    let responses = join_all(questions.iter().map(|(broker, keys)| shared.calls.check(*broker, keys))).await;
    for (keys, conditions) in questions.values().zip(responses) {
        for ((key, _), condition) in keys.iter().zip(conditions) {
            // `Unspecified` comes from a broker whose version cannot repair, and so has no use for the log.
            if matches!(condition, LogCondition::Sound | LogCondition::Unspecified) {
                partitions.remove(key);
            }
        }
    }
    partitions
}
