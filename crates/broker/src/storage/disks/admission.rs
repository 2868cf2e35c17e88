//! Lets producers and followers wait for their turn while a disk is behind. [`Admission`] has the rules.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_schedule::{Admission, Backlog, Flow, Writer};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::Disk;

/// How often the queue is served while it is not empty. A flush thus never has to wake it.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);

/// Completes when its writer may go on.
pub type DiskTurn = oneshot::Receiver<()>;

#[derive(Debug, Default)]
pub(super) struct DiskQueue {
    waiting: Mutex<Admission<oneshot::Sender<()>>>,
    has_waiters: AtomicBool,
    first_waiter: Notify,
}

impl Disk {
    /// `None` if the directory could not be opened.
    pub(crate) fn backlog(&self) -> Option<Backlog> {
        let backlog = self.volume.get()?.backlog();
        let health = self.health();
        let is_abandoned = health.is_hung() && health.is_demoted();
        Some(Backlog { bytes_max: backlog.bytes_max.min(self.backlog_limit), is_abandoned, ..backlog })
    }

    /// How full the disk's backlog is, if a producer would have to queue for these bytes.
    pub fn pressure(&self, bytes: u64) -> Option<f64> {
        let backlog = self.backlog()?;
        self.must_queue(backlog, &Writer::Producer(&mut Flow::default()), bytes)
            .then(|| backlog.unwritten_bytes as f64 / backlog.bytes_max as f64)
    }

    fn must_queue(&self, backlog: Backlog, writer: &Writer<'_>, bytes: u64) -> bool {
        backlog.must_queue(writer, bytes, self.queue.has_waiters.load(Ordering::Relaxed))
    }

    /// The turn that a writer of these bytes must wait for; `None` if it may go on at once.
    pub fn admit(&self, writer: Writer<'_>, bytes: u64) -> Option<DiskTurn> {
        let backlog = self.backlog()?;
        if !self.must_queue(backlog, &writer, bytes) {
            if let Writer::Producer(flow) = writer {
                flow.on_served_at_once();
            }
            return None;
        }
        let (sender, mut turn) = oneshot::channel();
        self.queue.waiting.lock().push(backlog, writer, bytes, sender);
        if self.serve() {
            self.queue.first_waiter.notify_one();
        }
        turn.try_recv().is_err().then_some(turn)
    }

    /// Serves the queue as long as it is polled.
    pub(crate) async fn serve_queue(&self) {
        loop {
            self.queue.first_waiter.notified().await;
            while self.serve() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Returns whether writers still wait.
    fn serve(&self) -> bool {
        let now = self.volume.get().map_or(Duration::ZERO, |volume| volume.now());
        let mut waiting = self.queue.waiting.lock();
        let backlog = self.backlog();
        let next = || waiting.pop(now, backlog?);
        // A writer may have gone meanwhile.
        std::iter::from_fn(next).for_each(|turn| _ = turn.send(()));
        self.queue.has_waiters.store(!waiting.is_empty(), Ordering::Relaxed);
        !waiting.is_empty()
    }
}
