//! The life of tiered topics, with one line for each answer of the broker.

use klamm_client::{Admin, ClientError, Cluster as Client, ConfigOperation, ConfigResource, NewTopic};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use klamm_protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest};
use klamm_record::Batches;
use klamm_tests::cluster::wait_for;
use klamm_tests::transactional::{Generation, TransactionalProducer};
use klamm_types::{BrokerId, Offset, TopicId, TopicPartition};

use crate::tier::PATIENCE;
use crate::tier::reads::{create, fetch, produce};

const TIERED: [(&str, &str); 2] = [("remote.storage.enable", "true"), ("retention.ms", "-1")];
const TRIM: (&str, &str) = ("local.retention.ms", "1000");
const KEEP: (&str, &str) = ("local.retention.ms", "-2");

struct Steps {
    client: Client,
    admin: Admin,
    at: TopicPartition,
    answers: Vec<String>,
}

/// `lose` deletes the remote records of the topic with this id.
pub(super) async fn run(client: Client, lose: impl AsyncFn(&str)) -> Vec<String> {
    let admin = Admin::new(client.clone());
    let at = create(&admin, "plain", &TIERED).await;
    let mut steps = Steps { client, admin, at, answers: Vec::new() };
    steps.fill_and_trim().await;
    steps.delete_and_turn_off().await;
    steps.transactions().await;
    steps.lost_object(lose).await;
    steps.invalid_settings().await;
    steps.answers
}

fn code(code: i16) -> String {
    format!("{:?}", ErrorCode::from_code(code).unwrap())
}

impl Steps {
    /// The record at each offset has the timestamp 1,000 times as large, except for a later one at offset 6.
    async fn produce(&self, offsets: std::ops::Range<i64>) {
        for offset in offsets {
            produce(&self.client, &self.at, if offset == 6 { 99_000 } else { offset * 1_000 }, 10).await;
        }
    }

    async fn fill_and_trim(&mut self) {
        // Kafka names a new leader before that one serves.
        self.until(-1, 0).await;
        self.offsets("empty", &[]).await;
        self.produce(0..10).await;
        self.offsets("not uploaded", &[-3]).await;
        self.set("trim", &[TRIM]).await;
        self.until(-4, 10).await;
        self.offsets("all remote", &[-3, 0, 4_500, 50_000, 99_001]).await;
        self.fetches("all remote", &[0, 7, 10, 11], 0).await;
        self.end_of_epoch("all remote").await;
        let dirs = self.admin.describe_log_dirs(&[BrokerId(1)], Some(std::slice::from_ref(&self.at))).await;
        let dirs = dirs.into_iter().flat_map(|(_, dirs)| dirs.unwrap());
        let size: u64 = dirs.flat_map(|dir| dir.replicas).map(|replica| replica.size).sum();
        self.answers.push(format!("all remote, size in DescribeLogDirs: {size}"));

        self.set("keep", &[KEEP]).await;
        self.produce(10..15).await;
        self.offsets("both tiers", &[-3, 4_500, 7_000, 99_001]).await;
        self.fetches("both tiers", &[9, 10], 0).await;
    }

    async fn delete_and_turn_off(&mut self) {
        let start = self.admin.delete_records(&self.at, Some(Offset(4))).await.unwrap();
        self.answers.push(format!("DeleteRecords at 4: {start}"));
        self.offsets("deleted", &[0]).await;
        self.fetches("deleted", &[3, 4], 0).await;

        self.set("pause", &[("remote.log.copy.disable", "true")]).await;
        self.offsets("paused", &[]).await;
        self.fetches("paused", &[4], 0).await;
        self.set("resume", &[("remote.log.copy.disable", "false")]).await;

        let off = ("remote.storage.enable", "false");
        self.set("off without consent", &[off]).await;
        self.set("off", &[off, ("remote.log.delete.on.disable", "true")]).await;
        self.until(-2, 10).await;
        self.offsets("off", &[-3, 0]).await;
        self.fetches("off", &[4, 10], 0).await;

        self.set("on again", &[TIERED[0], TRIM]).await;
        self.until(-4, 15).await;
        self.offsets("on again", &[0]).await;
        self.fetches("on again", &[9, 10], 0).await;

        self.set("expire", &[("retention.ms", "1000")]).await;
        self.until(-2, 15).await;
        self.offsets("expired", &[-3, 0]).await;
        self.fetches("expired", &[14, 15], 0).await;
    }

    async fn transactions(&mut self) {
        self.at = create(&self.admin, "transactions", &TIERED).await;
        let mut producer =
            TransactionalProducer::start(self.client.clone(), "t", Generation::Newer).await.unwrap();
        for commits in [true, false, true] {
            for _ in 0..2 {
                producer.send(&self.at, "key", Some("value")).await.unwrap();
            }
            producer.end(commits).await.unwrap();
        }
        self.until(-1, 9).await;
        self.set("trim transactions", &[TRIM]).await;
        self.until(-4, 9).await;
        self.fetches("read_committed", &[0, 4, 6], 1).await;
    }

    async fn lost_object(&mut self, lose: impl AsyncFn(&str)) {
        self.at = create(&self.admin, "lost", &TIERED).await;
        self.produce(0..3).await;
        self.set("trim what will be lost", &[TRIM]).await;
        self.until(-4, 3).await;
        let topic_id: TopicId = self.client.leader(&self.at).await.unwrap().topic_id.into();
        lose(&topic_id.to_string()).await;
        self.offsets("lost", &[0]).await;
        self.fetches("lost", &[0, 3], 0).await;
    }

    async fn invalid_settings(&mut self) {
        let cases = [
            "cleanup.policy=compact",
            "cleanup.policy=compact,delete",
            "retention.ms=5 local.retention.ms=6",
            "retention.bytes=5 local.retention.bytes=6",
            "retention.ms=5 local.retention.ms=-1",
            "retention.ms=-1 local.retention.ms=-1",
            "local.retention.ms=-3",
            "local.retention.ms=5 remote.copy.lag.ms=6",
            "local.retention.bytes=5 remote.copy.lag.bytes=6",
            "remote.log.copy.disable=true local.retention.ms=5",
            "remote.log.copy.disable=true",
        ];
        for case in cases {
            let settings = case.split(' ').filter_map(|setting| setting.split_once('=')).chain([TIERED[0]]);
            let configs = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let topic = NewTopic { configs, ..NewTopic::named("checked") };
            let result = self.admin.create_topics(&[topic], true).await.unwrap().remove(0).1;
            self.answers.push(format!(
                "create with {case}: {:?}",
                result.map_or_else(|e| e.code, |_| ErrorCode::None)
            ));
        }
        self.set("compact a topic with remote records", &[("cleanup.policy", "compact")]).await;
    }

    /// Changes settings, and waits until the broker has them.
    async fn set(&mut self, step: &str, settings: &[(&str, &str)]) {
        let resource = ConfigResource::Topic(self.at.topic.to_string());
        let set =
            |(name, value): &(&str, &str)| ((*name).to_owned(), ConfigOperation::Set((*value).to_owned()));
        let code =
            match self.admin.alter_configs(&resource, &settings.iter().map(set).collect::<Vec<_>>()).await {
                Ok(()) => ErrorCode::None,
                Err(ClientError::Api(error)) => error.code,
                Err(error) => panic!("{step}: {error}"),
            };
        self.answers.push(format!("{step}: {code:?}"));
        let applied = wait_for(step, PATIENCE, async || {
            let entries = self.admin.describe_configs(&resource).await.map_err(|error| error.to_string())?;
            let has = |(name, value): &(&str, &str)| {
                entries.iter().any(|entry| entry.name == *name && entry.value.as_deref() == Some(value))
            };
            if code != ErrorCode::None || settings.iter().all(has) {
                Ok(())
            } else {
                Err("not yet".to_owned())
            }
        });
        applied.await.unwrap();
    }

    /// The error code, offset, timestamp and leader epoch.
    async fn list(&self, timestamp: i64) -> (i16, i64, i64, i32) {
        let partitions =
            vec![ListOffsetsPartition { partition_index: 0, current_leader_epoch: -1, timestamp }];
        let topics = vec![ListOffsetsTopic { name: self.at.topic.to_string(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, isolation_level: 0, topics, timeout_ms: 20_000 };
        let leader = self.client.leader(&self.at).await.unwrap();
        let answer = leader
            .connection
            .call_within(&request, PATIENCE)
            .await
            .unwrap()
            .topics
            .remove(0)
            .partitions
            .remove(0);
        (answer.error_code, answer.offset, answer.timestamp, answer.leader_epoch)
    }

    async fn until(&self, timestamp: i64, offset: i64) {
        let what = format!("offset {offset} for {timestamp}");
        let reached = wait_for(&what, PATIENCE, async || {
            let listed = self.list(timestamp).await;
            if listed.1 == offset { Ok(()) } else { Err(format!("{listed:?}")) }
        });
        reached.await.unwrap();
    }

    /// The offsets that need no search, and those of `timestamps`.
    async fn offsets(&mut self, step: &str, timestamps: &[i64]) {
        for timestamp in [-1, -2, -4, -5, -6].iter().chain(timestamps) {
            let answer = match self.list(*timestamp).await {
                (0, offset, time, epoch) => format!("offset {offset}, time {time}, epoch {epoch}"),
                (error, ..) => code(error),
            };
            self.answers.push(format!("{step}, ListOffsets {timestamp}: {answer}"));
        }
    }

    async fn fetches(&mut self, step: &str, offsets: &[i64], isolation: i8) {
        for offset in offsets {
            let leader = self.client.leader(&self.at).await.unwrap();
            // A slow store gives empty responses, and Kafka is not ready until it has read its metadata topic.
            let fetched = wait_for("records or an error", PATIENCE, async || {
                let data = fetch(&leader.connection, leader.topic_id, *offset, isolation).await;
                let is_empty = data.records.as_ref().is_none_or(|records| records.is_empty());
                let is_pending = data.error_code == ErrorCode::ReplicaNotAvailable.code()
                    || (data.error_code == 0 && is_empty && *offset < data.high_watermark);
                if is_pending { Err(format!("{data:?}")) } else { Ok(data) }
            });
            let data = fetched.await.unwrap();
            let bytes =
                data.records.as_ref().and_then(|records| records.as_bytes()).cloned().unwrap_or_default();
            let batches: Vec<_> = Batches::new(&bytes).flatten().map(|batch| batch.base_offset().0).collect();
            let aborted: Vec<_> =
                data.aborted_transactions.iter().flatten().map(|txn| txn.first_offset).collect();
            let answer = match data.error_code {
                0 => format!(
                    "batches {batches:?}, aborted {aborted:?}, log start {}, high watermark {}",
                    data.log_start_offset, data.high_watermark
                ),
                error => code(error),
            };
            self.answers.push(format!("{step}, Fetch at {offset}: {answer}"));
        }
    }

    async fn end_of_epoch(&mut self, step: &str) {
        let partitions =
            vec![OffsetForLeaderPartition { partition: 0, current_leader_epoch: -1, leader_epoch: 0 }];
        let topics = vec![OffsetForLeaderTopic { topic: self.at.topic.to_string(), partitions }];
        let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
        let leader = self.client.leader(&self.at).await.unwrap();
        let end = leader.connection.call(&request).await.unwrap().topics.remove(0).partitions.remove(0);
        let answer = format!("{}, epoch {}, end {}", code(end.error_code), end.leader_epoch, end.end_offset);
        self.answers.push(format!("{step}, OffsetForLeaderEpoch 0: {answer}"));
    }
}
