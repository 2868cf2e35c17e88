//! Raises an alarm for each partition in whose remote objects this broker has found damage, and clears it
//! when the damage is gone. The alarm stays through a change of leader, and [through a restart](damage_file).
//!
//! It also checks a random offset from time to time. That detects brokers that do not share one store, for
//! example because each has the store's directory on its own disk.
//!
//! A *suspect* is a range of offsets whose objects may be damaged. The reader of the store (`Remote`)
//! collects the suspects, and this task checks them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use klamm_log::LogManager;
use klamm_metadata::MetadataImage;
use klamm_tier::RemoteError;
use klamm_tier::segment::PartitionKey;
use klamm_types::{Alarm, AlarmCode, Offset, TierPointer, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until};

use super::damage_file::{self, KnownRanges};
use super::host::TierHost;
use super::{Tier, millis, random};
use crate::blocking::run_blocking;

/// How often a broker that starts looks whether it has the current metadata.
const START_POLL_MS: i64 = 200;

/// The first damage of a partition.
struct Damage {
    /// The words that follow the partition's name in the alarm.
    place: String,
    /// `None` until a check since the broker's start has confirmed the damage.
    offsets: Option<Range<Offset>>,
}

pub(super) struct DamageWatch {
    tier: Arc<Tier>,
    host: Arc<dyn TierHost>,
    logs: Arc<LogManager>,
    damage: Mutex<BTreeMap<PartitionKey, Damage>>,
    checked: Notify,
}

impl DamageWatch {
    pub(super) fn new(tier: Arc<Tier>, host: Arc<dyn TierHost>, logs: Arc<LogManager>) -> Self {
        Self { tier, host, logs, damage: Mutex::default(), checked: Notify::new() }
    }

    pub(super) fn alarms(&self) -> Vec<Alarm> {
        let image = self.host.image();
        let alarm = |(key, Damage { place, offsets }): (&PartitionKey, &Damage)| {
            let topic = &image.topics.topic(key.topic)?.name;
            let at = TopicPartition::new(topic.clone(), key.partition);
            let command = format!("klamm tier verify {topic}");
            let message =
                format!("the object store cannot serve {at} {place}; `{command}` lists all corrupt objects");
            let mut alarm =
                Alarm::new(AlarmCode::ObjectDamaged, message).with_partition(at).with_command(command);
            alarm.fields.offsets.clone_from(offsets);
            Some(alarm)
        };
        self.damage.lock().iter().filter_map(alarm).collect()
    }

    /// Never returns.
    pub(super) async fn run(&self) {
        let logs = Arc::clone(&self.logs);
        let stored = run_blocking(move || damage_file::load(&logs)).await.unwrap_or_default();
        for (key, ranges) in &stored {
            for offsets in ranges {
                self.tier.remote().suspect_range(*key, offsets.clone());
                let place = format!("from offset {}, as this broker found before its restart", offsets.start);
                self.damage.lock().entry(*key).or_insert(Damage { place, offsets: None });
            }
        }
        // Older metadata lacks the damaged offsets, which would then pass for deleted.
        while !self.is_current(&self.host.image()) {
            sleep(millis(START_POLL_MS)).await;
        }
        tokio::join!(self.check_suspects(), self.keep_stored(stored));
    }

    /// Whether `image` has this broker's registration, and so everything from before its start.
    fn is_current(&self, image: &MetadataImage) -> bool {
        image.cluster.broker(self.host.node_id()).is_some_and(|own| own.epoch == self.host.broker_epoch())
    }

    /// Checks a new suspicion at once, and known damage in every task interval. Never returns.
    async fn check_suspects(&self) {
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
            for key in remote.suspects().into_keys() {
                if !is_round && self.damage.lock().contains_key(&key) {
                    continue;
                }
                // A failed call does not show whether the objects are damaged, so the alarm stays as it is.
                match self.check(key).await {
                    Ok(Some(damage)) => drop(self.damage.lock().insert(key, damage)),
                    Ok(None) => drop(self.damage.lock().remove(&key)),
                    Err(error) => tracing::debug!(partition = %key, %error, "cannot check damaged objects"),
                }
            }
            self.checked.notify_one();
            if is_round {
                next_round = Instant::now() + millis(self.tier.limits().task_interval_ms);
            }
        }
    }

    /// Writes the damage to the disks when it has changed. The checks do not wait for that. Never returns.
    async fn keep_stored(&self, mut stored: KnownRanges) {
        loop {
            self.checked.notified().await;
            let mut known = self.tier.remote().suspects();
            known.retain(|key, _| self.damage.lock().contains_key(key));
            if known == stored {
                continue;
            }
            let logs = Arc::clone(&self.logs);
            match run_blocking(move || damage_file::store(&logs, &known).map(|()| known)).await {
                Ok(Ok(written)) => stored = written,
                Ok(Err(error)) => {
                    tracing::warn!(%error, "cannot store the known remote damage; it is tried again");
                }
                Err(_) => {}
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

    async fn check(&self, key: PartitionKey) -> Result<Option<Damage>, RemoteError> {
        let remote = self.tier.remote();
        let current = || {
            self.host.image().tiers.pointer(key.topic, key.partition).copied().unwrap_or(TierPointer::EMPTY)
        };
        let pointer = current();
        let mut damage = remote.recheck(key, &pointer).await?;
        // A sample or a seek lands in the middle of the damage, and the remedy must know where that begins.
        let known = self.damage.lock().get(&key).and_then(|known| known.offsets.clone());
        let mut lowest = pointer.start;
        while let Some(found) = damage.as_ref().map(|(offsets, _)| offsets.clone())
            && lowest < found.start
            && known.as_ref() != Some(&found)
        {
            let middle = Offset(lowest.0 + (found.start.0 - lowest.0) / 2);
            remote.suspect(key, middle);
            match remote.recheck(key, &pointer).await {
                Ok(Some(earlier)) if earlier.0.start <= middle => damage = Some(earlier),
                Ok(_) => lowest = middle.next(),
                Err(_) => break,
            }
        }
        // An object that retention has deleted meanwhile is not damaged.
        if damage.is_some() && current() != pointer {
            damage = remote.recheck(key, &current()).await?;
        }
        Ok(damage.map(|(offsets, error)| Damage {
            place: format!("from offset {} to {}: {error}", offsets.start, offsets.end.0 - 1),
            offsets: Some(offsets),
        }))
    }
}
