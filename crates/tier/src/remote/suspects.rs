//! Remembers the offsets at which a read or a check found a missing or altered object, until the object is
//! intact again or no longer needed. The broker rechecks them, and raises its alarms from the result.

use std::collections::BTreeSet;
use std::ops::Range;

use klamm_types::{Offset, TierPointer};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Remote, RemoteError};
use crate::segment::PartitionKey;

/// The maximum number of remembered offsets. Further damage is noted when a later read finds it again.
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

    /// The partitions that may have damage. A read may also have missed an object that retention had just
    /// deleted.
    pub fn suspected_partitions(&self) -> BTreeSet<PartitionKey> {
        self.0.suspects.offsets.lock().iter().map(|(partition, _)| *partition).collect()
    }

    /// Returns once a suspicion has been added since the last call.
    pub async fn next_suspicion(&self) {
        self.0.suspects.added.notified().await;
    }

    /// Checks the suspected offsets of a partition in order, and returns the first damage that is still
    /// there. The offsets that turn out to be intact are forgotten.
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
