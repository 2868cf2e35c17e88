//! Traffic and sizes of all topics on a broker, and details of a limited number of the partitions that it leads.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use klamm_broker::Broker;
use klamm_broker::partition::PartitionHandle;
use klamm_types::TopicId;
use parking_lot::Mutex;

use super::samples::Samples;

/// Records in, bytes in and bytes out.
type Traffic = [u64; 3];

/// The counters of each topic's replicas at the last scrape, and the totals that were reported. A total must not fall
/// when a replica moves away.
#[derive(Default)]
pub(super) struct TopicTotals(Mutex<BTreeMap<TopicId, (Traffic, Traffic)>>);

struct Topic<'a> {
    name: &'a str,
    traffic: Traffic,
    /// Of the partitions led here; `None` if there are none.
    size_bytes: Option<u64>,
}

impl TopicTotals {
    /// The topics that are led here, or have had traffic here.
    fn update<'a>(&self, replicas: &'a [PartitionHandle]) -> Vec<(TopicId, Topic<'a>)> {
        let mut known = self.0.lock();
        let mut topics: Vec<(TopicId, Topic<'a>)> = Vec::new();
        for of_topic in replicas.chunk_by(|one, next| one.topic_id() == next.topic_id()) {
            let name = of_topic[0].partition().topic.as_str();
            let mut topic = Topic { name, traffic: [0; 3], size_bytes: None };
            for replica in of_topic {
                let own = replica.traffic();
                for (sum, counter) in
                    topic.traffic.iter_mut().zip([&own.records_in, &own.bytes_in, &own.bytes_out])
                {
                    *sum += counter.get();
                }
                if replica.role().is_leader {
                    *topic.size_bytes.get_or_insert(0) += replica.log().size_bytes();
                }
            }
            topics.push((of_topic[0].topic_id(), topic));
        }
        let earlier = std::mem::take(&mut *known);
        for (id, topic) in &mut topics {
            let (last, total) = earlier.get(id).copied().unwrap_or_default();
            let sums = topic.traffic;
            topic.traffic = std::array::from_fn(|at| total[at] + sums[at].saturating_sub(last[at]));
            if topic.traffic != [0; 3] {
                known.insert(*id, (sums, topic.traffic));
            }
        }
        topics.retain(|(_, topic)| topic.size_bytes.is_some() || topic.traffic != [0; 3]);
        topics
    }
}

/// Returns how many partitions were left out.
pub(super) fn write_partitions(
    broker: &Broker,
    totals: &TopicTotals,
    partitions_max: usize,
    samples: &mut Samples<'_, '_>,
) -> Result<usize, fmt::Error> {
    let mut replicas = broker.replicas().partitions();
    replicas.sort_by_key(|replica| replica.topic_id());
    write_topics(broker, &totals.update(&replicas), samples)?;
    // Only leaders are listed, so that a sum over all brokers counts each partition once.
    replicas.retain(|replica| replica.role().is_leader);
    let omitted = replicas.len().saturating_sub(partitions_max);
    if omitted > 0 {
        replicas.sort_by_cached_key(|replica| {
            let role = replica.role();
            let in_sync = role.in_sync_replicas.len();
            Reverse((
                in_sync < role.min_in_sync_replicas,
                in_sync < role.replicas,
                replica.log().size_bytes(),
            ))
        });
        replicas.truncate(partitions_max);
    }
    write_led(broker, &replicas, samples)?;
    Ok(omitted)
}

fn write_topics(
    broker: &Broker,
    topics: &[(TopicId, Topic<'_>)],
    samples: &mut Samples<'_, '_>,
) -> fmt::Result {
    let rows = || topics.iter().map(|(id, topic)| ([("topic", topic.name)], id, topic));
    for (at, (name, help)) in [
        ("topic_records_in", "Records that clients wrote to a topic on this broker"),
        ("topic_bytes_in", "Bytes that clients wrote to a topic on this broker"),
        ("topic_bytes_out", "Bytes that clients read from a topic on this broker"),
    ]
    .into_iter()
    .enumerate()
    {
        samples.counters(name, help, rows().map(|(labels, _, topic)| (labels, topic.traffic[at])))?;
    }
    let sizes = rows().filter_map(|(labels, _, topic)| Some((labels, topic.size_bytes?)));
    samples.gauges(
        "topic_size_bytes",
        "Local bytes of one replica, in all partitions of a topic led here",
        sizes,
    )?;
    let image = broker.replicas().image();
    let counts = rows()
        .filter_map(|(labels, id, _)| Some((labels, image.topics.topic(*id)?.partitions().count() as u64)));
    samples.gauges("topic_partitions", "Partitions of a topic in the whole cluster", counts)
}

fn write_led(broker: &Broker, led: &[PartitionHandle], samples: &mut Samples<'_, '_>) -> fmt::Result {
    let numbers = Vec::from_iter(led.iter().map(|replica| replica.partition().partition.to_string()));
    let rows = || {
        led.iter().zip(&numbers).map(|(replica, number)| {
            ([("topic", replica.partition().topic.as_str()), ("partition", number.as_str())], replica)
        })
    };
    let records: fn(&PartitionHandle) -> u64 = |replica| replica.log().log_end_offset().0.unsigned_abs();
    for (name, help, value) in [
        ("broker_partition_records", "Offsets given to records so far", records),
        ("broker_partition_bytes_in", "Bytes that clients wrote to a partition", |replica| {
            replica.traffic().bytes_in.get()
        }),
        ("broker_partition_bytes_out", "Bytes that clients read from a partition", |replica| {
            replica.traffic().bytes_out.get()
        }),
    ] {
        samples.counters(name, help, rows().map(|(labels, replica)| (labels, value(replica))))?;
    }
    let size: fn(&PartitionHandle) -> u64 = |replica| replica.log().size_bytes();
    for (name, help, value) in [
        ("broker_partition_size_bytes", "Bytes of one replica", size),
        ("broker_partition_start_offset", "The log start offset", |replica| {
            replica.bounds().log_start_offset.0.unsigned_abs()
        }),
        ("broker_partition_replicas", "Replicas of a partition", |replica| replica.role().replicas as u64),
        ("broker_partition_in_sync_replicas", "The size of the ISR", |replica| {
            replica.role().in_sync_replicas.len() as u64
        }),
        ("broker_partition_min_in_sync_replicas", "The effective min.insync.replicas", |replica| {
            replica.role().min_in_sync_replicas as u64
        }),
    ] {
        samples.gauges(name, help, rows().map(|(labels, replica)| (labels, value(replica))))?;
    }
    let image = broker.replicas().image();
    let adding = rows().filter_map(|(labels, replica)| {
        let known = image.topics.partition(replica.topic_id(), replica.partition().partition)?;
        Some((labels, known.adding.len() as u64))
    });
    samples.gauges("broker_partition_adding_replicas", "Replicas that a reassignment is adding", adding)?;
    let me = broker.replicas().node_id();
    let is_preferred = rows().filter_map(|(labels, replica)| {
        let known = image.topics.partition(replica.topic_id(), replica.partition().partition)?;
        Some((labels, u64::from(known.replicas.first() == Some(&me))))
    });
    samples.gauges(
        "broker_partition_preferred_leader",
        "1 if this broker is the preferred leader",
        is_preferred,
    )
}
