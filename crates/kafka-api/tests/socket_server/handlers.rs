//! Handlers whose behaviour the tests choose for each request.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_kafka_api::{
    ApiTable, FeatureSource, Features, FinalizedFeature, Handler, PendingResponse, RequestContext, Response,
    SupportedFeature,
};
use klamm_protocol::VersionRange;
use klamm_protocol::messages::metadata_response::MetadataResponseBroker;
use klamm_protocol::messages::produce_request::TopicProduceData;
use klamm_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use klamm_protocol::messages::{MetadataRequest, MetadataResponse, ProduceRequest, ProduceResponse};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Lets tests observe and control the handlers.
#[derive(Clone, Debug)]
pub(crate) struct Stage {
    entered: Arc<Mutex<Vec<String>>>,
    open: watch::Sender<BTreeSet<String>>,
}

impl Stage {
    pub(crate) fn new() -> Self {
        Self { entered: Arc::default(), open: watch::Sender::new(BTreeSet::new()) }
    }

    /// Lets requests continue that wait for `gate`.
    pub(crate) fn open(&self, gate: &str) {
        self.open.send_modify(|open| {
            open.insert(gate.to_owned());
        });
    }

    /// The requests that handlers received, in order.
    pub(crate) fn entered(&self) -> Vec<String> {
        self.entered.lock().clone()
    }

    fn enter(&self, name: &str) {
        self.entered.lock().push(name.to_owned());
    }

    fn wait(&self, gate: String) -> impl Future<Output = ()> + Send + 'static {
        let mut open = self.open.subscribe();
        async move { drop(open.wait_for(|open| open.contains(&gate)).await) }
    }
}

/// Handles Metadata requests. The name of the first topic selects the behaviour: `now`, `wait:GATE`, `order:GATE`,
/// `large:BYTES`, `close`, `panic`, `misfit` (a response that the version cannot encode).
struct Scripted(Stage);

fn answer(name: &str) -> MetadataResponse {
    MetadataResponse { cluster_id: Some(name.to_owned()), ..MetadataResponse::default() }
}

fn large_answer(len: usize) -> MetadataResponse {
    let hosts = len / 30_000;
    let broker = MetadataResponseBroker { host: "h".repeat(30_000), ..MetadataResponseBroker::default() };
    MetadataResponse { brokers: vec![broker; hosts], ..MetadataResponse::default() }
}

impl Handler for Scripted {
    type Request = MetadataRequest;

    const VERSIONS: VersionRange = MetadataRequest::VERSIONS;

    fn handle(&self, context: RequestContext, request: MetadataRequest) -> PendingResponse<MetadataResponse> {
        let topics = request.topics.unwrap_or_default();
        let name = topics.into_iter().next().and_then(|topic| topic.name).unwrap_or_default();
        self.0.enter(&name);
        match name.split_once(':').unwrap_or((&name, "")) {
            ("wait", gate) => {
                context.memory.release();
                let waited = self.0.wait(gate.to_owned());
                PendingResponse::later(async move {
                    waited.await;
                    Response::Message(answer(&name))
                })
            }
            ("order", gate) => {
                let accepted = self.0.wait(gate.to_owned());
                PendingResponse::staged(accepted, async move { Response::Message(answer(&name)) })
            }
            ("large", len) => PendingResponse::ready(Response::Message(large_answer(len.parse().unwrap()))),
            ("close", _) => PendingResponse::ready(Response::CloseConnection),
            ("panic", _) => panic!("asked to"),
            ("misfit", _) => PendingResponse::ready(Response::Message(MetadataResponse {
                cluster_id: Some("x".repeat(40_000)),
                ..MetadataResponse::default()
            })),
            _ => PendingResponse::ready(Response::Message(answer(&name))),
        }
    }
}

/// Handles Produce requests. Waits for the gate named by the transactional id, and holds the records until then. With
/// `acks=0` there is no response.
struct Sink(Stage);

impl Handler for Sink {
    type Request = ProduceRequest;

    const VERSIONS: VersionRange = ProduceRequest::VERSIONS;
    const KEEPS_FRAME: bool = true;

    fn handle(&self, _: RequestContext, request: ProduceRequest) -> PendingResponse<ProduceResponse> {
        self.0.enter("produce");
        let waited = request.transactional_id.clone().map(|gate| self.0.wait(gate));
        PendingResponse::later(async move {
            if let Some(waited) = waited {
                waited.await;
            }
            let acks = request.acks;
            let responses = request.topic_data.into_iter().map(lengths_of).collect();
            let response = ProduceResponse { responses, ..ProduceResponse::default() };
            if acks == 0 { Response::NotExpected } else { Response::Message(response) }
        })
    }
}

/// Gives the length of each batch as its offset.
fn lengths_of(topic: TopicProduceData) -> TopicProduceResponse {
    let partitions = topic.partition_data.iter().map(|data| {
        let len = data.records.as_ref().and_then(|records| records.as_bytes()).map_or(0, |bytes| bytes.len());
        PartitionProduceResponse { index: data.index, base_offset: len as i64, ..Default::default() }
    });
    TopicProduceResponse { partition_responses: partitions.collect(), name: topic.name, ..Default::default() }
}

struct TwoFeatures;

impl FeatureSource for TwoFeatures {
    fn features(&self) -> Features {
        let feature =
            |name: &str, level_min| SupportedFeature { name: name.to_owned(), level_min, level_max: 9 };
        Features {
            supported: vec![feature("metadata.version", 7), feature("group.version", 0)],
            finalized: vec![FinalizedFeature { name: "metadata.version".to_owned(), level: 8 }],
            finalized_epoch: 42,
        }
    }
}

pub(crate) fn table(stage: &Stage) -> ApiTable {
    let builder = ApiTable::builder().handler(Scripted(stage.clone())).handler(Sink(stage.clone()));
    builder.build(Arc::new(TwoFeatures)).unwrap()
}
