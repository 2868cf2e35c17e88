//! Limits the open connections of all listeners together (`max.connections`).

use std::future::poll_fn;
use std::task::{Context, Poll};

use tokio::sync::watch;

#[derive(Debug)]
struct Count {
    open: usize,
    max: usize,
}

#[derive(Debug)]
pub(crate) struct ConnectionSlots(watch::Sender<Count>);

/// Counts as one connection until it is dropped.
#[derive(Debug)]
pub(crate) struct TakenSlot(watch::Sender<Count>);

impl ConnectionSlots {
    pub(crate) fn new(max: usize) -> Self {
        Self(watch::Sender::new(Count { open: 0, max }))
    }

    /// Open connections stay, and count towards the new limit.
    pub(crate) fn set_max(&self, max: usize) {
        self.0.send_modify(|count| count.max = max);
    }

    pub(crate) fn try_take(&self) -> Option<TakenSlot> {
        let mut is_free = false;
        self.0.send_if_modified(|count| {
            is_free = count.open < count.max;
            count.open += usize::from(is_free);
            false
        });
        is_free.then(|| TakenSlot(self.0.clone()))
    }

    /// Takes a slot even at the limit.
    pub(crate) fn force_take(&self) -> TakenSlot {
        self.0.send_modify(|count| count.open += 1);
        TakenSlot(self.0.clone())
    }

    /// Polls `accept` only while a slot is free, and takes the slot together with its result. So a listener that waits
    /// for a client keeps no slot from the other listeners. Cancellation-safe.
    pub(crate) async fn take_with<T>(
        &self,
        mut accept: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> (TakenSlot, T) {
        let mut changes = self.0.subscribe();
        loop {
            let accepted = poll_fn(|context| {
                let mut polled = Poll::Ready(None);
                self.0.send_if_modified(|count| {
                    if count.open < count.max {
                        polled = accept(context).map(Some);
                        count.open += usize::from(polled.is_ready());
                    }
                    false
                });
                polled
            });
            if let Some(accepted) = accepted.await {
                return (TakenSlot(self.0.clone()), accepted);
            }
            // It cannot fail while `self` has the sender.
            let _: Result<(), watch::error::RecvError> = changes.changed().await;
        }
    }
}

impl Drop for TakenSlot {
    fn drop(&mut self) {
        self.0.send_modify(|count| count.open -= 1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_changed_limit_counts_the_open_connections() {
        let slots = ConnectionSlots::new(2);
        let [first, second] = [(); 2].map(|()| slots.try_take().unwrap());
        slots.set_max(1);
        let mut waiting = Box::pin(slots.take_with(|_| Poll::Ready(())));
        drop(first);
        assert!((&mut waiting).now_or_never().is_none());
        slots.set_max(2);
        let _third = waiting.now_or_never().unwrap();
        assert!(slots.try_take().is_none());
        drop(second);
        assert!(slots.try_take().is_some());
    }
}
