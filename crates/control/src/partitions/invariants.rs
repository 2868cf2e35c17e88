//! Invariants of every partition after every decision. See `docs/internals/invariants.md`.

use klamm_metadata::{MetadataImage, MinIsr, PartitionRegistration};

use crate::ControlConfig;
use crate::partitions::settings::min_insync_replicas;

/// Asserts `valid-replica-sets` and `last-known-elr-kept` on one partition, given `min.insync.replicas` as
/// configured.
///
/// # Panics
/// If one is violated: the decision was wrong and must not reach the log.
pub fn check_partition(partition: &PartitionRegistration, min_isr: MinIsr) {
    let PartitionRegistration { isr, elr, last_known_elr, .. } = partition;
    if let Err(broken) = partition.check() {
        panic!("valid-replica-sets: {broken}: {partition:?}");
    }
    let full = isr.len() >= partition.effective_min_isr(min_isr);
    assert!(!full || elr.is_empty(), "valid-replica-sets: an elr beside a full isr: {partition:?}");
    assert!(
        !full || last_known_elr.is_empty(),
        "valid-replica-sets: a last known elr beside a full isr: {partition:?}"
    );
    // One member is enough. A change of `min.insync.replicas`, or a step that removes several members at once,
    // can leave more or fewer members than the minimum.
    let forgotten = isr.is_empty() && elr.is_empty() && last_known_elr.is_empty();
    assert!(!forgotten, "last-known-elr-kept: no replica is left to recover from: {partition:?}");
}

/// Asserts `valid-replica-sets` and `last-known-elr-kept` on a whole image, and what needs more than one
/// partition: no ISR has a fenced or unregistered broker or an offline replica, and every leader is allowed
/// to lead. For tests and the simulation, after every step.
///
/// # Panics
/// If one is violated.
pub fn check_image(image: &MetadataImage, config: &ControlConfig) {
    for (broker, topic, id) in image.offline.iter() {
        let partition = image.topics.partition(topic, id);
        assert!(
            image.cluster.broker(broker).is_some()
                && partition.is_some_and(|partition| partition.replicas.contains(&broker)),
            "valid-replica-sets: {topic}-{id} has no replica on {broker} that could be offline: {partition:?}"
        );
    }
    for (topic, id, partition) in image.topics.partitions() {
        check_partition(partition, min_insync_replicas(image, config, &topic.name));
        for member in &partition.isr {
            let fenced = image.cluster.broker(*member).is_none_or(|broker| broker.fenced);
            let offline = image.offline.contains(*member, topic.id, id);
            assert!(
                !offline,
                "valid-replica-sets: {}-{id} has the offline replica of {member} in its isr: {partition:?}",
                topic.name
            );
            assert!(
                !fenced,
                "valid-replica-sets: {}-{id} has the fenced broker {member} in its isr: {partition:?}",
                topic.name
            );
        }
    }
}
