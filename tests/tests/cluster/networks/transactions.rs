//! A producer that commits one transaction after the other, each with a record for every partition.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Cluster as Client, Connection};
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest,
};
use klamm_record::{BatchBuilder, Compression, NewRecord};
use klamm_tests::cluster::wait_for;
use klamm_types::{BrokerId, ProducerEpoch, ProducerId, Timestamp, TopicPartition};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::SECOND;

pub(super) struct Transactions {
    client: Client,
    id: String,
}

impl Transactions {
    /// A producer with an id that `coordinator` coordinates.
    pub(super) async fn coordinated_by(client: &Client, coordinator: BrokerId) -> Self {
        for number in 0..100 {
            let producer = Self { client: client.clone(), id: format!("copier-{number}") };
            if retry("finding the coordinator", async || producer.find().await).await == coordinator {
                return producer;
            }
        }
        panic!("broker {coordinator} coordinates no id");
    }

    /// Adds the time of each commit to `commits`.
    pub(super) async fn run(
        self,
        at: Vec<TopicPartition>,
        commits: Arc<Mutex<Vec<Instant>>>,
        stop: CancellationToken,
    ) {
        let mut producer = retry("starting a producer", async || self.init().await).await;
        while !stop.is_cancelled() {
            for partition in &at {
                let name = format!("the write of {} to {partition}", self.id);
                retry(&name, async || self.write(producer, partition).await).await;
            }
            producer =
                retry(&format!("the commit of {}", self.id), async || self.commit(producer).await).await;
            commits.lock().push(Instant::now());
            sleep(SECOND / 20).await;
        }
    }

    async fn find(&self) -> Result<BrokerId, String> {
        let request = FindCoordinatorRequest {
            key: String::new(),
            key_type: 1,
            coordinator_keys: vec![self.id.clone()],
        };
        let found = self.client.ask_any(&request, 5 * SECOND).await.map_err(text)?.coordinators.remove(0);
        check(found.error_code).map(|()| BrokerId(found.node_id))
    }

    async fn coordinator(&self) -> Result<Connection, String> {
        self.client.metadata(Some(&[])).await.map_err(text)?;
        self.client.broker(self.find().await?).await.map_err(text)
    }

    async fn init(&self) -> Result<(i64, i16), String> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: 600_000,
            ..InitProducerIdRequest::default()
        };
        let response = self.coordinator().await?.call(&request).await.map_err(text)?;
        check(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
    }

    /// The leader adds the partition at the coordinator (KIP-890).
    async fn write(&self, (id, epoch): (i64, i16), at: &TopicPartition) -> Result<(), String> {
        let leader = self.client.leader(at).await.map_err(text)?;
        let mut batch = BatchBuilder::new(Compression::NONE)
            .producer(ProducerId(id), ProducerEpoch(epoch), 0)
            .transactional();
        batch.append(&NewRecord::new(Timestamp(1_700_000_000_000), None, Some(b"copy"))).unwrap();
        let records = Some(bytes::Bytes::from(batch.build().unwrap()).into());
        let partition_data = vec![PartitionProduceData { index: at.partition.0, records }];
        let topic =
            TopicProduceData { name: at.topic.to_string(), topic_id: leader.topic_id, partition_data };
        let transactional_id = Some(self.id.clone());
        let request = ProduceRequest {
            transactional_id,
            acks: -1,
            timeout_ms: 30_000,
            topic_data: vec![topic],
            ..Default::default()
        };
        let response = leader.connection.call(&request).await.map_err(text);
        let written = response.and_then(|it| check(it.responses[0].partition_responses[0].error_code));
        written.inspect_err(|_| self.client.mark_stale(at))
    }

    async fn commit(&self, (producer_id, producer_epoch): (i64, i16)) -> Result<(i64, i16), String> {
        let request =
            EndTxnRequest { transactional_id: self.id.clone(), producer_id, producer_epoch, committed: true };
        let response = self.coordinator().await?.call(&request).await.map_err(text)?;
        check(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
    }
}

/// Prints the steps that stall, with the time and the error of each attempt.
async fn retry<T>(name: &str, mut step: impl AsyncFnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    let mut errors: Vec<(String, Duration)> = Vec::new();
    let done = wait_for(name, 60 * SECOND, async || {
        let result = step().await;
        if let Err(error) = &result
            && errors.last().is_none_or(|(last, _)| last != error)
        {
            errors.push((error.clone(), began.elapsed()));
        }
        result
    });
    let done = done.await.unwrap();
    if began.elapsed() > SECOND / 4 {
        println!("{name} took {:.2?}: {errors:?}", began.elapsed());
    }
    done
}

fn check(code: i16) -> Result<(), String> {
    if code == 0 { Ok(()) } else { Err(format!("error code {code}")) }
}

fn text(error: klamm_client::ClientError) -> String {
    error.to_string()
}
