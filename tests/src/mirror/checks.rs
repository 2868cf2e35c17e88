//! Compares a topic with its copy, without the code of the copier.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::time::Duration;

use bytes::Bytes;
use klamm_client::{
    ApiError, ClientError, Cluster as Client, Isolation, OffsetSpec, OwnedRecord, Producer, ProducerOptions,
};
use klamm_protocol::messages::FetchRequest;
use klamm_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use klamm_record::Batches;
use klamm_types::{Offset, TopicName, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cluster::wait_for;
use crate::setup::now;
use crate::workload::read_logs;

const PATIENCE: Duration = Duration::from_secs(120);
const PRODUCERS_AT_ONCE: usize = 50;

/// The offset, the key and the value of each record.
pub type Values = BTreeMap<TopicPartition, Vec<(Offset, Option<Bytes>, Option<Bytes>)>>;

async fn partitions(client: &Client, topic: &str) -> Result<Vec<TopicPartition>, String> {
    client.metadata(Some(&[topic.to_owned()])).await.map_err(|error| error.to_string())?;
    let view = client.topic(topic).await.map_err(|error| format!("{topic}: {error}"))?;
    let name = TopicName::new(topic).map_err(|error| error.to_string())?;
    Ok(view.partitions.iter().map(|view| TopicPartition::new(name.clone(), view.partition)).collect())
}

async fn offsets(
    client: &Client,
    topic: &str,
    spec: OffsetSpec,
) -> Result<Vec<(TopicPartition, Offset)>, String> {
    let queries = partitions(client, topic).await?.into_iter().map(|at| (at, spec)).collect();
    let found = client.offsets_once(queries, Isolation::ReadUncommitted).await.into_iter();
    let found = found.map(|(at, result)| result.map(|it| (at, it.offset.unwrap_or_default())));
    found.collect::<Result<_, _>>().map_err(|error| error.to_string())
}

/// The first and last offset and the CRC of each batch with records, markers included.
async fn batches(
    client: &Client,
    at: &TopicPartition,
    mut next: Offset,
    end: Offset,
) -> Result<Vec<(Offset, Offset, u32)>, ClientError> {
    let mut found = Vec::new();
    while next < end {
        let partition = FetchPartition {
            partition: at.partition.0,
            fetch_offset: next.0,
            partition_max_bytes: 4 << 20,
            ..Default::default()
        };
        let topic =
            FetchTopic { topic: at.topic.to_string(), partitions: vec![partition], ..Default::default() };
        let request =
            FetchRequest { max_wait_ms: 500, min_bytes: 1, topics: vec![topic], ..Default::default() };
        let response =
            client.leader(at).await?.connection.start(&request, 12, PATIENCE).await?.wait().await?;
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            ApiError::check(data.error_code, None)?;
            let bytes =
                data.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
            for batch in
                Batches::new(&bytes).map_while(Result::ok).take_while(|batch| batch.base_offset() < end)
            {
                batch.verify_crc().map_err(|source| ClientError::Batch { partition: at.clone(), source })?;
                found.extend(
                    (batch.record_count() > 0)
                        .then(|| (batch.base_offset(), batch.last_offset(), batch.crc())),
                );
                next = batch.next_offset();
            }
        }
    }
    Ok(found)
}

fn same<T: PartialEq + Debug>(what: &str, source: &[T], copy: &[T]) -> Result<(), String> {
    match (0..source.len().max(copy.len())).find(|index| source.get(*index) != copy.get(*index)) {
        Some(index) => {
            Err(format!("{what}: the source has {:?}, the copy {:?}", source.get(index), copy.get(index)))
        }
        None => Ok(()),
    }
}

/// What a consumer with `read_committed` gets.
pub async fn committed_values(client: &Client, topic: &str) -> Result<Values, String> {
    let logs =
        read_logs(client, partitions(client, topic).await?.into_iter(), Isolation::ReadCommitted).await;
    let logs = logs.map_err(|error| error.to_string())?.into_iter();
    Ok(logs
        .map(|(at, log)| (at, log.into_iter().map(|it| (it.offset, it.key, it.value)).collect()))
        .collect())
}

/// Checks that both have the same partitions, bounds, batches and committed records.
pub async fn same_logs(source: &Client, copy: &Client, topic: &str) -> Result<(), String> {
    let ends = offsets(source, topic, OffsetSpec::Latest).await?;
    same("an end", &ends, &offsets(copy, topic, OffsetSpec::Latest).await?)?;
    let starts = offsets(source, topic, OffsetSpec::Earliest).await?;
    same("a start", &starts, &offsets(copy, topic, OffsetSpec::Earliest).await?)?;
    for ((at, start), (_, end)) in starts.iter().zip(&ends) {
        let originals = batches(source, at, *start, *end).await.map_err(|error| error.to_string())?;
        let copied = batches(copy, at, *start, *end).await.map_err(|error| error.to_string())?;
        same(&format!("a batch of {at}"), &originals, &copied)?;
    }
    let copied = committed_values(copy, topic).await?;
    for ((at, originals), copied) in committed_values(source, topic).await?.iter().zip(copied.values()) {
        same(&format!("a committed record of {at}"), originals, copied)?;
    }
    Ok(())
}

/// For a topic that both clusters compact, each at its own time: checks the ends, and the last committed
/// value of each key with its offset.
pub async fn same_latest_values(source: &Client, copy: &Client, topic: &str) -> Result<(), String> {
    let ends = offsets(source, topic, OffsetSpec::Latest).await?;
    same("an end", &ends, &offsets(copy, topic, OffsetSpec::Latest).await?)?;
    let latest = |values: Values| {
        let records = values.into_iter().flat_map(|(at, log)| {
            log.into_iter().map(move |(offset, key, value)| ((at.clone(), key), (offset, value)))
        });
        records
            .collect::<BTreeMap<_, _>>()
            .into_iter()
            .filter(|(_, (_, value))| value.is_some())
            .collect::<Vec<_>>()
    };
    same(
        "a key",
        &latest(committed_values(source, topic).await?),
        &latest(committed_values(copy, topic).await?),
    )
}

/// Waits for [`same_logs`]. If that does not happen, the test fails.
pub async fn until_same_logs(source: &Client, copy: &Client, topic: &str) {
    let what = format!("an exact copy of {topic}");
    let same = wait_for(&what, PATIENCE, async || {
        let result = same_logs(source, copy, topic).await;
        if result.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        result
    });
    same.await.unwrap_or_else(|error| panic!("{error}"));
}

/// Lets `count` new idempotent producers write one record each to the first partition. The test fails unless
/// each is in the log once. A producer with an id of the source would be acknowledged without that.
pub async fn new_producers_lose_nothing(client: &Client, topic: &str, count: usize) {
    let at = partitions(client, topic).await.ok().and_then(|all| all.into_iter().next());
    let at = at.unwrap_or_else(|| panic!("{topic} has no partition"));
    let values: Vec<Bytes> = (0..count).map(|number| format!("new producer {number}").into()).collect();
    for chunk in values.chunks(PRODUCERS_AT_ONCE) {
        let mut producers = JoinSet::new();
        for value in chunk {
            let producer = Producer::new(client.clone(), ProducerOptions::default());
            let record =
                OwnedRecord { key: Some(value.clone()), ..OwnedRecord::of_value(now(), value.clone()) };
            let at = at.clone();
            producers.spawn(async move { producer.send(&at, record).await?.wait().await });
        }
        for result in producers.join_all().await {
            assert!(result.is_ok(), "a new producer: {result:?}");
        }
    }
    let logs = committed_values(client, topic).await.unwrap_or_else(|error| panic!("{error}"));
    let log = logs.into_values().next().unwrap_or_default().into_iter().filter_map(|(_, _, value)| value);
    let found: Vec<Bytes> = log.filter(|value| value.starts_with(b"new producer ")).collect();
    assert_eq!(found.len(), count, "the records of new producers in {at}");
    assert_eq!(BTreeSet::from_iter(found), BTreeSet::from_iter(values));
}
