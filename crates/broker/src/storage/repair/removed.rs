//! Deletes the log of a removed replica once the remaining replicas do not need it for a repair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use klamm_pb::replication::v1::LogCondition;
use klamm_types::{BrokerId, PartitionId, TopicId};

use super::{Shared, TICK};
use crate::replica_manager::delete_removed_log;

pub(super) async fn delete_removed_logs(shared: Arc<Shared>) {
    let removed = shared.replicas.removed_logs();
    let rounds = async {
        loop {
            let _ = tokio::time::timeout(TICK, removed.added()).await;
            let mut logs = removed.all();
            let needed = needed(&shared, logs.keys().copied().collect()).await;
            logs.retain(|key, _| !needed.contains(key));
            for log in logs.into_values() {
                delete_removed_log(Arc::clone(&shared.replicas), log).await;
            }
        }
    };
    shared.stop.run_until_cancelled(rounds).await;
}

/// Those of `partitions` that still exist, and of which no in-sync replica reports a sound log.
async fn needed(
    shared: &Shared,
    mut partitions: BTreeSet<(TopicId, PartitionId)>,
) -> BTreeSet<(TopicId, PartitionId)> {
    let image = shared.replicas.image();
    let mut questions: BTreeMap<BrokerId, Vec<_>> = BTreeMap::new();
    partitions.retain(|key| {
        let Some(registration) = image.topics.partition(key.0, key.1) else { return false };
        registration.isr.iter().for_each(|broker| questions.entry(*broker).or_default().push(*key));
        true
    });
    let responses = join_all(questions.iter().map(|(broker, keys)| shared.calls.check(*broker, keys))).await;
    for (keys, conditions) in questions.values().zip(responses) {
        for (key, condition) in keys.iter().zip(conditions) {
            // A version without repairs has no use for the log.
            if matches!(condition, LogCondition::Sound | LogCondition::Unspecified) {
                partitions.remove(key);
            }
        }
    }
    partitions
}
