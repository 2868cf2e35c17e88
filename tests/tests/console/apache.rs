//! The console in front of Apache Kafka.

use std::time::Duration;

use klamm_client::{Admin, ApiError, ClientOptions, Cluster};
use klamm_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use klamm_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use klamm_protocol::messages::{
    AlterShareGroupOffsetsRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
};
use klamm_tests::cluster::wait_for;
use klamm_tests::kafka::{Kafka, KafkaSpec};
use klamm_tests::tools::Jars;
use klamm_tests::{skip, tools};
use klamm_types::TopicPartition;
use tokio::task::spawn_blocking;

use super::browser::Browser;
use super::{produce, see_and_change};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a node of Apache Kafka, and takes a minute"]
async fn apache_kafka_is_seen_and_changed() {
    let pom = tools::workspace().join("tests/interop/java/pom.xml");
    let jars = spawn_blocking(move || Jars::of_pom("interop", &pom)).await.unwrap();
    let Some(jars) = skip::unless("apache_kafka_is_seen_and_changed", jars) else { return };
    let spec = KafkaSpec::light(1)
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1")
        .with("offsets.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with("share.coordinator.state.topic.replication.factor", "1")
        .with("share.coordinator.state.topic.min.isr", "1")
        .with("group.streams.initial.rebalance.delay.ms", "0");
    let kafka = Kafka::start(&jars, &spec).await.unwrap();
    let admin = Admin::new(Cluster::new(kafka.bootstrap(), ClientOptions::default()));
    let browser = Browser::open(kafka.bootstrap()).await;
    see_and_change(&browser, &admin, "the retention policy to use on log segments").await;

    assert_eq!(browser.post("/new-topic", &[("name", "jobs"), ("partitions", "1")]).await.status, 303);
    for timestamp in 1..=3 {
        produce(&admin, &TopicPartition::parse_dir_name("jobs-0").unwrap(), timestamp, "key", b"job").await;
    }
    start_share_group(&admin).await;
    let page = browser.see("/group?id=workers", "worker-1").await;
    assert!(page.contains("<strong>share<") && page.contains("2 records"), "{page}");
    start_streams_group(&admin).await;
    let page = browser.see("/group?id=counts", "counter-1").await;
    assert!(page.contains("<strong>streams<") && page.contains("href=\"/topics/jobs\""), "{page}");
    browser.see("/topics/jobs/groups", "workers").await;
}

/// A group with one member and the start offset 1.
async fn start_share_group(admin: &Admin) {
    let broker = admin.cluster().any_broker().await.unwrap();
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: 0, start_offset: 1 }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: "jobs".to_owned(), partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: "workers".to_owned(), topics };
    let attempt = async || {
        let response = broker.call(&request).await.map_err(|error| error.to_string())?;
        ApiError::check(response.error_code, response.error_message.as_deref())
            .map_err(|error| error.to_string())
    };
    wait_for("the start offset", Duration::from_secs(60), attempt).await.unwrap();
    let join = ShareGroupHeartbeatRequest {
        group_id: "workers".to_owned(),
        member_id: "worker-1".to_owned(),
        subscribed_topic_names: Some(vec!["jobs".to_owned()]),
        ..Default::default()
    };
    let response = broker.call(&join).await.unwrap();
    assert_eq!(response.error_code, 0, "{response:?}");
}

/// A group with one member that has a task.
async fn start_streams_group(admin: &Admin) {
    let broker = admin.cluster().any_broker().await.unwrap();
    let subtopology = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec!["jobs".to_owned()],
        ..Default::default()
    };
    let member = StreamsGroupHeartbeatRequest {
        group_id: "counts".to_owned(),
        member_id: "counter-1".to_owned(),
        ..Default::default()
    };
    let mut request = StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("process".to_owned()),
        ..member.clone()
    };
    let attempt = async || {
        let response = broker.call(&request).await.unwrap();
        assert_eq!(response.error_code, 0, "{response:?}");
        request = StreamsGroupHeartbeatRequest { member_epoch: response.member_epoch, ..member.clone() };
        let has_task = response.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty());
        if has_task { Ok(()) } else { Err(format!("{response:?}")) }
    };
    wait_for("a task", Duration::from_secs(60), attempt).await.unwrap();
}
