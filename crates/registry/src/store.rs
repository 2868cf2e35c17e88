//! Keeps the registry's state on one node: reads the topic into a local copy, and appends changes to the
//! topic.
//!
//! Before a new schema id is written, it is *reserved*: the cluster's controller records it, so that it is
//! not assigned again even if the topic loses records (`id_reservations`).
//!
//! Every node may write. A node decides on its local copy, and appends on the condition that the topic still
//! ends where the copy does (`batch`). If another node was first, it reads that node's records and decides
//! again. See `docs/internals/decisions/0022-every-registry-writes.md`.

mod batch;
mod error;
mod id_reservations;
mod local_copy;
mod partition;
mod reader;
mod topic;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_client::{ClientOptions, NodeAddress};
use parking_lot::RecursiveRwLockReadGuard;
use tokio::time::{Instant, sleep, timeout_at};

use crate::state::{ContextIds, Decision, Record, RegistryError, State};
use crate::tasks;
pub(crate) use batch::wall_clock;
use error::{STORE_FAILED, TIMED_OUT};
use id_reservations::IdReservations;
use local_copy::{LocalCopy, LogEnd};
use partition::Partition;
use reader::Reader;

/// How long a read waits for the end of the topic. That covers the election of another leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a change may take, and how long a request waits for the topic to be loaded.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause before an append or the creation of the topic is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// A handle to the state and its topic. Clones share both.
#[derive(Clone)]
pub(crate) struct Store(Arc<Shared>);

struct Shared {
    partition: Arc<Partition>,
    local: Arc<LocalCopy>,
    reader: Reader,
    reservations: Arc<IdReservations>,
    /// The lock that is held during a change. Its value is the id of the topic whose settings have been
    /// checked.
    writing: tokio::sync::Mutex<Option<klamm_protocol::Uuid>>,
    conflicts: AtomicU64,
}

/// The progress of a store, for metrics and health checks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoreStatus {
    /// The offset after the last record that was read.
    pub offset: i64,
    pub skipped_records: u64,
    /// Changes that were decided again, because another node had written first.
    pub conflicts: u64,
    /// Whether the topic is loaded, and can be read.
    pub is_current: bool,
}

impl Store {
    /// Starts to read `topic`, on the current runtime. The cluster need not run yet.
    pub(crate) fn open(bootstrap: Vec<NodeAddress>, options: ClientOptions, topic: String) -> Self {
        let partition = Arc::new(Partition::new(bootstrap, options, topic));
        let local = Arc::new(LocalCopy::default());
        let reader = Reader::start(Arc::clone(&partition), Arc::clone(&local));
        let reservations = Arc::new(IdReservations::new(Arc::clone(&partition), Arc::clone(&local)));
        let writing = tokio::sync::Mutex::default();
        Self(Arc::new(Shared {
            partition,
            local,
            reader,
            reservations,
            writing,
            conflicts: AtomicU64::new(0),
        }))
    }

    /// Starts a task that reserves the schema ids which other registries have written to the topic without a
    /// reservation. A store that only reads must not do that, since its user may lack the permission.
    pub(crate) fn start_reserving(&self) {
        tasks::spawn(Box::pin(Arc::clone(&self.0.reservations).review()));
    }

    /// Returns the state as far as this node has read the topic. No record is applied while the guard lives,
    /// and a second call before it is dropped can deadlock.
    pub(crate) fn read(&self) -> impl Deref<Target = State> + '_ {
        RecursiveRwLockReadGuard::map(self.0.local.read(), |copy| &copy.state)
    }

    /// Like [`Self::read`], but returns `None` unless the whole topic has been read. Without `may_block` it
    /// also returns `None` while records are being applied.
    pub(crate) fn read_loaded(&self, may_block: bool) -> Option<impl Deref<Target = State> + '_> {
        let local = &self.0.local;
        let copy = if may_block { local.read() } else { local.try_read()? };
        local.is_loaded().then(|| RecursiveRwLockReadGuard::map(copy, |copy| &copy.state))
    }

    /// The id of the Kafka cluster, once a broker has responded.
    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.0.partition.cluster_id()
    }

    pub(crate) fn status(&self) -> StoreStatus {
        let copy = self.0.local.read();
        StoreStatus {
            offset: copy.end.offset,
            skipped_records: copy.skipped_records,
            conflicts: self.0.conflicts.load(Ordering::Relaxed),
            is_current: self.is_current(),
        }
    }

    /// Whether the topic is loaded, and can be read.
    pub(crate) fn is_current(&self) -> bool {
        self.0.local.is_loaded() && self.0.reader.failing_for() < CATCH_UP_TIMEOUT
    }

    /// Waits until the whole topic has been read once. Before that, the state lacks schemas.
    pub(crate) async fn loaded(&self) -> Result<(), RegistryError> {
        if self.0.local.is_loaded() {
            return Ok(());
        }
        self.0.reader.catch_up(Instant::now() + OPERATION_TIMEOUT).await
    }

    /// Applies all records that were acknowledged before this call. Fails at once during a longer outage.
    pub(crate) async fn catch_up(&self) -> Result<(), RegistryError> {
        let patience = CATCH_UP_TIMEOUT.saturating_sub(self.0.reader.failing_for());
        self.0.reader.catch_up(Instant::now() + patience).await
    }

    /// Makes a change, and returns once its records are committed and applied here. `decide` runs on a thread
    /// that may block, and runs again if another node has written first.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        decide: impl Fn(&State) -> Result<Decision<T>, RegistryError> + Send + Sync + 'static,
    ) -> Result<T, RegistryError> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        let decide = Arc::new(decide);
        let mut checked = timeout_at(deadline, self.0.writing.lock()).await.map_err(|_| timed_out())?;
        self.0.reader.catch_up(deadline).await?;
        let mut reserved = ContextIds::new();
        loop {
            let decide = Arc::clone(&decide);
            let local = Arc::clone(&self.0.local);
            let deciding = tokio::task::spawn_blocking(move || {
                let copy = local.read();
                // Do not decide while the topic is being read again from its start. The copy then ends at an
                // old offset, and brokers may no longer refuse a batch for that offset.
                let decided = local.is_loaded().then(|| decide(&copy.state)).transpose();
                decided.map(|decided| {
                    let decision = copy.state.with_repairs(decided?);
                    Some((copy.state.new_ids(&decision.records), decision, copy.end.clone()))
                })
            });
            let Some((new_ids, decision, end)) =
                deciding.await.map_err(|error| RegistryError::new(500, error))??
            else {
                self.0.reader.catch_up(deadline).await?;
                continue;
            };
            if decision.records.is_empty() {
                return Ok(decision.outcome);
            }
            let appending = Box::pin(async {
                Ok::<_, RegistryError>(
                    self.prepare(&end, &mut checked, deadline).await?
                        && self.reserve(&end, new_ids, &mut reserved, deadline).await?
                        && self.append(&end, &decision.records, deadline).await?,
                )
            });
            if timeout_at(deadline, appending).await.map_err(|_| timed_out())?? {
                return Ok(decision.outcome);
            }
            if Instant::now() >= deadline {
                return Err(timed_out());
            }
        }
    }

    /// Creates the topic, or checks its settings. Returns whether records can be appended at `end`.
    async fn prepare(
        &self,
        end: &LogEnd,
        checked: &mut Option<klamm_protocol::Uuid>,
        deadline: Instant,
    ) -> Result<bool, RegistryError> {
        let Shared { partition, reader, .. } = &*self.0;
        let Some(leader) = &end.leader else {
            partition.unless_retryable(topic::create(partition).await)?;
            sleep(RETRY_PAUSE).await;
            return reader.catch_up(deadline).await.map(|()| false);
        };
        if *checked != Some(leader.topic_id) {
            let checking = partition.while_leading(leader, topic::check(partition, leader)).await;
            let Some(was_mirror) = partition.unless_retryable(checking)? else {
                sleep(RETRY_PAUSE).await;
                return reader.catch_up(deadline).await.map(|()| false);
            };
            // The source of a former mirror may have assigned ids that were not copied, if the mirror was
            // stopped by force. A planned stop looks the same here, so ids are skipped after both.
            let skip = if was_mirror { self.read().skip_ids_of_source(leader.topic_id) } else { None };
            if let Some(record) = skip {
                return self.append(end, &[record], deadline).await.map(|_| false);
            }
            *checked = Some(leader.topic_id);
        }
        Ok(true)
    }

    /// Reserves the new `ids` of a change, unless an earlier attempt of this change has `reserved` them.
    /// Returns whether they may be written.
    async fn reserve(
        &self,
        end: &LogEnd,
        ids: ContextIds,
        reserved: &mut ContextIds,
        deadline: Instant,
    ) -> Result<bool, RegistryError> {
        let Shared { partition, reader, reservations, .. } = &*self.0;
        let Some(leader) = &end.leader else { return Ok(false) };
        if ids.is_empty() || ids == *reserved {
            return Ok(true);
        }
        let reserving = partition.while_leading(leader, reservations.reserve(leader, &ids)).await;
        let Some(is_granted) = partition.unless_retryable(reserving)? else {
            sleep(RETRY_PAUSE).await;
            return reader.catch_up(deadline).await.map(|()| false);
        };
        // If another node has reserved the id first, the caller decides again without a pause. During a
        // pause, a busy node would take the next id too.
        if is_granted {
            *reserved = ids;
        }
        Ok(is_granted)
    }

    /// Appends `records` if the topic still ends at `end`, and reads to its end. Returns whether they were
    /// appended.
    async fn append(
        &self,
        end: &LogEnd,
        records: &[Record],
        deadline: Instant,
    ) -> Result<bool, RegistryError> {
        let Shared { partition, local, reader, conflicts, .. } = &*self.0;
        let Some(mut leader) = end.leader.clone() else { return Ok(false) };
        let batch = batch::encode(end.offset, records).map_err(|error| partition.explain(&error.into()))?;
        while local.watch(end, records.len()) {
            let appending = partition.while_leading(&leader, partition.append(&leader, batch.clone())).await;
            if let Some(offset) = partition.unless_retryable(appending)?.flatten()
                && offset != end.offset
            {
                tracing::error!(
                    expected = end.offset,
                    offset,
                    "another kind of registry writes to the topic"
                );
                return Err(RegistryError::new(STORE_FAILED, "Another kind of registry writes to the topic"));
            }
            // The response does not say whose batch is in the log, since all writers use the same producer id
            // for one offset. So read the records back and compare them.
            reader.catch_up(deadline).await?;
            let now = local.read().end.clone();
            if let Some(current) = now.leader.clone().filter(|_| now.is_at(end)) {
                leader = current;
                sleep(RETRY_PAUSE).await;
            }
        }
        let is_appended = local.take_watched(end) == records;
        conflicts.fetch_add(u64::from(!is_appended), Ordering::Relaxed);
        Ok(is_appended)
    }
}

fn timed_out() -> RegistryError {
    RegistryError::new(TIMED_OUT, "Operation timed out; the change may still take effect")
}
