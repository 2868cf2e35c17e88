//! `klamm perf consume`: fetches from all partitions, without decoding the records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use klamm_client::duration::seconds;
use klamm_client::{ApiError, ClientError, Cluster, Isolation, OffsetSpec};
use klamm_protocol::messages::FetchRequest;
use klamm_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::fetch_response::PartitionData;
use klamm_protocol::{ApiKey, ErrorCode};
use klamm_record::{BatchError, Batches};
use klamm_types::{Offset, TopicPartition};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use crate::load::{Load, PerfError, Target, join};
use crate::report::{Meter, RunRow};
use crate::retry::{PAUSE, following_leader};

/// The records to read.
#[derive(Debug, clap::Args)]
pub struct ConsumeLoad {
    /// The maximum size of a response in bytes.
    #[arg(long, default_value_t = 1 << 20, value_name = "BYTES", value_parser = clap::value_parser!(i32).range(1..))]
    fetch_size: i32,
    /// How many records to read; by default, all that exist when the command starts.
    #[arg(long, value_name = "N")]
    records: Option<u64>,
    /// How long to read at most: seconds, or a duration such as 5m.
    #[arg(long, default_value_t = 60, value_name = "DURATION", value_parser = seconds(0..=u64::MAX))]
    duration: u64,
    /// Verify the checksum of every batch.
    #[arg(long)]
    check: bool,
}

impl Load for ConsumeLoad {
    fn in_flight_max(&self) -> usize {
        64
    }

    fn run(&self, target: Target) -> LocalBoxFuture<'_, Result<Vec<RunRow>, PerfError>> {
        Box::pin(measure(self, target))
    }
}

async fn measure(args: &ConsumeLoad, target: Target) -> Result<Vec<RunRow>, PerfError> {
    let Target { cluster, partitions, say, .. } = target;
    let specs = |spec| partitions.iter().map(|at| (at.clone(), spec)).collect::<Vec<_>>();
    let starts = cluster.offsets(&specs(OffsetSpec::Earliest), Isolation::ReadUncommitted).await;
    let ends = cluster.offsets(&specs(OffsetSpec::Latest), Isolation::ReadUncommitted).await;
    let meter = Arc::new(Meter::new(say));
    let deadline = Instant::now() + Duration::from_secs(args.duration);
    let share = args.records.map(|records| records.div_ceil(partitions.len().max(1) as u64));
    let mut readers = JoinSet::new();
    for ((at, start), end) in starts.into_iter().zip(ends.into_values()) {
        let reader = Reader {
            cluster: cluster.clone(),
            at,
            next: start?.offset.unwrap_or(Offset::ZERO),
            end: end?.offset.unwrap_or(Offset::ZERO),
            left: share.unwrap_or(u64::MAX),
            fetch_size: args.fetch_size,
            check: args.check,
            meter: Arc::clone(&meter),
        };
        readers.spawn(async move {
            // The time limit is reached: report what was read so far.
            timeout_at(deadline, reader.read()).await.unwrap_or(Ok(()))
        });
    }
    tokio::select! {
        result = join(&mut readers) => result?,
        () = meter.print_progress() => {}
    }
    Ok(vec![meter.result("consume")])
}

/// Reads one partition.
struct Reader {
    cluster: Cluster,
    at: TopicPartition,
    next: Offset,
    end: Offset,
    left: u64,
    fetch_size: i32,
    check: bool,
    meter: Arc<Meter>,
}

impl Reader {
    async fn read(mut self) -> Result<(), PerfError> {
        while self.next < self.end && self.left > 0 {
            let start = Instant::now();
            match following_leader(&self.cluster, &self.at, || self.fetch()).await {
                Ok(bytes) => {
                    let records = self.count(&bytes)?;
                    self.left = self.left.saturating_sub(records);
                    self.meter.done(records, bytes.len() as u64, Some(start.elapsed()));
                }
                Err(error) if error.is_retryable() => {
                    self.meter.failed(&error);
                    self.cluster.mark_stale(&self.at);
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Walks over the batches' headers, as a consumer must at least.
    fn count(&mut self, bytes: &Bytes) -> Result<u64, ClientError> {
        let before = self.next;
        let mut records = 0;
        for batch in Batches::new(bytes) {
            let damaged = |source| ClientError::Batch { partition: self.at.clone(), source };
            let batch = match batch {
                Ok(batch) => batch,
                // The size limit of the response may cut off the last batch.
                Err(BatchError::Truncated { .. }) if self.next > before => break,
                Err(source) => return Err(damaged(source)),
            };
            if self.check {
                batch.verify_crc().map_err(damaged)?;
            }
            records += u64::from(batch.record_count().unsigned_abs());
            self.next = self.next.max(batch.next_offset());
        }
        Ok(records)
    }

    async fn fetch(&self) -> Result<Bytes, ClientError> {
        let leader = self.cluster.leader(&self.at).await?;
        let newest = if leader.topic_id.is_zero() { 12 } else { i16::MAX };
        let version = leader.connection.newest(ApiKey::Fetch, newest)?;
        let partition = FetchPartition {
            partition: self.at.partition.0,
            fetch_offset: self.next.0,
            partition_max_bytes: self.fetch_size,
            ..FetchPartition::default()
        };
        let topic = FetchTopic {
            topic: self.at.topic.to_string(),
            topic_id: leader.topic_id,
            partitions: vec![partition],
        };
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: self.fetch_size,
            session_epoch: -1,
            topics: vec![topic],
            ..FetchRequest::default()
        };
        let timeout = self.cluster.options().request_timeout;
        let answer = leader.connection.start(&request, version, timeout).await?.wait().await?;
        ApiError::check(answer.error_code, None)?;
        let partition: Option<PartitionData> =
            answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let partition = partition.ok_or(ApiError { code: ErrorCode::NetworkException, message: None })?;
        ApiError::check(partition.error_code, None)?;
        Ok(partition.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default())
    }
}
