//! A coordinator: a real shard, with a log whose end is not committed yet.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use klamm_coordinator::{Context, Effects, RecordPosition, RequestId, Shard};
use klamm_metadata::{
    MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord, PartitionRegistration,
};
use klamm_types::{BrokerId, Offset, PartitionId, TopicId, TopicName};

use super::network::Network;

pub(crate) const GROUP: &str = "workers";
pub(crate) const TOPIC: &str = "jobs";
pub(crate) const TOPIC_ID: TopicId = TopicId([1; 16]);
/// Only partition 0 has records. The state of the other one stays cold, which must not stop pruning.
pub(crate) const PARTITIONS: i32 = 2;

/// A step whose records are not committed.
struct Step<S: Shard, Request> {
    log_end: usize,
    shard: S,
    response: Option<(Request, S::Response)>,
}

/// `Request` is what the caller wants back with a response.
pub(crate) struct Replicated<S: Shard, Request> {
    empty: S,
    newest: S,
    pub(crate) committed: S,
    uncommitted: VecDeque<Step<S, Request>>,
    log: Vec<(Bytes, Option<Bytes>)>,
    log_start: usize,
    committed_end: usize,
    image: Arc<MetadataImage>,
}

impl<S: Shard, Request> Replicated<S, Request> {
    pub(crate) fn new(network: &mut Network, empty: S) -> Self {
        let mut this = Self {
            newest: empty.clone(),
            committed: empty.clone(),
            empty,
            uncommitted: VecDeque::new(),
            log: Vec::new(),
            log_start: 0,
            committed_end: 0,
            image: Arc::new(image()),
        };
        this.step(network, None, S::on_loaded);
        this
    }

    pub(crate) fn context(&self, network: &mut Network) -> Context {
        Context {
            now: network.now().monotonic,
            wall: network.now().wall,
            agreed: Some(network.now().wall),
            random: network.random.next_u64().into(),
            next_offset: Offset(self.log.len().try_into().unwrap()),
            image: Arc::clone(&self.image),
        }
    }

    fn step(
        &mut self,
        network: &mut Network,
        request: Option<Request>,
        act: impl FnOnce(&mut S, &Context, &mut Effects<S::Record, S::Response>),
    ) {
        let context = self.context(network);
        let mut effects = Effects::default();
        act(&mut self.newest, &context, &mut effects);
        self.log.extend(effects.records.iter().map(S::encode));
        let response = request.map(|request| (request, effects.responses.pop().unwrap().1));
        self.uncommitted.push_back(Step { log_end: self.log.len(), shard: self.newest.clone(), response });
    }

    pub(crate) fn request(&mut self, network: &mut Network, kept: Request, request: S::Request) {
        self.step(network, Some(kept), |shard, context, effects| {
            shard.on_request(context, RequestId(0), request, effects);
        });
    }

    pub(crate) fn on_time(&mut self, network: &mut Network) {
        if self.newest.next_wakeup().is_some_and(|at| at.0 <= network.time) {
            self.step(network, None, S::on_tick);
        }
    }

    /// Commits steps up to the next one with a response, and returns that.
    pub(crate) fn commit_next(&mut self) -> Option<(Request, S::Response)> {
        loop {
            let step = self.uncommitted.pop_front()?;
            self.committed = step.shard;
            self.committed_end = step.log_end;
            if step.response.is_some() {
                return step.response;
            }
        }
    }

    /// Another node takes over with the committed log. Returns the shard that it has replayed.
    pub(crate) fn fail_over(&mut self, network: &mut Network) -> S {
        self.uncommitted.clear();
        self.log.truncate(self.committed_end);
        let mut shard = self.empty.clone();
        for (offset, (key, value)) in (0..).zip(&self.log).skip(self.log_start) {
            let record = S::decode(key, value.as_deref()).unwrap().unwrap();
            shard.replay(RecordPosition { offset: Offset(offset), producer: None }, &record);
        }
        self.newest = shard.clone();
        self.step(network, None, S::on_loaded);
        shard
    }

    pub(crate) fn prune(&mut self, log_start: Offset) {
        self.log_start = self.log_start.max(log_start.0.try_into().unwrap());
    }

    pub(crate) fn log_len(&self) -> usize {
        self.log.len() - self.log_start
    }
}

pub(crate) fn image() -> MetadataImage {
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    delta
        .replay(&MetadataRecord::TopicCreated { id: TOPIC_ID, name: TopicName::new(TOPIC).unwrap() })
        .unwrap();
    for partition in (0..PARTITIONS).map(PartitionId) {
        let registration = PartitionRegistration::new(vec![BrokerId(1)], vec![BrokerId(1)]);
        delta.replay(&MetadataRecord::PartitionCreated { topic: TOPIC_ID, partition, registration }).unwrap();
    }
    delta.apply(MetadataProvenance { last_offset: Offset(0), last_epoch: 1 })
}
