//! Keeps an alarm up for each partition in whose objects this broker has met damage.
//!
//! It also checks samples. They show when brokers do not share one store, as with a directory on each one's own disk.

use std::collections::BTreeMap;

use klamm_tier::RemoteError;
use klamm_tier::segment::PartitionKey;
use klamm_types::{Offset, TierPointer};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};

use super::{TierService, millis, random};
use crate::alarms::{Alarm, AlarmCode};

pub(super) type DamageAlarms = BTreeMap<PartitionKey, Alarm>;

/// Checks a new suspicion at once, and known damage in every task interval. Never returns.
pub(super) async fn run(service: &TierService) {
    let remote = service.tier.remote();
    let mut next_round = Instant::now();
    let sample_interval = millis(service.tier.limits().backup_interval_ms);
    let mut samples = interval_at(Instant::now() + sample_interval, sample_interval);
    samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let is_round = tokio::select! {
            biased;
            _ = samples.tick() => {
                suspect_sample(service);
                false
            }
            () = sleep_until(next_round) => true,
            () = remote.next_suspicion() => false,
        };
        for key in remote.suspected_partitions() {
            if !is_round && service.damage.lock().contains_key(&key) {
                continue;
            }
            // A store that fails says nothing about its objects.
            match check(service, key).await {
                Ok(Some(alarm)) => drop(service.damage.lock().insert(key, alarm)),
                Ok(None) => drop(service.damage.lock().remove(&key)),
                Err(error) => tracing::debug!(partition = %key, %error, "cannot check damaged objects"),
            }
        }
        if is_round {
            next_round = Instant::now() + millis(service.tier.limits().task_interval_ms);
        }
    }
}

fn suspect_sample(service: &TierService) {
    let image = service.replicas.image();
    let stored = || image.tiers.pointers().filter(|(.., pointer)| !pointer.is_empty());
    let chosen = (random() as usize).checked_rem(stored().count()).and_then(|index| stored().nth(index));
    if let Some((topic, partition, pointer)) = chosen {
        let offset =
            pointer.start.0 + (random() % pointer.start.distance_to(pointer.end).max(1)).cast_signed();
        service.tier.remote().suspect(PartitionKey::new(topic, partition), Offset(offset));
    }
}

async fn check(service: &TierService, key: PartitionKey) -> Result<Option<Alarm>, RemoteError> {
    let remote = service.tier.remote();
    let current = || {
        service
            .replicas
            .image()
            .tiers
            .pointer(key.topic, key.partition)
            .copied()
            .unwrap_or(TierPointer::EMPTY)
    };
    let pointer = current();
    let mut damage = remote.recheck(key, &pointer).await?;
    // What has been deleted meanwhile is no damage.
    if damage.is_some() && current() != pointer {
        damage = remote.recheck(key, &current()).await?;
    }
    let topic = service.replicas.image().topics.topic(key.topic).map(|topic| topic.name.clone());
    Ok(topic.zip(damage).map(|(topic, (offsets, error))| Alarm {
        code: AlarmCode::ObjectDamaged,
        message: format!(
            "the object store cannot serve {topic}-{} from offset {} to {}: {error}; `klamm tier verify {topic}` \
             lists all damage",
            key.partition,
            offsets.start,
            offsets.end.0 - 1
        ),
    }))
}
