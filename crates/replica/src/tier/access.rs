//! Decides from a broker's periodic reads of the object store whether the store is down, or only this broker
//! cannot read it. Only in the second case does it help to move leaderships.

/// A broker fails alone after this many failed probes during which another broker has reported no failure.
/// All brokers probe at the same interval, so the others have noticed a common outage by then.
const ALONE_AFTER_PROBES: u32 = 3;

/// Whether a broker can read the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Reads,
    /// The broker cannot read the store, and the others may fail too. It is elected last for tiered
    /// partitions, but keeps those that it leads.
    Fails,
    /// The broker cannot read the store although another broker can. It hands over the leadership of its
    /// tiered partitions, and cannot serve their remote records.
    FailsAlone,
}

/// The result of one attempt to read the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probe {
    Read,
    Failed,
    /// The broker's settings name no store.
    NoStore,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct StoreAccess {
    failures_alone: u32,
}

impl StoreAccess {
    /// `others_read` says whether the metadata has another active broker that has reported no failure.
    pub fn on_probe(&mut self, probe: Probe, others_read: bool) -> Access {
        self.failures_alone = match probe {
            Probe::Failed if others_read => self.failures_alone.saturating_add(1),
            Probe::NoStore if others_read => ALONE_AFTER_PROBES,
            Probe::Read | Probe::Failed | Probe::NoStore => 0,
        };
        match probe {
            Probe::Read => Access::Reads,
            _ if self.failures_alone >= ALONE_AFTER_PROBES => Access::FailsAlone,
            _ => Access::Fails,
        }
    }
}
