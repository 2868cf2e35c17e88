//! The watchdog's findings, for health checks, alarms and the probes of other nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use klamm_types::{Alarm, AlarmCode};
use parking_lot::Mutex;

#[derive(Default, Debug)]
pub(crate) struct Health {
    is_stalled: AtomicBool,
    stuck_work: Mutex<Option<String>>,
    is_dead: AtomicBool,
}

impl Health {
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    pub(super) fn set_stalled(&self, value: bool) {
        self.is_stalled.store(value, Ordering::Relaxed);
    }

    /// What is stuck, if anything is.
    pub(crate) fn stuck_work(&self) -> Option<String> {
        self.stuck_work.lock().clone()
    }

    pub(super) fn set_stuck_work(&self, work: Option<String>) {
        *self.stuck_work.lock() = work;
    }

    /// Whether the node needs a restart.
    pub(crate) fn is_dead(&self) -> bool {
        self.is_dead.load(Ordering::Relaxed)
    }

    pub(super) fn set_dead(&self, value: bool) {
        self.is_dead.store(value, Ordering::Relaxed);
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        self.stuck_work().map(|work| Alarm::new(AlarmCode::NodeStuck, format!("no progress in {work}")))
    }
}
