//! The task that reads the topic into the local copy. It works in *rounds*: each finds the leader and reads
//! to the end of the topic. Requests that need a current state ask for a round and wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use klamm_protocol::ErrorCode;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::error::{STORE_FAILED, StoreError};
use super::local_copy::{LocalCopy, LogEnd};
use super::partition::{Bound, Leader, Partition};
use crate::state::RegistryError;
use crate::tasks;

/// How often an existing topic is read when no request asks for it. A deletion on another node takes effect
/// here within this time.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between failed rounds grows with the outage, from `PAUSE_MIN` to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A shorter outage is probably an election, and is not logged.
const OUTAGE_LOGGED: Duration = Duration::from_secs(5);
/// After a longer outage the topic is read again from its start, since compaction may have removed tombstones
/// that this node has not seen. Brokers keep tombstones for `delete.retention.ms`, by default a day.
const OUTAGE_MAX: Duration = Duration::from_secs(3_600);

/// The results of the rounds so far. A round serves all requests that were made before it began.
#[derive(Default)]
struct Progress {
    /// The number of the last request that was served.
    served: u64,
    failure: Option<Failure>,
}

struct Failure {
    since: Instant,
    /// Requests up to this number fail at once, because their error is not retryable.
    refused: u64,
    error: RegistryError,
}

#[derive(Default)]
struct Requests {
    last: AtomicU64,
    added: Notify,
}

/// The handle of the task, which ends with its runtime.
pub(super) struct Reader {
    requests: Arc<Requests>,
    progress: watch::Receiver<Progress>,
}

impl Reader {
    pub(super) fn start(partition: Arc<Partition>, local: Arc<LocalCopy>) -> Self {
        let requests = Arc::new(Requests::default());
        let (sender, progress) = watch::channel(Progress::default());
        tasks::spawn(Box::pin(
            ReaderTask { partition, local, requests: Arc::clone(&requests), progress: sender }.run(),
        ));
        Self { requests, progress }
    }

    /// Returns how long all rounds have been failing, or the maximum duration if the task has panicked.
    pub(super) fn failing_for(&self) -> Duration {
        if self.progress.has_changed().is_err() {
            return Duration::MAX;
        }
        self.progress.borrow().failure.as_ref().map_or(Duration::ZERO, |failure| failure.since.elapsed())
    }

    /// Waits for a round that begins after this call.
    pub(super) async fn catch_up(&self, deadline: Instant) -> Result<(), RegistryError> {
        let request = self.requests.last.fetch_add(1, Ordering::SeqCst) + 1;
        self.requests.added.notify_one();
        let is_settled = |progress: &Progress| {
            progress.served >= request
                || progress.failure.as_ref().is_some_and(|failure| failure.refused >= request)
        };
        let mut receiver = self.progress.clone();
        drop(timeout_at(deadline, receiver.wait_for(is_settled)).await);
        let progress = receiver.borrow();
        match &progress.failure {
            _ if progress.served >= request => Ok(()),
            Some(failure) => Err(failure.error.clone()),
            None => Err(RegistryError::new(STORE_FAILED, "The topic of the registry was not read in time")),
        }
    }
}

struct ReaderTask {
    partition: Arc<Partition>,
    local: Arc<LocalCopy>,
    requests: Arc<Requests>,
    progress: watch::Sender<Progress>,
}

impl ReaderTask {
    async fn run(self) {
        let mut last_read = Instant::now();
        let mut is_logged = false;
        loop {
            let request = self.requests.last.load(Ordering::SeqCst);
            match self.round(&mut last_read).await {
                Ok(has_topic) => {
                    self.local.set_loaded();
                    self.progress.send_replace(Progress { served: request, failure: None });
                    if std::mem::take(&mut is_logged) {
                        tracing::info!("schema registry reads its topic again");
                    }
                    self.wait_for_request(request, has_topic).await;
                }
                Err(error) => {
                    let outage = self.on_failure(request, &error);
                    if !is_logged && (outage >= OUTAGE_LOGGED || !error.is_retryable()) {
                        tracing::warn!(topic = self.partition.topic(), %error, "schema registry cannot read its topic");
                        is_logged = true;
                    }
                    let pause = if error.is_retryable() { outage / 50 } else { PAUSE_MAX };
                    sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
                }
            }
        }
    }

    /// Waits for a request or for the next poll. Without a topic nothing can become outdated, so polling
    /// stops, and a cluster that has no schemas gets no requests.
    async fn wait_for_request(&self, served: u64, has_topic: bool) {
        let requested = async {
            while self.requests.last.load(Ordering::SeqCst) == served {
                self.requests.added.notified().await;
            }
        };
        if timeout(POLL_INTERVAL, requested).await.is_err() && !has_topic {
            self.partition.disconnect();
            while self.requests.last.load(Ordering::SeqCst) == served {
                self.requests.added.notified().await;
            }
        }
    }

    /// Publishes a failed round, and returns how long rounds have been failing.
    fn on_failure(&self, request: u64, error: &StoreError) -> Duration {
        let since =
            self.progress.borrow().failure.as_ref().map_or_else(Instant::now, |failure| failure.since);
        let refused = if error.is_retryable() { 0 } else { request };
        let failure = Failure { since, refused, error: self.partition.explain(error) };
        self.progress.send_modify(|progress| progress.failure = Some(failure));
        since.elapsed()
    }

    /// Reads to the end of the topic. Returns whether it exists.
    async fn round(&self, last_read: &mut Instant) -> Result<bool, StoreError> {
        let leader = self.partition.locate().await?;
        let known = self.local.read().end.topic_id();
        let is_replaced = known != leader.as_ref().map(|leader| leader.topic_id);
        if is_replaced && known.is_some() {
            tracing::warn!(topic = self.partition.topic(), "the topic of the schema registry was deleted");
        }
        let Some(leader) = leader else {
            if is_replaced {
                self.local.clear();
            }
            return Ok(false);
        };
        let reading = async {
            let end = self.partition.offset(&leader, Bound::End).await?;
            if is_replaced || last_read.elapsed() > OUTAGE_MAX || end < self.local.read().end.offset {
                self.local.clear();
            }
            *last_read = Instant::now();
            self.read_up_to(&leader, end).await
        };
        self.partition.while_leading(&leader, reading).await.map(|()| true)
    }

    async fn read_up_to(&self, leader: &Leader, end: i64) -> Result<(), StoreError> {
        let move_to = |offset| self.local.set_end(LogEnd { offset, leader: Some(leader.clone()) });
        let known = self.local.read().end.clone();
        if known.leader.as_ref() != Some(leader) {
            move_to(known.offset);
        }
        loop {
            let offset = self.local.read().end.offset;
            if offset >= end {
                return Ok(());
            }
            match self.partition.fetch(leader, offset).await {
                // Compaction has left no record between here and the end.
                Ok((batches, high_watermark)) if batches.is_empty() && high_watermark >= end => move_to(end),
                Ok((batches, _)) if batches.is_empty() => return Err(ErrorCode::OffsetNotAvailable.into()),
                // Apply on this thread. On another one, the work would go on after a change of leader has
                // ended this round.
                Ok((batches, _)) => tokio::task::block_in_place(|| self.local.apply(&batches))?,
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    let start = self.partition.offset(leader, Bound::Start).await?;
                    if start <= offset {
                        return Err(ErrorCode::OffsetNotAvailable.into());
                    }
                    move_to(start);
                }
                Err(error) => return Err(error),
            }
        }
    }
}
