//! Keeps an alarm up for each partition in whose objects this broker has met damage.

use std::collections::BTreeMap;

use klamm_tier::RemoteError;
use klamm_tier::segment::PartitionKey;
use klamm_types::TierPointer;
use tokio::time::{Instant, sleep_until};

use super::{TierService, millis};
use crate::alarms::{Alarm, AlarmCode};

pub(super) type DamageAlarms = BTreeMap<PartitionKey, Alarm>;

/// Checks a new suspicion at once, and known damage in every task interval. Never returns.
pub(super) async fn run(service: &TierService) {
    let remote = service.tier.remote();
    let mut next_round = Instant::now();
    loop {
        let is_round = tokio::select! {
            biased;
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

async fn check(service: &TierService, key: PartitionKey) -> Result<Option<Alarm>, RemoteError> {
    let image = service.replicas.image();
    let pointer = image.tiers.pointer(key.topic, key.partition).copied().unwrap_or(TierPointer::EMPTY);
    let topic = image.topics.topic(key.topic).map(|topic| topic.name.clone());
    drop(image);
    let damage = service.tier.remote().recheck(key, &pointer).await?;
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
