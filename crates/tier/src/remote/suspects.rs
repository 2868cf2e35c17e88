//! Remembers where reads and checks have met a missing or altered object, until the object is intact or unused.

use std::collections::BTreeSet;
use std::ops::Range;

use klamm_types::{Offset, TierPointer};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Remote, RemoteError};
use crate::segment::PartitionKey;

/// Further ones are noted when a read meets them again.
const SUSPECTS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Suspects {
    offsets: Mutex<BTreeSet<(PartitionKey, Offset)>>,
    added: Notify,
}

impl Suspects {
    fn first_of(&self, partition: PartitionKey) -> Option<Offset> {
        let offsets = self.offsets.lock();
        offsets
            .range((partition, Offset(i64::MIN))..=(partition, Offset(i64::MAX)))
            .next()
            .map(|found| found.1)
    }
}

impl Remote {
    /// Notes an offset for [`recheck`](Self::recheck).
    pub fn suspect(&self, partition: PartitionKey, offset: Offset) {
        let mut offsets = self.0.suspects.offsets.lock();
        if offsets.len() < SUSPECTS_MAX && offsets.insert((partition, offset)) {
            self.0.suspects.added.notify_one();
        }
    }

    /// The partitions that may have damage. A read may also have missed an object that retention had just deleted.
    pub fn suspected_partitions(&self) -> BTreeSet<PartitionKey> {
        self.0.suspects.offsets.lock().iter().map(|(partition, _)| *partition).collect()
    }

    /// Returns once a suspicion has been added since the last call.
    pub async fn next_suspicion(&self) {
        self.0.suspects.added.notified().await;
    }

    /// The first damage of a partition that the store confirms now. Suspicions before it are dropped.
    pub async fn recheck(
        &self,
        partition: PartitionKey,
        pointer: &TierPointer,
    ) -> Result<Option<(Range<Offset>, RemoteError)>, RemoteError> {
        while let Some(offset) = self.0.suspects.first_of(partition) {
            let verified = self.verify_chunks(partition, pointer, offset, 1).await?;
            if let Some(damage) = verified.damage.into_iter().next() {
                return Ok(Some(damage));
            }
            self.0.suspects.offsets.lock().remove(&(partition, offset));
        }
        Ok(None)
    }
}
