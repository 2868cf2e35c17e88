//! Tests that offsets follow their topic into the trash and back (`positions-follow-their-topic`).

use std::collections::BTreeMap;

use klamm_protocol::messages::ConsumerGroupHeartbeatResponse;
use klamm_types::SplitMix64;

use super::*;
use crate::Shard as _;
use crate::group::Caller;
use crate::test_trash::TrashStep;

const WEEK_MS: i64 = 7 * 24 * 3_600_000;

impl TestShard {
    /// Commits an offset of the topic that has `name`, in a transaction if there is a `producer`.
    fn commit_by_name(&mut self, producer: Option<ProducerId>, name: &str, offset: (i32, i64)) -> ErrorCode {
        let Some(producer) = producer else {
            let mut request = commit_request(name, &[offset]);
            request.topics[0].topic_id = TopicId::ZERO.into();
            return self.send_commit(9, request)[0];
        };
        let mut request = transactional_request(producer, name, &[offset]);
        request.topics[0].topic_id = TopicId::ZERO.into();
        let response = self.call(GroupRequest::CommitTransactionalOffsets(caller(3), request));
        let GroupResponse::CommitTransactionalOffsets(response) = response else { panic!("{response:?}") };
        ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
    }
}

/// A group at offset 100 of the topic `t`.
fn group_at_100() -> TestShard {
    let config = GroupConfig { offsets_retention_check_interval_ms: WEEK_MS / 10, ..GroupConfig::default() };
    let mut test = TestShard::new(config);
    test.commit("t", &[(0, 100)]);
    test
}

#[test]
fn time_in_the_trash_does_not_count_against_an_offset() {
    let mut test = group_at_100();
    test.change_trash(|step| step.delete(id(1)));
    test.advance(2 * WEEK_MS);
    assert_eq!(test.all_offsets(), []);
    assert_eq!([1, 2].map(|topic| test.shard.list_with_positions(id(topic)).len()), [1, 0]);
    test.change_trash(|step| step.undelete(id(1), "t"));
    test.advance(WEEK_MS - 1);
    assert_eq!(test.fetch(true), Ok(100));
    test.advance(WEEK_MS / 2);
    assert!(test.shard.group(GROUP).is_none());
}

#[test]
fn suspended_offsets_go_with_their_topic_or_their_group() {
    let ends: [fn(&mut TestShard); 3] = [
        |test| test.change_trash(|step| step.purge(id(1))),
        |test| drop(test.call(GroupRequest::DeleteGroup(GROUP.into()))),
        |test| {
            test.image = Arc::new(TrashStep::new(&test.image, test.wall()).purge(id(1)).finish().0);
            test.advance(WEEK_MS / 5);
        },
    ];
    for end in ends {
        let mut test = group_at_100();
        test.change_trash(|step| step.delete(id(1)));
        end(&mut test);
        assert!(test.shard.group(GROUP).is_none());
    }
}

#[test]
fn an_offset_without_a_topic_id_follows_its_topic() {
    let mut test = TestShard::new(GroupConfig::default());
    test.commit_by_name(None, "u", (0, 7));
    test.change_trash(|step| step.create(id(2), "u").delete(id(2)));
    assert_eq!(test.all_offsets(), []);
    test.change_trash(|step| step.undelete(id(2), "v"));
    assert_eq!(test.all_offsets(), [("v".to_owned(), 0, 7)]);
}

#[test]
fn a_transaction_does_not_wait_for_its_own_offsets_to_move() {
    let mut test = group_at_100();
    test.commit_in_transaction(PRODUCER, "t", &[(0, 110)]);
    test.change_trash(|step| step.delete(id(1)).undelete(id(1), "t"));
    assert_eq!(test.commit_by_name(Some(ProducerId(1)), "t", (0, 120)), ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(test.commit_by_name(Some(PRODUCER), "t", (0, 120)), ErrorCode::UnknownMemberId);
    test.end_transaction(PRODUCER, false);
    test.advance(100);
    assert_eq!(test.fetch(true), Ok(100));
    assert_eq!(test.commit_by_name(Some(PRODUCER), "t", (0, 120)), ErrorCode::None);
}

#[test]
fn many_offsets_move_in_several_steps() {
    let mut test = TestShard::new(GroupConfig::default());
    test.commit("t", &(0..600).map(|partition| (partition, 1)).collect::<Vec<_>>());
    let (image, changes) = TrashStep::new(&test.image, test.wall()).delete(id(1)).finish();
    test.change_topics(image, &changes);
    let written =
        [(); 3].map(|()| test.step(|shard, context, effects| shard.on_tick(context, effects)).len());
    assert_eq!(written, [1_000, 200, 0]);
}

#[test]
fn a_consumer_group_is_fenced_only_if_it_subscribes_to_the_topic() {
    for (subscribed, expected) in [("t", ErrorCode::UnknownMemberId), ("other", ErrorCode::None)] {
        let mut test = group_at_100();
        let epoch = beat(&mut test, subscribed, 0).member_epoch;
        test.change_trash(|step| step.delete(id(1)).create(id(2), "t"));
        assert_eq!(test.all_offsets(), []);
        assert!(test.shard.has_member(GROUP, "m"));
        test.change_trash(|step| step.delete(id(2)).undelete(id(1), "t"));
        assert_eq!(beat(&mut test, subscribed, epoch).error_code, expected.code());
        assert_eq!(test.fetch(true), Ok(100));
        test.advance(30_000);
        assert_eq!(test.has_rejoined(id(1)), subscribed != "t");
        let history = test.shard.rebalance_history(GROUP).recent;
        let causes = Vec::from_iter(history.iter().rev().map(|one| one.cause.name()));
        assert_eq!(causes, if subscribed == "t" { vec!["joined", "undelete"] } else { vec!["joined"] });
        beat(&mut test, subscribed, 0);
        test.advance(100);
        assert!(test.has_rejoined(id(1)));
    }
}

/// Sends a heartbeat of the member `m` of a consumer group.
fn beat(test: &mut TestShard, subscribed: &str, member_epoch: i32) -> ConsumerGroupHeartbeatResponse {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        member_epoch,
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec![subscribed.into()]),
        topic_partitions: Some(Vec::new()),
        ..ConsumerGroupHeartbeatRequest::default()
    };
    let response = test.call(GroupRequest::ConsumerHeartbeat(caller(1), request));
    let GroupResponse::ConsumerHeartbeat(response) = response else { panic!("{response:?}") };
    response
}

/// A commit of a position in the topic that has the name `t`, by the member `m` if there is a `member_epoch`.
fn position(member_epoch: Option<i32>, offset: i64, leader_epoch: i32) -> OffsetCommitRequest {
    let mut request = commit_request("t", &[(0, offset)]);
    if let Some(epoch) = member_epoch {
        (request.member_id, request.generation_id_or_member_epoch) = ("m".into(), epoch);
    }
    request.topics[0].topic_id = TopicId::ZERO.into();
    request.topics[0].partitions[0].committed_leader_epoch = leader_epoch;
    request
}

fn commit_position(test: &mut TestShard, offset: i64, leader_epoch: i32) -> ErrorCode {
    test.send_commit(9, position(None, offset, leader_epoch))[0]
}

/// A group at offset 100 of a topic that has a partition, unlike the first one.
fn group_in_second_topic() -> TestShard {
    let mut test = TestShard::new(GroupConfig::default());
    test.change_trash(|step| step.delete(id(1)).purge(id(1)).create(id(2), "t"));
    commit_position(&mut test, 100, 0);
    test
}

#[test]
fn a_members_late_commit_counts_for_the_deleted_topic_if_it_has_its_leader_epoch() {
    for (is_member, delay_ms, leader_epoch, restored) in [
        (true, 0, 0, 120),
        (true, 0, 1, 100),
        (true, 0, -1, 100),
        (false, 0, 0, 100),
        (true, 1, 0, 100),
        (true, 300_000, 0, 100),
    ] {
        let mut test = group_in_second_topic();
        test.change_trash(|step| step.delete(id(2)).create(id(3), "t"));
        test.advance(delay_ms);
        let epoch = is_member.then(|| beat(&mut test, "t", 0).member_epoch);
        for offset in [100, 120] {
            assert_eq!(test.send_commit(9, position(epoch, offset, leader_epoch)), [ErrorCode::None]);
        }
        assert_eq!(test.all_offsets(), Vec::from_iter((restored == 100).then(|| ("t".to_owned(), 0, 120))));
        test.change_trash(|step| step.delete(id(3)).undelete(id(2), "t"));
        assert_eq!(test.all_offsets(), [("t".to_owned(), 0, restored)]);
    }
}

#[test]
fn epoch_zero_says_nothing_if_the_client_always_commits_it() {
    for is_transactional in [false, true] {
        let mut test = group_in_second_topic();
        let member_epoch = beat(&mut test, "t", 0).member_epoch;
        test.change_trash(|step| step.delete(id(2)).create(id(3), "t"));
        let caller = Caller { commits_epoch_zero: true, ..caller(if is_transactional { 3 } else { 9 }) };
        if is_transactional {
            let mut request = transactional_request(PRODUCER, "t", &[(0, 120)]);
            request.member_id = "m".into();
            request.generation_id_or_member_epoch = member_epoch;
            request.topics[0].topic_id = TopicId::ZERO.into();
            request.topics[0].partitions[0].committed_leader_epoch = 0;
            test.call(GroupRequest::CommitTransactionalOffsets(caller, request));
            test.end_transaction(PRODUCER, true);
        } else {
            test.call(GroupRequest::CommitOffsets(caller, position(Some(member_epoch), 120, 0)));
        }
        let response = test.shard.fetch_offsets(&test.image, &fetch_request(None), true);
        let fetched = &response.topics[0].partitions[0];
        assert_eq!((fetched.committed_offset, fetched.committed_leader_epoch), (120, -1));
        test.change_trash(|step| step.delete(id(3)).undelete(id(2), "t"));
        assert_eq!(test.all_offsets(), [("t".to_owned(), 0, 100)]);
    }
}

#[test]
fn an_offset_that_is_restored_into_a_recreated_topic_loses_its_old_epoch() {
    let mut test = group_in_second_topic();
    test.change_trash(|step| step.delete(id(2)).create(id(3), "t"));
    assert_eq!(commit_position(&mut test, 60, 0), ErrorCode::None);
    let offsets = &test.shard.group(GROUP).unwrap().offsets;
    let stored = &offsets.get(&"t".parse().unwrap(), klamm_types::PartitionId(0)).unwrap().value;
    assert_eq!((stored.offset.0, stored.leader_epoch), (60, None));
}

#[test]
fn a_members_commit_for_a_partition_that_the_new_topic_lacks_counts_for_the_deleted_one() {
    let mut test = group_in_second_topic();
    let created = klamm_metadata::MetadataRecord::TopicCreated { id: id(3), name: "t".parse().unwrap() };
    test.change_trash(|step| step.delete(id(2)).with(&created));
    let epoch = beat(&mut test, "t", 0).member_epoch;
    assert_eq!(test.send_commit(9, position(Some(epoch), 120, -1)), [ErrorCode::None]);
    assert_eq!(test.all_offsets(), []);
    test.change_trash(|step| step.delete(id(3)).undelete(id(2), "t"));
    assert_eq!(test.all_offsets(), [("t".to_owned(), 0, 120)]);
}

#[test]
fn only_an_administrator_lowers_an_offset_that_a_swap_has_restored() {
    let mut test = group_at_100();
    test.change_trash(|step| step.delete(id(1)).create(id(2), "t"));
    test.change_trash(|step| step.delete(id(2)).undelete(id(1), "t"));
    test.advance(1_000);
    test.fail_over();
    assert_eq!(commit_position(&mut test, 5, 1), ErrorCode::RebalanceInProgress);
    assert_eq!(test.commit_by_name(Some(PRODUCER), "t", (0, 5)), ErrorCode::UnknownMemberId);
    assert_eq!(test.fetch(true), Ok(100));
    assert_eq!(commit_position(&mut test, 50, -1), ErrorCode::None);
    assert_eq!(commit_position(&mut test, 5, 0), ErrorCode::None, "the offset is no longer the restored one");
}

#[test]
fn any_consumer_may_rewind_five_minutes_after_a_swap() {
    let mut test = group_at_100();
    test.change_trash(|step| step.delete(id(1)).create(id(2), "t"));
    test.change_trash(|step| step.delete(id(2)).undelete(id(1), "t"));
    test.advance(299_000);
    assert_eq!(commit_position(&mut test, 5, 0), ErrorCode::RebalanceInProgress);
    test.advance(2_000);
    assert_eq!(commit_position(&mut test, 5, 0), ErrorCode::None);
}

#[test]
fn a_member_that_rejoins_in_the_background_fetches_its_offsets_before_it_commits() {
    let mut test = group_at_100();
    let old_epoch = beat(&mut test, "t", 0).member_epoch;
    test.change_trash(|step| step.delete(id(1)).create(id(2), "t"));
    test.change_trash(|step| step.delete(id(2)).undelete(id(1), "t"));
    let fetch = |test: &mut TestShard, member_epoch| {
        let request =
            OffsetFetchRequestGroup { member_id: Some("m".into()), member_epoch, ..fetch_request(None) };
        test.call(GroupRequest::FetchStableOffsets(caller(9), request));
    };
    fetch(&mut test, old_epoch);
    let epoch = beat(&mut test, "t", 0).member_epoch;
    test.advance(1_000);
    let commit = |test: &mut TestShard, offset| {
        let caller = Caller { rejoins_in_background: true, ..caller(9) };
        let response = test.call(GroupRequest::CommitOffsets(caller, position(Some(epoch), offset, -1)));
        let GroupResponse::CommitOffsets(response) = response else { panic!("{response:?}") };
        ErrorCode::from_code(response.topics[0].partitions[0].error_code).unwrap()
    };
    assert_eq!([7, 700].map(|offset| commit(&mut test, offset)), [ErrorCode::UnknownMemberId; 2]);
    assert_eq!(test.all_offsets(), [("t".to_owned(), 0, 100)]);
    fetch(&mut test, epoch);
    assert_eq!(commit(&mut test, 110), ErrorCode::None);
}

const NAMES: [&str; 3] = ["t", "u", "v"];

/// A coordinator, and a model that keeps offsets by topic id. Each commit has a higher offset than the last.
struct World {
    test: TestShard,
    random: SplitMix64,
    topics: u8,
    committed: BTreeMap<(TopicId, i32), i64>,
    pending: BTreeMap<(TopicId, i32), i64>,
}

impl World {
    fn id_of(&self, name: &str) -> Option<TopicId> {
        self.test.image.topics.topic_by_name(&topic(name)).map(|live| live.id)
    }

    fn act(&mut self, offset: i64) {
        match self.random.index(10) {
            0..=3 => self.commit(offset),
            4 | 5 => self.change_topics(),
            6 => self.end_transaction(),
            7 => {
                // The coordinator fails with only the first records of a step in the log.
                let written = self.test.step(|shard, context, effects| shard.on_tick(context, effects));
                let kept = self.test.log.len() - self.random.index(written.len() + 1);
                self.test.log.truncate(kept);
                self.test.fail_over();
            }
            _ => self.test.advance(100),
        }
    }

    fn commit(&mut self, offset: i64) {
        let name = NAMES[self.random.index(3)];
        let Some(topic) = self.id_of(name) else { return };
        let partition = [0, 1][self.random.index(2)];
        let producer = (self.random.index(3) == 0).then_some(PRODUCER);
        let model = if producer.is_some() { &mut self.pending } else { &mut self.committed };
        match self.test.commit_by_name(producer, name, (partition, offset)) {
            ErrorCode::None => _ = model.insert((topic, partition), offset),
            ErrorCode::UnknownMemberId => assert!(producer.is_some() && !model.is_empty()),
            error => assert_eq!(error, ErrorCode::CoordinatorLoadInProgress),
        }
    }

    fn end_transaction(&mut self) {
        let commits = self.random.index(3) > 0;
        self.test.end_transaction(PRODUCER, commits);
        for (key, offset) in std::mem::take(&mut self.pending).into_iter().filter(|_| commits) {
            let known = self.committed.entry(key).or_default();
            *known = offset.max(*known);
        }
    }

    fn change_topics(&mut self) {
        let skew_ms = [-60_000, 0, 60_000][self.random.index(3)];
        let mut step = TrashStep::new(&self.test.image, self.test.wall().plus_millis(skew_ms));
        for _ in 0..=self.random.index(4) {
            let name = NAMES[self.random.index(3)];
            let live = step.image().topics.topic_by_name(&topic(name)).map(|live| live.id);
            let trashed =
                step.image().trash.topics().nth(self.random.index(2)).map(|trashed| trashed.topic.id);
            step = match (live, trashed) {
                (Some(live), _) => step.delete(live),
                (None, Some(trashed)) => step.undelete(trashed, name),
                (None, None) => {
                    self.topics += 1;
                    step.create(id(self.topics), name)
                }
            };
        }
        let (image, changes) = step.finish();
        if self.random.index(3) > 0 {
            return self.test.change_topics(image, &changes);
        }
        self.test.image = Arc::new(image);
        self.test.fail_over();
    }

    fn check(&self, seed: u64) {
        let mut all = Vec::new();
        for name in NAMES {
            let topic = self.id_of(name).unwrap_or(TopicId::ZERO);
            let request = fetch_request(Some(&[(name, topic)]));
            let [plain, stable] =
                [false, true].map(|stable| self.test.shard.fetch_offsets(&self.test.image, &request, stable));
            for (plain, stable) in plain.topics[0].partitions.iter().zip(&stable.topics[0].partitions) {
                let key = (topic, plain.partition_index);
                let expected = self.committed.get(&key).copied();
                assert_eq!(plain.committed_offset, expected.unwrap_or(-1), "seed {seed}: {name}");
                assert_eq!(stable.error_code != 0, self.pending.contains_key(&key), "seed {seed}: {name}");
                all.extend(expected.map(|offset| (name.to_owned(), key.1, offset)));
            }
        }
        assert_eq!(self.test.all_offsets(), all, "seed {seed}");
    }
}

#[test]
fn every_fetch_has_the_offsets_of_the_topic_that_has_the_name() {
    for seed in 0..30 {
        let mut world = World {
            test: group_at_100(),
            random: SplitMix64::new(seed),
            topics: 1,
            committed: [((id(1), 0), 100)].into(),
            pending: BTreeMap::new(),
        };
        for offset in 101..170 {
            world.act(offset);
            world.check(seed);
        }
        world.end_transaction();
        world.test.advance(100);
        world.check(seed);
        let offsets = &world.test.shard.group(GROUP).unwrap().offsets;
        assert_eq!(offsets.misplaced(&world.test.image).count(), 0, "seed {seed}: a move has not ended");
        assert_eq!(offsets.iter().count(), world.committed.len(), "seed {seed}: a copy is left");
    }
}
