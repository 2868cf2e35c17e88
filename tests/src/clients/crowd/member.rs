//! One member of a crowd. Its buffers, timeouts and pauses are the defaults of Kafka's Java client, and it treats them as
//! that client's `NetworkClient` does. Unlike that client, it connects again after a response with an error.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use std::{future, io};

use bytes::Buf as _;
use klamm_client::PartitionView;
use klamm_protocol::Encoded;
use klamm_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_protocol::messages::{FetchRequest, MetadataRequest, ProduceRequest};
use klamm_types::SplitMix64;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpSocket;
use tokio::sync::mpsc;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::wire::{self, Stream};
use super::{Batch, Counts, CrowdSpec, Work};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// `socket.connection.setup.timeout.ms` and its maximum. The time includes TLS and the login.
const SETUP_TIMEOUTS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(30)];
/// `reconnect.backoff.ms` and its maximum.
const BACKOFFS: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];
const SEND_BUFFER_BYTES: u32 = 128 << 10;
const RECEIVE_BUFFER_BYTES: u32 = 64 << 10;
const IN_FLIGHT_MAX: usize = 5;
/// As much as a consumer asks of a broker that leads eight of its partitions.
const FETCH_BYTES: i32 = 8 << 20;
const METADATA_VERSION: i16 = 7;
const PRODUCE_VERSION: i16 = 7;
/// The last version in which all fields have fixed sizes.
const FETCH_VERSION: i16 = 11;

/// Why a member has left an established connection.
enum Ended {
    Dropped,
    TimedOut,
    ErrorCode(i16),
    /// Another broker leads the partition, or none does.
    LeaderIs(i32),
}

impl From<io::Error> for Ended {
    fn from(_: io::Error) -> Self {
        Self::Dropped
    }
}

impl From<Elapsed> for Ended {
    fn from(_: Elapsed) -> Self {
        Self::TimedOut
    }
}

/// The effect of `throttle_time_ms` (KIP-219).
#[derive(Clone, Copy)]
struct Throttle {
    /// No request is begun before this time.
    until: Instant,
    /// The sum of all throttle times, which do not count towards the timeouts of the requests in flight.
    total: Duration,
}

pub(super) struct Member {
    spec: Arc<CrowdSpec>,
    counts: Arc<Mutex<Counts>>,
    number: usize,
    client_id: String,
    partition: i32,
    broker: i32,
    throttle: Mutex<Throttle>,
    random: SplitMix64,
}

impl Member {
    pub(super) fn new(
        spec: &Arc<CrowdSpec>,
        counts: &Arc<Mutex<Counts>>,
        number: usize,
        partition: &PartitionView,
    ) -> Self {
        let mut random = SplitMix64::new(number as u64);
        let own_id = spec.has_own_client_ids.then(|| format!("{:016x}", random.next_u64()));
        Self {
            spec: Arc::clone(spec),
            counts: Arc::clone(counts),
            number,
            client_id: own_id.unwrap_or_else(|| "crowd".to_owned()),
            partition: partition.partition.0,
            broker: partition.leader.map_or(-1, |leader| leader.0),
            throttle: Mutex::new(Throttle { until: Instant::now(), total: Duration::ZERO }),
            random,
        }
    }

    pub(super) async fn run(mut self) {
        sleep(self.spec.ramp_up.mul_f64(self.number as f64 / self.spec.members as f64)).await;
        let mut failed_connects = 0;
        let mut retries = 0;
        loop {
            let limit = self.exponential(SETUP_TIMEOUTS, failed_connects);
            if let Ok(Ok(stream)) = timeout(limit, self.connect()).await {
                failed_connects = 0;
                self.counts.lock().connected += 1;
                let Err(ended) = self.work(stream).await;
                retries = if matches!(ended, Ended::Dropped | Ended::TimedOut) { 0 } else { retries + 1 };
                self.on_ended(ended);
            } else {
                failed_connects += 1;
                retries += 1;
                self.counts.lock().failed_connects += 1;
                // An idle member needs no leader, and a change of brokers would cost it a second login.
                if !matches!(self.spec.work, Work::Idle) {
                    self.choose_any_broker();
                }
            }
            sleep(self.exponential(BACKOFFS, retries)).await;
        }
    }

    /// Doubles a time with each failure, up to its maximum, and varies it by a fifth.
    fn exponential(&mut self, [first, max]: [Duration; 2], failures: u32) -> Duration {
        let time = first.saturating_mul(2_u32.saturating_pow(failures)).min(max);
        time * 4 / 5 + self.random.duration_below(time * 2 / 5)
    }

    fn choose_any_broker(&mut self) {
        let ids: Vec<i32> = self.spec.brokers.keys().copied().collect();
        self.broker = self.random.pick(&ids).unwrap_or(self.broker);
    }

    fn on_ended(&mut self, ended: Ended) {
        self.counts.lock().connected -= 1;
        match ended {
            Ended::Dropped => *self.counts.lock().dropped.entry(self.broker).or_default() += 1,
            Ended::ErrorCode(code) => *self.counts.lock().errors.entry(code).or_default() += 1,
            Ended::LeaderIs(..0) => self.choose_any_broker(),
            Ended::LeaderIs(leader) => self.broker = leader,
            Ended::TimedOut => {
                self.counts.lock().timeouts += 1;
                self.choose_any_broker();
            }
        }
    }

    async fn connect(&mut self) -> io::Result<Stream> {
        let address = self.spec.brokers.get(&self.broker).ok_or(io::ErrorKind::NotFound)?;
        let socket = TcpSocket::new_v4()?;
        socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        socket.set_nodelay(true)?;
        let socket = socket.connect(*address).await?;
        match &self.spec.login {
            Some(login) => login.log_in(socket, &self.client_id, self.random.next_u64()).await,
            None => Ok(Box::new(socket)),
        }
    }

    async fn work(&self, mut stream: Stream) -> Result<Infallible, Ended> {
        let leader = self.find_leader(&mut stream).await?;
        match &self.spec.work {
            Work::Idle => {
                stream.read_u8().await?;
                Err(Ended::Dropped)
            }
            _ if leader != self.broker => Err(Ended::LeaderIs(leader)),
            Work::Produce(batch) => self.produce(stream, batch).await,
            Work::Consume(batch) => self.consume(stream, batch).await,
            Work::StopReading => {
                wire::send(&mut stream, &self.fetch_frame(0)?).await?;
                future::pending().await
            }
        }
    }

    async fn find_leader(&self, stream: &mut Stream) -> Result<i32, Ended> {
        let topic = MetadataRequestTopic { name: Some(self.spec.topic.name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let call = wire::call(stream, &self.client_id, &request, METADATA_VERSION);
        let response = timeout(REQUEST_TIMEOUT, call).await??;
        self.on_throttle_time(response.throttle_time_ms);
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.find(|one| one.partition_index == self.partition).map_or(-1, |one| one.leader_id))
    }

    fn on_throttle_time(&self, ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(ms) {
            let time = Duration::from_millis(ms);
            let mut throttle = self.throttle.lock();
            throttle.until = throttle.until.max(Instant::now() + time);
            throttle.total += time;
            self.counts.lock().throttled += 1;
        }
    }

    fn throttle(&self) -> Throttle {
        *self.throttle.lock()
    }

    async fn until_unthrottled(&self) {
        while Instant::now() < self.throttle().until {
            sleep_until(self.throttle().until).await;
        }
    }

    async fn produce(&self, stream: Stream, batch: &Batch) -> Result<Infallible, Ended> {
        let data = PartitionProduceData { index: self.partition, records: Some(batch.bytes.clone().into()) };
        let name = self.spec.topic.name.clone();
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: REQUEST_TIMEOUT.as_millis() as i32,
            topic_data: vec![TopicProduceData { name, partition_data: vec![data], ..Default::default() }],
            ..Default::default()
        };
        let frame = wire::encode(&self.client_id, &request, PRODUCE_VERSION)?;
        let (mut responses, mut requests) = tokio::io::split(stream);
        // The request whose response is being read has left the channel.
        let (begun, mut in_flight) = mpsc::channel(IN_FLIGHT_MAX - 1);
        let send = async {
            loop {
                let place = begun.reserve().await.expect("the receiver lives as long");
                self.until_unthrottled().await;
                place.send((Instant::now(), self.throttle().total));
                wire::send(&mut requests, &frame).await?;
            }
        };
        let receive = async {
            loop {
                let (start, throttled) = in_flight.recv().await.expect("the sender lives as long");
                let deadline = start + REQUEST_TIMEOUT + (self.throttle().total - throttled);
                let response = wire::receive::<ProduceRequest>(&mut responses, PRODUCE_VERSION);
                let response = timeout_at(deadline, response).await??;
                self.on_throttle_time(response.throttle_time_ms);
                for result in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                    check(result.error_code)?;
                    let mut counts = self.counts.lock();
                    counts.bytes += batch.bytes.len();
                    counts.acknowledged.entry(self.partition).or_default().push(result.base_offset);
                }
            }
        };
        tokio::select! {
            ended = send => ended,
            ended = receive => ended,
        }
    }

    fn fetch_frame(&self, fetch_offset: i64) -> io::Result<Encoded> {
        let partition = FetchPartition {
            partition: self.partition,
            fetch_offset,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        };
        let topic = self.spec.topic.name.clone();
        let topics = vec![FetchTopic { topic, partitions: vec![partition], ..Default::default() }];
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 50 << 20,
            topics,
            ..Default::default()
        };
        wire::encode(&self.client_id, &request, FETCH_VERSION)
    }

    async fn consume(&self, mut stream: Stream, batch: &Batch) -> Result<Infallible, Ended> {
        let mut offset = 0;
        loop {
            self.until_unthrottled().await;
            wire::send(&mut stream, &self.fetch_frame(offset)?).await?;
            let mut response = timeout(REQUEST_TIMEOUT, wire::receive_start(&mut stream, 512)).await??;
            response.advance(4); // the correlation id
            self.on_throttle_time(response.get_i32());
            check(response.get_i16())?;
            response.advance(4); // the session
            // A throttled response may have no topics.
            if response.get_i32() == 0 {
                continue;
            }
            response.advance(2 + self.spec.topic.name.len() + 8); // the name, the number of partitions, the index
            check(response.get_i16())?;
            let high_watermark = response.get_i64();
            response.advance(24); // two more offsets, no aborted transactions, the preferred replica
            let batches = usize::try_from(response.get_i32()).unwrap_or(0) / batch.bytes.len();
            self.counts.lock().bytes += batches * batch.bytes.len();
            offset = (offset + (batches * batch.records) as i64) % high_watermark.max(1);
        }
    }
}

fn check(error_code: i16) -> Result<(), Ended> {
    if error_code == 0 { Ok(()) } else { Err(Ended::ErrorCode(error_code)) }
}
