//! Checks that the object store has the records that a replica is about to drop from its disk. Such a check
//! is a *look*, and its result is a `Sighting`, without which the replica drops nothing. It runs beside the
//! replica's other tasks, so that a long upload does not keep local retention from freeing a full disk.
//!
//! A *deferred restart* is a follower's request to empty its log and continue at a later offset, which waits
//! for a look.

use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_replica::tier::Sighting;
use klamm_types::{Backoff, Offset, Timestamp};

use super::context::TierContext;
use super::error::TaskError;
use crate::partition::PartitionHandle;

/// The looks of one replica. At most one runs at a time.
#[derive(Default)]
pub(super) struct Lookout {
    pub(super) running: Option<BoxFuture<'static, Result<(), TaskError>>>,
    /// After a failure, the time of the next look and the pauses after further ones.
    retry: Option<(Timestamp, Backoff)>,
}

impl Lookout {
    /// Starts to look in the store for the records that a follower's deferred restart would drop, or else for
    /// `unseen`, the offsets that local retention would remove. Does nothing if a look runs or has just
    /// failed.
    pub(super) fn maybe_start(
        &mut self,
        context: &Arc<TierContext>,
        partition: &PartitionHandle,
        unseen: Option<Range<Offset>>,
    ) {
        if self.running.is_some() || self.retry_at(context.clock.now()).is_some() {
            return;
        }
        let restart = partition.remote_records.deferred_restart.swap(None);
        if let Some(offsets) = restart.map(|restart| restart.local.clone()).or(unseen) {
            self.running = Some(Box::pin(look(Arc::clone(context), partition.clone(), offsets)));
        }
    }

    pub(super) fn on_ended(&mut self, context: &TierContext, has_failed: bool) {
        self.running = None;
        let backoff = self.retry.take().map(|(_, backoff)| backoff);
        if has_failed {
            let mut backoff = backoff.unwrap_or_else(|| context.tier.limits().backoff());
            self.retry = Some((context.clock.after(backoff.next_pause()), backoff));
        }
    }

    /// The time after `now` at which a failed look may be repeated.
    pub(super) fn retry_at(&self, now: Timestamp) -> Option<Timestamp> {
        self.retry.as_ref().map(|(at, _)| *at).filter(|at| *at > now)
    }
}

async fn look(
    context: Arc<TierContext>,
    partition: PartitionHandle,
    offsets: Range<Offset>,
) -> Result<(), TaskError> {
    let _slot = context.housekeeping.acquire().await;
    // A pointer that has lost its records meanwhile lets nothing be dropped, and is no failure of the store.
    let Some(pointer) = partition.tier_pointer().filter(|pointer| !pointer.is_empty()) else { return Ok(()) };
    let shared = &partition.remote_records;
    shared.sighting.store(None);
    context.tier.remote().confirm(partition.tier_key(), &pointer, offsets.clone()).await?;
    shared.sighting.store(Some(Arc::new(Sighting { pointer, offsets, at: context.clock.now() })));
    Ok(())
}
