//! Two Klamm clusters with a mirror between them, and the steps that their tests share.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use klamm_client::{CommittedOffset, NewTopic, OwnedRecord, ProduceError, Producer, ProducerOptions};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::mirror::{Mirror, Printed, source_spec, until_same_logs};
use klamm_tests::setup;
use klamm_types::{Offset, TopicPartition};
use serde_json::Value;
use tokio::time::sleep;

pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
/// The arguments of a planned stop that may wait for long, and of one that is expected to give up.
pub(crate) const PATIENT: [&str; 4] = ["--quiet-seconds", "0", "--timeout", "120"];
const IMPATIENT: [&str; 4] = ["--quiet-seconds", "0", "--timeout", "1"];

pub(crate) struct Sites {
    pub(crate) source: Cluster,
    pub(crate) target: Cluster,
    pub(crate) mirror: Mirror,
}

/// A cluster that keeps everything on all of its nodes, with small internal topics.
pub(crate) fn nodes(count: u16) -> ClusterSpec {
    let replicas = count.to_string();
    let min_in_sync = count.min(2).to_string();
    let mut spec = ClusterSpec { nodes: count, ..ClusterSpec::default() }
        .with("default.replication.factor", &replicas)
        .with("min.insync.replicas", &min_in_sync)
        .with("offsets.topic.num.partitions", "1")
        .with("offsets.topic.replication.factor", &replicas);
    for topic in ["transaction.state.log", "share.coordinator.state.topic"] {
        spec = spec
            .with(&format!("{topic}.num.partitions"), "1")
            .with(&format!("{topic}.replication.factor"), &replicas)
            .with(&format!("{topic}.min.isr"), &min_in_sync);
    }
    spec
}

pub(crate) fn mirror_between(source: &Cluster, target: &Cluster) -> Mirror {
    Mirror::new(&source.bootstrap(), &target.bootstrap(), &[("refresh.interval.ms", "500")])
}

impl Sites {
    pub(crate) async fn start(source: ClusterSpec, target: ClusterSpec) -> Self {
        let source = Cluster::start(&source_spec(source)).await.unwrap();
        let target = Cluster::start(&target).await.unwrap();
        Self { mirror: mirror_between(&source, &target), source, target }
    }

    pub(crate) async fn until_copied(&self, topic: &str) {
        until_same_logs(&self.source.client(), &self.target.client(), topic).await;
    }

    /// Stops a mirror as planned, and fails the test unless that succeeds.
    pub(crate) async fn stop(&self, topic: &str) {
        let stop = self.mirror.output(&[&["stop", topic], &PATIENT[..]].concat()).await;
        assert_eq!(stop.code, Some(0), "{stop:?}");
    }

    /// Checks that a planned stop gives up for this reason, and that the copy still follows. On a loaded
    /// machine a request may exceed the short timeout first, so it is repeated until it names the reason.
    pub(crate) async fn stop_is_refused(&self, topic: &str, reason: &str) {
        until(reason, async || {
            let stop = self.mirror.output(&[&["stop", topic], &IMPATIENT[..]].concat()).await;
            assert_ne!(stop.code, Some(0), "{stop:?}");
            let is_named =
                stop.stderr.lines().any(|line| line.contains(reason) && !line.contains("waiting: "));
            if is_named { Ok(()) } else { Err(stop.stderr) }
        })
        .await;
        until_status(&self.mirror, topic, "state", "mirroring").await;
    }
}

pub(crate) async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    let slowly = async || {
        let result = attempt().await;
        if result.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
        result
    };
    wait_for(what, PATIENCE, slowly).await.unwrap()
}

pub(crate) fn rows(printed: &Printed) -> Vec<Value> {
    printed.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Waits until the status of a topic's first partition has this value, and returns that status.
pub(crate) async fn until_status(mirror: &Mirror, topic: &str, field: &str, value: &str) -> Value {
    until(&format!("{field} {value} of {topic}"), async || {
        let status = mirror.output(&["status", topic, "--json"]).await;
        let row = rows(&status).into_iter().next().filter(|row| row[field] == value);
        assert!(
            row.as_ref().is_none_or(|row| row["problem"].is_null() || status.code == Some(1)),
            "{status:?}"
        );
        row.ok_or_else(|| format!("{status:?}"))
    })
    .await
}

pub(crate) async fn until_logged(mirror: &Mirror, text: &str) {
    until(text, async || Some(mirror.logged()).filter(|log| !log.contains(text)).map_or(Ok(()), Err)).await;
}

pub(crate) async fn create(
    cluster: &Cluster,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Vec<TopicPartition> {
    let topic =
        NewTopic { partitions: Some(partitions), configs: setup::configs(settings), ..NewTopic::named(name) };
    setup::create_topic(&cluster.admin(), topic).await
}

/// Writes each number in a batch of its own.
pub(crate) async fn write(
    cluster: &Cluster,
    at: &TopicPartition,
    numbers: Range<u32>,
) -> Result<(), ProduceError> {
    let producer = Producer::new(cluster.client(), ProducerOptions::default());
    for number in numbers {
        producer
            .send(at, OwnedRecord::of_value(setup::now(), number.to_string().into()))
            .await?
            .wait()
            .await?;
    }
    Ok(())
}

pub(crate) async fn commit(cluster: &Cluster, group: &str, at: &TopicPartition, offset: i64) {
    let metadata = format!("at {offset}");
    let committed =
        CommittedOffset { offset: Offset(offset), unfinished: None, leader_epoch: None, metadata };
    let results =
        CommittedOffset::commit(&cluster.admin(), group, &BTreeMap::from([(at.clone(), committed)])).await;
    assert_eq!(results.unwrap(), [(at.clone(), Ok(()))]);
}

pub(crate) async fn until_offset(
    cluster: &Cluster,
    (group, kind): (&str, &str),
    at: &TopicPartition,
    offset: i64,
) -> CommittedOffset {
    until(&format!("offset {offset} of {group}"), async || {
        let mut offsets =
            CommittedOffset::of_group(&cluster.admin(), group, kind).await.map_err(|it| it.to_string())?;
        let text = format!("{offsets:?}");
        offsets.remove(at).filter(|committed| committed.offset.0 == offset).ok_or(text)
    })
    .await
}
