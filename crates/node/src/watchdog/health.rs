//! The watchdog's findings, for health checks, alarms and the probes of other nodes.

use klamm_types::{Alarm, AlarmCode};
use parking_lot::Mutex;

#[derive(Default, Debug)]
pub(crate) struct Health(pub(super) Mutex<Findings>);

#[derive(Default, Debug)]
pub(super) struct Findings {
    pub(super) is_stalled: bool,
    pub(super) stuck_work: Option<String>,
    pub(super) is_dead: bool,
}

impl Health {
    pub(crate) fn is_stalled(&self) -> bool {
        self.0.lock().is_stalled
    }

    /// What is stuck, if anything is.
    pub(crate) fn stuck_work(&self) -> Option<String> {
        self.0.lock().stuck_work.clone()
    }

    /// Whether the node needs a restart.
    pub(crate) fn is_dead(&self) -> bool {
        self.0.lock().is_dead
    }

    pub(crate) fn alarm(&self) -> Option<Alarm> {
        self.stuck_work().map(|work| Alarm::new(AlarmCode::NodeStuck, format!("no progress in {work}")))
    }
}
