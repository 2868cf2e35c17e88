//! Records and sizes of the partitions that a broker leads.

use std::fmt;

use klamm_broker::Broker;
use klamm_broker::metrics::Counter;
use klamm_broker::partition::PartitionTraffic;
use prometheus_client::encoding::EncodeMetric as _;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::samples::Samples;

/// The largest number of partitions listed. They are the first by name, so that the selection is stable.
const NAMED_MAX: usize = 1_000;

/// Only leaders are listed, so that a sum over all brokers counts each partition once.
pub(super) fn write_partitions(broker: &Broker, samples: &mut Samples<'_, '_>) -> fmt::Result {
    let mut led = broker.replicas().partitions();
    led.retain(|partition| partition.role().is_leader);
    led.sort_unstable_by(|one, other| one.partition().cmp(other.partition()));
    led.truncate(NAMED_MAX);
    let described: Vec<_> =
        led.iter().map(|partition| (partition.partition(), partition.describe())).collect();

    let help = "Offsets given to records so far, for up to 1000 partitions led here";
    let mut family =
        samples.encoder.encode_descriptor("broker_partition_records", help, None, MetricType::Counter)?;
    for (place, described) in &described {
        let labels = [("topic", place.topic.to_string()), ("partition", place.partition.to_string())];
        let records = u64::try_from(described.log_end_offset.0).unwrap_or_default();
        ConstCounter::new(records).encode(family.encode_family(&labels)?)?;
    }
    type Traffic = fn(&PartitionTraffic) -> &Counter;
    let bytes_in: Traffic = |traffic| &traffic.bytes_in;
    for (name, help, counter) in [
        (
            "broker_partition_bytes_in",
            "Bytes that clients wrote, for up to 1000 partitions led here",
            bytes_in,
        ),
        (
            "broker_partition_bytes_out",
            "Bytes that clients read, for up to 1000 partitions led here",
            |traffic| &traffic.bytes_out,
        ),
    ] {
        let mut family = samples.encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
        for partition in &led {
            let place = partition.partition();
            let labels = [("topic", place.topic.to_string()), ("partition", place.partition.to_string())];
            ConstCounter::new(counter(partition.traffic()).get()).encode(family.encode_family(&labels)?)?;
        }
    }
    let help = "Bytes of one replica, for up to 1000 partitions led here";
    let mut family =
        samples.encoder.encode_descriptor("broker_partition_size_bytes", help, None, MetricType::Gauge)?;
    for (place, described) in &described {
        let labels = [("topic", place.topic.to_string()), ("partition", place.partition.to_string())];
        let bytes = i64::try_from(described.size_bytes).unwrap_or(i64::MAX);
        ConstGauge::new(bytes).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
