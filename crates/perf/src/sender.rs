//! Sends the batches of a load, one request each, and counts the results.

use std::sync::Arc;

use klamm_client::{ApiError, ClientError, Cluster};
use klamm_protocol::messages::ProduceRequest;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::{ApiKey, Records};
use klamm_types::TopicPartition;
use tokio::time::{Instant, sleep};

use crate::batch::Encoded;
use crate::load::PerfError;
use crate::pace::Due;
use crate::report::Meter;
use crate::retry::{PAUSE, following_leader};

/// Parses the value of `--acks`.
pub(crate) fn acks(text: &str) -> Result<i16, &'static str> {
    match text {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err("one of all, 1, 0"),
    }
}

/// Sends to one partition, one request after the other.
pub(crate) struct Sender {
    pub(crate) cluster: Cluster,
    pub(crate) at: TopicPartition,
    pub(crate) acks: i16,
    pub(crate) meter: Arc<Meter>,
}

impl Sender {
    /// Sends one batch and records the result. Fails only on a permanent error.
    pub(crate) async fn send(&self, due: Due, batch: &Encoded) -> Result<(), PerfError> {
        match following_leader(&self.cluster, &self.at, || self.try_send(batch)).await {
            Ok(()) => {
                let latency = (self.acks != 0).then(|| Instant::now() - due.at);
                self.meter.done(batch.records, batch.bytes.len() as u64, latency);
                Ok(())
            }
            Err(error) if error.is_retryable() => {
                self.meter.failed(&error);
                self.cluster.mark_stale(&self.at);
                sleep(PAUSE).await;
                Ok(())
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn try_send(&self, batch: &Encoded) -> Result<(), ClientError> {
        let leader = self.cluster.leader(&self.at).await?;
        let timeout = self.cluster.options().request_timeout;
        let partition = PartitionProduceData {
            index: self.at.partition.0,
            records: Some(Records::from(batch.bytes.clone())),
        };
        let topic = TopicProduceData {
            name: self.at.topic.to_string(),
            topic_id: leader.topic_id,
            partition_data: vec![partition],
        };
        let request = ProduceRequest {
            transactional_id: None,
            acks: self.acks,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![topic],
            ..Default::default()
        };
        let newest = if leader.topic_id.is_zero() { 12 } else { i16::MAX };
        let version = leader.connection.newest(ApiKey::Produce, newest)?;
        if self.acks == 0 {
            return leader.connection.send_one_way(&request, version).await;
        }
        let answer = leader.connection.start(&request, version, timeout).await?.wait().await?;
        for partition in answer.responses.iter().flat_map(|topic| &topic.partition_responses) {
            ApiError::check(partition.error_code, partition.error_message.as_deref())?;
        }
        Ok(())
    }
}
