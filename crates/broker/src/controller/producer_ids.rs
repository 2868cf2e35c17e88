//! Blocks of producer ids (KIP-730).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_pb::controller::v1::{AllocateProducerIdsRequest, ProducerIdBlock};
use klamm_rpc::Deadline;
use klamm_types::{BrokerEpoch, ProducerId, may_be_foreign};
use tokio::sync::Mutex;

use crate::controller::client::{ControllerClient, ControllerError};
use crate::controller::lifecycle::{BrokerLifecycle, BrokerPhase};
use crate::metadata::MetadataCache;

/// How long an attempt to get the first block may take, and the pause after one that has failed.
const PREFETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Why there is no producer id.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProducerIdError {
    /// No block arrived in time; a retry may succeed. Kafka: COORDINATOR_LOAD_IN_PROGRESS.
    #[error("timed out waiting for a producer id block")]
    TimedOut,
    /// The controller returned an error.
    #[error("cannot allocate a producer id block")]
    Controller(#[from] ControllerError),
    /// The controller returned an invalid block.
    #[error("invalid block of {length} producer ids from {first}")]
    BadBlock {
        /// The first id.
        first: i64,
        length: i32,
    },
}

/// Allocates blocks of ids.
pub trait ProducerIdBlocks: Send + Sync + fmt::Debug {
    /// Allocates a block for this broker alone.
    fn allocate(&self, timeout: Duration) -> BoxFuture<'_, Result<ProducerIdBlock, ControllerError>>;

    /// Whether the rest of a block, which begins at `next`, must not be used.
    fn is_outdated(&self, _next: ProducerId) -> bool {
        false
    }
}

/// Blocks from the active controller, for this broker's registration.
#[derive(Clone, Debug)]
pub struct ControllerBlocks {
    /// The client of the active controller.
    pub client: ControllerClient,
    pub lifecycle: BrokerLifecycle,
    pub metadata: Arc<MetadataCache>,
}

impl ProducerIdBlocks for ControllerBlocks {
    fn allocate(&self, timeout: Duration) -> BoxFuture<'_, Result<ProducerIdBlock, ControllerError>> {
        let epoch: BrokerEpoch = self.lifecycle.state().epoch;
        let request = AllocateProducerIdsRequest { caller: None, broker_epoch: epoch.0 };
        Box::pin(self.client.call(request, timeout))
    }

    /// Once the cluster has a mirror, it allocates from a range of ids that Kafka never reaches. Mirrors
    /// refuse lower ids, which mirrored records may have, so a block from before that is outdated.
    fn is_outdated(&self, next: ProducerId) -> bool {
        may_be_foreign(next) && !may_be_foreign(self.metadata.image().producer_ids.end())
    }
}

/// Hands out producer ids, each only once in the whole cluster. At most one block is requested at a time.
/// Unused ids of a block are lost.
#[derive(Debug)]
pub struct ProducerIds {
    blocks: Arc<dyn ProducerIdBlocks>,
    /// The rest of the current block: the next id, and the exclusive end.
    left: Mutex<(i64, i64)>,
}

impl ProducerIds {
    /// Ids out of `blocks`.
    pub fn new(blocks: Arc<dyn ProducerIdBlocks>) -> Self {
        Self { blocks, left: Mutex::new((0, 0)) }
    }

    /// An id that was never used before.
    pub async fn next(&self, timeout: Duration) -> Result<ProducerId, ProducerIdError> {
        let deadline = Deadline::after(timeout);
        let locked = tokio::time::timeout_at(deadline.instant(), self.left.lock());
        let mut left = locked.await.map_err(|_| ProducerIdError::TimedOut)?;
        self.refill(&mut left, deadline).await?;
        let id = ProducerId(left.0);
        left.0 += 1;
        Ok(id)
    }

    /// Gets the first block as soon as the broker is active, so that producers can start while there is no
    /// quorum.
    pub(crate) async fn prefetch(&self, lifecycle: &BrokerLifecycle) {
        lifecycle
            .wait_until(|state| state.phase == BrokerPhase::Active, Deadline::after(Duration::MAX))
            .await;
        loop {
            let refilled = self.refill(&mut *self.left.lock().await, Deadline::after(PREFETCH_TIMEOUT)).await;
            let Err(error) = refilled else { return };
            tracing::debug!(%error, "no producer ids in advance yet");
            tokio::time::sleep(PREFETCH_TIMEOUT).await;
        }
    }

    async fn refill(&self, left: &mut (i64, i64), deadline: Deadline) -> Result<(), ProducerIdError> {
        if left.0 >= left.1 || self.blocks.is_outdated(ProducerId(left.0)) {
            let asked = self.blocks.allocate(deadline.remaining());
            let block = tokio::time::timeout_at(deadline.instant(), asked);
            let ProducerIdBlock { first, length } = block.await.map_err(|_| ProducerIdError::TimedOut)??;
            let bad = ProducerIdError::BadBlock { first, length };
            let is_sound = first >= left.1 && length > 0;
            let end = first.checked_add(i64::from(length)).filter(|_| is_sound).ok_or(bad)?;
            *left = (first, end);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    /// Blocks of three ids, one after the other.
    #[derive(Debug, Default)]
    struct Threes {
        next: AtomicI64,
        asked: AtomicI64,
    }

    impl ProducerIdBlocks for Threes {
        fn allocate(&self, _: Duration) -> BoxFuture<'_, Result<ProducerIdBlock, ControllerError>> {
            Box::pin(async {
                self.asked.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
                Ok(ProducerIdBlock { first: self.next.fetch_add(3, Ordering::Relaxed), length: 3 })
            })
        }
    }

    #[tokio::test]
    async fn many_callers_share_blocks_and_no_id_is_used_twice() {
        let blocks = Arc::new(Threes::default());
        let ids = Arc::new(ProducerIds::new(Arc::clone(&blocks) as Arc<dyn ProducerIdBlocks>));
        let callers: Vec<_> = (0..30)
            .map(|_| {
                let ids = Arc::clone(&ids);
                tokio::spawn(async move { ids.next(Duration::from_secs(20)).await.unwrap() })
            })
            .collect();
        let mut got = Vec::new();
        for caller in callers {
            got.push(caller.await.unwrap().0);
        }
        got.sort_unstable();
        assert_eq!(got, (0..30).collect::<Vec<_>>());
        assert_eq!(blocks.asked.load(Ordering::Relaxed), 10);
    }

    /// Always returns the same result.
    #[derive(Debug)]
    struct Same(Result<ProducerIdBlock, ControllerError>);

    impl ProducerIdBlocks for Same {
        fn allocate(&self, _: Duration) -> BoxFuture<'_, Result<ProducerIdBlock, ControllerError>> {
            Box::pin(std::future::ready(self.0.clone()))
        }
    }

    #[tokio::test]
    async fn blocks_that_cannot_be_are_refused() {
        for (first, length) in [(-1, 10), (5, 0), (5, -1), (i64::MAX, 1)] {
            let ids = ProducerIds::new(Arc::new(Same(Ok(ProducerIdBlock { first, length }))));
            let rejected = ids.next(Duration::from_secs(20)).await.unwrap_err();
            assert_eq!(rejected, ProducerIdError::BadBlock { first, length });
        }
        // The same block twice would give ids out twice.
        let ids = ProducerIds::new(Arc::new(Same(Ok(ProducerIdBlock { first: 7, length: 1 }))));
        assert_eq!(ids.next(Duration::from_secs(20)).await.unwrap(), ProducerId(7));
        let rejected = ids.next(Duration::from_secs(20)).await.unwrap_err();
        assert_eq!(rejected, ProducerIdError::BadBlock { first: 7, length: 1 });
    }

    #[tokio::test]
    async fn an_error_of_the_controller_is_passed_on() {
        let error = ControllerError::MissingField("result");
        let ids = ProducerIds::new(Arc::new(Same(Err(error.clone()))));
        let rejected = ids.next(Duration::from_secs(20)).await.unwrap_err();
        assert_eq!(rejected, ProducerIdError::Controller(error));
    }
}
