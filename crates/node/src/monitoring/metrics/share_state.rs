//! Metrics of the share coordinator and of dead letters: the records that a share group has given up, and
//! that are copied to another topic.

use std::fmt;

use klamm_broker_coordinators::Coordinators;

use super::samples::Samples;

pub(super) fn write_share_state(coordinators: &Coordinators, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let counts = coordinators.share_coordinator.metrics().counts();
    for (name, help, value) in [
        ("share_coordinator_appends", "Appends of the share coordinator", counts.appends),
        (
            "share_coordinator_records",
            "Snapshots and updates of share partitions that were appended",
            counts.records,
        ),
        ("share_coordinator_refused_appends", "Appends that were refused", counts.refused_appends),
        ("share_coordinator_failures", "Partitions that could not be loaded, or failed", counts.failures),
        ("share_coordinator_loads", "Partitions of __share_group_state that were taken over", counts.loads),
        (
            "share_dead_letters",
            "Dead letters that this broker has written",
            coordinators.dead_letters.written(),
        ),
    ] {
        samples.counter(name, help, value)?;
    }
    Ok(())
}
