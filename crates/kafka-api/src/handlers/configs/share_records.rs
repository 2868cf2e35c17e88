//! Reports the numbers of unfinished records in the share partitions that a broker leads, as entries of a
//! DescribeConfigs response.
//!
//! Kafka has no request that tells how many records are in flight. So Klamm has a resource type of its own
//! for this, as it has for [alarms](super::alarms).

use std::collections::HashSet;

use klamm_broker_coordinators::{SharePartitionView, SharePartitions};
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;

/// One entry for each loaded share partition of `groups`, named after its group. The value has the partition
/// and the numbers of acquired, waiting and archiving records, separated by spaces. Waiting records cannot
/// be delivered until a delay has passed, and archiving ones wait for their dead letters.
pub(crate) fn entries(partitions: &SharePartitions, groups: &[String]) -> Vec<DescribeConfigsResourceResult> {
    let groups: HashSet<&str> = groups.iter().map(String::as_str).collect();
    let views = partitions.overview(usize::MAX).listed.into_iter();
    let entry = |SharePartitionView { group, partition, stats }| DescribeConfigsResourceResult {
        name: group.to_string(),
        value: Some(format!("{partition} {} {} {}", stats.acquired, stats.waiting, stats.archiving)),
        read_only: true,
        documentation: None,
        ..DescribeConfigsResourceResult::default()
    };
    views.filter(|view| groups.contains(&*view.group)).map(entry).collect()
}
