//! A minimal client of the KIP-848 protocol.

use std::collections::BTreeMap;

use klamm_protocol::ErrorCode;
use klamm_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use klamm_types::{PartitionId, Timestamp, TopicId};

use super::coordinator::Coordinator;
use super::request;
use super::simulation::{Fate, REQUEST_TIMEOUT_MS};
use crate::group::consumer::reconciliation::Owned;

#[derive(Clone, Debug)]
pub(super) struct ModernClient {
    pub(super) instance: Option<String>,
    member: String,
    pub(super) names: Vec<String>,
    pub(super) regex: Option<&'static str>,
    epoch: i32,
    pub(super) owned: Owned,
    /// The next assignment, once the application has released the other partitions.
    assigned: Option<(Timestamp, Owned)>,
    /// The partitions last reported to the coordinator. `None` after an error or a change, so that the next
    /// heartbeat is a full one.
    reported: Option<Owned>,
    pub(super) next_at: Timestamp,
    pub(super) losses: u32,
}

impl ModernClient {
    pub(super) fn new(member: String, instance: Option<String>, now: Timestamp) -> Self {
        Self {
            instance,
            member,
            names: Vec::new(),
            regex: None,
            epoch: 0,
            owned: Owned::new(),
            assigned: None,
            reported: None,
            next_at: now,
            losses: 0,
        }
    }

    pub(super) fn subscribe(&mut self, names: Vec<String>, regex: Option<&'static str>, now: Timestamp) {
        (self.names, self.regex) = (names, regex);
        self.reported = None;
        self.next_at = now;
    }

    pub(super) fn act(&mut self, coordinator: &mut Coordinator, fate: &Fate) {
        let now = coordinator.now;
        if let Some((_, assigned)) = self.assigned.take_if(|(at, _)| *at <= now) {
            self.owned = assigned;
        }
        let heartbeat = self.heartbeat();
        let is_lost = fate.request_lost || fate.response_lost;
        if fate.is_repeated && self.epoch == 0 {
            coordinator.heartbeat(heartbeat.clone());
        }
        let response = (!fate.request_lost).then(|| coordinator.heartbeat(heartbeat));
        match response.filter(|_| !is_lost) {
            Some(response) => {
                self.losses = 0;
                self.on_response(&response, now, fate.delay_ms);
            }
            None => {
                self.losses += 1;
                self.reported = None;
                self.next_at = now.plus_millis(REQUEST_TIMEOUT_MS);
            }
        }
    }

    /// Leaves the group. A static member leaves only temporarily.
    pub(super) fn leave(&self, coordinator: &mut Coordinator) {
        if self.epoch > 0 {
            let epoch = if self.instance.is_some() { -2 } else { -1 };
            let instance_id = self.instance.clone();
            coordinator
                .heartbeat(ConsumerGroupHeartbeatRequest { instance_id, ..request(&self.member, epoch) });
        }
    }

    fn heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in &self.owned {
            topics.entry(*topic).or_default().push(partition.0);
        }
        let topics =
            topics.into_iter().map(|(id, partitions)| TopicPartitions { topic_id: id.into(), partitions });
        let mut heartbeat = ConsumerGroupHeartbeatRequest {
            instance_id: self.instance.clone(),
            topic_partitions: (self.reported.as_ref() != Some(&self.owned)).then(|| topics.collect()),
            ..request(&self.member, self.epoch)
        };
        if self.reported.is_none() {
            heartbeat.rebalance_timeout_ms = 60_000;
            heartbeat.subscribed_topic_regex = Some(self.regex.unwrap_or_default().to_owned());
            heartbeat.subscribed_topic_names = Some(self.names.clone());
        }
        heartbeat
    }

    fn on_response(&mut self, response: &ConsumerGroupHeartbeatResponse, now: Timestamp, delay_ms: i64) {
        match ErrorCode::from_code(response.error_code).unwrap() {
            ErrorCode::None => self.take_over(response, now, delay_ms),
            ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId => {
                self.owned.clear();
                self.assigned = None;
                self.reported = None;
                self.epoch = 0;
                self.next_at = now;
            }
            // The previous client's leave request was lost, or the group is full until dead members time out.
            ErrorCode::UnreleasedInstanceId | ErrorCode::GroupMaxSizeReached | ErrorCode::GroupIdNotFound => {
                assert_eq!(self.epoch, 0, "{:?}", response.error_message);
                self.next_at = now.plus_millis(5_000);
            }
            other => panic!("{other:?}: {:?}", response.error_message),
        }
    }

    fn take_over(&mut self, response: &ConsumerGroupHeartbeatResponse, now: Timestamp, delay_ms: i64) {
        self.epoch = response.member_epoch;
        self.reported = Some(self.owned.clone());
        self.next_at = now.plus_millis(i64::from(response.heartbeat_interval_ms));
        if let Some(assignment) = &response.assignment {
            let partitions = assignment.topic_partitions.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| (topic.topic_id.into(), PartitionId(*partition)))
            });
            let assigned: Owned = partitions.collect();
            let delay_ms = if self.owned.is_subset(&assigned) { 0 } else { delay_ms };
            self.assigned = Some((now.plus_millis(delay_ms), assigned));
        }
        if let Some((at, _)) = self.assigned.as_ref().filter(|(_, assigned)| *assigned != self.owned) {
            self.next_at = self.next_at.min(*at);
        }
    }
}
