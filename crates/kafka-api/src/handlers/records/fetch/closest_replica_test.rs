use bytes::Bytes;
use klamm_broker::PartitionHandle;
use klamm_broker::partition::{Acks, AppendOptions, AppendOrigin, FollowerFetch};
use klamm_metadata::{
    BrokerChanged, ConfigResource, MetadataRecord, PartitionChanged, PartitionRegistration,
};
use klamm_protocol::messages::fetch_request::FetchPartition;
use klamm_record::Batches;
use klamm_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch, PartitionId, TopicName};

use super::*;
use crate::fixtures::broker::{TestBroker, batch, context, outcome};
use crate::fixtures::cluster::{broker, setting, topic, topic_id};

const LATEST: i16 = 18;
const SELECTOR: (&str, &str) =
    ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector");

/// A topic with one partition, which this broker, 1, leads; 2, 3 and 4 follow. Brokers 3 and 4 share a rack, the
/// others have racks of their own. The log holds the offsets 0 and 1.
async fn start(settings: &[(&str, &str)]) -> TestBroker {
    let test = TestBroker::started_with(settings).await;
    let MetadataRecord::BrokerRegistered(mut fourth) = broker(4, false) else { panic!("a registration") };
    fourth.rack = Some("rack3".to_owned());
    test.learn(&[MetadataRecord::BrokerRegistered(fourth)]).await;
    // With write caching, the high watermark depends only on the fetches, not on when the disk has the records.
    let resource = ConfigResource::Topic(TopicName::new("u").unwrap());
    let mut records = topic(2, "u", &[&[1, 2, 3, 4]]);
    records.insert(1, setting(resource, "write.caching", "true"));
    test.learn(&records).await;
    let options = AppendOptions {
        acks: Acks::Leader,
        timeout: Duration::from_secs(10),
        leader_epoch: None,
        origin: AppendOrigin::Client,
        first_sequence: None,
    };
    for value in ["a", "b"] {
        partition(&test).append(batch(&[value]), &options).done().await.unwrap();
    }
    test
}

fn partition(test: &TestBroker) -> PartitionHandle {
    test.plane.replicas.partition(topic_id(2), PartitionId(0)).unwrap()
}

/// A follower fetches from `end`, which shows that it has everything before.
fn holds(test: &TestBroker, id: i32, end: i64) {
    let fetch = FollowerFetch {
        broker: BrokerId(id),
        broker_epoch: BrokerEpoch(i64::from(id)),
        leader_epoch: LeaderEpoch(0),
        offset: Offset(end),
        flushed_offset: Offset(end),
        last_epoch: if end > 0 { LeaderEpoch(0) } else { LeaderEpoch::NONE },
        log_start_offset: Offset(0),
        high_watermark: Offset(0),
        flushed_start_offset: Offset(0),
        lacks_until: Offset(0),
    };
    partition(test).on_follower_fetch(&fetch).unwrap();
}

/// Makes broker 2 the leader, so that this one becomes a follower.
async fn step_down(test: &TestBroker) {
    let image = test.plane.image();
    let old = image.topics.partition(topic_id(2), PartitionId(0)).unwrap();
    let new = PartitionRegistration {
        leader: Some(BrokerId(2)),
        leader_epoch: LeaderEpoch(1),
        partition_epoch: PartitionEpoch(1),
        ..PartitionRegistration::clone(old)
    };
    let change = PartitionChanged::between(topic_id(2), PartitionId(0), old, &new);
    test.learn(&[MetadataRecord::PartitionChanged(change)]).await;
}

/// The response to a consumer in `rack`: the error code, the preferred read replica, and the number of batches.
async fn fetched(test: &TestBroker, version: i16, rack: &str, offset: i64) -> (ErrorCode, i32, usize) {
    let wanted =
        FetchPartition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic = FetchTopic { topic: "u".to_owned(), topic_id: topic_id(2).into(), partitions: vec![wanted] };
    let request = FetchRequest { rack_id: rack.to_owned(), topics: vec![topic], ..FetchRequest::default() };
    let handler = FetchHandler::new(test.plane.clone());
    let answer = outcome(handler.handle(context::<FetchRequest>(version), request)).await;
    let Response::WithFiles(response, files) = answer else { panic!("a response") };
    let data = &response.responses[0].partitions[0];
    let records: Bytes = match &data.records {
        Some(Records::One(klamm_protocol::Payload::External(external))) => {
            files.get(external.token).unwrap().to_vec().unwrap().into()
        }
        _ => Bytes::new(),
    };
    let code = ErrorCode::from_code(data.error_code).unwrap();
    (code, data.preferred_read_replica, Batches::new(&records).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_is_sent_to_the_follower_in_its_rack() {
    let test = start(&[SELECTOR]).await;
    for id in [2, 3, 4] {
        holds(&test, id, 2);
    }
    let here = |batches| (ErrorCode::None, -1, batches);
    assert_eq!(fetched(&test, LATEST, "rack2", 0).await, (ErrorCode::None, 2, 0));
    assert_eq!(fetched(&test, 11, "rack2", 2).await, (ErrorCode::None, 2, 0), "the end is a place as well");
    assert_eq!(fetched(&test, LATEST, "rack1", 0).await, here(2), "the leader is in that rack");
    assert_eq!(fetched(&test, LATEST, "rack9", 0).await, here(2), "no replica is in that rack");
    assert_eq!(fetched(&test, LATEST, "", 0).await, here(2), "a consumer without a rack");
    assert_eq!(fetched(&test, 10, "rack2", 0).await, here(2), "a version without racks");
    assert_eq!(
        fetched(&test, LATEST, "rack2", 3).await,
        (ErrorCode::OffsetOutOfRange, -1, 0),
        "past every end"
    );
    step_down(&test).await;
    assert_eq!(
        fetched(&test, LATEST, "rack3", 0).await,
        here(2),
        "only the leader sends consumers elsewhere"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_answer_does_not_wait_for_records() {
    let test = start(&[SELECTOR]).await;
    for id in [2, 3, 4] {
        holds(&test, id, 2);
    }
    let wanted =
        FetchPartition { fetch_offset: 2, partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topic =
        FetchTopic { topic_id: topic_id(2).into(), partitions: vec![wanted], ..FetchTopic::default() };
    let request = FetchRequest {
        rack_id: "rack2".to_owned(),
        topics: vec![topic],
        min_bytes: 1,
        max_wait_ms: i32::MAX,
        ..FetchRequest::default()
    };
    let handler = FetchHandler::new(test.plane.clone());
    let answer = outcome(handler.handle(context::<FetchRequest>(LATEST), request)).await;
    let Response::WithFiles(response, _) = answer else { panic!("a response") };
    assert_eq!(response.responses[0].partitions[0].preferred_read_replica, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_follower_holds_the_offset_and_is_the_furthest() {
    let test = start(&[SELECTOR]).await;
    assert_eq!(fetched(&test, LATEST, "rack3", 0).await.1, -1, "no follower has fetched yet");
    holds(&test, 3, 0);
    holds(&test, 4, 0);
    assert_eq!(fetched(&test, LATEST, "rack3", 1).await.1, -1, "neither holds it");
    holds(&test, 3, 1);
    assert_eq!(fetched(&test, LATEST, "rack3", 1).await.1, 3, "only 3 holds it");
    assert_eq!(fetched(&test, LATEST, "rack3", 0).await.1, 3, "3 is further");
    holds(&test, 4, 2);
    assert_eq!(fetched(&test, LATEST, "rack3", 0).await.1, 4, "4 is further");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_fenced_or_out_of_sync_is_not_chosen() {
    let test = start(&[SELECTOR]).await;
    for id in [2, 3, 4] {
        holds(&test, id, 2);
    }
    let fenced = BrokerChanged {
        broker: BrokerId(2),
        epoch: BrokerEpoch(2),
        fenced: Some(true),
        shutting_down: None,
        cordoned: None,
    };
    test.learn(&[MetadataRecord::BrokerChanged(fenced)]).await;
    assert_eq!(fetched(&test, LATEST, "rack2", 0).await.1, -1);
    assert_eq!(fetched(&test, LATEST, "rack3", 0).await.1, 4);
    let image = test.plane.image();
    let old = image.topics.partition(topic_id(2), PartitionId(0)).unwrap();
    let new = PartitionRegistration {
        isr: vec![BrokerId(1), BrokerId(3)],
        partition_epoch: PartitionEpoch(1),
        ..PartitionRegistration::clone(old)
    };
    let change = PartitionChanged::between(topic_id(2), PartitionId(0), old, &new);
    test.learn(&[MetadataRecord::PartitionChanged(change)]).await;
    assert_eq!(fetched(&test, LATEST, "rack3", 0).await.1, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_setting_the_leader_answers() {
    let test = start(&[]).await;
    for id in [2, 3, 4] {
        holds(&test, id, 2);
    }
    assert_eq!(fetched(&test, LATEST, "rack2", 0).await, (ErrorCode::None, -1, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_serves_what_it_knows_to_be_committed() {
    let test = start(&[SELECTOR]).await;
    for id in [2, 3, 4] {
        holds(&test, id, 1);
    }
    assert_eq!(partition(&test).bounds().high_watermark, Offset(1));
    step_down(&test).await;
    assert_eq!(fetched(&test, LATEST, "rack1", 0).await, (ErrorCode::None, -1, 1));
    // These offsets may be committed already, since a follower learns the high watermark with a delay.
    assert_eq!(fetched(&test, LATEST, "rack1", 1).await, (ErrorCode::None, -1, 0));
    assert_eq!(fetched(&test, LATEST, "rack1", 2).await, (ErrorCode::None, -1, 0));
    assert_eq!(fetched(&test, LATEST, "rack1", 3).await, (ErrorCode::OffsetOutOfRange, -1, 0));
    assert_eq!(fetched(&test, 10, "", 0).await, (ErrorCode::NotLeaderOrFollower, -1, 0));
}
