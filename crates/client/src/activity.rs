//! Reads the counters and sizes of topics and brokers, from which a caller computes rates.
//!
//! End offsets come from ListOffsets, which every cluster serves. Bytes, sizes and latencies are Klamm's own
//! use of DescribeConfigs. Nothing is retried and no wait is long: a late counter would give a wrong rate, so
//! it is better unknown.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_protocol::messages::describe_configs_request::DescribeConfigsResource;
use klamm_protocol::messages::describe_configs_response::DescribeConfigsResourceResult as Entry;
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::messages::{DescribeConfigsRequest, ListOffsetsRequest};
use klamm_protocol::{ApiRequest, PrivateResource};
use klamm_types::BrokerId;
use tokio::time::timeout;

use crate::admin::pair_value;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::view::TopicView;

const BROKER_KEY: &str = "@broker";
/// How long a broker may take for one response.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The partitions in one ListOffsets request. A small request does not delay the other clients of a broker.
const PARTITIONS_PER_REQUEST: usize = 500;

/// Counters that only grow. Two readings can be subtracted if they have the same `origin`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counters {
    /// Changes when counting starts again: with a restart of a broker, or with a new topic of the same name.
    pub origin: u64,
    pub values: Vec<u64>,
}

/// A topic at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicActivity {
    /// One value: the sum of the end offsets. `None` if that of a partition is unknown.
    pub records: Option<Counters>,
    /// `None` if a broker that is up and has a replica did not report it.
    pub bytes: Option<TopicBytes>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicBytes {
    /// Two values: the bytes that clients have written, and those that they have read.
    pub traffic: Counters,
    /// The size of all replicas on the brokers that are up.
    pub on_disk: u64,
    pub in_store: u64,
}

/// A broker at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerActivity {
    /// Three values: the records and the bytes that clients have written, and the bytes that they have read.
    pub traffic: Counters,
    /// The sum of the durations of Produce requests in microseconds, and then their number in each bucket.
    pub latencies: Counters,
    /// The upper bound of each bucket, in seconds. The last one is infinite.
    pub latency_bounds: Vec<f64>,
    /// One entry for each log directory.
    pub flushes: Vec<FlushCounts>,
    /// The throughput in bytes per second of a disk that is at its cap, if there is one.
    pub reached_cap: Option<u64>,
    /// The size of its replicas of the topics that this round has read.
    pub on_disk: u64,
}

/// The flushes of a log directory since its broker has started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushCounts {
    pub count: u64,
    /// The sum of their durations.
    pub micros: u64,
}

/// Reads a cluster in rounds: [`Self::begin_round`], [`Self::topics`] for each slice of the topics, and
/// [`Self::brokers`]. The cluster leaves out what the user may not describe.
#[derive(Debug)]
pub struct ActivityReader {
    cluster: Cluster,
    /// The brokers that were up at the start of the round.
    live: BTreeSet<BrokerId>,
    /// Those of them that have not responded. Each further request of the round would wait for them again.
    silent: BTreeSet<BrokerId>,
    /// The connections on which brokers have refused the resource type. A broker may log each refusal, so the
    /// request is repeated only after its connection was closed, as it is by an upgrade.
    refusals: BTreeMap<BrokerId, Connection>,
    disk_bytes: BTreeMap<BrokerId, u64>,
}

impl ActivityReader {
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            live: BTreeSet::new(),
            silent: BTreeSet::new(),
            refusals: BTreeMap::new(),
            disk_bytes: BTreeMap::new(),
        }
    }

    /// Takes the brokers from the last metadata of the cluster, which the caller has just requested.
    pub fn begin_round(&mut self) {
        self.live = self.cluster.brokers().into_iter().map(|(id, _)| id).collect();
        self.silent.clear();
        self.disk_bytes.clear();
        self.refusals.retain(|_, connection| !connection.is_closed());
    }

    /// The activity of each of `topics`, in their order.
    pub fn topics<'a>(&'a mut self, topics: &'a [Arc<TopicView>]) -> BoxFuture<'a, Vec<TopicActivity>> {
        Box::pin(async move {
            let ends = self.end_offsets(topics).await;
            let mut keys: BTreeMap<BrokerId, Vec<String>> = BTreeMap::new();
            for topic in topics {
                for broker in self.hosts(topic) {
                    keys.entry(broker).or_default().push(topic.name.clone());
                }
            }
            let entries = self.traffic(keys).await;
            for (broker, entries) in &entries {
                let sizes = entries.values().filter_map(|entry| pair_value::<u64>(entry, "disk_bytes"));
                *self.disk_bytes.entry(*broker).or_default() += sizes.sum::<u64>();
            }
            let activity = |topic: &Arc<TopicView>| {
                let end = ends.get(&topic.name).filter(|(found, _)| *found == topic.partitions.len());
                let hosts = self.hosts(topic).into_iter();
                let reports = hosts.map(|id| Some((id, entries.get(&id)?.get(&topic.name)?)));
                TopicActivity {
                    records: end
                        .map(|(_, sum)| Counters { origin: hash(topic.topic_id), values: vec![*sum] }),
                    bytes: reports
                        .collect::<Option<Vec<_>>>()
                        .and_then(|reports| topic_bytes(topic, &reports)),
                }
            };
            topics.iter().map(activity).collect()
        })
    }

    /// Each broker that is up, with its activity if it has reported it.
    pub fn brokers(&mut self) -> BoxFuture<'_, Vec<(BrokerId, Option<BrokerActivity>)>> {
        Box::pin(async move {
            let keys = self.live.iter().map(|id| (*id, vec![BROKER_KEY.to_owned()])).collect();
            let entries = self.traffic(keys).await;
            let activity = |id: &BrokerId| {
                let on_disk = self.disk_bytes.get(id).copied().unwrap_or(0);
                broker_activity(entries.get(id)?.get(BROKER_KEY)?, on_disk)
            };
            self.live.iter().map(|id| (*id, activity(id))).collect()
        })
    }

    /// The brokers that are up and have a replica of the topic.
    fn hosts(&self, topic: &TopicView) -> BTreeSet<BrokerId> {
        let replicas = topic.partitions.iter().flat_map(|partition| &partition.replicas);
        replicas.filter(|id| self.live.contains(id)).copied().collect()
    }

    /// The number of partitions of each topic whose leader has responded, and the sum of their end offsets.
    async fn end_offsets(&mut self, topics: &[Arc<TopicView>]) -> HashMap<String, (usize, u64)> {
        let mut partitions = Vec::new();
        for topic in topics {
            partitions.extend(topic.partitions.iter().map(|partition| (&topic.name, partition)));
        }
        let mut ends: HashMap<String, (usize, u64)> = HashMap::new();
        for slice in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let mut requests: BTreeMap<BrokerId, ListOffsetsRequest> = BTreeMap::new();
            for (name, partition) in slice {
                if let Some(leader) = partition.leader {
                    let empty = || ListOffsetsRequest { replica_id: -1, ..ListOffsetsRequest::default() };
                    add_end_query(requests.entry(leader).or_insert_with(empty), name, partition.partition.0);
                }
            }
            for topic in self.ask(requests).await.into_iter().flat_map(|(_, _, response)| response.topics) {
                let (found, sum) = ends.entry(topic.name).or_default();
                for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                    if let Ok(end) = u64::try_from(partition.offset) {
                        *found += 1;
                        *sum = sum.saturating_add(end);
                    }
                }
            }
        }
        ends
    }

    /// The entries of each broker that has them, by their keys.
    async fn traffic(
        &mut self,
        mut keys: BTreeMap<BrokerId, Vec<String>>,
    ) -> BTreeMap<BrokerId, HashMap<String, Entry>> {
        keys.retain(|broker, _| !self.refusals.contains_key(broker));
        let request = |(broker, keys): (BrokerId, Vec<String>)| {
            let resource = DescribeConfigsResource {
                resource_type: PrivateResource::Traffic.code(),
                resource_name: broker.to_string(),
                configuration_keys: Some(keys),
            };
            (broker, DescribeConfigsRequest { resources: vec![resource], ..Default::default() })
        };
        let mut entries = BTreeMap::new();
        for (broker, connection, response) in self.ask(keys.into_iter().map(request).collect()).await {
            match response.results.into_iter().next().filter(|result| result.error_code == 0) {
                Some(result) => {
                    let named = result.configs.into_iter().map(|entry| (entry.name.clone(), entry));
                    entries.insert(broker, named.collect());
                }
                // It is a broker of Apache Kafka.
                None => self.refusals.extend([(broker, connection)]),
            }
        }
        entries
    }

    /// Sends the requests in parallel, and returns the responses that arrive in time.
    async fn ask<R: ApiRequest>(
        &mut self,
        mut requests: BTreeMap<BrokerId, R>,
    ) -> Vec<(BrokerId, Connection, R::Response)> {
        requests.retain(|broker, _| self.live.contains(broker) && !self.silent.contains(broker));
        let mut calls = Vec::new();
        for (broker, request) in &requests {
            calls.push(call(&self.cluster, *broker, request));
        }
        let results = join_all(calls).await;
        let mut responses = Vec::new();
        for (broker, result) in requests.into_keys().zip(results) {
            match result {
                Some((connection, response)) => responses.push((broker, connection, response)),
                None => self.silent.extend([broker]),
            }
        }
        responses
    }
}

async fn call<R: ApiRequest>(
    cluster: &Cluster,
    broker: BrokerId,
    request: &R,
) -> Option<(Connection, R::Response)> {
    let connection = timeout(RESPONSE_TIMEOUT, cluster.broker(broker)).await.ok()?.ok()?;
    let response = connection.call_within(request, RESPONSE_TIMEOUT).await.ok()?;
    Some((connection, response))
}

/// The partitions of a topic must be added one after another.
fn add_end_query(request: &mut ListOffsetsRequest, topic: &str, partition_index: i32) {
    let query = ListOffsetsPartition { partition_index, current_leader_epoch: -1, timestamp: -1 };
    match request.topics.last_mut().filter(|last| last.name == topic) {
        Some(last) => last.partitions.push(query),
        None => request.topics.push(ListOffsetsTopic { name: topic.to_owned(), partitions: vec![query] }),
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Sums up what the brokers have reported for a topic.
fn topic_bytes(topic: &TopicView, reports: &[(BrokerId, &Entry)]) -> Option<TopicBytes> {
    let all = |name| reports.iter().map(move |(_, entry)| pair_value::<u64>(entry, name));
    let sum = |name| all(name).try_fold(0, |sum: u64, value| sum.checked_add(value?));
    let epochs: Vec<_> = reports.iter().map(|(id, entry)| (id, pair_value::<i64>(entry, "epoch"))).collect();
    let values = vec![sum("bytes_in")?, sum("bytes_out")?];
    Some(TopicBytes {
        traffic: Counters { origin: hash((topic.topic_id, epochs)), values },
        on_disk: sum("disk_bytes")?,
        in_store: all("store_bytes").max()??,
    })
}

fn broker_activity(entry: &Entry, on_disk: u64) -> Option<BrokerActivity> {
    let value = |name| pair_value::<u64>(entry, name);
    let origin = hash(pair_value::<i64>(entry, "epoch")?);
    let mut latencies = vec![value("produce_micros")?];
    let mut latency_bounds = Vec::new();
    for bucket in pair_value::<String>(entry, "produce_buckets")?.split(',') {
        let (bound, count) = bucket.split_once(':')?;
        latency_bounds.push(bound.parse().ok()?);
        latencies.push(count.parse().ok()?);
    }
    let flush = |text: &str| {
        let (count, micros) = text.split_once(':')?;
        Some(FlushCounts { count: count.parse().ok()?, micros: micros.parse().ok()? })
    };
    let flushes = pair_value::<String>(entry, "flushes").unwrap_or_default();
    Some(BrokerActivity {
        traffic: Counters {
            origin,
            values: vec![value("records_in")?, value("bytes_in")?, value("bytes_out")?],
        },
        latencies: Counters { origin, values: latencies },
        latency_bounds,
        flushes: flushes.split(',').filter_map(flush).collect(),
        reached_cap: value("reached_cap").filter(|cap| *cap > 0),
        on_disk,
    })
}

#[cfg(test)]
mod tests {
    use klamm_protocol::Uuid;

    use super::*;

    fn entry(value: &str) -> Entry {
        Entry { value: Some(value.to_owned()), ..Entry::default() }
    }

    fn sum(reports: &[(i32, &str)]) -> Option<TopicBytes> {
        let topic = TopicView {
            name: "t".to_owned(),
            topic_id: Uuid::ZERO,
            is_internal: false,
            partitions: Vec::new(),
        };
        let entries: Vec<_> = reports.iter().map(|(id, value)| (BrokerId(*id), entry(value))).collect();
        topic_bytes(&topic, &entries.iter().map(|(id, entry)| (*id, entry)).collect::<Vec<_>>())
    }

    #[test]
    fn a_restart_or_another_set_of_brokers_changes_the_origin() {
        let first = "epoch=1 bytes_in=10 bytes_out=1 disk_bytes=5 store_bytes=7";
        let second = "epoch=2 bytes_in=20 bytes_out=2 disk_bytes=5 store_bytes=7";
        let both = sum(&[(1, first), (2, second)]).unwrap();
        assert_eq!((&both.traffic.values[..], both.on_disk, both.in_store), (&[30, 3][..], 10, 7));
        let origin = |reports: &[(i32, &str)]| sum(reports).unwrap().traffic.origin;
        assert_eq!(origin(&[(1, first), (2, &second.replace("=20", "=25"))]), both.traffic.origin);
        assert_ne!(origin(&[(1, first), (2, &second.replace("epoch=2", "epoch=3"))]), both.traffic.origin);
        assert_ne!(origin(&[(1, first)]), both.traffic.origin);
        assert_eq!((sum(&[]), sum(&[(1, "epoch=1 bytes_in=1")])), (None, None));
    }

    #[test]
    fn the_buckets_of_a_broker_come_with_their_bounds() {
        let value =
            "epoch=4 records_in=1 bytes_in=2 bytes_out=3 produce_micros=900 produce_buckets=0.001:3,inf:0";
        let broker = broker_activity(&entry(value), 0).unwrap();
        assert_eq!(
            (broker.latencies.values, broker.latency_bounds),
            (vec![900, 3, 0], vec![0.001, f64::INFINITY])
        );
        assert_eq!((broker.flushes, broker.reached_cap), (vec![], None));
        let reached_cap =
            |cap| broker_activity(&entry(&format!("{value} reached_cap={cap}")), 0).unwrap().reached_cap;
        assert_eq!([0, 900].map(reached_cap), [None, Some(900)]);
        let broker = broker_activity(&entry(&format!("{value} flushes=0:0,2:700")), 0).unwrap();
        assert_eq!(broker.flushes, [FlushCounts::default(), FlushCounts { count: 2, micros: 700 }]);
    }
}
