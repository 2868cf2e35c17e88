//! Raises an alarm for each partition in whose remote objects this broker has found damage, and clears it
//! when the damage is gone.
//!
//! It also checks a random offset from time to time. That detects brokers that do not share one store, for
//! example because each has the store's directory on its own disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_tier::RemoteError;
use klamm_tier::segment::PartitionKey;
use klamm_types::{Offset, TierPointer};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};

use super::host::TierHost;
use super::{Tier, millis, random};
use crate::alarms::{Alarm, AlarmCode};

pub(super) struct DamageWatch {
    tier: Arc<Tier>,
    host: Arc<dyn TierHost>,
    alarms: Mutex<BTreeMap<PartitionKey, Alarm>>,
}

impl DamageWatch {
    pub(super) fn new(tier: Arc<Tier>, host: Arc<dyn TierHost>) -> Self {
        Self { tier, host, alarms: Mutex::default() }
    }

    pub(super) fn alarms(&self) -> Vec<Alarm> {
        self.alarms.lock().values().cloned().collect()
    }

    /// Checks a new suspicion at once, and known damage in every task interval. Never returns.
    pub(super) async fn run(&self) {
        let remote = self.tier.remote();
        let mut next_round = Instant::now();
        let sample_interval = millis(self.tier.limits().backup_interval_ms);
        let mut samples = interval_at(Instant::now() + sample_interval, sample_interval);
        samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_round = tokio::select! {
                biased;
                _ = samples.tick() => {
                    self.suspect_sample();
                    false
                }
                () = sleep_until(next_round) => true,
                () = remote.next_suspicion() => false,
            };
            for key in remote.suspected_partitions() {
                if !is_round && self.alarms.lock().contains_key(&key) {
                    continue;
                }
                // A failed call does not show whether the objects are damaged, so the alarm stays as it is.
                match self.check(key).await {
                    Ok(Some(alarm)) => drop(self.alarms.lock().insert(key, alarm)),
                    Ok(None) => drop(self.alarms.lock().remove(&key)),
                    Err(error) => tracing::debug!(partition = %key, %error, "cannot check damaged objects"),
                }
            }
            if is_round {
                next_round = Instant::now() + millis(self.tier.limits().task_interval_ms);
            }
        }
    }

    fn suspect_sample(&self) {
        let image = self.host.image();
        let stored = || image.tiers.pointers().filter(|(.., pointer)| !pointer.is_empty());
        let chosen = (random() as usize).checked_rem(stored().count()).and_then(|index| stored().nth(index));
        if let Some((topic, partition, pointer)) = chosen {
            let offset =
                pointer.start.0 + (random() % pointer.start.distance_to(pointer.end).max(1)).cast_signed();
            self.tier.remote().suspect(PartitionKey::new(topic, partition), Offset(offset));
        }
    }

    async fn check(&self, key: PartitionKey) -> Result<Option<Alarm>, RemoteError> {
        let remote = self.tier.remote();
        let current = || {
            self.host.image().tiers.pointer(key.topic, key.partition).copied().unwrap_or(TierPointer::EMPTY)
        };
        let pointer = current();
        let mut damage = remote.recheck(key, &pointer).await?;
        // An object that retention has deleted meanwhile is not damaged.
        if damage.is_some() && current() != pointer {
            damage = remote.recheck(key, &current()).await?;
        }
        let topic = self.host.image().topics.topic(key.topic).map(|topic| topic.name.clone());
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
}
