//! A test shard with its log, clock and metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::{
    ConfigResource, LeaderRecovery, MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord,
    PartitionRegistration,
};
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use klamm_types::{
    BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionId, Timestamp, TopicId, TopicName,
};

use crate::group::consumer::ConsumerGroup;
use crate::group::shard::GroupShard;
use crate::group::{Caller, CurrentAssignmentValue, GroupConfig, GroupRecord, GroupRequest, GroupResponse};
use crate::test_trash::TrashStep;
use crate::{Context, Effects, RecordPosition, RequestId, Shard, TopicChanges};

pub(in crate::group) const GROUP: &str = "g";

pub(in crate::group) struct Coordinator {
    pub(in crate::group) shard: GroupShard,
    pub(in crate::group) image: Arc<MetadataImage>,
    pub(in crate::group) now: Timestamp,
    /// All records written so far.
    pub(in crate::group) log: Vec<GroupRecord>,
    /// Responses that the test has not read yet.
    pub(in crate::group) responses: BTreeMap<RequestId, GroupResponse>,
    requests: u64,
}

impl Coordinator {
    pub(in crate::group) fn new(config: GroupConfig) -> Self {
        let mut coordinator = Self {
            shard: GroupShard::new(Arc::new(config)),
            image: Arc::new(MetadataImage::empty()),
            now: Timestamp(1_000_000),
            log: Vec::new(),
            responses: BTreeMap::new(),
            requests: 0,
        };
        coordinator.step(|shard, context, effects| shard.on_loaded(context, effects));
        coordinator
    }

    pub(super) fn with_topics(topics: &[(&str, i32)]) -> Self {
        let mut coordinator = Self::new(GroupConfig::default());
        for (name, partitions) in topics {
            coordinator.grow_topic(name, *partitions);
        }
        coordinator
    }

    pub(in crate::group) fn context(&self) -> Context {
        Context {
            now: self.now,
            wall: self.now.plus_millis(1_700_000_000_000),
            agreed: Some(self.now.plus_millis(1_700_000_000_000)),
            random: u128::from(self.requests) << 64 | 0x4b4c,
            next_offset: Offset(i64::try_from(self.log.len()).unwrap()),
            image: Arc::clone(&self.image),
        }
    }

    /// Runs a step, and keeps its records and responses.
    pub(super) fn step(
        &mut self,
        action: impl FnOnce(&mut GroupShard, &Context, &mut Effects<GroupRecord, GroupResponse>),
    ) {
        let context = self.context();
        let mut effects = Effects::default();
        action(&mut self.shard, &context, &mut effects);
        self.log.extend(effects.records);
        for (id, response) in effects.responses {
            assert!(self.responses.insert(id, response).is_none(), "one response for a request");
        }
    }

    pub(in crate::group) fn send(&mut self, request: GroupRequest) -> RequestId {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.step(|shard, context, effects| shard.on_request(context, id, request, effects));
        id
    }

    pub(super) fn heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> ConsumerGroupHeartbeatResponse {
        let caller = Caller {
            version: 1,
            client_id: "client".into(),
            client_host: "/10.0.0.1".into(),
            ..Caller::default()
        };
        let id = self.send(GroupRequest::ConsumerHeartbeat(caller, request));
        match self.responses.remove(&id) {
            Some(GroupResponse::ConsumerHeartbeat(response)) => response,
            other => panic!("not a response to a heartbeat: {other:?}"),
        }
    }

    /// Moves the clock forward, and runs all timers that become due.
    pub(in crate::group) fn pass(&mut self, millis: i64) {
        let end = self.now.plus_millis(millis);
        while let Some(at) = self.shard.next_wakeup().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.step(|shard, context, effects| shard.on_tick(context, effects));
        }
        self.now = end;
    }

    /// Simulates a new coordinator, which has only the log.
    pub(in crate::group) fn fail_over(&mut self) {
        self.shard = self.replayed(&self.log);
        self.responses.clear();
        self.step(|shard, context, effects| shard.on_loaded(context, effects));
    }

    pub(in crate::group) fn replayed(&self, log: &[GroupRecord]) -> GroupShard {
        let mut shard = GroupShard::new(Arc::clone(&self.shard.config));
        for (offset, record) in (0..).map(Offset).zip(log) {
            shard.replay(RecordPosition { offset, producer: None }, record);
        }
        shard
    }

    /// The log with only the newest record of each key, and without tombstones.
    pub(in crate::group) fn compacted_log(&self) -> Vec<GroupRecord> {
        let encoded = self.log.iter().map(GroupShard::encode).enumerate();
        let newest: BTreeMap<_, _> =
            encoded.map(|(offset, (key, value))| (key, value.map(|_| offset))).collect();
        let kept: BTreeSet<usize> = newest.into_values().flatten().collect();
        kept.into_iter().map(|offset| self.log[offset].clone()).collect()
    }

    pub(super) fn group(&self) -> ConsumerGroup {
        self.shard.consumer_group(GROUP).cloned().unwrap_or_default()
    }

    /// The part of the group that is restored from records.
    pub(super) fn stored_group(shard: &GroupShard) -> Option<ConsumerGroup> {
        shard.consumer_group(GROUP).map(ConsumerGroup::stored)
    }

    /// Checks `group-replay-matches`: replaying the log restores everything except deadlines.
    pub(super) fn check_replay(&self) {
        let live = Self::stored_group(&self.shard);
        assert_eq!(Self::stored_group(&self.replayed(&self.log)), live, "the whole log");
        assert_eq!(Self::stored_group(&self.replayed(&self.compacted_log())), live, "the compacted log");
    }

    pub(super) fn current(&self, member: &str) -> CurrentAssignmentValue {
        self.group().assignment(member).as_ref().clone()
    }

    /// The state, the group epoch and the assignment epoch.
    pub(super) fn state(&self) -> (&'static str, i32, i32) {
        let group = self.group();
        (group.state_name(), group.epoch(), group.assignment_epoch())
    }

    fn change_metadata(&mut self, records: &[MetadataRecord], changes: TopicChanges) {
        let mut delta = MetadataDelta::new(MetadataImage::clone(&self.image));
        for record in records {
            delta.replay(record).unwrap();
        }
        let last_offset = self.image.provenance.last_offset.next();
        self.image = Arc::new(delta.apply(MetadataProvenance { last_offset, last_epoch: 1 }));
        self.step(|shard, context, effects| shard.on_topics_changed(context, &changes, effects));
    }

    pub(in crate::group) fn grow_topic(&mut self, name: &str, partitions: i32) -> TopicId {
        let name = TopicName::new(name).unwrap();
        let known = self.image.topics.topic_by_name(&name).map(|topic| (topic.id, topic.partition_count()));
        // A recreated topic gets another id.
        let serial = u128::try_from(self.image.provenance.last_offset.0 + 2).unwrap();
        let (id, count) = known.unwrap_or((TopicId(serial.to_be_bytes()), 0));
        let mut records = Vec::new();
        if known.is_none() {
            records.push(MetadataRecord::TopicCreated { id, name: name.clone() });
        }
        let first = i32::try_from(count).unwrap();
        records.extend((first..first + partitions).map(PartitionId).map(|partition| {
            MetadataRecord::PartitionCreated { topic: id, partition, registration: registration() }
        }));
        let changes = TopicChanges { changed: [name].into(), ..TopicChanges::default() };
        self.change_metadata(&records, changes);
        id
    }

    pub(in crate::group) fn delete_topic(&mut self, name: &str) {
        let name = TopicName::new(name).unwrap();
        let id = self.topic(name.as_str());
        let changes = TopicChanges { deleted: [(name, id)].into(), ..TopicChanges::default() };
        self.change_metadata(&[MetadataRecord::TopicDeleted { id }], changes);
    }

    pub(in crate::group) fn delete_and_undelete(&mut self, name: &str) {
        let id = self.topic(name);
        let deleted = TrashStep::new(&self.image, self.now).delete(id).finish();
        let undeleted = TrashStep::new(&deleted.0, self.now).undelete(id, name).finish();
        for (image, changes) in [deleted, undeleted] {
            self.image = Arc::new(image);
            self.step(|shard, context, effects| shard.on_topics_changed(context, &changes, effects));
            self.step(|shard, context, effects| shard.on_tick(context, effects));
        }
    }

    pub(in crate::group) fn set_group_config(&mut self, key: &str, value: &str) {
        let (key, value) = (key.to_owned(), Some(value.to_owned()));
        let record =
            MetadataRecord::ConfigChanged { resource: ConfigResource::Group(GROUP.to_owned()), key, value };
        self.change_metadata(&[record], TopicChanges::default());
    }

    pub(super) fn topic(&self, name: &str) -> TopicId {
        self.image.topics.topic_by_name(&TopicName::new(name).unwrap()).unwrap().id
    }
}

fn registration() -> PartitionRegistration {
    PartitionRegistration {
        replicas: vec![BrokerId(1)],
        isr: vec![BrokerId(1)],
        elr: Vec::new(),
        unverified_elr: Vec::new(),
        planner_flags: klamm_metadata::PlannerFlags::default(),
        last_known_elr: Vec::new(),
        adding: Vec::new(),
        removing: Vec::new(),
        leader: Some(BrokerId(1)),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        recovery: LeaderRecovery::Recovered,
        last_unclean_epoch: None,
        transfer: None,
    }
}

/// The types of records. Tombstones have negative numbers.
pub(in crate::group) fn types(records: &[GroupRecord]) -> Vec<i16> {
    let typed = records.iter().map(GroupShard::encode).map(|(key, value)| {
        let number = i16::from_be_bytes([key[0], key[1]]);
        if value.is_none() { -number } else { number }
    });
    typed.collect()
}
