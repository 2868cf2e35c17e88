//! A node's own work does not depend on its clients, and no client is served before that work has begun.

use klamm_client::{
    AclBinding, AclEntry, Admin, NewTopic, Operation, OwnedRecord, PatternType, Permission, Producer,
    ProducerOptions, ResourcePattern, ResourceType, SecurityAdmin,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_protocol::messages::metadata_request::MetadataRequestTopic;
use klamm_protocol::messages::{ApiVersionsRequest, IncrementalAlterConfigsRequest, MetadataRequest};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_types::{BrokerId, Timestamp, TopicPartition};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::socket::{Socket, encoded};
use crate::{PATIENCE, wait_for_counter};

const REQUEST_BYTES: u32 = 1 << 20;

fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), ..MetadataRequest::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replication_recovery_and_compaction_need_no_memory_of_clients() {
    let spec = ClusterSpec::default()
        .with("socket.request.max.bytes", &REQUEST_BYTES.to_string())
        .with("queued.max.request.bytes", &(16 * REQUEST_BYTES).to_string())
        .with("klamm.connection.read.timeout.ms", "3600000")
        .with("log.cleaner.backoff.ms", "100");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    let configs = [("segment.bytes", "1048576"), ("min.insync.replicas", "1"), ("retention.ms", "-1")];
    let topic = NewTopic {
        assignment: vec![vec![BrokerId(1), BrokerId(2)]],
        configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        ..NewTopic::named("t")
    };
    cluster.admin().create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
    cluster.admin().wait_for_leaders("t").await.unwrap();
    // Node 3 has no replica, and shows the state of the others.
    let mut observer = Socket::open(&cluster.endpoint(3)).await;
    cluster.node(2).kill().unwrap();
    wait_for_isr(&mut observer, 1).await;
    let producer = Producer::new(cluster.client_at(1), ProducerOptions::default());
    let partition = TopicPartition::parse_dir_name("t-0").unwrap();
    for _ in 0..30 {
        let record = OwnedRecord::of_value(Timestamp(1_700_000_000_000), vec![7; 100_000].into());
        let record = OwnedRecord { key: Some("key".into()), ..record };
        producer.send(&partition, record).await.unwrap().wait().await.unwrap();
    }

    let stalled = exhaust_memory(&cluster).await;
    let mut waiting = Socket::open(&cluster.endpoint(1)).await;
    waiting.write(&encoded(0, &ApiVersionsRequest::default())).await;
    cluster.node(2).restart().unwrap();
    wait_for_isr(&mut observer, 2).await;
    enable_compaction(&mut observer).await;
    wait_for_counter(&cluster, 1, "broker_cleaner_removed_bytes", 1).await;

    assert!(waiting.0.try_read(&mut [0]).is_err(), "the memory of clients was not exhausted");
    drop(stalled);
    assert!(waiting.response::<ApiVersionsRequest>(0).await.is_some());
}

/// Sends node 1 more unfinished requests than it has memory for.
async fn exhaust_memory(cluster: &Cluster) -> JoinSet<()> {
    let mut stalled = JoinSet::new();
    for _ in 0..32 {
        let mut socket = Socket::open(&cluster.endpoint(1)).await;
        stalled.spawn(async move {
            socket
                .write(&[&REQUEST_BYTES.to_be_bytes()[..], &vec![0; REQUEST_BYTES as usize - 1]].concat())
                .await;
            std::future::pending::<()>().await;
        });
    }
    wait_for_counter(cluster, 1, "front_memory_waits", 16).await;
    stalled
}

/// Not by an admin client, which might choose node 1.
async fn enable_compaction(observer: &mut Socket) {
    let value = Some("compact".to_owned());
    let configs = vec![AlterableConfig { name: "cleanup.policy".to_owned(), config_operation: 0, value }];
    let resources = vec![AlterConfigsResource { resource_type: 2, resource_name: "t".to_owned(), configs }];
    let response =
        observer.call(1, &IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
    assert_eq!(response.responses[0].error_code, 0);
}

async fn wait_for_isr(observer: &mut Socket, replicas: usize) {
    let reached = wait_for("the size of the ISR", PATIENCE, async || {
        let topic = observer.call(12, &metadata_of("t")).await.topics.remove(0);
        let is_reached =
            topic.partitions.first().is_some_and(|partition| partition.isr_nodes.len() == replicas);
        if is_reached { Ok(()) } else { Err(format!("{topic:?}")) }
    });
    reached.await.unwrap();
}

/// Without its metadata, such a node would allow everything, and with its own old copy it would miss the denial.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_connects_during_the_start_gets_the_current_acls() {
    let spec = ClusterSpec::default()
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.node(1).terminate(PATIENCE).await.unwrap();
    let denial = AclBinding {
        pattern: ResourcePattern {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "secret".to_owned(),
        },
        entry: AclEntry {
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: Operation::All,
            permission: Permission::Deny,
        },
    };
    SecurityAdmin::new(&Admin::new(cluster.client_at(2))).create_acls(&[denial]).await.unwrap();
    // Node 1 cannot finish its start without the others.
    [2, 3].into_iter().for_each(|id| cluster.node(id).pause().unwrap());
    cluster.node(1).restart().unwrap();
    let port = cluster.endpoint(1).port;
    let connected = wait_for("the socket of the starting node", PATIENCE, async || {
        TcpStream::connect(("127.0.0.1", port)).await.map_err(|error| error.to_string())
    });
    let mut socket = Socket(connected.await.unwrap());
    socket.write(&encoded(12, &metadata_of("secret"))).await;
    [2, 3].into_iter().for_each(|id| cluster.node(id).resume().unwrap());
    let response = socket.response::<MetadataRequest>(12).await.unwrap();
    assert_eq!(response.topics[0].error_code, ErrorCode::TopicAuthorizationFailed.code());
}
