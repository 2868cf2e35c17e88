//! Finds the topics that one lost disk would destroy, although the cluster has brokers for more replicas.

use super::{Facts, Finding, Remedy, SINGLE_REPLICA};

const REPLICAS_WANTED: usize = 3;
/// One command names at most this many topics. The finding then returns with the next ones.
const TOPICS_NAMED_MAX: usize = 100;

pub(super) fn find(facts: &Facts) -> Option<Finding> {
    let replicas = facts.cluster.brokers.len().min(REPLICAS_WANTED);
    let single =
        facts.topics.iter().filter(|topic| topic.partitions.iter().any(|one| one.replicas.len() == 1));
    let mut names: Vec<_> = single.map(|topic| topic.name.as_str()).collect();
    names.sort_unstable();
    let what = match names[..] {
        _ if replicas < 2 => return None,
        [] => return None,
        [name] => format!("topic {name} has only one replica, so one lost disk loses its records"),
        _ => format!("{} topics have only one replica, so one lost disk loses their records", names.len()),
    };
    names.truncate(TOPICS_NAMED_MAX);
    // A topic name needs no quotes, but may begin with a hyphen.
    let command = format!("klamm topic alter --replication-factor {replicas} -- {}", names.join(" "));
    let advice =
        "If min.insync.replicas is set above 1, writes with acks=all fail until a new replica is in sync.";
    Some(Finding::new(SINGLE_REPLICA, what, &command).advising(advice).remedy(Remedy::new().run(command)))
}
