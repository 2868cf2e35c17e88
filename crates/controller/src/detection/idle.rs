//! Stops Raft's ticks while the cluster is idle. The library ticks five times per heartbeat, on every controller.
//!
//! The leader then sends fewer heartbeats, which say that the cluster is idle. A follower ticks again before its
//! election timeout can expire, so elections start no later. Safety does not depend on ticks: leases are checked
//! against the clock when they are used.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::LastContact;
use crate::controller::options::RaftTiming;
use crate::raft::{Raft, WatchReceiver as _};

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Mode {
    #[default]
    Awake,
    Leading,
    Following,
}

/// Whether this controller is in an idle quorum.
#[derive(Debug, Default)]
pub(crate) struct IdleQuorum {
    mode: watch::Sender<Mode>,
    /// The leader's last append that said so.
    confirmed: LastContact,
}

impl IdleQuorum {
    /// Whether this controller leads an idle cluster.
    pub(crate) fn is_leading(&self) -> bool {
        *self.mode.borrow() == Mode::Leading
    }

    pub(crate) fn set_leading(&self, is_idle: bool) {
        if is_idle || self.is_leading() {
            self.set(if is_idle { Mode::Leading } else { Mode::Awake });
        }
    }

    /// Called for each append of the leader.
    pub(crate) fn on_append(&self, cluster_is_idle: bool) {
        if cluster_is_idle {
            self.confirmed.note();
        }
        self.set(if cluster_is_idle { Mode::Following } else { Mode::Awake });
    }

    fn set(&self, mode: Mode) {
        self.mode.send_if_modified(|known| std::mem::replace(known, mode) != mode);
    }

    pub(crate) async fn until_awake(&self) {
        // It cannot fail while `self` has the sender.
        drop(self.mode.subscribe().wait_for(|mode| *mode == Mode::Awake).await);
    }

    /// Turns the ticks off and on, until Raft stops.
    pub(crate) async fn run(self: Arc<Self>, raft: Raft, timing: RaftTiming) {
        let mut modes = self.mode.subscribe();
        let mut metrics = raft.server_metrics();
        loop {
            let mode = *modes.borrow_and_update();
            raft.runtime_config().tick(mode == Mode::Awake);
            tokio::select! {
                biased;
                // A new vote or role ends the idleness: a new leader must send heartbeats.
                changed = metrics.changed() => match changed {
                    Ok(()) => self.set(Mode::Awake),
                    Err(_) => return,
                },
                _ = modes.changed() => {}
                () = send_heartbeats(&raft, timing.idle_heartbeat_interval()), if mode == Mode::Leading => return,
                () = self.confirmed.until_missed(timing.election_timeout_max()), if mode == Mode::Following => {
                    self.set(Mode::Awake);
                }
            }
        }
    }
}

/// Sends heartbeats until Raft stops.
async fn send_heartbeats(raft: &Raft, interval: Duration) {
    loop {
        let next = Instant::now() + interval;
        if raft.trigger().heartbeat().await.is_err() {
            return;
        }
        sleep_until(next).await;
    }
}
