//! The logs of replicas that a reassignment has taken from this broker.
//!
//! If the remaining replicas are damaged, such a log may have the last sound copy of a range. So it stays and
//! serves their repairs, until an in-sync replica reports no damage. `storage/repair/removed.rs` then deletes
//! it.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_log::Log;
use klamm_types::LeaderEpoch;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Key;

#[derive(Clone, Debug)]
pub(crate) struct RemovedLog {
    pub(crate) log: Arc<Log>,
    /// The leader epoch of the removal, if the reassignment has added no replica that checked the log by
    /// copying it. A remaining replica must then scrub its whole log before this one is deleted.
    pub(crate) scrub_epoch: Option<LeaderEpoch>,
}

#[derive(Debug, Default)]
pub(crate) struct RemovedLogs {
    logs: Mutex<BTreeMap<Key, RemovedLog>>,
    added: Notify,
}

impl RemovedLogs {
    pub(super) fn insert(&self, key: Key, removed: RemovedLog) {
        self.logs.lock().insert(key, removed);
        self.added.notify_one();
    }

    /// Forgets `log`. Returns whether it was among the removed logs.
    pub(super) fn remove(&self, log: &Arc<Log>) -> bool {
        let mut logs = self.logs.lock();
        let key = key_of(log).filter(|key| logs.get(key).is_some_and(|kept| Arc::ptr_eq(&kept.log, log)));
        key.and_then(|key| logs.remove(&key)).is_some()
    }

    pub(super) fn contains(&self, log: &Log) -> bool {
        key_of(log).is_some_and(|key| self.logs.lock().contains_key(&key))
    }

    pub(crate) fn get(&self, key: Key) -> Option<Arc<Log>> {
        self.logs.lock().get(&key).map(|kept| Arc::clone(&kept.log))
    }

    pub(crate) fn all(&self) -> BTreeMap<Key, RemovedLog> {
        self.logs.lock().clone()
    }

    /// Completes when a log has been added since the last call.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }
}

fn key_of(log: &Log) -> Option<Key> {
    Some((log.topic_id()?, log.partition().partition))
}
