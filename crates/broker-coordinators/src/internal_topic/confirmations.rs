//! Remembers which leaders of an internal topic have just confirmed that they serve, for the search for a
//! key's coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::PartitionId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::runtime::Leadership;

/// How long a confirmation is reused, so that a request for thousands of keys does not make a call for each.
const CONFIRMED_FOR: Duration = Duration::from_millis(100);

/// The last confirmation of each partition's leader, and its time.
#[derive(Debug, Default)]
pub(crate) struct Confirmations(Mutex<BTreeMap<PartitionId, (Leadership, Instant)>>);

impl Confirmations {
    pub(crate) fn is_recent(&self, leadership: Leadership) -> bool {
        let last = self.0.lock().get(&leadership.partition).copied();
        last.is_some_and(|(confirmed, at)| confirmed == leadership && at.elapsed() < CONFIRMED_FOR)
    }

    pub(crate) fn record(&self, leadership: Leadership) {
        self.0.lock().insert(leadership.partition, (leadership, Instant::now()));
    }
}
