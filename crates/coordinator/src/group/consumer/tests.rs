mod classic_client;
pub(in crate::group) mod coordinator;
mod mixed;
mod modern_client;
mod simulation;

use klamm_protocol::ErrorCode::{
    self, FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, GroupMaxSizeReached, IllegalGeneration,
    InvalidRegularExpression, InvalidRequest, StaleMemberEpoch, UnknownMemberId, UnreleasedInstanceId,
    UnsupportedAssignor, UnsupportedVersion,
};
use klamm_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use klamm_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use klamm_types::{PartitionId, TopicId};

use self::coordinator::{Coordinator, GROUP, types};
use super::subscriptions::metadata_hash;
use super::{ConsumerGroup, TopicHashes};
use crate::Shard;
use crate::group::caller::Committer;
use crate::group::{GroupConfig, GroupRecord};

fn request(member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        ..Default::default()
    }
}

fn join(member: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        topic_partitions: Some(Vec::new()),
        ..request(member, 0)
    }
}

fn join_static(member: &str, instance: &str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest { instance_id: Some(instance.to_owned()), ..join(member, &["t"]) }
}

impl Coordinator {
    /// A heartbeat that reports these partitions of topic `t` as owned.
    fn report(&mut self, member: &str, epoch: i32, partitions: &[i32]) -> ConsumerGroupHeartbeatResponse {
        let owned = TopicPartitions { topic_id: self.topic("t").into(), partitions: partitions.to_vec() };
        let owned = if partitions.is_empty() { Vec::new() } else { vec![owned] };
        self.heartbeat(ConsumerGroupHeartbeatRequest {
            topic_partitions: Some(owned),
            ..request(member, epoch)
        })
    }

    /// A stable group with the members `a` and `b`, which own one partition of `t` each, at epoch 3.
    fn with_two_members() -> Self {
        let mut coordinator = Self::with_topics(&[("t", 2)]);
        coordinator.heartbeat(join("a", &["t"]));
        coordinator.pass(1_000);
        coordinator.heartbeat(join("b", &["t"]));
        coordinator.heartbeat(request("a", 2));
        coordinator.report("a", 2, &[0]);
        coordinator.heartbeat(request("b", 3));
        assert_eq!(coordinator.state(), ("Stable", 3, 3));
        coordinator
    }
}

/// The epoch and, if there is an assignment, its partition numbers over all topics.
fn answer(response: &ConsumerGroupHeartbeatResponse) -> (i32, Option<Vec<i32>>) {
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    let numbers = response.assignment.as_ref().map(|assignment| {
        assignment.topic_partitions.iter().flat_map(|topic| topic.partitions.clone()).collect()
    });
    (response.member_epoch, numbers)
}

fn error(response: &ConsumerGroupHeartbeatResponse) -> ErrorCode {
    ErrorCode::from_code(response.error_code).unwrap()
}

#[test]
fn a_partition_changes_hands_after_its_old_owner_gave_it_back() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    let first = coordinator.heartbeat(join("a", &["t"]));
    assert_eq!(answer(&first), (2, Some(vec![0, 1])), "the first subscriber gets epoch 2 and everything");
    assert_eq!(first.heartbeat_interval_ms, 5_000);
    assert_eq!(types(&coordinator.log), [5, 3, 7, 6, 8]);

    coordinator.pass(1_000);
    let second = coordinator.heartbeat(join("b", &["t"]));
    assert_eq!(answer(&second), (3, Some(vec![])));
    assert_eq!(second.heartbeat_interval_ms, 1_000, "it waits for a partition, so it comes again soon");
    assert_eq!(coordinator.state(), ("Reconciling", 3, 3));

    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, Some(vec![0])));
    assert_eq!(answer(&coordinator.heartbeat(request("b", 3))), (3, None), "the other still has it");
    assert_eq!(
        answer(&coordinator.heartbeat(request("a", 2))),
        (2, None),
        "no word of what it has: it has all"
    );
    assert_eq!(answer(&coordinator.report("a", 2, &[0, 1])), (2, None));
    assert_eq!(answer(&coordinator.report("a", 2, &[0])), (3, None));
    assert_eq!(answer(&coordinator.heartbeat(request("b", 3))), (3, Some(vec![1])));
    assert_eq!(coordinator.state(), ("Stable", 3, 3));

    let written = coordinator.log.len();
    coordinator.pass(5_000);
    coordinator.heartbeat(request("a", 3));
    coordinator.heartbeat(request("b", 3));
    assert_eq!(coordinator.log.len(), written, "nothing changed, so nothing is written");
    coordinator.check_replay();
}

#[test]
fn an_assignment_is_repeated_until_the_member_reports_it() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    coordinator.heartbeat(join("a", &["t"]));
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, None), "it may be at work");
    for _ in 0..2 {
        coordinator.pass(5_000);
        let again = answer(&coordinator.heartbeat(request("a", 2)));
        assert_eq!(again, (2, Some(vec![0, 1])), "the response was lost, and the client does not ask");
    }
    assert_eq!(answer(&coordinator.report("a", 2, &[0, 1])), (2, None));
    coordinator.pass(5_000);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, None));

    coordinator.heartbeat(join("b", &["t"]));
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, Some(vec![0])));
    coordinator.pass(5_000);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, Some(vec![0])), "it still has to revoke");
}

#[test]
fn an_error_does_not_quote_all_of_a_long_expression() {
    let mut coordinator = Coordinator::with_topics(&[]);
    let regex = Some("\u{e4}(".repeat(10_000));
    let response = coordinator
        .heartbeat(ConsumerGroupHeartbeatRequest { subscribed_topic_regex: regex, ..join("a", &[]) });
    assert_eq!(error(&response), InvalidRegularExpression);
    assert!(response.error_message.is_some_and(|message| message.len() <= 1_000));
}

#[test]
fn a_bad_heartbeat_gets_the_code_of_its_first_fault() {
    type Change = fn(&mut ConsumerGroupHeartbeatRequest);
    let cases: [(&str, i32, Change, ErrorCode); 18] = [
        ("no group id", 0, |r| r.group_id = "  ".to_owned(), InvalidRequest),
        ("no member id", 0, |r| r.member_id.clear(), InvalidRequest),
        ("blank instance id", 0, |r| r.instance_id = Some(" ".to_owned()), InvalidRequest),
        ("blank rack", 0, |r| r.rack_id = Some(String::new()), InvalidRequest),
        ("no rebalance timeout", 0, |r| r.rebalance_timeout_ms = -1, InvalidRequest),
        ("no subscription", 0, |r| r.subscribed_topic_names = None, InvalidRequest),
        ("nothing about partitions", 0, |r| r.topic_partitions = None, InvalidRequest),
        (
            "joins with partitions",
            0,
            |r| r.topic_partitions = Some(vec![TopicPartitions::default()]),
            InvalidRequest,
        ),
        ("away without instance id", -2, |_| {}, InvalidRequest),
        ("no such epoch", -3, |_| {}, InvalidRequest),
        ("unknown assignor", 0, |r| r.server_assignor = Some("mine".to_owned()), UnsupportedAssignor),
        ("bad expression", 0, |r| r.subscribed_topic_regex = Some("(".to_owned()), InvalidRegularExpression),
        ("unknown group", 3, |r| r.group_id = "other".to_owned(), GroupIdNotFound),
        ("leaves an unknown group", -1, |r| r.group_id = "other".to_owned(), GroupIdNotFound),
        ("unknown member", 3, |r| r.member_id = "c".to_owned(), UnknownMemberId),
        ("unknown member leaves", -1, |r| r.member_id = "c".to_owned(), UnknownMemberId),
        ("unknown instance", 3, |r| r.instance_id = Some("i".to_owned()), UnknownMemberId),
        ("an epoch from the future", 4, |_| {}, FencedMemberEpoch),
    ];
    let mut coordinator = Coordinator::with_two_members();
    let (log, group) = (coordinator.log.clone(), coordinator.group());
    for (name, epoch, change, code) in cases {
        let mut request = ConsumerGroupHeartbeatRequest { member_epoch: epoch, ..join("a", &["t"]) };
        change(&mut request);
        let response = coordinator.heartbeat(request);
        assert_eq!(error(&response), code, "{name}: {:?}", response.error_message);
        assert!(response.error_message.is_some());
        assert_eq!((&coordinator.log, &coordinator.group()), (&log, &group), "{name} changes nothing");
    }
}

#[test]
fn a_full_group_takes_known_members_only() {
    let mut coordinator = Coordinator::new(GroupConfig { consumer_size_max: 2, ..GroupConfig::default() });
    coordinator.grow_topic("t", 2);
    coordinator.heartbeat(join_static("a", "i"));
    coordinator.heartbeat(join("b", &["t"]));
    assert_eq!(error(&coordinator.heartbeat(join("c", &["t"]))), GroupMaxSizeReached);
    assert_eq!(error(&coordinator.heartbeat(join("b", &["t"]))), ErrorCode::None);
    let away = ConsumerGroupHeartbeatRequest { instance_id: Some("i".to_owned()), ..request("a", -2) };
    coordinator.heartbeat(away);
    assert_eq!(
        error(&coordinator.heartbeat(join_static("a2", "i"))),
        ErrorCode::None,
        "it takes its own place"
    );
}

#[test]
fn a_member_that_missed_one_answer_goes_on_and_others_join_again() {
    let mut coordinator = Coordinator::with_two_members();
    // The response with epoch 3 was lost, so `a` still has epoch 2.
    assert_eq!(answer(&coordinator.report("a", 2, &[0])), (3, None));
    assert_eq!(error(&coordinator.report("a", 2, &[0, 1])), FencedMemberEpoch, "it has what is not its own");
    assert_eq!(
        error(&coordinator.heartbeat(request("a", 2))),
        FencedMemberEpoch,
        "it does not say what it has"
    );
    assert_eq!(error(&coordinator.report("a", 1, &[0])), FencedMemberEpoch);
    // A fenced member gives up its partitions and rejoins, as often as necessary.
    for _ in 0..2 {
        assert_eq!(answer(&coordinator.heartbeat(join("a", &["t"]))), (3, Some(vec![0])));
    }
    assert_eq!(coordinator.state(), ("Stable", 3, 3), "nothing moved");
}

#[test]
fn members_leave_or_fall_silent_and_their_partitions_are_free() {
    let mut coordinator = Coordinator::with_two_members();
    let written = coordinator.log.len();
    let left = coordinator.heartbeat(request("b", -1));
    assert_eq!(answer(&left), (-1, None));
    assert_eq!(types(&coordinator.log[written..]), [-8, -7, -5, 3]);
    assert_eq!(coordinator.state(), ("Assigning", 4, 3));
    assert_eq!(answer(&coordinator.heartbeat(request("a", 3))), (4, Some(vec![0, 1])));

    let written = coordinator.log.len();
    coordinator.pass(44_999);
    assert_eq!(coordinator.log.len(), written);
    coordinator.pass(1);
    assert_eq!(types(&coordinator.log[written..]), [-8, -7, -5, 3, 6]);
    assert_eq!(coordinator.state(), ("Empty", 5, 5));
    assert_eq!(
        coordinator.group().empty_since(),
        Some(coordinator.context().wall),
        "its offsets count from now"
    );
    assert_eq!(coordinator.shard.next_wakeup().filter(|at| at.0 < coordinator.now.0 + 60_000), None);
    assert_eq!(answer(&coordinator.heartbeat(join("c", &["t"]))), (6, Some(vec![0, 1])), "at once");
    coordinator.check_replay();
}

#[test]
fn a_member_that_keeps_what_it_has_to_give_back_is_removed() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    coordinator.heartbeat(join("a", &["t"]));
    coordinator.pass(1_000);
    coordinator.heartbeat(join("b", &["t"]));
    for _ in 0..12 {
        assert_eq!(answer(&coordinator.heartbeat(request("a", 2))).0, 2);
        coordinator.heartbeat(request("b", 3));
        coordinator.pass(5_000);
    }
    assert_eq!(error(&coordinator.heartbeat(request("a", 2))), UnknownMemberId);
    assert_eq!(answer(&coordinator.heartbeat(request("b", 3))), (4, Some(vec![0, 1])));
}

#[test]
fn a_partition_may_come_back_to_the_member_that_gives_it_back() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    coordinator.heartbeat(join("a", &["t"]));
    coordinator.pass(1_000);
    coordinator.heartbeat(join("b", &["t"]));
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, Some(vec![0])));
    coordinator.heartbeat(request("b", -1));
    coordinator.pass(1_000);
    assert_eq!(answer(&coordinator.report("a", 2, &[0])), (4, Some(vec![0, 1])), "no other member needs it");
    coordinator.group().check_invariants();
    coordinator.pass(1_000);
    assert_eq!(answer(&coordinator.heartbeat(join("c", &["t"]))), (5, Some(vec![])), "it still has an owner");
}

#[test]
fn a_static_member_restarts_and_nothing_moves() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    coordinator.heartbeat(join_static("a", "i"));
    let away =
        |member| ConsumerGroupHeartbeatRequest { instance_id: Some("i".to_owned()), ..request(member, -2) };
    assert_eq!(error(&coordinator.heartbeat(join_static("a2", "i"))), UnreleasedInstanceId);
    assert_eq!(
        answer(&coordinator.heartbeat(join_static("a", "i"))),
        (2, Some(vec![0, 1])),
        "the same process again"
    );
    assert_eq!(error(&coordinator.heartbeat(away("a2"))), FencedInstanceId);

    let written = coordinator.log.len();
    assert_eq!(answer(&coordinator.heartbeat(away("a"))), (-2, None));
    assert_eq!(types(&coordinator.log[written..]), [8]);
    assert_eq!(coordinator.current("a").epoch, -2);
    coordinator.pass(40_000);
    assert_eq!(answer(&coordinator.heartbeat(join_static("a2", "i"))), (2, Some(vec![0, 1])));
    assert_eq!(coordinator.state(), ("Stable", 2, 2));
    let old = ConsumerGroupHeartbeatRequest { instance_id: Some("i".to_owned()), ..request("a", 2) };
    assert_eq!(error(&coordinator.heartbeat(old)), FencedInstanceId);
    coordinator.check_replay();

    // The member stays away for longer than its session timeout, so another member gets its partitions.
    coordinator.heartbeat(away("a2"));
    coordinator.pass(45_000);
    assert_eq!(coordinator.state().0, "Empty");
    assert_eq!(answer(&coordinator.heartbeat(join_static("a3", "i"))).1, Some(vec![0, 1]));
}

#[test]
fn a_topic_that_appears_grows_or_goes_leads_to_a_new_assignment() {
    let mut coordinator = Coordinator::with_topics(&[("t", 1)]);
    assert_eq!(answer(&coordinator.heartbeat(join("a", &["t", "later"]))), (2, Some(vec![0])));
    coordinator.grow_topic("other", 1);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, None), "not one of its topics");
    coordinator.grow_topic("later", 2);
    coordinator.pass(1_000);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (3, Some(vec![0, 0, 1])));
    coordinator.grow_topic("t", 1);
    coordinator.pass(1_000);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 3))), (4, Some(vec![0, 1, 0, 1])));
    coordinator.delete_topic("later");
    coordinator.pass(1_000);
    assert_eq!(
        answer(&coordinator.heartbeat(request("a", 4))),
        (4, Some(vec![0, 1])),
        "it has to let go first"
    );
    assert_eq!(answer(&coordinator.report("a", 4, &[0, 1])), (5, None));
    coordinator.check_replay();
}

#[test]
fn expressions_find_topics_now_and_later() {
    let mut coordinator = Coordinator::with_topics(&[("t", 1), ("tx", 1), ("u", 1)]);
    let by_regex = |member: &str, regex: &str| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(regex.to_owned()),
        ..join(member, &[])
    };
    let written = coordinator.log.len();
    assert_eq!(answer(&coordinator.heartbeat(by_regex("a", "t.*"))), (2, Some(vec![0, 0])));
    assert_eq!(types(&coordinator.log[written..]), [5, 16, 3, 7, 6, 8]);
    coordinator.grow_topic("ty", 1);
    coordinator.pass(4_900);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (2, None), "the last search was 5 s ago");
    coordinator.pass(5_100);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))), (3, Some(vec![0, 0, 0])));
    coordinator.grow_topic("tx", 1);
    coordinator.pass(1_000);
    assert_eq!(
        answer(&coordinator.heartbeat(request("a", 3))),
        (4, Some(vec![0, 0, 1, 0])),
        "a known topic grew"
    );

    // A second expression is resolved only after the interval. A known expression needs no resolution.
    assert_eq!(answer(&coordinator.heartbeat(by_regex("b", "u"))), (4, Some(vec![])));
    coordinator.pass(10_000);
    assert_eq!(answer(&coordinator.heartbeat(request("b", 4))).1, Some(vec![0]));
    let written = coordinator.log.len();
    coordinator.heartbeat(request("b", -1));
    assert_eq!(types(&coordinator.log[written..]), [-8, -7, -5, -16, 3]);
    coordinator.check_replay();
}

#[test]
fn what_an_expression_no_longer_matches_goes_to_others() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    let by_regex = |epoch: i32, regex: &str| ConsumerGroupHeartbeatRequest {
        subscribed_topic_regex: Some(regex.to_owned()),
        ..request("a", epoch)
    };
    let joining = by_regex(0, "t.*");
    coordinator.heartbeat(ConsumerGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        topic_partitions: Some(Vec::new()),
        ..joining
    });
    coordinator.pass(1_000);
    coordinator.heartbeat(join("b", &["t"]));
    coordinator.pass(1_000);
    assert_eq!(answer(&coordinator.heartbeat(by_regex(2, "u.*"))), (2, Some(vec![])));
    assert_eq!(answer(&coordinator.report("a", 2, &[])).1, None);
    assert_eq!(answer(&coordinator.heartbeat(request("b", 3))).1, Some(vec![0, 1]));
}

#[test]
fn settings_of_the_group_count_within_the_bounds_of_the_broker() {
    let mut coordinator = Coordinator::with_topics(&[("t", 1)]);
    coordinator.set_group_config("consumer.heartbeat.interval.ms", "7000");
    coordinator.set_group_config("consumer.session.timeout.ms", "3600000");
    assert_eq!(coordinator.heartbeat(join("a", &["t"])).heartbeat_interval_ms, 7_000);
    coordinator.pass(59_999);
    assert_eq!(coordinator.state().0, "Stable");
    coordinator.pass(1);
    assert_eq!(coordinator.state().0, "Empty", "the broker allows a minute");
}

#[test]
fn many_members_that_join_at_once_get_one_assignment() {
    let mut coordinator = Coordinator::with_topics(&[("t", 4)]);
    coordinator.heartbeat(join("a", &["t"]));
    for member in ["b", "c", "d"] {
        assert_eq!(answer(&coordinator.heartbeat(join(member, &["t"]))), (2, Some(vec![])));
    }
    assert_eq!(coordinator.state(), ("Assigning", 5, 2));
    coordinator.pass(1_000);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 2))).1.map(|assigned| assigned.len()), Some(1));
    assert_eq!(coordinator.state(), ("Reconciling", 5, 5));
}

#[test]
fn the_assignor_that_most_prefer_is_used() {
    let mut coordinator = Coordinator::with_two_members();
    coordinator.pass(1_000);
    let prefer = |member, epoch| ConsumerGroupHeartbeatRequest {
        server_assignor: Some("range".to_owned()),
        ..request(member, epoch)
    };
    assert_eq!(
        answer(&coordinator.heartbeat(prefer("a", 3))).0,
        4,
        "another assignor needs another assignment"
    );
    assert_eq!(answer(&coordinator.heartbeat(prefer("b", 3))).0, 4);
    assert_eq!(coordinator.state(), ("Stable", 4, 4));
}

#[test]
fn the_next_coordinator_continues_and_gives_every_member_a_full_session() {
    let mut coordinator = Coordinator::with_two_members();
    coordinator.pass(30_000);
    coordinator.fail_over();
    coordinator.pass(44_999);
    assert_eq!(answer(&coordinator.heartbeat(request("a", 3))), (3, None));
    coordinator.pass(1);
    assert_eq!(error(&coordinator.heartbeat(request("b", 3))), UnknownMemberId);
}

#[test]
fn an_offset_is_accepted_from_the_owner_of_the_partition() {
    let mut coordinator = Coordinator::with_two_members();
    coordinator.grow_topic("t", 1);
    coordinator.pass(1_000);
    coordinator.heartbeat(request("a", 3));
    coordinator.heartbeat(request("b", 3));
    let (group, topic) = (coordinator.group(), coordinator.topic("t"));
    assert_eq!((group.assignment("a").epoch, group.assignment("b").epoch), (4, 4));
    let commit = |member, epoch, partitions: &[i32]| {
        let partitions: Vec<_> =
            partitions.iter().map(|partition| (topic, PartitionId(*partition))).collect();
        let committer = Committer { version: 9, member, instance: None, epoch, transactional: false };
        group.check_commit(&committer, &partitions)
    };
    assert_eq!(commit("a", 4, &[0]), Ok(()));
    assert_eq!(commit("a", 3, &[0]), Ok(()), "it has had the partition since epoch 2");
    assert_eq!(commit("a", 1, &[0]), Err(StaleMemberEpoch));
    assert_eq!(commit("a", 3, &[0, 1]), Err(StaleMemberEpoch), "another member has partition 1");
    assert_eq!(commit("a", 5, &[0]), Err(StaleMemberEpoch));
    assert_eq!(commit("", -1, &[0]), Err(UnknownMemberId), "the group is in use");
    assert_eq!(commit("c", 4, &[0]), Err(UnknownMemberId));
    let old = Committer { version: 8, member: "a", instance: None, epoch: 4, transactional: false };
    assert_eq!(group.check_commit(&old, &[]), Err(UnsupportedVersion));
    let unnamed = Committer { version: 3, member: "", instance: None, epoch: -1, transactional: true };
    assert_eq!(group.check_commit(&unnamed, &[]), Ok(()));
    for (version, error) in [(3, IllegalGeneration), (5, IllegalGeneration), (6, StaleMemberEpoch)] {
        let stale = Committer { version, member: "a", instance: None, epoch: 1, transactional: true };
        assert_eq!(group.check_commit(&stale, &[(topic, PartitionId(0))]), Err(error));
    }
    assert_eq!(
        ConsumerGroup::default().check_commit(&Committer { transactional: false, ..unnamed }, &[]),
        Ok(())
    );

    assert_eq!(group.check_fetch(None, -1), Ok(()));
    assert_eq!(group.check_fetch(Some("a"), 4), Ok(()));
    assert_eq!(group.check_fetch(Some("a"), 3), Err(StaleMemberEpoch));
    assert_eq!(group.check_fetch(Some("c"), 4), Err(UnknownMemberId));
}

#[test]
fn the_hash_of_topics_is_kafkas() {
    let mut coordinator = Coordinator::with_topics(&[]);
    assert_eq!(TopicHashes::default().of_topics(&coordinator.image, ["t"].into_iter()), 0, "no such topic");
    coordinator.grow_topic("t", 1);
    let topic = coordinator.image.topics.topic(coordinator.topic("t")).unwrap();
    let mut topic = klamm_metadata::TopicImage::clone(topic);
    topic.id = TopicId::ZERO;
    let hash = metadata_hash::hash_topic(&topic, &Default::default());
    assert_eq!(metadata_hash::combine(&[hash]).cast_unsigned(), 0x9352_1a06_3998_53cd);
}

#[test]
fn a_description_names_everything_that_a_member_has() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2)]);
    coordinator.heartbeat(join("a", &["t"]));
    coordinator.pass(1_000);
    coordinator.heartbeat(join_static("b", "i"));
    coordinator.heartbeat(request("a", 2));
    let group = coordinator.shard.describe_consumer_group(&coordinator.context(), &GROUP.into());
    assert_eq!(
        (group.group_state.as_str(), group.group_epoch, group.assignor_name.as_str()),
        ("Reconciling", 3, "uniform")
    );
    let [a, b] = group.members.as_slice() else { panic!("two members") };
    assert_eq!(a.assignment.topic_partitions[0].partitions, [0, 1], "one of them is still to be given back");
    assert_eq!(a.assignment.topic_partitions[0].topic_name, "t");
    assert_eq!(a.target_assignment.topic_partitions[0].partitions, [0]);
    assert_eq!((b.instance_id.as_deref(), b.member_epoch, b.member_type), (Some("i"), 3, 1));
    assert!(b.assignment.topic_partitions.is_empty());
    let unknown = coordinator.shard.describe_consumer_group(&coordinator.context(), &"other".into());
    assert_eq!(unknown.error_code, GroupIdNotFound.code());
}

#[test]
fn a_thousand_members_join_within_a_second() {
    let mut coordinator = Coordinator::with_topics(&[("t", 2_000)]);
    let members: Vec<String> = (0..1_000).map(|number| format!("member-{number:03}")).collect();
    for member in &members {
        coordinator.heartbeat(join(member, &["t"]));
        coordinator.pass(1);
    }
    let targets =
        coordinator.log.iter().filter(|record| matches!(record, GroupRecord::TargetEpoch { .. })).count();
    assert!(targets <= 2, "{targets} assignments were computed");
    // All members send heartbeats until the group is stable.
    let mut epochs: Vec<i32> = members.iter().map(|member| coordinator.current(member).epoch).collect();
    for _ in 0..3 {
        coordinator.pass(1_000);
        for (member, epoch) in members.iter().zip(&mut epochs) {
            let has: Vec<i32> =
                coordinator.current(member).assigned.keys().map(|(_, partition)| partition.0).collect();
            *epoch = answer(&coordinator.report(member, *epoch, &has)).0;
        }
    }
    assert_eq!(coordinator.state().0, "Stable");
    assert!(members.iter().all(|member| coordinator.current(member).assigned.len() == 2));
}
