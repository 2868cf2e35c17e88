//! Runs the [`TopicSweeper`], which deletes the objects of deleted topics.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_replica::tier::{SweepEffect, SweepOutcome, SweepView, TopicSweeper};
use klamm_tier::StoreError;
use klamm_tier::segment::PartitionKey;
use klamm_types::TopicId;
use tokio::time::{Instant, sleep_until};

use super::{TierService, millis};

/// Never returns.
pub(super) async fn run(service: &TierService) {
    let mut sweeper = TopicSweeper::new();
    let mut sweeps = FuturesUnordered::new();
    loop {
        let mut cleared = Vec::new();
        for effect in poll(service, &mut sweeper) {
            match effect {
                SweepEffect::FindBackup => service.bucket.find_backup(),
                SweepEffect::Sweep(topic) => sweeps.push(sweep(service, topic)),
                SweepEffect::Clear(topic) => cleared.push(topic),
            }
        }
        if !cleared.is_empty()
            && let Err(error) = service.proposer.clear(&cleared).await
        {
            tracing::debug!(%error, "cannot remove the tombstones of deleted topics");
        }
        let next_poll = Instant::now() + millis(service.tier.limits().task_interval_ms);
        loop {
            tokio::select! {
                Some((topic, outcome)) = sweeps.next() => sweeper.on_outcome(service.clock.now(), topic, outcome),
                () = sleep_until(next_poll) => break,
            }
        }
    }
}

fn poll(service: &TierService, sweeper: &mut TopicSweeper) -> Vec<SweepEffect> {
    let image = service.replicas.image();
    let limits = service.tier.limits();
    let brokers = image.cluster.brokers().map(|broker| broker.id);
    let active_brokers: Vec<_> = brokers.filter(|broker| image.cluster.is_active(*broker)).collect();
    let tombstones: Vec<_> = image.tiers.tombstones().collect();
    let view = SweepView {
        now: service.clock.now(),
        node: service.replicas.node_id(),
        active_brokers: &active_brokers,
        tombstones: &tombstones,
        metadata_offset: image.provenance.last_offset,
        backup_offset: service.bucket.backup_offset(&image),
        garbage_interval_ms: limits.garbage_interval_ms,
        retry_backoff_ms: limits.retry_backoff_max_ms.cast_signed(),
    };
    let mut effects = Vec::new();
    sweeper.poll(&view, &mut effects);
    effects
}

async fn sweep(service: &TierService, topic: TopicId) -> (TopicId, SweepOutcome) {
    let outcome = delete_objects(service, topic).await.unwrap_or_else(|error| {
        if let Some(held_back) = service.failure_log.take() {
            tracing::warn!(%topic, %error, held_back, "cannot delete the objects of a deleted topic; it is tried again");
        }
        SweepOutcome::Failed
    });
    (topic, outcome)
}

/// Objects with other keys than ours stay.
async fn delete_objects(service: &TierService, topic: TopicId) -> Result<SweepOutcome, StoreError> {
    let _slot = service.housekeeping.acquire().await;
    let store = service.tier.store();
    let keys = store.list(&PartitionKey::topic_prefix(topic)).await?.into_iter().map(|object| object.key);
    let keys: Vec<_> = keys.filter(|key| PartitionKey::parse(key).is_some()).collect();
    if keys.is_empty() {
        return Ok(SweepOutcome::FoundNone);
    }
    store.delete(&keys).await?;
    service.reports.deleted_objects.add(keys.len() as u64);
    tracing::info!(%topic, objects = keys.len(), "deleted the objects of a deleted topic");
    Ok(SweepOutcome::Deleted)
}
