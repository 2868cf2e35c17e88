//! Limits the connections that have not finished their handshake.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// At the limit, a new connection displaces the oldest. If it were refused instead, a few silent connections could lock
/// out every client and node.
#[derive(Debug)]
pub struct PendingConnections {
    max: usize,
    queue: Arc<Mutex<Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    next_id: u64,
    /// Dropping a sender displaces its connection.
    pending: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Counts as pending until it is dropped.
#[derive(Debug)]
pub struct PendingConnection {
    id: u64,
    queue: Arc<Mutex<Queue>>,
    displaced: oneshot::Receiver<()>,
}

impl PendingConnections {
    pub fn new(max: usize) -> Self {
        Self { max, queue: Arc::default() }
    }

    #[must_use]
    pub fn enter(&self) -> PendingConnection {
        let (sender, displaced) = oneshot::channel();
        let mut queue = self.queue.lock();
        if queue.pending.len() >= self.max {
            queue.pending.pop_first();
        }
        let id = queue.next_id;
        queue.next_id += 1;
        queue.pending.insert(id, sender);
        PendingConnection { id, queue: self.queue.clone(), displaced }
    }
}

impl PendingConnection {
    /// Completes when newer connections have taken the place of this one, which must then be closed.
    pub async fn displaced(mut self) {
        // Nothing is ever sent.
        let _ = (&mut self.displaced).await;
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        self.queue.lock().pending.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn only_the_oldest_connection_is_displaced_and_only_at_the_limit() {
        let pending = PendingConnections::new(2);
        let oldest = pending.enter();
        drop(pending.enter());
        let (second, third) = (pending.enter(), pending.enter());
        let displaced =
            [oldest, second, third].map(|connection| connection.displaced().now_or_never().is_some());
        assert_eq!(displaced, [true, false, false]);
    }
}
