//! A broker's counters of bytes and its latency of writes, as entries of a DescribeConfigs response.
//!
//! Kafka has these figures only as metrics. This works like the [alarms](super::alarms). Each key of the
//! resource is a topic or [`BROKER_KEY`], and gets an entry of that name with `NAME=VALUE` pairs, separated by
//! spaces. Counters are comparable while the pair `epoch` stays the same.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::{MetadataImage, TopicImage};
use klamm_protocol::messages::DescribeConfigsResponse;
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult,
};
use klamm_types::{DurationHistogram, TopicName};

use crate::dispatch::table::{PendingResponse, Response};
use crate::handlers::records::data_plane::DataPlane;
use crate::server::blocking::spawn_for_client;

/// The key for the totals of the broker. No topic can have this name.
pub(crate) const BROKER_KEY: &str = "@broker";

/// Reads the counters that the broker keeps for its metrics, so a record costs nothing more.
#[derive(Clone)]
pub(crate) struct Traffic {
    pub(crate) plane: Arc<DataPlane>,
    pub(crate) produce_durations: Arc<DurationHistogram>,
}

impl Traffic {
    pub(crate) fn describe(
        self,
        resource: DescribeConfigsResource,
    ) -> PendingResponse<DescribeConfigsResponse> {
        // A topic may have very many partitions, and the connection's thread serves producers too.
        PendingResponse::later(async move {
            let result = spawn_for_client(move || self.result(resource)).await;
            result.map_or(Response::CloseConnection, |result| {
                Response::Message(DescribeConfigsResponse { throttle_time_ms: 0, results: vec![result] })
            })
        })
    }

    fn result(&self, resource: DescribeConfigsResource) -> DescribeConfigsResult {
        let DescribeConfigsResource { resource_type, resource_name, configuration_keys } = resource;
        let image = self.plane.image();
        let epoch = self.plane.replicas.broker_epoch().0;
        let entry = |key: String| {
            let pairs = match key.as_str() {
                BROKER_KEY => self.of_broker(),
                name => self.of_topic(&image, image.topics.topic_by_name(&TopicName::new(name).ok()?)?),
            };
            Some(DescribeConfigsResourceResult {
                name: key,
                value: Some(format!("epoch={epoch} {pairs}")),
                read_only: true,
                documentation: None,
                ..DescribeConfigsResourceResult::default()
            })
        };
        // A key that is repeated must not repeat the work.
        let keys: BTreeSet<String> = configuration_keys.into_iter().flatten().collect();
        let configs = keys.into_iter().filter_map(entry).collect();
        DescribeConfigsResult { resource_type, resource_name, configs, ..DescribeConfigsResult::default() }
    }

    /// `produce_buckets` has `BOUND:COUNT` for each bucket, with the upper bound in seconds. `flushes` has
    /// `COUNT:MICROSECONDS` for each log directory. `reached_cap` is the lowest throughput, in bytes per second, of the disks
    /// that are at their cap, or 0.
    fn of_broker(&self) -> String {
        let metrics = self.plane.replicas.metrics();
        let durations = self.produce_durations.counts();
        let buckets: Vec<_> =
            durations.buckets.iter().map(|(bound, count)| format!("{bound}:{count}")).collect();
        let flushes = self.plane.replicas.log_dirs().flush_durations();
        let flushes: Vec<_> = flushes.map(|(_, one)| format!("{}:{:.0}", one.count, one.sum * 1e6)).collect();
        let reached_cap =
            self.plane.replicas.log_dirs().reached_throughput_caps().flatten().min().unwrap_or(0);
        format!(
            "records_in={} bytes_in={} bytes_out={} produce_micros={:.0} produce_buckets={} flushes={} \
             reached_cap={reached_cap}",
            metrics.records_in.get(),
            metrics.bytes_in.get(),
            metrics.bytes_out.get(),
            durations.sum * 1e6,
            buckets.join(","),
            flushes.join(","),
        )
    }

    /// Followers count too, so that a change of leader lowers no counter. `store_bytes` is that of the whole
    /// topic, which every broker knows from the metadata.
    fn of_topic(&self, image: &MetadataImage, topic: &TopicImage) -> String {
        let [mut bytes_in, mut bytes_out, mut disk_bytes, mut store_bytes] = [0; 4];
        for (partition, _) in topic.partitions() {
            store_bytes += image.tiers.pointer(topic.id, partition).map_or(0, |pointer| pointer.bytes);
            if let Ok(replica) = self.plane.replicas.partition(topic.id, partition) {
                bytes_in += replica.traffic().bytes_in.get();
                bytes_out += replica.traffic().bytes_out.get();
                disk_bytes += replica.log().size_bytes();
            }
        }
        format!("bytes_in={bytes_in} bytes_out={bytes_out} disk_bytes={disk_bytes} store_bytes={store_bytes}")
    }
}
