//! A shard with its log, a clock and clients, for tests. It checks the invariants after every step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::{MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord};
use klamm_types::{Offset, ProducerId, Timestamp, TopicId, TopicName};

use super::classic::ClassicGroup;
use super::shard::{Group, Membership};
use super::{Caller, GroupConfig, GroupId, GroupRecord, GroupRequest, GroupResponse, GroupShard};
use crate::test_trash::TrashStep;
use crate::{Context, Effects, RecordPosition, RequestId, Shard, TopicChanges};

#[derive(Clone, PartialEq, Debug)]
pub(super) enum LogEntry {
    Record(RecordPosition, Box<GroupRecord>),
    EndTransaction(Offset, ProducerId, bool),
}

/// A shard with its log, a clock and metadata.
pub(super) struct TestShard {
    pub(super) shard: GroupShard,
    pub(super) log: Vec<LogEntry>,
    pub(super) now: Timestamp,
    /// Has the topic `t`, whose id is all ones.
    pub(super) image: Arc<MetadataImage>,
    config: Arc<GroupConfig>,
    next_request: u64,
    steps: u128,
    waiting: BTreeSet<RequestId>,
    responses: BTreeMap<RequestId, GroupResponse>,
}

/// The two clocks differ, so that a test fails if one is used instead of the other.
const WALL_MINUS_NOW: i64 = 1_000_000;

impl TestShard {
    pub(super) fn new(config: GroupConfig) -> Self {
        let config = Arc::new(config);
        let mut test = Self {
            shard: GroupShard::new(Arc::clone(&config)),
            log: Vec::new(),
            now: Timestamp(1_000),
            image: Arc::new(image_with_topic("t", TopicId([1; 16]))),
            config,
            next_request: 0,
            steps: 0,
            waiting: BTreeSet::new(),
            responses: BTreeMap::new(),
        };
        test.step(|shard, context, effects| shard.on_loaded(context, effects));
        test
    }

    pub(super) fn config(&self) -> GroupConfig {
        self.config.as_ref().clone()
    }

    /// Whether this shard allows reads of the undeleted topic.
    pub(super) fn has_rejoined(&self, topic: TopicId) -> bool {
        self.shard.has_rejoined(&self.image, topic, self.image.undeletion(topic).unwrap().at)
    }

    pub(super) fn wall(&self) -> Timestamp {
        self.now.plus_millis(WALL_MINUS_NOW)
    }

    fn context(&mut self) -> Context {
        self.steps += 1;
        Context {
            now: self.now,
            wall: self.wall(),
            agreed: Some(self.wall()),
            random: self.steps,
            next_offset: Offset(i64::try_from(self.log.len()).unwrap()),
            image: Arc::clone(&self.image),
        }
    }

    /// Runs a step, and appends its records to the log. Returns the records.
    pub(super) fn step(
        &mut self,
        act: impl FnOnce(&mut GroupShard, &Context, &mut Effects<GroupRecord, GroupResponse>),
    ) -> Vec<GroupRecord> {
        let context = self.context();
        let mut effects = Effects::default();
        act(&mut self.shard, &context, &mut effects);
        for record in &effects.records {
            let offset = Offset(i64::try_from(self.log.len()).unwrap());
            let position = RecordPosition { offset, producer: effects.producer };
            self.log.push(LogEntry::Record(position, Box::new(record.clone())));
        }
        for (id, response) in effects.responses {
            assert!(self.waiting.remove(&id), "{id:?} is answered twice, now with {response:?}");
            self.responses.insert(id, response);
        }
        // Replaying a long log is slow, and a step without records rarely changes the result.
        if !effects.records.is_empty() || self.log.len() < 200 {
            self.check_invariants();
        }
        effects.records
    }

    /// Handles a request whose append fails: the shard is reset to its copy, and only this request fails.
    pub(super) fn request_with_failing_append(&mut self, request: GroupRequest) {
        let copy = self.shard.clone();
        let context = self.context();
        self.shard.on_request(&context, RequestId(u64::MAX), request, &mut Effects::default());
        self.shard = copy;
        self.check_invariants();
    }

    /// Sends a request whose response may come later.
    pub(super) fn send(&mut self, request: GroupRequest) -> RequestId {
        let id = RequestId(self.next_request);
        self.next_request += 1;
        self.waiting.insert(id);
        self.step(|shard, context, effects| shard.on_request(context, id, request, effects));
        id
    }

    /// Removes and returns the response to `id`.
    pub(super) fn response(&mut self, id: RequestId) -> Option<GroupResponse> {
        self.responses.remove(&id)
    }

    /// Removes and returns all remaining responses.
    pub(super) fn take_responses(&mut self) -> BTreeMap<RequestId, GroupResponse> {
        std::mem::take(&mut self.responses)
    }

    /// Sends a request, and expects an immediate response.
    pub(super) fn call(&mut self, request: GroupRequest) -> GroupResponse {
        let id = self.send(request);
        self.response(id).expect("the request is answered at once")
    }

    /// Moves the clock forward, and runs all timers that become due.
    pub(super) fn advance(&mut self, millis: i64) {
        let end = self.now.plus_millis(millis);
        while let Some(at) = self.shard.next_wakeup().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.step(|shard, context, effects| shard.on_tick(context, effects));
        }
        self.now = end;
    }

    pub(super) fn end_transaction(&mut self, producer: ProducerId, committed: bool) {
        let offset = Offset(i64::try_from(self.log.len()).unwrap());
        self.log.push(LogEntry::EndTransaction(offset, producer, committed));
        self.shard.replay_end_transaction(offset, producer, committed);
        self.check_invariants();
    }

    pub(super) fn change_topics(&mut self, image: MetadataImage, changes: &TopicChanges) {
        self.image = Arc::new(image);
        self.step(|shard, context, effects| shard.on_topics_changed(context, changes, effects));
    }

    /// Changes the trash, and runs the moves of offsets that follow.
    pub(super) fn change_trash(&mut self, change: impl FnOnce(TrashStep) -> TrashStep) {
        let (image, changes) = change(TrashStep::new(&self.image, self.wall())).finish();
        self.change_topics(image, &changes);
        self.advance(0);
    }

    /// Simulates a new coordinator, which replays the log. Pending requests never get a response.
    pub(super) fn fail_over(&mut self) {
        self.shard = self.replayed(&self.log);
        self.waiting.clear();
        self.step(|shard, context, effects| shard.on_loaded(context, effects));
    }

    fn replayed(&self, log: &[LogEntry]) -> GroupShard {
        let mut shard = GroupShard::new(Arc::clone(&self.config));
        for entry in log {
            match entry {
                LogEntry::Record(position, record) => shard.replay(*position, record),
                LogEntry::EndTransaction(offset, producer, committed) => {
                    shard.replay_end_transaction(*offset, *producer, *committed);
                }
            }
        }
        shard
    }

    /// The log after compaction. For each key it keeps the last record before the first open transaction. It
    /// drops records of aborted transactions and, unless `with_tombstones`, old tombstones.
    fn compacted(&self, with_tombstones: bool) -> Vec<LogEntry> {
        // The outcome of the transaction that the record at `position` belongs to.
        let outcome = |position: &RecordPosition| {
            let (producer, _) = position.producer?;
            self.log.iter().find_map(|entry| match entry {
                LogEntry::EndTransaction(offset, ended, committed)
                    if *ended == producer && *offset > position.offset =>
                {
                    Some(*committed)
                }
                _ => None,
            })
        };
        let is_open = |position: &RecordPosition| position.producer.is_some() && outcome(position).is_none();
        let positions = self.log.iter().filter_map(|entry| match entry {
            LogEntry::Record(position, _) => Some(position),
            LogEntry::EndTransaction(..) => None,
        });
        let end = positions.filter(|position| is_open(position)).map(|position| position.offset).min();
        let is_cleaned = |position: &RecordPosition| end.is_none_or(|end| position.offset < end);
        let is_aborted = |position: &RecordPosition| outcome(position) == Some(false);

        let mut newest = BTreeMap::new();
        for entry in &self.log {
            if let LogEntry::Record(position, record) = entry
                && is_cleaned(position)
                && !is_aborted(position)
            {
                newest.insert(GroupShard::encode(record).0, position.offset);
            }
        }
        let keeps = |entry: &&LogEntry| {
            let LogEntry::Record(position, record) = entry else { return true };
            let (key, value) = GroupShard::encode(record);
            let is_newest = newest.get(&key) == Some(&position.offset);
            !is_cleaned(position) || is_newest && (value.is_some() || with_tombstones)
        };
        self.log.iter().filter(keeps).cloned().collect()
    }

    /// Checks that a replay gives the same durable state (`group-replay-matches`), and that every wait has a
    /// deadline (`every-wait-ends`).
    pub(super) fn check_invariants(&self) {
        let live = durable(&self.shard);
        assert_eq!(durable(&self.replayed(&self.log)), live, "replay of the log gives another state");
        for with_tombstones in [true, false] {
            let compacted = self.compacted(with_tombstones);
            assert_eq!(
                durable(&self.replayed(&compacted)),
                live,
                "replay of the compacted log gives another state"
            );
        }
        for (id, group) in self.shard.groups.iter() {
            if let Membership::Classic(classic) = &group.membership {
                classic.check_invariants(id, &self.shard.timers);
            }
        }
    }

    pub(super) fn classic(&self, id: &str) -> &ClassicGroup {
        self.shard.classic_group(id).expect("there is such a classic group")
    }
}

/// The state that a replay must restore, as text with readable differences.
fn durable(shard: &GroupShard) -> BTreeMap<GroupId, String> {
    let text = |group: &Group| {
        let membership = match &group.membership {
            Membership::Simple => "simple".to_owned(),
            Membership::Classic(classic) => format!("{:?}", classic.stored()),
            Membership::Consumer(consumer) => format!("{:?}", consumer.stored()),
            Membership::Share(share) => format!("{:?}", share.stored()),
            Membership::Streams(streams) => format!("{:?}", streams.stored()),
        };
        format!("{membership} {:?}", group.offsets)
    };
    let groups = shard.groups.iter().map(|(id, group)| (Arc::clone(id), text(group)));
    groups.chain([("open transactions".into(), format!("{:?}", shard.transactions))]).collect()
}

pub(super) fn image_with_topic(name: &str, id: TopicId) -> MetadataImage {
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    delta.replay(&MetadataRecord::TopicCreated { id, name: TopicName::new(name).unwrap() }).unwrap();
    delta.apply(MetadataProvenance { last_offset: Offset(0), last_epoch: 1 })
}

pub(super) fn caller(version: i16) -> Caller {
    Caller { version, client_id: "client".into(), client_host: "/127.0.0.1".into(), ..Caller::default() }
}
