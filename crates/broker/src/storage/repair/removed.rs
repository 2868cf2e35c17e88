//! Deletes the log of a removed replica once the remaining replicas do not need it for a repair.
//!
//! After a reassignment, the replica manager keeps the log that this broker no longer hosts. This task asks
//! the in-sync replicas about their logs every second, and deletes the kept log when one of them is sound.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use klamm_pb::replication::v1::LogCondition;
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
            for removed in logs.into_values() {
                shared.replicas.delete_removed_log(removed.log).await;
            }
        }
    };
    shared.stop.run_until_cancelled(rounds).await;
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
