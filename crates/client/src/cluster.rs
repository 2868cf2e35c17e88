//! The known metadata of a cluster, and one connection to each broker in use.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{MetadataRequest, MetadataResponse};
use klamm_protocol::{ApiKey, ApiRequest};
use klamm_types::{BrokerId, LeaderEpoch, TopicName, TopicPartition};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use crate::NodeAddress;
use crate::connection::{AnyRequest, Connection, ResponseFrame};
use crate::error::ClientError;
use crate::options::ClientOptions;
use crate::view::{ClusterView, Leader, TopicView};

/// The most topics in one Metadata request of [`Cluster::topics`], so that the response arrives within the timeout.
const TOPICS_PER_REQUEST: usize = 200;

/// The connection to one endpoint. The lock ensures that only one caller opens it.
type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// A cluster's metadata and the connections to its brokers. Cheap to clone; all clones share both.
#[derive(Clone, Debug)]
pub struct Cluster {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    options: ClientOptions,
    bootstrap: Vec<NodeAddress>,
    view: Mutex<ClusterView>,
    slots: Mutex<HashMap<NodeAddress, Slot>>,
    /// The broker that responded last. The next request goes to it first.
    preferred: Mutex<Option<NodeAddress>>,
    /// The calls of [`Cluster::ask_any`] in a row in which no broker responded.
    failed_rounds: AtomicUsize,
    /// Held during a metadata request, so that concurrent callers share one request.
    refreshing: tokio::sync::Mutex<()>,
}

impl Cluster {
    /// A cluster without metadata. It connects with the first request.
    pub fn new(bootstrap: Vec<NodeAddress>, options: ClientOptions) -> Self {
        let shared = Shared {
            options,
            bootstrap,
            view: Mutex::default(),
            slots: Mutex::default(),
            preferred: Mutex::default(),
            failed_rounds: AtomicUsize::new(0),
            refreshing: tokio::sync::Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The same cluster with separate connections. A broker handles the requests of a connection in order, so a fetch
    /// that waits for records would delay all later requests.
    #[must_use]
    pub fn apart(&self) -> Self {
        self.apart_with(self.shared.options.clone())
    }

    /// Like [`apart`](Self::apart), with other options.
    pub(crate) fn apart_with(&self, options: ClientOptions) -> Self {
        Self::new(self.candidates(), options)
    }

    pub fn options(&self) -> &ClientOptions {
        &self.shared.options
    }

    /// The cluster id, once a broker has sent it.
    pub fn cluster_id(&self) -> Option<String> {
        self.view().cluster_id.clone()
    }

    /// The brokers in the last metadata response, by ascending id.
    pub fn brokers(&self) -> Vec<(BrokerId, NodeAddress)> {
        self.view().brokers.iter().map(|(id, endpoint)| (*id, endpoint.clone())).collect()
    }

    /// Requests the list of brokers and the given topics (all topics for `None`) from the first broker that responds.
    /// Tries each broker once. Never creates topics.
    pub async fn metadata(&self, topics: Option<&[String]>) -> Result<MetadataResponse, ClientError> {
        let topic = |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: topics.map(|names| names.iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let answer = self.ask_any(&request, self.shared.options.metadata_timeout).await?;
        self.view().learn(&answer, None)?;
        Ok(answer)
    }

    /// Sends a request to one broker after another until one responds. Tries each broker once.
    ///
    /// TLS and a login take several round trips, which may never fit into `limit`. So after a call in which
    /// no broker responded, one broker gets the whole connect timeout, a different one each time.
    ///
    /// # Errors
    /// [`ClientError::NoBroker`] if no broker responds within `limit`. Errors other than connection errors are
    /// returned at once.
    pub async fn ask_any<R: ApiRequest>(
        &self,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        self.exchange_with_any(request, limit).await?.decode()
    }

    fn exchange_with_any<'a>(
        &'a self,
        request: &'a dyn AnyRequest,
        limit: Duration,
    ) -> BoxFuture<'a, Result<ResponseFrame, ClientError>> {
        Box::pin(self.try_candidates(request, limit))
    }

    async fn try_candidates(
        &self,
        request: &dyn AnyRequest,
        limit: Duration,
    ) -> Result<ResponseFrame, ClientError> {
        let mut last = ClientError::NoBootstrap;
        let candidates = self.candidates();
        let failed_rounds = self.shared.failed_rounds.load(Ordering::Relaxed);
        let turn = failed_rounds.checked_sub(1).and_then(|round| round.checked_rem(candidates.len()));
        for (index, endpoint) in candidates.into_iter().enumerate() {
            let opening = if turn == Some(index) { limit.max(self.options().connect_timeout) } else { limit };
            let asked = match timeout(opening, self.connection(&endpoint)).await {
                Ok(Ok(connection)) => connection.exchange(request, i16::MAX, limit).await,
                Ok(Err(error)) => Err(error),
                Err(_) => Err(ClientError::Timeout {
                    endpoint: endpoint.clone(),
                    api: request.key(),
                    timeout: opening,
                }),
            };
            match asked {
                Ok(answer) => {
                    *self.shared.preferred.lock() = Some(endpoint);
                    self.shared.failed_rounds.store(0, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(error) if error.is_unreachable() => last = error,
                Err(error) => return Err(error),
            }
            self.shared.preferred.lock().take_if(|preferred| *preferred == endpoint);
        }
        self.shared.failed_rounds.fetch_add(1, Ordering::Relaxed);
        match last {
            ClientError::NoBootstrap => Err(last),
            last => Err(ClientError::NoBroker { last: Box::new(last) }),
        }
    }

    /// Returns a connection to the first reachable broker. Tries each broker once.
    pub async fn any_broker(&self) -> Result<Connection, ClientError> {
        let mut last = ClientError::NoBootstrap;
        for endpoint in self.candidates() {
            match self.connection(&endpoint).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last = ClientError::NoBroker { last: Box::new(error) },
            }
            self.shared.preferred.lock().take_if(|preferred| *preferred == endpoint);
        }
        Err(last)
    }

    /// Returns the connection to a broker, and opens it if necessary.
    pub async fn broker(&self, id: BrokerId) -> Result<Connection, ClientError> {
        let known = self.view().brokers.get(&id).cloned();
        let endpoint = match known {
            Some(endpoint) => endpoint,
            None => {
                self.metadata(Some(&[])).await?;
                let known = self.view().brokers.get(&id).cloned();
                known.ok_or_else(|| crate::error::ApiError {
                    code: klamm_protocol::ErrorCode::BrokerNotAvailable,
                    message: Some(format!("broker {id} is not in the cluster's list")),
                })?
            }
        };
        self.connection(&endpoint).await
    }

    /// Returns the metadata of a topic. Requests it once if it is unknown or outdated.
    ///
    /// # Errors
    /// The broker's error for the topic, or [`ClientError::NoBroker`].
    pub async fn topic(&self, name: &str) -> Result<Arc<TopicView>, ClientError> {
        if let Some(view) = self.view().topic(name) {
            return Ok(view);
        }
        let _one_at_a_time = self.shared.refreshing.lock().await;
        if let Some(view) = self.view().topic(name) {
            return Ok(view);
        }
        let answer = self.metadata(Some(&[name.to_owned()])).await?;
        let mut view = self.view();
        view.learn(&answer, Some(name))?;
        view.topic(name).ok_or_else(|| ClientError::Mismatch {
            endpoint: self.shared.preferred.lock().clone().unwrap_or_else(unknown_endpoint),
            api: ApiKey::Metadata,
        })
    }

    /// Like [`topic`](Self::topic), but retries while no broker is reachable, until the operation times out.
    pub async fn topic_with_retries(&self, name: &str) -> Result<Arc<TopicView>, ClientError> {
        let deadline = Instant::now() + self.options().operation_timeout;
        loop {
            match self.topic(name).await {
                Err(error) if error.is_unreachable() && Instant::now() < deadline => {
                    sleep(self.options().retry_backoff_max).await;
                }
                result => return result,
            }
        }
    }

    /// Like [`topic`](Self::topic) for several topics, which share requests. Returns a result for each name.
    pub async fn topics(
        &self,
        names: &BTreeSet<TopicName>,
    ) -> HashMap<TopicName, Result<Arc<TopicView>, ClientError>> {
        let failure = self.load_missing(names).await.err();
        let mut topics = HashMap::new();
        for name in names {
            let topic = match &failure {
                Some(error) => self.view().topic(name.as_str()).ok_or_else(|| error.clone()),
                None => self.topic(name.as_str()).await,
            };
            topics.insert(name.clone(), topic);
        }
        topics
    }

    async fn load_missing(&self, names: &BTreeSet<TopicName>) -> Result<(), ClientError> {
        let missing: Vec<String> = {
            let view = self.view();
            names.iter().filter(|name| view.topic(name.as_str()).is_none()).map(ToString::to_string).collect()
        };
        // `topic` requests a single one, and shares the request with concurrent callers.
        if missing.len() > 1 {
            for chunk in missing.chunks(TOPICS_PER_REQUEST) {
                self.metadata(Some(chunk)).await?;
            }
        }
        Ok(())
    }

    /// Returns the leader of a partition with a connection to it. Tries once: call it again after a pause if the
    /// error is retryable.
    ///
    /// # Errors
    /// [`ClientError::UnknownPartition`], `LEADER_NOT_AVAILABLE`, or a connection error. The next call then requests
    /// the topic's metadata again.
    pub async fn leader(&self, at: &TopicPartition) -> Result<Leader, ClientError> {
        let result = self.known_leader(at).await;
        if result.as_ref().is_err_and(ClientError::is_stale_view) {
            self.mark_stale(at);
        }
        result
    }

    async fn known_leader(&self, at: &TopicPartition) -> Result<Leader, ClientError> {
        let topic = self.topic(at.topic.as_str()).await?;
        let partition = topic
            .partition(at.partition)
            .ok_or_else(|| ClientError::UnknownPartition { partition: at.clone() })?;
        let endpoint = partition.leader.and_then(|id| Some((id, self.view().brokers.get(&id)?.clone())));
        let (broker, endpoint) = endpoint.ok_or(crate::error::ApiError {
            code: klamm_protocol::ErrorCode::LeaderNotAvailable,
            message: None,
        })?;
        let connection = self.connection(&endpoint).await?;
        Ok(Leader { broker, epoch: partition.leader_epoch, topic_id: topic.topic_id, connection })
    }

    /// Marks the topic's metadata as outdated, so that the next call requests it again.
    pub fn mark_stale(&self, at: &TopicPartition) {
        self.view().mark_stale(at.topic.as_str());
    }

    /// Applies the current leader from a broker's error response (KIP-951). Returns whether it is new, so that a
    /// retry needs no delay.
    pub(crate) fn learn_leader(
        &self,
        at: &TopicPartition,
        broker: i32,
        epoch: i32,
        endpoint: Option<(&str, i32)>,
    ) -> bool {
        let endpoint = endpoint.and_then(|(host, port)| NodeAddress::from_wire(host, port));
        self.view().learn_leader(at, BrokerId(broker), LeaderEpoch(epoch), endpoint)
    }

    /// Returns the open connection to `endpoint`, or opens one. Concurrent callers share the attempt.
    async fn connection(&self, endpoint: &NodeAddress) -> Result<Connection, ClientError> {
        let slot = Arc::clone(self.shared.slots.lock().entry(endpoint.clone()).or_default());
        let mut slot = slot.lock().await;
        if let Some(connection) = slot.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        let connection = Connection::open(endpoint.clone(), &self.shared.options).await?;
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// The servers to try, in order: the last one that responded, all known brokers, the bootstrap servers.
    fn candidates(&self) -> Vec<NodeAddress> {
        let mut candidates: Vec<NodeAddress> = self.shared.preferred.lock().clone().into_iter().collect();
        let known: Vec<NodeAddress> = self.view().brokers.values().cloned().collect();
        for endpoint in known.into_iter().chain(self.shared.bootstrap.iter().cloned()) {
            if !candidates.contains(&endpoint) {
                candidates.push(endpoint);
            }
        }
        candidates
    }

    fn view(&self) -> MutexGuard<'_, ClusterView> {
        self.shared.view.lock()
    }
}

fn unknown_endpoint() -> NodeAddress {
    NodeAddress { host: "unknown".to_owned(), port: 0 }
}
