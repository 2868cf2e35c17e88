//! The remedies for disks that have failed, are full or hang.

use klamm_types::BrokerId;

use super::{LOOK_AGAIN, ONLY_ON_DISK, leaderless_on, while_stopped};
use crate::why::{AWAIT_HEALTH, Facts, Remedy};

pub(super) const UNBLOCK: &str = "end what blocks or slows the disk, such as a frozen file system, a snapshot, or a \
                                  fault of the storage network; the kernel's log may name it";

pub(in crate::why) fn for_failed(facts: &Facts, id: BrokerId, path: &str) -> Vec<Remedy> {
    let repair =
        format!("repair the disk and mount it, so that {path} has its files again and can be written");
    let repairing =
        while_stopped(Remedy::when("the disk can be repaired, or is only unmounted"), [id], repair);
    let replacing = replacing("the disk is lost", id, path);
    let is_all_elsewhere = leaderless_on(facts, id).is_empty();
    vec![
        repairing.run(AWAIT_HEALTH),
        if is_all_elsewhere { replacing.run(AWAIT_HEALTH) } else { replacing.act(LOOK_AGAIN) },
    ]
}

fn replacing(condition: &str, id: BrokerId, path: &str) -> Remedy {
    while_stopped(
        Remedy::when(condition).costing(ONLY_ON_DISK),
        [id],
        format!("mount an empty disk at {path}"),
    )
}

/// While uploads fail, a lower retention would delete records in the store and free nothing on the disk.
pub(in crate::why) fn for_full(facts: &Facts, id: BrokerId, do_uploads_fail: bool) -> Vec<Remedy> {
    let by_size = |condition: &str, command: &str| {
        Remedy::when(condition)
            .run(format!("klamm partition dirs --broker {id}"))
            .run(command)
            .run(AWAIT_HEALTH)
    };
    let room = facts.brokers.iter().filter(|(other, _)| **other != id).filter_map(|(other, seen)| {
        Some((seen.as_ref().ok()?.dirs.iter().filter_map(|dir| dir.usable_bytes).max()?, other))
    });
    let most = room.max().map(|(free, other)| format!("; broker {other} has the most, {} MiB", free >> 20));
    let mut remedies = vec![
        Remedy::when("the disk can grow, or has other files")
            .act("enlarge the disk, or move files that are not Klamm's off it; leave the partitions' files alone")
            .run(AWAIT_HEALTH),
        by_size(
            &format!("another broker has room for a large partition{}", most.unwrap_or_default()),
            &format!("klamm partition move PARTITION=BROKERS --wait  # its replicas, with another in place of {id}"),
        ),
    ];
    if !do_uploads_fail {
        remedies.extend([
            by_size("a large topic is tiered", "klamm topic alter TOPIC -c local.retention.bytes=BYTES"),
            by_size(
                "the old records of a large topic may go",
                "klamm topic alter TOPIC -c retention.bytes=BYTES",
            )
            .costing(
                "it deletes all but the newest BYTES of each partition, on all brokers and in object storage",
            ),
        ]);
    }
    remedies
}

pub(super) fn for_demoted(id: BrokerId) -> Vec<Remedy> {
    vec![
        Remedy::when("the device is healthy")
            .act(format!("unless it has passed, {UNBLOCK}"))
            .run("klamm cluster health --wait 2000  # the disk's probation takes 1 to 32 minutes"),
        replacing("the disk is demoted again and again", id, "the path in the message").run(AWAIT_HEALTH),
    ]
}
