//! The member of a share session, with the share partitions in which it may hold records.
//!
//! A `Lease` is the member's use of one share partition. Its ticket holds the member's records back until the
//! share coordinator has confirmed that the loaded state is still valid (`served.rs`).

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, Ordering};
use std::task::{Context, Poll};

use klamm_coordinator::share::ShareKey;
use klamm_coordinator::share::partition::{Acknowledgement, AcquireMode, PartitionConfig};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::served::Lease;
use super::{FetchLimits, Service, ShareError, ShareFetch, TopicIdPartition};

/// One member of a share group on this broker. Every share partition from which the member has fetched stays
/// loaded until the member is closed.
#[derive(derive_more::Debug)]
#[debug("ShareMember({id} of {group})")]
pub struct ShareMember {
    pub(super) service: Arc<Service>,
    group: Arc<str>,
    pub(super) id: Arc<str>,
    is_closed: AtomicBool,
    uses: Mutex<BTreeMap<TopicIdPartition, Use>>,
    /// The version of the settings, and the group's values in it.
    config: Mutex<Option<(u64, PartitionConfig)>>,
    /// When the member has last acquired a record, on the monotonic clock.
    pub(super) acquired_at: AtomicI64,
    /// When the member's last fetch has ended, on the monotonic clock. It is `i64::MAX` until then.
    pub(super) fetched_at: AtomicI64,
    /// How long the member's next fetch may wait if its group limits its locks, in milliseconds.
    pub(super) next_wait_ms: AtomicU32,
}

struct Use {
    lease: Lease,
    /// Whether the member has stopped fetching the partition. It then needs a new ticket when it starts
    /// again.
    is_forgotten: bool,
}

impl ShareMember {
    pub(super) fn new(service: Arc<Service>, group: Arc<str>, id: Arc<str>) -> Arc<Self> {
        service.metrics.sessions.fetch_add(1, Ordering::Relaxed);
        Arc::new(Self {
            service,
            group,
            id,
            is_closed: AtomicBool::new(false),
            uses: Mutex::default(),
            config: Mutex::default(),
            acquired_at: AtomicI64::new(0),
            fetched_at: AtomicI64::new(i64::MAX),
            next_wait_ms: AtomicU32::new(u32::MAX),
        })
    }

    /// Prepares a fetch from these partitions, and begins to load those that are not loaded.
    pub fn fetch(self: &Arc<Self>, partitions: &[TopicIdPartition], mut limits: FetchLimits) -> ShareFetch {
        let locks_max = self.config().member_locks_max;
        if locks_max.is_some() {
            limits.mode = AcquireMode::RecordLimit;
        }
        let mut uses = self.uses.lock();
        uses.retain(|_, used| !used.lease.served.is_unloaded());
        let partitions = if self.is_closed() { &[] } else { partitions };
        let sources = partitions.iter().map(|&partition| {
            if let Some(used) = uses.get_mut(&partition) {
                if std::mem::take(&mut used.is_forgotten) {
                    used.lease.ticket = used.lease.served.take_ticket();
                }
                return (partition, Ok(used.lease.clone()));
            }
            let lease = self.service.lease(self.key(partition));
            uses.extend(
                lease.iter().map(|lease| (partition, Use { lease: lease.clone(), is_forgotten: false })),
            );
            (partition, lease)
        });
        ShareFetch::new(Arc::clone(self), sources.collect(), limits, locks_max)
    }

    /// The number of records that the member holds in all partitions of this leader.
    pub(super) fn locks(&self) -> u64 {
        let locks_in = |used: &Use| match used.lease.served.lock().active() {
            Ok(Some(active)) => active.machine.locks_of(&self.id),
            Ok(None) | Err(_) => 0,
        };
        self.uses.lock().values().map(locks_in).sum()
    }

    /// Notes that the member no longer fetches these partitions. It keeps its locks in them.
    pub fn forget(&self, partitions: impl IntoIterator<Item = TopicIdPartition>) {
        let mut uses = self.uses.lock();
        for partition in partitions {
            uses.entry(partition).and_modify(|used| used.is_forgotten = true);
        }
    }

    /// Applies all acknowledgements of a partition or none. `may_renew` is the request's `IsRenewAck`.
    pub fn acknowledge(
        &self,
        partition: TopicIdPartition,
        acknowledgements: &[Acknowledgement<'_>],
        may_renew: bool,
    ) -> PendingAcknowledgement {
        let apply = || {
            Acknowledgement::validate(acknowledgements, may_renew)?;
            let used = self.uses.lock().get(&partition).map(|used| Arc::clone(&used.lease.served));
            let served = match used.filter(|served| !served.is_unloaded()) {
                Some(served) => served,
                None => self.service.find(&self.key(partition))?,
            };
            let pending = served.acknowledge(&self.id, acknowledgements, may_renew)?;
            self.service.metrics.count_acknowledgements(acknowledgements);
            Ok(pending)
        };
        apply().unwrap_or_else(|error| PendingAcknowledgement::ready(Err(error)))
    }

    /// The group's `share.record.lock.duration.ms`.
    pub fn lock_duration_ms(&self) -> i64 {
        self.config().lock_duration_ms
    }

    fn config(&self) -> PartitionConfig {
        let version = self.service.settings_version.load(Ordering::Acquire);
        let mut known = self.config.lock();
        known.take_if(|(known, _)| *known != version);
        known.get_or_insert_with(|| (version, self.service.settings_of(&self.group).partition)).1
    }

    /// Releases the member's records. The member acquires no records afterwards.
    pub fn close(&self) {
        let mut uses = self.uses.lock();
        if self.is_closed.swap(true, Ordering::AcqRel) {
            return;
        }
        self.service.metrics.sessions.fetch_sub(1, Ordering::Relaxed);
        for used in std::mem::take(&mut *uses).into_values() {
            used.lease.served.remove_member(&self.id);
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    fn key(&self, (topic_id, partition): TopicIdPartition) -> ShareKey {
        ShareKey { group: Arc::clone(&self.group), topic_id, partition }
    }
}

/// Completes when the acknowledgements of one partition are stored, or have failed.
#[derive(Debug)]
#[must_use]
pub struct PendingAcknowledgement(Outcome);

#[derive(Debug)]
enum Outcome {
    Ready(Result<(), ShareError>),
    Later(oneshot::Receiver<Result<(), ShareError>>),
}

impl PendingAcknowledgement {
    pub(super) fn ready(outcome: Result<(), ShareError>) -> Self {
        Self(Outcome::Ready(outcome))
    }

    pub(super) fn later(receiver: oneshot::Receiver<Result<(), ShareError>>) -> Self {
        Self(Outcome::Later(receiver))
    }
}

impl Future for PendingAcknowledgement {
    type Output = Result<(), ShareError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Outcome::Ready(outcome) => Poll::Ready(*outcome),
            Outcome::Later(receiver) => {
                Pin::new(receiver).poll(context).map(|sent| sent.unwrap_or(Err(ShareError::Failed)))
            }
        }
    }
}
