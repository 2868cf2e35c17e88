//! The signals that stop a consumer.

use std::cell::Cell;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Failure;

/// Ctrl-C and SIGTERM.
pub(crate) struct StopSignals([Signal; 2]);

impl StopSignals {
    pub(crate) fn new() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).map_err(Failure::Runtime);
        Ok(Self([listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?]))
    }

    pub(crate) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }

    /// Runs `work`, and sets `is_stopping` at the first signal. Returns `None` if a further signal comes
    /// before `work` has ended.
    pub(crate) async fn let_finish<T>(
        mut self,
        is_stopping: &Cell<bool>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let stop = async {
            self.next().await;
            is_stopping.set(true);
            self.insisted().await;
        };
        tokio::select! {
            ended = work => Some(ended),
            () = stop => None,
        }
    }

    /// Waits for two seconds, and then for a further signal. The program `timeout` sends each signal twice,
    /// and the consumer must still have time to leave its group.
    pub(crate) async fn insisted(&mut self) {
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.next().await;
    }
}
