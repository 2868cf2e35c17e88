use klamm_metadata::{MetadataRecord, PartitionChanged, PartitionRegistration};
use klamm_pb::controller::v1::CreateTopicsOutcome;
use klamm_pb::controller::v1::submit_response::Outcome;
use klamm_types::{LeaderEpoch, PartitionEpoch};

use super::*;
use crate::fixtures::cluster::{
    TestCluster, answer, broker_ids, context_of, offline, partition, timed_out, topic, topic_id,
};

fn test() -> Arc<TestCluster> {
    let test = TestCluster::with_brokers(&[(1, false), (2, false), (3, true)]);
    test.learn(&topic(1, "orders", &[&[1, 2], &[2, 1]]));
    test.learn(&topic(2, "__consumer_offsets", &[&[1]]));
    test
}

fn ask(test: &Arc<TestCluster>, version: i16, request: MetadataRequest) -> MetadataResponse {
    let handler = MetadataHandler::new(test.cluster());
    answer(handler.handle(context_of::<MetadataRequest>(version), request))
}

fn named(names: &[&str]) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic { topic_id: Uuid::ZERO, name: Some((*name).to_owned()) };
    MetadataRequest { topics: Some(names.iter().map(topic).collect()), ..MetadataRequest::default() }
}

fn quiet(names: &[&str]) -> MetadataRequest {
    MetadataRequest { allow_auto_topic_creation: false, ..named(names) }
}

fn codes(response: &MetadataResponse) -> Vec<(&str, i16)> {
    response.topics.iter().map(|t| (t.name.as_deref().unwrap_or("?"), t.error_code)).collect()
}

#[test]
fn active_brokers_are_returned_with_the_addresses_of_the_listener() {
    let response = ask(&test(), 13, quiet(&[]));
    let brokers: Vec<_> = response.brokers.iter().map(|b| (b.node_id, b.host.as_str(), b.port)).collect();
    assert_eq!(brokers, [(1, "host1", 9001), (2, "host2", 9002)]);
    assert_eq!((response.controller_id, response.cluster_id.as_deref()), (1, Some("cluster")));
    assert_eq!(response.brokers[0].rack.as_deref(), Some("rack1"));
}

#[test]
fn a_recently_fenced_broker_is_still_returned_except_to_java() {
    let test = test();
    test.recently_fenced.lock().insert(BrokerId(3));
    let response = ask(&test, 13, quiet(&[]));
    assert_eq!(response.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>(), [1, 2, 3]);

    let java = context_of::<MetadataRequest>(13);
    java.software.set("apache-kafka-java", "4.4.0");
    let response = answer(MetadataHandler::new(test.cluster()).handle(java, quiet(&[])));
    assert_eq!(response.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn a_broker_returns_itself_if_all_brokers_are_fenced() {
    let response = ask(&TestCluster::with_brokers(&[(1, true), (2, true)]), 13, quiet(&[]));
    assert_eq!(response.brokers.iter().map(|broker| broker.node_id).collect::<Vec<_>>(), [1]);
    assert_eq!(response.controller_id, -1);
}

#[test]
fn all_topics_are_null_and_before_version_1_none() {
    let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let topics = [("__consumer_offsets", 0), ("orders", 0)];
    assert_eq!(codes(&ask(&test(), 1, all)), topics);
    assert_eq!(codes(&ask(&test(), 0, quiet(&[]))), topics);
    assert_eq!(codes(&ask(&test(), 1, quiet(&[]))), []);
}

#[test]
fn topics_are_returned_once_in_the_requested_order() {
    let response = ask(&test(), 9, quiet(&["orders", "__consumer_offsets", "orders"]));
    assert_eq!(codes(&response), [("orders", 0), ("__consumer_offsets", 0)]);
    assert_eq!(response.topics.iter().map(|t| t.is_internal).collect::<Vec<_>>(), [false, true]);
    let first = &response.topics[0].partitions[0];
    assert_eq!((first.leader_id, first.leader_epoch, first.error_code), (1, 0, 0));
    assert_eq!(
        (&first.replica_nodes[..], &first.isr_nodes[..], first.offline_replicas.len()),
        (&[1, 2][..], &[1, 2][..], 0)
    );
}

#[test]
fn unknown_and_impossible_names_have_different_codes() {
    let response = ask(&test(), 9, quiet(&["none", "a/b"]));
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(codes(&response), [("none", unknown), ("a/b", ErrorCode::InvalidTopicException.code())]);
}

#[test]
fn topics_are_found_by_id_from_version_12_on() {
    let by_id = |id: TopicId| MetadataRequestTopic { topic_id: id.into(), name: None };
    let request = MetadataRequest {
        topics: Some(vec![by_id(topic_id(1)), by_id(topic_id(9)), by_id(topic_id(1))]),
        ..MetadataRequest::default()
    };
    let test = test();
    let response = ask(&test, 12, request.clone());
    assert_eq!(codes(&response), [("orders", 0), ("?", ErrorCode::UnknownTopicId.code())]);
    assert_eq!(response.topics[1].topic_id, topic_id(9).into());
    assert!(test.changes().is_empty());
    for version in [10, 11] {
        let rejected = ask(&test, version, request.clone());
        assert!(rejected.topics.iter().all(|t| t.error_code == ErrorCode::InvalidRequest.code()));
    }
}

#[test]
fn a_partition_without_a_leader_that_can_be_reached_says_so() {
    let test = test();
    test.learn(&topic(3, "sad", &[]));
    let leaderless = PartitionRegistration {
        leader: None,
        isr: Vec::new(),
        ..PartitionRegistration::new(broker_ids(&[2, 3]), broker_ids(&[2]))
    };
    let gone = PartitionRegistration::new(broker_ids(&[9, 1]), broker_ids(&[9, 1]));
    test.learn(&[partition(3, 0, leaderless), partition(3, 1, gone)]);
    let partitions_of = |version| {
        let response = ask(&test, version, quiet(&["sad"]));
        let partitions = response.topics[0].partitions.iter();
        partitions
            .map(|p| (p.leader_id, p.error_code, p.replica_nodes.clone(), p.offline_replicas.clone()))
            .collect::<Vec<_>>()
    };
    let code = ErrorCode::LeaderNotAvailable.code();
    assert_eq!(partitions_of(9), [(-1, code, vec![2, 3], vec![3]), (-1, code, vec![9, 1], vec![9])]);
    assert_eq!(partitions_of(0), [(-1, code, vec![2, 3], vec![3]), (-1, code, vec![1], vec![9])]);
}

#[test]
fn a_replica_in_a_failed_directory_is_offline_and_its_broker_is_not() {
    let test = test();
    test.learn(&topic(3, "sad", &[&[1, 2], &[1, 2]]));
    let before = ask(&test, 12, quiet(&["sad"]));
    test.learn(&[offline(1, &[(3, 1)])]);
    let after = ask(&test, 12, quiet(&["sad"]));
    let offline = after.topics[0].partitions.iter().map(|p| p.offline_replicas.clone()).collect::<Vec<_>>();
    assert_eq!(offline, [vec![], vec![1]]);
    assert_eq!(after.brokers, before.brokers);
}

#[test]
fn a_leader_without_the_clients_listener_is_not_returned() {
    let test = test();
    let mut context = context_of::<MetadataRequest>(9);
    context.listener = "OTHER".into();
    let handler = MetadataHandler::new(test.cluster());
    let response = answer(handler.handle(context.clone(), quiet(&["orders"])));
    assert!(response.brokers.is_empty());
    assert_eq!(response.controller_id, -1);
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.leader_id, partition.error_code), (-1, ErrorCode::ListenerNotFound.code()));
    context.version = 5;
    let response = answer(handler.handle(context, quiet(&["orders"])));
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::LeaderNotAvailable.code());
}

#[test]
fn authorized_operations_are_returned_in_the_versions_that_have_them() {
    let request = MetadataRequest {
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
        ..quiet(&["orders", "missing"])
    };
    for (version, cluster, topic) in
        [(7, i32::MIN, i32::MIN), (8, 8096, 3576), (10, 8096, 3576), (13, i32::MIN, 3576)]
    {
        let response = ask(&test(), version, request.clone());
        let operations =
            (response.cluster_authorized_operations, response.topics[0].topic_authorized_operations);
        assert_eq!(operations, (cluster, topic), "version {version}");
        assert_eq!(response.topics[1].topic_authorized_operations, topic, "version {version}");
    }
}

#[test]
fn a_missing_topic_is_created_and_then_returned() {
    let test = test();
    test.reply(Ok(Outcome::CreateTopics(CreateTopicsOutcome::default())));
    test.learn_after_answer(&topic(5, "fresh", &[&[1]]));
    let response = ask(&test, 9, named(&["fresh", "a/b", "orders"]));
    let invalid = ErrorCode::InvalidTopicException.code();
    assert_eq!(codes(&response), [("fresh", 0), ("a/b", invalid), ("orders", 0)]);
    let [Change::CreateTopics(change)] = &test.changes()[..] else { panic!("one change") };
    let [topic] = &change.topics[..] else { panic!("one topic") };
    assert_eq!((topic.name.as_str(), topic.partitions, topic.replication_factor), ("fresh", -1, -1));
    assert!(!change.validate_only);
}

#[test]
fn auto_creation_uses_the_brokers_defaults_unless_they_are_the_built_in_ones() {
    for (partitions, replicas, requested) in [("6", "3", (6, 3)), ("1", "1", (-1, -1))] {
        let test = test();
        test.start_with("num.partitions", partitions);
        test.start_with("default.replication.factor", replicas);
        test.reply(Err(timed_out()));
        ask(&test, 9, named(&["fresh"]));
        let [Change::CreateTopics(change)] = &test.changes()[..] else { panic!("one change") };
        assert_eq!((change.topics[0].partitions, change.topics[0].replication_factor), requested);
    }
}

#[test]
fn only_a_creation_holds_up_the_next_request_of_its_connection() {
    let handler = MetadataHandler::new(test().cluster());
    let holds_up = |request| handler.handle(context_of::<MetadataRequest>(9), request).waits_for_order();
    assert_eq!(
        [named(&["fresh"]), quiet(&["fresh"]), named(&["orders"])].map(holds_up),
        [true, false, false]
    );
}

#[test]
fn topics_that_must_not_be_created_are_not() {
    let test = test();
    ask(&test, 4, quiet(&["fresh"]));
    ask(&test, 9, named(&["__transaction_state"]));
    assert!(test.changes().is_empty());
    // Version 3 cannot disable the creation.
    test.reply(Err(timed_out()));
    let response = ask(&test, 3, quiet(&["fresh"]));
    assert_eq!(codes(&response), [("fresh", ErrorCode::UnknownTopicOrPartition.code())]);
    assert_eq!(test.changes().len(), 1);
}

#[test]
fn a_crowd_creates_a_topic_once() {
    let creations = Arc::<Creations>::default();
    let name = |text| TopicName::new(text).unwrap();
    let first = Creations::begin(&creations, vec![name("a"), name("b")]).unwrap();
    assert!(Creations::begin(&creations, vec![name("a")]).is_none());
    let second = Creations::begin(&creations, vec![name("a"), name("c")]).unwrap();
    assert_eq!(second.names, [name("c")]);
    drop((first, second));
    assert!(Creations::begin(&creations, vec![name("a")]).is_some());
}

#[test]
fn an_answer_waits_for_the_election_when_a_leader_may_be_dead() {
    let led_by_another = || {
        let old = PartitionRegistration::new(broker_ids(&[2, 1]), broker_ids(&[2, 1]));
        let mut new = old.clone();
        new.leader = Some(BrokerId(1));
        new.leader_epoch = LeaderEpoch(old.leader_epoch.0 + 1);
        new.partition_epoch = PartitionEpoch(old.partition_epoch.0 + 1);
        [MetadataRecord::PartitionChanged(PartitionChanged::between(topic_id(1), PartitionId(1), &old, &new))]
    };
    let all = || MetadataRequest { topics: None, ..MetadataRequest::default() };
    for (version, request) in [(9, quiet(&["orders"])), (1, all()), (0, quiet(&[]))] {
        let test = test();
        // The client noticed the failure before this broker did.
        test.unnoticed.lock().insert(BrokerId(2));
        test.learn_after_answer(&led_by_another());
        let response = ask(&test, version, request);
        let orders = response.topics.iter().find(|topic| topic.name.as_deref() == Some("orders")).unwrap();
        assert_eq!(orders.partitions[1].leader_id, 1, "version {version}");
        assert!(test.suspected_brokers.lock().is_empty());
    }
}

#[test]
fn an_answer_does_not_wait_for_a_suspect_that_leads_nothing_of_it() {
    let test = test();
    test.suspected_brokers.lock().insert(BrokerId(2));
    ask(&test, 9, quiet(&["__consumer_offsets", "none"]));
    // A request for brokers only.
    ask(&test, 9, quiet(&[]));
    assert_eq!(test.suspected_brokers.lock().len(), 1);
}
