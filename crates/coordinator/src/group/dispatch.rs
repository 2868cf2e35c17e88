//! Passes requests, queries and timers to the modules that handle them.

use bytes::Bytes;
use klamm_types::{Offset, ProducerId, Timestamp};

use super::consumer::ConsumerStep;
use super::offsets::{MOVE_RECORDS_MAX, OffsetStep, SUSPENDED_PREFIX, Sweeps};
use super::shard::{GroupShard, Membership, Step};
use super::share::ShareStep;
use super::streams::StreamsStep;
use super::timer::TimerKey;
use super::{GroupId, GroupQuery, GroupRecord, GroupRequest, GroupResponse, codec};
use crate::{Context, Effects, MalformedRecord, RecordPosition, RequestId, Shard, Timers, TopicChanges};

impl Shard for GroupShard {
    type Request = GroupRequest;
    type Query = GroupQuery;
    type Response = GroupResponse;
    type Record = GroupRecord;

    fn on_request(
        &mut self,
        context: &Context,
        id: RequestId,
        request: GroupRequest,
        effects: &mut Effects<GroupRecord, GroupResponse>,
    ) {
        let step = &mut Step { context, effects };
        match request {
            GroupRequest::Join(caller, join) if self.consumer_group(&join.group_id).is_some() => {
                let group = GroupId::from(join.group_id.as_str());
                ConsumerStep::new(self, step, &group).join_group(id, &caller, join);
            }
            GroupRequest::Join(caller, join) => self.join_classic_group(step, id, &caller, join),
            GroupRequest::Sync(caller, sync) if self.consumer_group(&sync.group_id).is_some() => {
                let group = GroupId::from(sync.group_id.as_str());
                ConsumerStep::new(self, step, &group).sync_group(id, &caller, &sync);
            }
            GroupRequest::Sync(caller, sync) => self.sync_classic_group(step, id, &caller, sync),
            GroupRequest::Heartbeat(_, heartbeat) if self.consumer_group(&heartbeat.group_id).is_some() => {
                let group = GroupId::from(heartbeat.group_id.as_str());
                ConsumerStep::new(self, step, &group).classic_heartbeat(id, &heartbeat);
            }
            GroupRequest::Heartbeat(_, heartbeat) => self.heartbeat_classic_group(step, id, &heartbeat),
            GroupRequest::Leave(caller, leave) if self.consumer_group(&leave.group_id).is_some() => {
                let group = GroupId::from(leave.group_id.as_str());
                ConsumerStep::new(self, step, &group).leave_group(id, &caller, &leave);
            }
            GroupRequest::Leave(caller, leave) => self.leave_classic_group(step, id, &caller, leave),
            GroupRequest::ConsumerHeartbeat(caller, heartbeat) => {
                let group = GroupId::from(heartbeat.group_id.as_str());
                ConsumerStep::new(self, step, &group).heartbeat(id, &caller, heartbeat);
            }
            GroupRequest::Share(group, request) => ShareStep::new(self, step, &group).on_request(id, request),
            GroupRequest::StreamsHeartbeat(caller, heartbeat) => {
                let group = GroupId::from(heartbeat.group_id.as_str());
                StreamsStep::new(self, step, &group).heartbeat(id, &caller, &heartbeat);
            }
            GroupRequest::CommitOffsets(caller, commit) => {
                OffsetStep::new(self, step).commit_offsets(id, &caller, commit);
            }
            GroupRequest::CommitTransactionalOffsets(caller, commit) => {
                OffsetStep::new(self, step).commit_transactional_offsets(id, &caller, commit);
            }
            GroupRequest::FetchStableOffsets(_, fetch) => {
                if let Some(member) = fetch.member_id.as_deref()
                    && self.has_member(&fetch.group_id, member)
                {
                    self.unfetched.remove(member);
                }
                let response = self.fetch_offsets(&context.image, &fetch, true);
                step.respond(id, GroupResponse::FetchOffsets(response));
            }
            GroupRequest::DeleteOffsets(_, delete) => OffsetStep::new(self, step).delete_offsets(id, &delete),
            GroupRequest::DeleteGroup(group) => self.delete_group(step, id, &group),
        }
    }

    fn query(&self, context: &Context, query: GroupQuery) -> GroupResponse {
        match query {
            GroupQuery::FetchOffsets(_, fetch) => {
                GroupResponse::FetchOffsets(self.fetch_offsets(&context.image, &fetch, false))
            }
            GroupQuery::Describe(caller, group) => {
                GroupResponse::Describe(self.describe_group(&caller, &group))
            }
            GroupQuery::DescribeConsumer(group) => {
                GroupResponse::DescribeConsumer(self.describe_consumer_group(context, &group))
            }
            GroupQuery::Share(group, query) => {
                GroupResponse::Share(self.query_share_group(&context.image, &group, query))
            }
            GroupQuery::DescribeStreams(group) => {
                GroupResponse::DescribeStreams(Box::new(self.describe_streams_group(context, &group)))
            }
            GroupQuery::Rebalances(group) => GroupResponse::Rebalances(self.rebalance_history(&group)),
            GroupQuery::HasMember(group, member) => {
                GroupResponse::HasMember(self.has_member(&group, &member))
            }
            GroupQuery::HasRejoined(topic, at) => {
                GroupResponse::HasRejoined(self.has_rejoined(&context.image, topic, at))
            }
            GroupQuery::ListWithPositions(topic) => {
                GroupResponse::List(self.list_with_positions(context.image.stored_id(topic)))
            }
            GroupQuery::List { states, types } => GroupResponse::List(self.list_groups(&states, &types)),
        }
    }

    fn on_tick(&mut self, context: &Context, effects: &mut Effects<GroupRecord, GroupResponse>) {
        let step = &mut Step { context, effects };
        while let Some(key) = self.timers.take_due(context.now) {
            match key {
                // These fill a whole batch. If more is left, their timer is set again and the next batch
                // continues.
                TimerKey::OffsetExpiry => return OffsetStep::new(self, step).expire_offsets(),
                TimerKey::TopicDeletion => return OffsetStep::new(self, step).sweep_deleted_topics(),
                TimerKey::GroupDeletion(group, request) => return self.delete_group(step, request, &group),
                TimerKey::Rejoin(group) => self.check_rejoin(step, &group),
                TimerKey::OffsetMoves(group) => {
                    self.maybe_fence_members(step, &group);
                    OffsetStep::new(self, step).move_offsets(&group);
                    if step.effects.records.len() >= MOVE_RECORDS_MAX {
                        return;
                    }
                }
                TimerKey::Classic(group, timer) => self.on_classic_timer(step, &group, timer),
                TimerKey::Consumer(group, timer) => ConsumerStep::new(self, step, &group).on_timer(timer),
                TimerKey::Share(group, timer) => ShareStep::new(self, step, &group).on_timer(timer),
                TimerKey::Streams(group, timer) => StreamsStep::new(self, step, &group).on_timer(timer),
            }
        }
    }

    fn next_wakeup(&self) -> Option<Timestamp> {
        self.timers.next()
    }

    fn on_topics_changed(
        &mut self,
        context: &Context,
        changes: &TopicChanges,
        effects: &mut Effects<GroupRecord, GroupResponse>,
    ) {
        let step = &mut Step { context, effects };
        OffsetStep::new(self, step).delete_offsets_of_topics(changes);
        OffsetStep::new(self, step).follow_topics(changes);
        self.on_topics_changed_for_consumer_groups(step, changes);
        self.forget_topics_of_share_groups(step, &changes.erased(context));
    }

    fn on_loaded(&mut self, context: &Context, effects: &mut Effects<GroupRecord, GroupResponse>) {
        let step = &mut Step { context, effects };
        self.timers = Timers::default();
        self.sweeps = Sweeps::default();
        self.resume_rejoins(step);
        OffsetStep::new(self, step).schedule_offset_expiry();
        let groups: Vec<GroupId> = self.groups.keys().cloned().collect();
        for id in groups {
            OffsetStep::new(self, step).maybe_schedule_moves(&id);
            match self.group(&id).map(|group| &group.membership) {
                Some(Membership::Classic(_)) => self.on_classic_group_loaded(step, &id),
                Some(Membership::Consumer(_)) => ConsumerStep::new(self, step, &id).on_loaded(),
                Some(Membership::Share(_)) => ShareStep::new(self, step, &id).on_loaded(),
                Some(Membership::Streams(_)) => StreamsStep::new(self, step, &id).on_loaded(),
                Some(Membership::Simple) | None => {}
            }
        }
    }

    fn replay(&mut self, position: RecordPosition, record: &GroupRecord) {
        self.apply(position, record);
    }

    fn replay_end_transaction(&mut self, _: Offset, producer: ProducerId, committed: bool) {
        self.end_transaction(producer, committed);
    }

    fn expired_by(record: &GroupRecord) -> Option<&'static str> {
        let what =
            "group offsets beyond offsets.retention.minutes, or of deleted topics, unless those come back";
        let GroupRecord::Offset { topic, value: None, .. } = record else { return None };
        (!topic.as_str().starts_with(SUSPENDED_PREFIX)).then_some(what)
    }

    fn encode(record: &GroupRecord) -> (Bytes, Option<Bytes>) {
        codec::encode(record)
    }

    fn decode(key: &[u8], value: Option<&[u8]>) -> Result<Option<GroupRecord>, MalformedRecord> {
        codec::decode(key, value)
    }
}
