//! Remembers whether this broker lacks an object store that others can read. `controller/store_reporter.rs`
//! finds that out.

use std::sync::atomic::Ordering;

use klamm_types::{Alarm, AlarmCode};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::ReplicaManager;

#[derive(Debug, Default)]
pub(crate) struct StoreWatch {
    /// Notified when a replica that needs the store changes on a broker that has none.
    pub(crate) needed: Notify,
    /// The last error, while this broker alone cannot read the store.
    failure: Mutex<Option<String>>,
}

impl StoreWatch {
    pub(crate) fn alarm(&self) -> Option<Alarm> {
        let failure = self.failure.lock().clone()?;
        let message = format!(
            "cannot read the object store, although other brokers can, so it leads a tiered partition only if no \
             other replica can; compare its klamm.remote.* settings, mounts and routes with theirs: {failure}"
        );
        Some(Alarm::new(AlarmCode::BrokerLacksStore, message))
    }
}

impl ReplicaManager {
    /// Records why this broker alone cannot read the store, or with `None` that this is not so. The replicas
    /// act on it at their next maintenance.
    pub(crate) fn set_store_failure(&self, failure: Option<String>) {
        let lacks_store = failure.is_some();
        let lacked_store = std::mem::replace(&mut *self.store_watch.failure.lock(), failure).is_some();
        if lacks_store || lacked_store {
            for partition in self.partitions() {
                partition.remote_records.lacks_store.store(lacks_store, Ordering::Relaxed);
            }
        }
        if lacks_store != lacked_store {
            self.idleness.note_work();
        }
    }
}
