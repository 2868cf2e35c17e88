//! Disks and files that fail, fill up, hang, or end up in the wrong place.

pub(crate) mod damage;
pub(crate) mod directories;
pub(crate) mod full_disk;
pub(crate) mod hung_disks;
pub(crate) mod lost;
pub(crate) mod misplaced;
pub(crate) mod moves;

use klamm_tests::cluster::ClusterSpec;

/// Three nodes that fence a silent broker only when its session expires, so a stall of a second changes no leader or
/// ISR. Unlike with long timeouts, a paused node or a restarted quorum costs only seconds.
pub(crate) fn three_without_pings() -> ClusterSpec {
    super::three().with("klamm.broker.silence.timeout.ms", "0")
}
