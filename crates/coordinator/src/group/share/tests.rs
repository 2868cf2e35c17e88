//! Tests of share groups, on a shard that checks its replay after every step.

mod membership;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::{
    LeaderRecovery, MetadataDelta, MetadataProvenance, MetadataRecord, PartitionRegistration,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use klamm_types::{BrokerId, LeaderEpoch, PartitionEpoch, PartitionId, TopicId, TopicName};

use super::{ShareGroup, ShareRequest, ShareResponse, StateChange, StateOutcome};
use crate::group::test_shard::{LogEntry, TestShard, caller};
use crate::group::{ApiError, GroupConfig, GroupRequest, GroupResponse, GroupShard};
use crate::{Shard as _, TopicChanges};

const GROUP: &str = "g";
/// The id of the topic `t`.
const T: TopicId = TopicId([1; 16]);

/// A shard whose topic `t` has two partitions.
fn shard() -> TestShard {
    shard_with(GroupConfig::default())
}

fn shard_with(config: GroupConfig) -> TestShard {
    let mut test = TestShard::new(config);
    test.add_partitions(T, 0..2);
    test
}

fn join(member: &str, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
    ShareGroupHeartbeatRequest { subscribed_topic_names: Some(topics), ..beat(member, 0) }
}

fn beat(member: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch,
        ..ShareGroupHeartbeatRequest::default()
    }
}

/// The partition numbers in the response, if it has an assignment.
fn assigned(response: &ShareGroupHeartbeatResponse) -> Option<Vec<i32>> {
    assert_eq!(response.error_code, 0, "{response:?}");
    let topics = &response.assignment.as_ref()?.topic_partitions;
    Some(topics.iter().flat_map(|topic| topic.partitions.clone()).collect())
}

impl TestShard {
    fn change_metadata(&mut self, records: &[MetadataRecord], changes: &TopicChanges) {
        let mut delta = MetadataDelta::new((*self.image).clone());
        for record in records {
            delta.replay(record).unwrap();
        }
        let last_offset = self.image.provenance.last_offset.next();
        self.change_topics(delta.apply(MetadataProvenance { last_offset, last_epoch: 1 }), changes);
    }

    fn add_partitions(&mut self, topic: TopicId, partitions: std::ops::Range<i32>) {
        let registration = PartitionRegistration {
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
        };
        let created = partitions.map(PartitionId).map(|partition| MetadataRecord::PartitionCreated {
            topic,
            partition,
            registration: registration.clone(),
        });
        self.change_metadata(&created.collect::<Vec<_>>(), &TopicChanges::default());
    }

    /// Creates a topic with one partition.
    fn create_topic(&mut self, name: &str, id: TopicId) {
        let name = TopicName::new(name).unwrap();
        self.change_metadata(&[MetadataRecord::TopicCreated { id, name }], &TopicChanges::default());
        self.add_partitions(id, 0..1);
    }

    fn delete_t(&mut self) {
        let deleted = [(TopicName::new("t").unwrap(), T)].into();
        self.change_metadata(
            &[MetadataRecord::TopicDeleted { id: T }],
            &TopicChanges { deleted, ..Default::default() },
        );
    }

    fn share(&mut self, request: ShareRequest) -> ShareResponse {
        match self.call(GroupRequest::Share(GROUP.into(), request)) {
            GroupResponse::Share(response) => response,
            other => panic!("{other:?}"),
        }
    }

    fn share_beat(
        &mut self,
        request: ShareGroupHeartbeatRequest,
    ) -> (ShareGroupHeartbeatResponse, Option<Arc<StateChange>>) {
        match self.share(ShareRequest::Heartbeat(caller(1), request)) {
            ShareResponse::Heartbeat(response, change) => (response, change),
            other => panic!("{other:?}"),
        }
    }

    fn report(&mut self, outcome: StateOutcome) -> Result<BTreeMap<TopicId, ErrorCode>, ApiError> {
        match self.share(ShareRequest::StateChanged(outcome)) {
            ShareResponse::Finished(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn succeed(&mut self, change: &StateChange) {
        self.report(StateOutcome { id: change.id, ..StateOutcome::default() }).unwrap();
    }

    /// Sends a heartbeat as the broker does: after an initialization, the response is that of a second one.
    fn settle(&mut self, request: ShareGroupHeartbeatRequest) -> ShareGroupHeartbeatResponse {
        let (response, change) = self.share_beat(request.clone());
        let Some(change) = change else { return response };
        self.succeed(&change);
        self.share_beat(ShareGroupHeartbeatRequest { member_epoch: response.member_epoch, ..request }).0
    }

    fn share_group(&self) -> &ShareGroup {
        self.shard.existing_share_group(GROUP).unwrap()
    }

    /// The types of the records from `start` on, negative for tombstones. Checks that each one is decoded as
    /// it was.
    fn record_types(&self, start: usize) -> Vec<i16> {
        let types = self.log[start..].iter().map(|entry| {
            let LogEntry::Record(_, record) = entry else { panic!("{entry:?}") };
            let (key, value) = GroupShard::encode(record);
            assert_eq!(GroupShard::decode(&key, value.as_deref()), Ok(Some((**record).clone())));
            i16::from(key[1]) * if value.is_some() { 1 } else { -1 }
        });
        types.collect()
    }
}
