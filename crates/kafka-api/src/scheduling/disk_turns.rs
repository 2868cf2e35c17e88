//! Lets a Produce request wait while the disk of its partitions is behind.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_broker::{Disk, DiskTurn, ReplicaManager};
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::{ApiMessage as _, Budget, Reader, RequestHead};
use klamm_schedule::{Flow, Writer};
use klamm_types::{PartitionId, TopicName};
use parking_lot::Mutex;

use super::wait_time::WaitTime;

/// The memory for finding the disks of a request. It is enough for thousands of partitions.
const DECODED_BYTES_MAX: usize = 1 << 20;

/// The broker's disks, as its connections see them.
pub trait Disks: Send + Sync + std::fmt::Debug {
    /// How long a sync takes.
    fn sync_time(&self) -> Duration;

    /// The turn that this Produce request must wait for; `None` if it may go on at once.
    fn admit(&self, frame: &bytes::Bytes, flow: &mut Flow) -> Option<DiskTurn>;
}

impl Disks for ReplicaManager {
    fn sync_time(&self) -> Duration {
        let times = self.log_dirs().disks().iter().map(|disk| disk.sync_time());
        times.filter(|time| !time.is_zero()).min().unwrap_or_default()
    }

    /// A request for several disks waits for the fullest, and never for one that it does not write to.
    fn admit(&self, frame: &bytes::Bytes, flow: &mut Flow) -> Option<DiskTurn> {
        let bytes = frame.len() as u64;
        let disks = self.log_dirs().disks();
        let is_decided = matches!(disks, [disk] if !disk.health().is_demoted())
            || disks.iter().all(|disk| disk.pressure(bytes).is_none());
        let own = if is_decided { None } else { disks_of(self, frame) };
        let pressure = |disk: &Disk| disk.pressure(bytes).unwrap_or(-1.0);
        let fullest =
            own.as_deref().unwrap_or(disks).iter().max_by(|a, b| pressure(a).total_cmp(&pressure(b)));
        fullest?.admit(Writer::Producer(flow), bytes)
    }
}

/// The disks of the partitions in a request that this broker leads; `None` if it cannot be decoded.
fn disks_of(replicas: &ReplicaManager, frame: &bytes::Bytes) -> Option<Vec<Arc<Disk>>> {
    let mut reader = Reader::shared(frame, Budget::new(DECODED_BYTES_MAX, Budget::REQUEST_ELEMENTS_MAX));
    let version = RequestHead::decode(&mut reader).ok()?.version;
    let request = ProduceRequest::decode_whole(version, reader).ok()?;
    let image = replicas.image();
    let mut disks = Vec::new();
    for data in &request.topic_data {
        let by_name = TopicName::new(&data.name).ok().and_then(|name| image.topics.topic_by_name(&name));
        let Some(topic) = by_name.or_else(|| image.topic_by_public_id(data.topic_id.into())) else {
            continue;
        };
        let partitions =
            data.partition_data.iter().map(|data| replicas.partition(topic.id, PartitionId(data.index)));
        disks.extend(
            partitions
                .flatten()
                .filter(|partition| partition.role().is_leader)
                .map(|partition| partition.disk()),
        );
    }
    Some(disks)
}

/// The connections that wait for a disk.
#[derive(Debug, Default)]
pub(crate) struct DiskTurns {
    pub(crate) disks: OnceLock<Arc<dyn Disks>>,
    waiting: Arc<Mutex<(usize, WaitTime)>>,
}

/// Counts a connection as waiting until it is dropped.
struct Waiter(Arc<Mutex<(usize, WaitTime)>>);

impl Waiter {
    fn count(&self, change: isize) {
        let (count, time) = &mut *self.0.lock();
        *count = count.saturating_add_signed(change);
        time.set_len(*count);
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        self.count(-1);
    }
}

impl DiskTurns {
    /// What a Produce request must wait for, if anything.
    pub(crate) fn enter(
        &self,
        frame: &bytes::Bytes,
        flow: &mut Flow,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let turn = self.disks.get()?.admit(frame, flow)?;
        let waiter = Waiter(Arc::clone(&self.waiting));
        waiter.count(1);
        Some(async move { drop((turn.await, waiter)) })
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiting.lock().0 > 0
    }

    pub(crate) fn wait_time(&self) -> Duration {
        self.waiting.lock().1.total()
    }
}
